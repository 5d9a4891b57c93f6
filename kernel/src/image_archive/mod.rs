//! Keeps the images that guests need, and the configuration's text, in the board's pool, so that they outlast a power
//! cut of all boards.
//!
//! This file decides what to load, store and delete, and `transfer` does that for one image at a time. `wanted` says
//! which images belong on this board. `docs/internals/firmware.md` has the rules.

mod transfer;
mod wanted;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::task::Poll;

use cluster_proto::ids::{BoardId, Index, Micros, Span};
use cluster_proto::state::types::Digest;
use el2_hyp::addr::PAGE_SIZE;
use storage::Error;
use storage::dataset_info::Role;

use crate::damage::{DamageReports, listed_name};
use crate::images::ImageStore;
use crate::limits::BoardClusterState;
use crate::pool::BoardPool;
use crate::time::now_micros;
use crate::{memory, warn};
use transfer::{Action, Failure, Transfer, stored_length};

/// The pause between two steps of a transfer, in which the core's vCPUs run.
const STEP_PAUSE: Span = Span::millis(1);
/// The pause after a survey that has found no work for the pool.
const SURVEY_PAUSE: Span = Span::millis(250);
/// How long after its failure an action is tried again.
const RETRY_PAUSE: Span = Span::millis(30_000);
/// An image is loaded before it is needed only if that leaves this fraction of the board's memory free.
const MEMORY_PER_RESERVE: usize = 2;

/// What the rest of the board has to know about the archive.
pub struct ArchiveSummary {
    /// The images that the pool can supply, as far as is known. Tools take them for durable.
    pub loadable: Vec<Digest>,
    /// The size of those that it should keep, and has no room for.
    pub unkept_bytes: u64,
}

impl ArchiveSummary {
    /// That of a board without a pool.
    pub const EMPTY: Self = Self {
        loadable: Vec::new(),
        unkept_bytes: 0,
    };
}

/// What the archive works with.
pub struct ArchiveContext<'a> {
    /// This board.
    pub board: BoardId,
    /// The cluster state, if it is known to be newer than this boot.
    pub cluster: Option<&'a BoardClusterState>,
    /// The images in RAM.
    pub images: &'a mut ImageStore,
    /// The board's pool.
    pub pool: &'a BoardPool,
    /// What scrubs have found in it.
    pub damage: &'a DamageReports,
}

/// What the pool has of an image.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    /// Nothing, or an incomplete dataset.
    Missing,
    /// A dataset from an earlier boot.
    Unread,
    Good,
    /// It may be the last copy, and the disk may yet read it. So it stays until the image is here to replace it.
    Damaged,
}

/// An image that the pool has or should have.
struct Entry {
    digest: Digest,
    condition: Condition,
    /// Its length in bytes, or 0 until it has been seen in the pool or in RAM.
    length: u32,
    /// The last action if it has failed, and when to repeat it.
    failed: Option<(Action, Failure)>,
    retry_at: Micros,
}

impl Entry {
    fn next_action(&self, context: &ArchiveContext<'_>) -> Option<Action> {
        let (digest, cluster) = (&self.digest, context.cluster);
        let is_in_ram = context.images.find(digest).is_some();
        if cluster.is_some_and(|it| !it.names_image(digest)) {
            // The agent frees only images that the cluster lists, so the entry has to last until then.
            return (!self.is_unlisted(context)).then_some(Action::Delete);
        }
        match self.condition {
            Condition::Missing | Condition::Damaged if is_in_ram => Some(Action::Store),
            _ if is_in_ram => None,
            Condition::Missing => None,
            // After a power cut, this saves guests the time that the cluster takes to form.
            Condition::Unread | Condition::Damaged if self.is_affordable() => Some(Action::Load),
            // An operator who has lost the configuration may know the address of this board alone.
            Condition::Good if self.is_affordable() && cluster?.configuration() == Some(digest) => {
                Some(Action::Load)
            }
            // Any other takes memory only when a guest here needs it, or no other board holds it.
            _ => (!cluster?.is_spare(digest, context.board)).then_some(Action::Load),
        }
    }

