//! Keeps guests' firmware and seeds, and the configuration's text, in the board's pool, so that they outlast a power
//! cut of all boards.
//!
//! This file decides what to load, store and delete, and `transfer` does that for one image at a time.
//! `docs/internals/firmware.md` has the rules.

mod transfer;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::task::Poll;

use cluster_proto::ids::{BoardId, Index, Micros, Span};
use cluster_proto::limits::ARCHIVED_IMAGE_BYTES;
use cluster_proto::state::types::{Digest, VolumeKind};
use storage::dataset_info::Role;

use crate::damage::{DamageReports, listed_name};
use crate::images::ImageStore;
use crate::limits::BoardClusterState;
use crate::pool::BoardPool;
use crate::time::now_micros;
use crate::warn;
use transfer::{Action, Failure, Transfer, stored_length};

/// The pause between two steps of a transfer, in which the core's vCPUs run.
const STEP_PAUSE: Span = Span::millis(1);
/// The pause after a survey that has found no work for the pool.
const SURVEY_PAUSE: Span = Span::millis(250);
/// How long after its failure an action is tried again.
const RETRY_PAUSE: Span = Span::millis(30_000);

const _: () = assert!(el2_hyp::machine::FIRMWARE_BYTES <= ARCHIVED_IMAGE_BYTES as u64);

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
    /// The last action if it has failed, and when to repeat it.
    failed: Option<Action>,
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
            Condition::Unread | Condition::Damaged => Some(Action::Load),
            // It has made room for a guest, and returns only when it is needed.
            Condition::Good => (!cluster?.is_spare(digest, context.board)).then_some(Action::Load),
        }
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
}

impl ImageArchive {
    /// The archive of a board that has just booted.
    pub const NEW: Self = Self {
        entries: None,
        transfer: None,
        settled_at: None,
        paused_until: Micros(0),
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
            None => self.survey(context),
        };
        self.paused_until = now_micros().after(match self.transfer {
            Some(_) => STEP_PAUSE,
            None => SURVEY_PAUSE,
        });
        requests
    }

    /// Starts the next transfer, or else returns what is left for the agent.
    fn survey(&mut self, context: &ArchiveContext<'_>) -> Vec<Digest> {
        let entries = self.entries.get_or_insert_default();
        add_wanted(entries, context);
        note_damage(entries, context.damage);
        self.settled_at = context.cluster.map(|it| it.index);
        let mut requests = Vec::new();
        for entry in entries {
            if let Some(action) = entry.next_action(context) {
                self.settled_at = None;
                if entry.failed != Some(action) || entry.retry_at <= now_micros() {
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

fn add(entries: &mut Vec<Entry>, digest: Digest, condition: Condition) {
    if entries.iter().all(|it| it.digest != digest) {
        entries.push(Entry {
            digest,
            condition,
            failed: None,
            retry_at: Micros(0),
        });
    }
}

fn read_catalog(pool: &BoardPool) -> Vec<Entry> {
    let (mut entries, queue) = (Vec::new(), pool.lock());
    for dataset in queue.iter().flat_map(|it| it.pool().datasets()) {
        if let Some(Role::BootImage(digest)) = dataset.role() {
            let condition =
                stored_length(&dataset).map_or(Condition::Missing, |_| Condition::Unread);
            add(&mut entries, digest, condition);
        }
    }
    entries
}

/// Adds the configuration, and the guests' images that this board has fetched, or lacks although it has a copy of their
/// guest's volumes.
fn add_wanted(entries: &mut Vec<Entry>, context: &ArchiveContext<'_>) {
    let Some(cluster) = context.cluster else {
        return;
    };
    if let Some(digest) = cluster.configuration() {
        add(entries, *digest, Condition::Missing);
    }
    for (guest, ..) in cluster.guests() {
        let has_volumes = || {
            cluster
                .replicas(guest)
                .is_some_and(|it| it.boards.has(context.board))
                || cluster
                    .volumes_of(guest)
                    .any(|it| it.kind == VolumeKind::Local && it.board == context.board)
        };
        for digest in cluster.archived_images(guest) {
            if context.images.is_fetched(digest)
                || context.images.find(digest).is_none() && has_volumes()
            {
                add(entries, *digest, Condition::Missing);
            }
        }
    }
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
            if entry.failed.replace(action) != Some(action) {
                let name = Role::BootImage(entry.digest).name();
                warn!("disk: cannot {} {name}: {failure}", action.verb());
            }
            entry.retry_at = now_micros().after(RETRY_PAUSE);
            if action == Action::Load && failure != Failure::NoMemory {
                entry.condition = Condition::Damaged;
            }
        }
    }
}
