//! Rolls a guest's volumes back to those in a file, and keeps their current contents.
//!
//! A [pool](super::pool) does that in one step. A shared volume is restored beside the guest's, and exchanged.

use std::path::Path;

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::placement::Verdict;
use cluster_proto::service::jobs::ImportTarget;
use cluster_proto::state::types::Operation;
use hearth_pack::{DiskImage, Size};
use storage::VolumeName;

use super::matching::{class, verdicts};
use super::pool::{PoolRestore, PoolVolume};
use crate::cluster::submit::submit;
use crate::operations::replicas::{names_of, verdict_text};
use crate::operations::snapshots::copies::own_volumes;
use crate::operations::volumes::cleanup::clean_up;
use crate::operations::volumes::disks::{CopyState, copy_state, disk, mib, no_disk};
use crate::operations::volumes::identity::{NewCopies, adopt};
use crate::operations::volumes::import::Import;
use crate::operations::volumes::import::summarize;
use crate::operations::volumes::task::{exchange, run_when_released};
use crate::plan::loss::{Loss, LossKind, VolumeSize};
use crate::workflows::saved_guests::file::Contents;
use crate::workflows::saved_guests::file::volumes::StoredVolume;
use crate::{Client, ClusterView, Code, Result, Text};

/// The volumes of a saved guest, and the board that they go to.
pub struct VolumeRestore {
    guest: GuestId,
    /// The guest resumes on this board too.
    pub board: BoardId,
    /// The volumes that its pool has.
    pool: Option<PoolRestore>,
    /// The others.
    volumes: Vec<RestoredVolume>,
}

struct RestoredVolume {
    name: VolumeName,
    stored: StoredVolume,
    /// A volume that has grown since keeps its size, since its replicas on other boards cannot shrink.
    bytes: u64,
    is_thin: bool,
    current: Option<CurrentVolume>,
}

/// A volume on the board whose place a restored one takes.
struct CurrentVolume {
    bytes: u64,
    /// The name of the restored volume until all have arrived.
    staged_as: VolumeName,
    /// The name of this volume afterwards.
    kept_as: VolumeName,
}

impl VolumeRestore {
    /// Checks `to`, or chooses a board of the saved class that has the guest's current data. Returns `None` if the file
    /// has no volumes.
    pub fn check(
        client: &mut Client,
        view: &ClusterView,
        guest: GuestId,
        contents: &Contents,
        path: &Path,
        to: Option<BoardId>,
    ) -> Result<Option<Self>> {
        let (stored, class) = (&contents.volumes, class(&contents.header));
        if stored.is_empty() {
            return Ok(None);
        }
        let mut verdicts = verdicts(view, guest, &class, to);
        // Until the volumes have been used, the copy on their first board is the one that counts.
        let first = view.state.replicas(guest).map(|it| it.first);
        verdicts.sort_by_key(|it| Some(it.0) != first);
        let fits = |it: &&(_, Verdict)| matches!(it.1, Verdict::Fits { .. });
        let Some(&(board, _)) = verdicts.iter().find(fits) else {
            let why = Vec::from_iter(
                verdicts
                    .iter()
                    .map(|it| verdict_text(view, guest, it.0, &it.1)),
            );
            return Err(Code::Refused.error(text!(
                "no board can take {} as it was saved: {}",
                view.guest_name(guest),
                Text::join(why, "; ")
            )));
        };
        check_current_data(client, view, guest, board)?;
        let disk = disk(client, view, board)?.ok_or_else(|| no_disk(view, board))?;
        let (mut volumes, mut in_pool, mut needed) = (Vec::new(), Vec::new(), 0);
        // A guest's snapshots leave out a volume that it shares, so no command could delete one there.
        let unshared = own_volumes(view, guest);
        // Long names are cut, so two volumes could otherwise get the same one.
        let mut taken = names_of(&view.state, guest);
        let size_of = |name: &VolumeName, stored: &StoredVolume| {
            stored.bytes.max(disk.volume(name).map_or(0, |it| it.bytes))
        };
        let sizes = taken.iter().zip(stored).map(|it| size_of(it.0, it.1));
        let fits_whole = sizes.sum::<u64>() <= disk.free_bytes;
        for (name, stored) in taken.clone().into_iter().zip(stored.clone()) {
            let bytes = size_of(&name, &stored);
            let current = disk.volume(&name).map(|it| CurrentVolume {
                bytes: it.bytes,
                staged_as: disk.unused_name(&name, "restoring", &taken),
                kept_as: disk.unused_name(&name, "before", &taken),
            });
            if let Some(it) = &current {
                taken.extend([it.staged_as.clone(), it.kept_as.clone()]);
            }
            let mut configured = view.state.volumes_of(guest);
            let is_configured_thin =
                configured.any(|it| it.name == name.as_str() && it.options.is_thin);
            let is_thin = disk.volume(&name).map_or(is_configured_thin, |it| it.thin);
            needed += if is_thin && !fits_whole {
                let mut image = DiskImage::within(path, stored.from, stored.bytes)?;
                summarize(client, &mut image)?.data_bytes
            } else {
                bytes
            };
            match current {
                Some(it) if unshared.contains(&name) => in_pool.push(PoolVolume {
                    name,
                    present_bytes: it.bytes,
                    stored,
                    staged_as: it.staged_as,
                }),
                current => volumes.push(RestoredVolume {
                    name,
                    stored,
                    bytes,
                    is_thin,
                    current,
                }),
            }
        }
        disk.check_space(needed, "beside the guest's current volumes, which are kept")?;
        let pool = (!in_pool.is_empty())
            .then(|| PoolRestore::check(client, guest, board, in_pool))
            .transpose()?;
        Ok(Some(Self {
            guest,
            board,
            pool,
            volumes,
        }))
    }