    /// True if a guest on this board waits for the image to be loaded.
    fn is_awaited(&self, context: &ArchiveContext<'_>) -> bool {
        self.is_loadable()
            && context.images.find(&self.digest).is_none()
            && context.cluster.is_some_and(|cluster| {
                let mut guests = cluster.bound_to(context.board);
                guests.any(|(guest, ..)| cluster.images_of(guest).any(|it| *it == self.digest))
            })
    }

    fn is_affordable(&self) -> bool {
        let frames = self.length as usize / PAGE_SIZE as usize;
        memory::free_frames() >= frames + memory::total_frames() / MEMORY_PER_RESERVE
    }

    fn is_loadable(&self) -> bool {
        matches!(self.condition, Condition::Unread | Condition::Good) && self.failed.is_none()
    }

    fn lacks_room(&self) -> bool {
        matches!(
            self.failed,
            Some((
                Action::Store,
                Failure::Pool(Error::Full | Error::TooManyDatasets)
            ))
        )
    }

    fn has_failed_at(&self, action: Action) -> bool {
        self.failed.is_some_and(|it| it.0 == action)
    }

    /// True if the image takes memory here, and the cluster does not know that.
    fn is_unlisted(&self, context: &ArchiveContext<'_>) -> bool {
        context.images.is_fetched(&self.digest)
            && context.cluster.is_some_and(|cluster| {
                let record = cluster.images.iter().find(|it| it.digest == self.digest);
                record.is_none_or(|it| !it.held.has(context.board))
            })
    }

    fn needs_download(&self, context: &ArchiveContext<'_>) -> bool {
        matches!(self.condition, Condition::Missing | Condition::Damaged)
            && context.images.find(&self.digest).is_none()
    }
}

/// The images in a board's pool.
pub struct ImageArchive {
    /// `None` until the pool's catalog has been read.
    entries: Option<Vec<Entry>>,
    transfer: Option<Box<Transfer>>,
    /// The index of the cluster state for which nothing is left to do.
    settled_at: Option<Index>,
    paused_until: Micros,
    new_summary: Option<ArchiveSummary>,
}

impl ImageArchive {
    /// The archive of a board that has just booted.
    pub const NEW: Self = Self {
        entries: None,
        transfer: None,
        settled_at: None,
        paused_until: Micros(0),
        new_summary: None,
    };

    /// Whether to [`poll`](Self::poll), given the index of the cluster state.
    #[inline]
    pub fn is_due(&self, index: Index, damage: &DamageReports) -> bool {
        (self.settled_at != Some(index) || damage.has_damaged_blocks())
            && self.paused_until <= now_micros()
    }

    /// When a transfer takes its next step. All else can wait for a heartbeat.
    #[inline]
    pub fn deadline(&self) -> Option<Micros> {
        self.transfer.as_ref().map(|_| self.paused_until)
    }

    /// Takes one step. Returns the images that the agent should announce, or download if they are not here.
    #[cold]
    #[inline(never)]
    pub fn poll(&mut self, context: &mut ArchiveContext<'_>) -> Vec<Digest> {
        let entries = self
            .entries
            .get_or_insert_with(|| read_catalog(context.pool));
        if let Some(transfer) = &mut self.transfer
            && let Poll::Ready(result) = transfer.step(context.pool, context.images)
        {
            record(entries, transfer, result);
            if result == Err(Failure::NoMemory) {
                make_room(&transfer.digest, context);
            }
            self.transfer = None;
        }
        let requests = match self.transfer {
            Some(_) => Vec::new(),
            None => {
                let requests = self.survey(context);
                self.new_summary = Some(self.summary());
                requests
            }
        };
        self.paused_until = now_micros().after(match self.transfer {
            Some(_) => STEP_PAUSE,
            None => SURVEY_PAUSE,
        });
        requests
    }

    /// The result of the last survey, once.
    pub(crate) fn take_summary(&mut self) -> Option<ArchiveSummary> {
        self.new_summary.take()
    }

    fn summary(&self) -> ArchiveSummary {
        let entries = || self.entries.iter().flatten();
        let unkept = entries().filter(|it| it.lacks_room());
        let deletion = self
            .transfer
            .as_ref()
            .filter(|it| it.action == Action::Delete);
        let loadable = entries().filter(|it| it.is_loadable()).map(|it| it.digest);
        ArchiveSummary {
            loadable: Vec::from_iter(
                loadable.filter(|digest| deletion.is_none_or(|it| it.digest != *digest)),
            ),
            unkept_bytes: unkept.map(|it| u64::from(it.length)).sum(),
        }
    }