    fn replaced(&self) -> impl Iterator<Item = (&VolumeName, &CurrentVolume)> {
        self.volumes
            .iter()
            .filter_map(|it| Some((&it.name, it.current.as_ref()?)))
    }

    pub fn losses(&self, view: &ClusterView) -> Vec<Loss> {
        let (guest, board) = (view.guest_name(self.guest), view.board_name(self.board));
        let mut losses = Vec::from_iter(self.pool.iter().map(|it| it.loss(view)));
        for (name, CurrentVolume { bytes, kept_as, .. }) in self.replaced() {
            let text = format!(
                "volume {name} is rolled back to when the guest was saved; what it holds now \
                 ({}) is kept on {board} as {kept_as}",
                Size(*bytes)
            );
            let loss = Loss::new(LossKind::Rollback, &guest, text).on(&board);
            losses.push(loss.of(&[VolumeSize::new(name, Some(*bytes))]));
        }
        losses
    }

    /// What keeps the current contents afterwards.
    pub fn kept(&self) -> Vec<String> {
        let snapshot = self
            .pool
            .iter()
            .map(|it| format!("snapshot {}", it.keep_as));
        snapshot
            .chain(self.replaced().map(|it| it.1.kept_as.to_string()))
            .collect()
    }

    /// Restores the volumes of the stopped guest from `path`.
    pub fn run(&self, client: &mut Client, view: &ClusterView, path: &Path) -> Result<()> {
        let Some(pool) = &self.pool else {
            return self.import(client, view, path);
        };
        pool.run(client, path)?;
        if self.volumes.is_empty() {
            return Ok(());
        }
        // Missing and shared volumes come last, so that they never stand beside old ones.
        self.import(client, view, path).inspect_err(|_| {
            if let Err(why) = pool.undo(client) {
                client.note(text!("the other volumes stay restored: {why}"));
            }
        })
    }

    /// Imports whole volumes. None of the guest's own changes before all have arrived.
    fn import(&self, client: &mut Client, view: &ClusterView, path: &Path) -> Result<()> {
        let (guest, board) = (self.guest, self.board);
        let mut created = Vec::new();
        let filled = self.volumes.iter().try_for_each(|volume| {
            let current = volume.current.as_ref();
            let name = current.map_or(&volume.name, |it| &it.staged_as);
            let mut image = DiskImage::within(path, volume.stored.from, volume.stored.bytes)?;
            created.push(name.clone());
            let copies = NewCopies::prepare(client, view, (name, None), BoardSet::of(board))?;
            let target = ImportTarget::Volume {
                volume_id: copies.id,
                is_thin: volume.is_thin,
            };
            Import::whole(name, mib(volume.bytes)?, target, &mut image).run(client, view, &[board])
        });
        let choose_copy = |()| match view.state.replicas(guest) {
            Some(_) => submit(client, Operation::Force { guest, board }).map(drop),
            None => Ok(()),
        };
        filled
            .and_then(choose_copy)
            .inspect_err(|_| clean_up(client, view, &created, board))?;
        self.exchange_all(client, view)?;
        let mut kept = self.replaced().map(|it| &it.1.kept_as);
        client
            .uncancellable(|client| kept.try_for_each(|it| adopt(client, it, BoardSet::of(board))))
    }

    /// Puts the restored volumes in place. A cancellation takes effect afterwards, or it would leave old and new mixed.
    fn exchange_all(&self, client: &mut Client, view: &ClusterView) -> Result<()> {
        let warning = "Only some of its volumes may be rolled back now: do not start the guest \
            before it is restored";
        for (name, current) in self.replaced() {
            let task = exchange(name, &current.staged_as, &current.kept_as);
            client
                .uncancellable(|client| run_when_released(client, view, self.board, &task))
                .map_err(|error| error.map_message(|why| text!("{why}. {warning}")))?;
        }
        Ok(())
    }

    /// Reverses [`run`](Self::run) for a guest that is stopped and has not run since.
    pub fn undo(&self, client: &mut Client, view: &ClusterView) -> Result<()> {
        let (guest, board) = (self.guest, self.board);
        if let Some(pool) = &self.pool {
            pool.undo(client)?;
        } else if view.state.replicas(guest).is_some() {
            // A keeper may have begun to copy the restored volumes to the other boards.
            client.uncancellable(|client| submit(client, Operation::Force { guest, board }))?;
        }
        for (name, current) in self.replaced() {
            let staged_as = &current.staged_as;
            let task = exchange(name, &current.kept_as, staged_as);
            client.uncancellable(|client| run_when_released(client, view, self.board, &task))?;
            clean_up(client, view, std::slice::from_ref(staged_as), self.board);
        }
        Ok(())
    }
}

/// Checks that `board` has the current data of a guest's replicated volumes, if they hold any. Only that board's copy
/// is kept, and the others are overwritten.
fn check_current_data(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
    board: BoardId,
) -> Result<()> {
    let Some(set) = view.state.replicas(guest).filter(|it| !it.forced) else {
        return Ok(());
    };
    let own = copy_state(client, view, board, guest)?;
    let mut counts = set
        .on(board)
        .is_none_or(|it| own == CopyState::Replica(it.name));
    let others = set.boards.without(board).iter();
    for other in others.filter(|_| set.in_sync.is_empty()) {
        counts &= match copy_state(client, view, other, guest)? {
            CopyState::Missing => true,
            CopyState::New => own != CopyState::Missing,
            CopyState::Unknown | CopyState::Replica(_) => false,
        };
    }
    if counts {
        return Ok(());
    }
    let (name, board) = (view.guest_name(guest), view.board_name(board));
    Err(Code::Conflict.error(text!(
        "{board} is not known to have the current data of {name}, which must be \
         kept: start {name} once, or name its other board by --to, or choose a copy \
         by `hearth volume force`"
    )))
}

#[cfg(test)]
mod tests {
    use test_kit::Disk;

    use super::*;
    use crate::fake::Fake;

    #[test]
    fn a_cancellation_does_not_mix_old_and_restored_volumes() {
        const NAMES: [&str; 2] = ["data", "logs"];
        let (fake, mut disk, bytes) = (Fake::example(), Disk::default(), 1 << 20);
        let volumes = NAMES.map(|name| {
            let label = |suffix| VolumeName::new(&format!("{name}{suffix}")).unwrap();
            let (staged_as, kept_as) = (label("-restoring"), label("-before"));
            disk.put(name, vec![1; bytes as usize]);
            disk.put(staged_as.as_str(), vec![2; bytes as usize]);
            RestoredVolume {
                name: label(""),
                stored: StoredVolume {
                    name: name.into(),
                    from: 0,
                    bytes,
                },
                bytes,
                is_thin: false,
                current: Some(CurrentVolume {
                    bytes,
                    staged_as,
                    kept_as,
                }),
            }
        });
        fake.cluster.lock().boards[0].disk = Some(disk);
        let first_byte = |name: &str| {
            fake.cluster.lock().boards[0].disk.as_ref().unwrap().volumes[name].bytes[0]
        };
        let restore = VolumeRestore {
            guest: GuestId(0),
            board: BoardId(0),
            pool: None,
            volumes: volumes.into(),
        };
        let client = &mut fake.connect();
        let view = client.view().unwrap();
        client.cancel_token().cancel();
        restore.exchange_all(client, &view).unwrap();
        assert_eq!(NAMES.map(first_byte), [2, 2]);
        assert!(client.is_cancelled());
        restore.undo(client, &view).unwrap();
        assert_eq!(NAMES.map(first_byte), [1, 1]);
    }
}