    /// Starts the next transfer, or else returns what is left for the agent.
    fn survey(&mut self, context: &ArchiveContext<'_>) -> Vec<Digest> {
        let entries = self.entries.get_or_insert_default();
        wanted::for_each(context, &mut |digest| add(entries, *digest, None));
        note_damage(entries, context.damage);
        if let Some(at) = entries.iter().position(|it| it.is_awaited(context)) {
            entries.swap(0, at);
        }
        self.settled_at = context.cluster.map(|it| it.index);
        let mut requests = Vec::new();
        for entry in entries {
            if let Some(stored) = context.images.find(&entry.digest) {
                entry.length = stored.image.length;
            }
            if let Some(action) = entry.next_action(context) {
                self.settled_at = None;
                if !entry.has_failed_at(action) || entry.retry_at <= now_micros() {
                    self.transfer = Some(Box::new(Transfer::new(action, entry.digest)));
                    return Vec::new();
                }
            }
            let is_named = |it: &BoardClusterState| it.names_image(&entry.digest);
            if entry.is_unlisted(context)
                || entry.needs_download(context) && context.cluster.is_some_and(is_named)
            {
                self.settled_at = None;
                requests.push(entry.digest);
            }
        }
        requests
    }
}

/// Adds an entry unless there is one. `stored_length` is that of a complete dataset.
fn add(entries: &mut Vec<Entry>, digest: Digest, stored_length: Option<u32>) {
    if entries.iter().all(|it| it.digest != digest) {
        entries.push(Entry {
            digest,
            condition: stored_length.map_or(Condition::Missing, |_| Condition::Unread),
            length: stored_length.unwrap_or(0),
            failed: None,
            retry_at: Micros(0),
        });
    }
}

fn read_catalog(pool: &BoardPool) -> Vec<Entry> {
    let (mut entries, queue) = (Vec::new(), pool.lock());
    for dataset in queue.iter().flat_map(|it| it.pool().datasets()) {
        if let Some(Role::BootImage(digest)) = dataset.role() {
            add(&mut entries, digest, stored_length(&dataset));
        }
    }
    entries
}

fn note_damage(entries: &mut [Entry], damage: &DamageReports) {
    for entry in entries {
        if damage.has_damaged_blocks() && entry.condition != Condition::Missing {
            let name = Role::BootImage(entry.digest).name();
            damage.for_each_unrepaired(&mut |finding| {
                if finding.volume == listed_name(&name) {
                    entry.condition = Condition::Damaged;
                    // The dataset will be replaced under the same name, which would not clear the finding.
                    damage.volume_removed(&finding.volume);
                }
            });
        }
    }
}

/// Drops the spare images from RAM for the next attempt to load this one, unless it is a spare itself.
fn make_room(digest: &Digest, context: &mut ArchiveContext<'_>) {
    if let Some(cluster) = context.cluster
        && !cluster.is_spare(digest, context.board)
    {
        context
            .images
            .retain(&|it| !cluster.is_spare(it, context.board));
    }
}

/// Notes how a transfer has ended.
fn record(entries: &mut Vec<Entry>, transfer: &Transfer, result: Result<(), Failure>) {
    let Some(at) = entries.iter().position(|it| it.digest == transfer.digest) else {
        return;
    };
    let (entry, action) = (&mut entries[at], transfer.action);
    match result {
        Ok(()) if action == Action::Delete => _ = entries.swap_remove(at),
        Ok(()) => (entry.condition, entry.failed) = (Condition::Good, None),
        Err(failure) => {
            if !entry.has_failed_at(action) {
                let name = Role::BootImage(entry.digest).name();
                warn!("disk: cannot {} {name}: {failure}", action.verb());
            }
            entry.failed = Some((action, failure));
            entry.retry_at = now_micros().after(RETRY_PAUSE);
            if action == Action::Load && failure != Failure::NoMemory {
                entry.condition = Condition::Damaged;
            }
        }
    }
}
