//! Restores the volumes that a pool has, all in one step.
//!
//! As in a backup's restore in place, each volume first gets the file's contents as a snapshot. One rollback then takes
//! all volumes there, so the guest never has some of each, wherever the tool or the board fails.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::Path;

use cluster_proto::ids::{BoardId, BoardSet, GuestId, VolumeId};
use cluster_proto::service::jobs::{JobTask, NewSnapshot};
use cluster_proto::service::volume_stream::{CHUNK, is_zero};
use cluster_proto::state::types::Operation;
use hearth_pack::DiskImage;
use storage::VolumeName;

use crate::cluster::submit::submit;
use crate::operations::replicas::boards_of;
use crate::operations::snapshots::copies::GuestVolumes;
use crate::operations::snapshots::copies::RESTORE_PREFIX;
use crate::operations::snapshots::rollback::roll_back_copy;
use crate::operations::snapshots::take::{
    change_catalogs, check_not_started, discard, new_snapshot,
};
use crate::operations::volumes::cleanup::clean_up;
use crate::operations::volumes::disks::{disks, mib};
use crate::operations::volumes::import::{Change, Changes, Patch};
use crate::operations::volumes::task::new_job_id;
use crate::operations::volumes::volume_name;
use crate::plan::loss::{Loss, LossKind, VolumeSize};
use crate::workflows::saved_guests::file::volumes::StoredVolume;
use crate::{Client, ClusterView, Code, Result};

/// Two snapshots exist at a time during the restore, and one more while it is undone.
const SNAPSHOTS_NEEDED: usize = 3;
/// The most of a file that makes one change. The board waits for its writes after each.
const MAX_CHANGE_BYTES: u64 = 16 << 20;

/// A volume on the board, and its contents in the file.
pub struct PoolVolume {
    pub name: VolumeName,
    pub present_bytes: u64,
    pub stored: StoredVolume,
    /// The name of the file's contents while they arrive.
    pub staged_as: VolumeName,
}

/// The volumes of a stopped guest on one board.
pub struct PoolRestore {
    guest: GuestId,
    board: BoardId,
    volumes: Vec<PoolVolume>,
    /// The snapshot that keeps the present state.
    pub keep_as: VolumeName,
}

impl PoolRestore {
    pub fn check(
        client: &mut Client,
        guest: GuestId,
        board: BoardId,
        volumes: Vec<PoolVolume>,
    ) -> Result<Self> {
        let listed = query(client, guest, &volumes)?;
        listed.check_room_for_snapshots(board, SNAPSHOTS_NEEDED)?;
        let keep_as = listed.unused_name("before-restore");
        Ok(Self {
            guest,
            board,
            volumes,
            keep_as,
        })
    }

    pub fn loss(&self, view: &ClusterView) -> Loss {
        let (guest, board) = (view.guest_name(self.guest), view.board_name(self.board));
        let sizes = Vec::from_iter(
            self.volumes
                .iter()
                .map(|it| VolumeSize::new(&it.name, Some(it.present_bytes))),
        );
        let text = format!(
            "what {guest} has written to {} since it was saved is rolled back, and kept as snapshot {}",
            VolumeSize::list(&sizes),
            self.keep_as
        );
        Loss::new(LossKind::Rollback, &guest, text)
            .on(&board)
            .of(&sizes)
    }

    /// Gives all volumes their contents in the file at `path`, or none.
    pub fn run(&self, client: &mut Client, path: &Path) -> Result<()> {
        let guest = self.query(client)?;
        discard_temporary(client, &guest)?;
        let restored = self.stage(client, &guest, path).and_then(|id| {
            client.uncancellable(|client| self.roll_back(client, &guest, id, &self.keep_as))
        });
        if restored.is_err() {
            let staged = Vec::from_iter(self.volumes.iter().map(|it| it.staged_as.clone()));
            clean_up(client, &guest.view, &staged, self.board);
        }
        self.tidy_up(client);
        restored
    }

    /// Reverses [`run`](Self::run) for a guest that is stopped and has not run since.
    pub fn undo(&self, client: &mut Client) -> Result<()> {
        client.uncancellable(|client| {
            let guest = self.query(client)?;
            let id = guest.find(self.board, self.keep_as.as_str())?.id;
            self.roll_back(client, &guest, id, &temporary_name(&guest, "undone"))?;
            discard(client, &guest, guest.holders(id), &self.keep_as, id);
            self.tidy_up(client);
            Ok(())
        })
    }

    fn query(&self, client: &mut Client) -> Result<GuestVolumes> {
        query(client, self.guest, &self.volumes)
    }

    /// Makes the file's contents a snapshot of each volume, and returns its ID.
    fn stage(&self, client: &mut Client, guest: &GuestVolumes, path: &Path) -> Result<u64> {
        let board = BoardSet::of(self.board);
        let base_name = temporary_name(guest, "base");
        let base = new_snapshot(client, &base_name)?;
        let task = JobTask::Snapshot {
            volumes: guest.wire_names(),
            snapshot: base.clone(),
        };
        change_catalogs(client, &guest.view, board, &task)?;
        let staged = new_snapshot(client, &temporary_name(guest, "file"))?;
        for volume in &self.volumes {
            volume.send(client, self.board, path, base.id, &staged)?;
        }
        discard(client, guest, board, &base_name, base.id);
        Ok(staged.id)
    }

    /// Makes the board's copy the one that counts, and takes all volumes to the snapshot `id`.
    fn roll_back(
        &self,
        client: &mut Client,
        before: &GuestVolumes,
        id: u64,
        keep_as: &VolumeName,
    ) -> Result<()> {
        let (guest, board, now) = (self.guest, self.board, self.query(client)?);
        // A rollback would leave out a volume that lacks the snapshot. From here on, all lose it at once or none does.
        if now.on(board).filter(|it| it.snapshot(id).is_some()).count() < self.volumes.len() {
            return Err(Code::NoSpace.error(text!(
                "the restored data is no longer on {}, so {} is unchanged. A full pool deletes such data: see \
                 `hearth status`, and repeat the restore",
                now.view.board_name(board),
                now.name
            )));
        }
        check_not_started(client, before)?;
        if now.view.state.replicas(guest).is_some() {
            submit(client, Operation::Force { guest, board })?;
        }
        let keep = new_snapshot(client, keep_as)?;
        roll_back_copy(client, before, board, id, &keep).map_err(|error| {
            error.map_message(|why| {
                text!(
                    "{why}. The volumes are rolled back only if `hearth guest snapshot {} --list` shows {keep_as}",
                    now.name
                )
            })
        })
    }

    /// A failure is only a note, since the next restore or a full pool deletes what is left.
    fn tidy_up(&self, client: &mut Client) {
        let tidied = client.uncancellable(|client| {
            let guest = self.query(client)?;
            discard_temporary(client, &guest)
        });
        if let Err(why) = tidied {
            client.note(text!(
                "{why}; snapshots called {RESTORE_PREFIX}-… may be left"
            ));
        }
    }
}

/// Deletes the temporary snapshots of this restore, and of any that was interrupted.
fn discard_temporary(client: &mut Client, guest: &GuestVolumes) -> Result<()> {
    let temporary = guest
        .snapshots()
        .filter(|it| it.name.starts_with(RESTORE_PREFIX));
    let temporary = BTreeMap::from_iter(temporary.map(|it| (it.id, &it.name)));
    for (id, name) in temporary {
        let has_it = |board: &BoardId| guest.on(*board).any(|it| it.snapshot(id).is_some());
        discard(
            client,
            guest,
            guest.boards.iter().filter(has_it).collect(),
            &volume_name(name)?,
            id,
        );
    }
    Ok(())
}

/// Lists exactly these volumes. The guest may have others, which the board lacks.
fn query(client: &mut Client, guest: GuestId, volumes: &[PoolVolume]) -> Result<GuestVolumes> {
    let view = client.view()?;
    let boards = boards_of(&view.state, guest);
    Ok(GuestVolumes {
        guest,
        name: view.guest_name(guest),
        volumes: volumes.iter().map(|it| it.name.clone()).collect(),
        boards,
        disks: disks(client, &view, &Vec::from_iter(boards.iter()))?,
        view,
    })
}

fn temporary_name(guest: &GuestVolumes, purpose: &str) -> VolumeName {
    guest.unused_name(&format!("{RESTORE_PREFIX}-{purpose}"))
}

impl PoolVolume {
    /// Sends all of the contents. The board shares the chunks that are equal in the snapshot `base`.
    fn send(
        &self,
        client: &mut Client,
        board: BoardId,
        path: &Path,
        base: u64,
        staged: &NewSnapshot,
    ) -> Result<()> {
        let bytes = self.present_bytes.max(self.stored.bytes);
        let patch = Patch {
            name: &self.staged_as,
            volume_id: VolumeId::NONE,
            mib: mib(bytes)?,
            volume: &self.name,
            base,
            id: new_job_id()?,
            snapshot: Some(staged.clone()),
        };
        let image = DiskImage::within(path, self.stored.from, self.stored.bytes)?;
        patch.run(
            client,
            board,
            &mut WholeImage {
                image,
                bytes,
                offset: 0,
            },
        )
    }
}

/// The changes that turn any volume of `bytes` into an image that is followed by zeros.
struct WholeImage {
    image: DiskImage,
    bytes: u64,
    offset: u64,
}

impl Changes for WholeImage {
    fn start_at(&mut self, offset: u64) {
        self.offset = offset;
    }

    /// The next run of chunks that all have data, or are all zeros.
    fn next(&mut self) -> Result<Change> {
        let offset = self.offset;
        if offset >= self.bytes {
            return Ok(Change::End);
        }
        let (mut bytes, mut chunk) = (Vec::new(), vec![0; CHUNK]);
        while self.offset < self.bytes.min(offset + MAX_CHANGE_BYTES) {
            let inside = self
                .image
                .length()
                .saturating_sub(self.offset)
                .min(CHUNK as u64) as usize;
            chunk[inside..].fill(0);
            if inside > 0 {
                self.image.read_at(&mut chunk[..inside], self.offset)?;
            }
            let has_data = !is_zero(&chunk);
            if self.offset > offset && has_data == bytes.is_empty() {
                break;
            }
            if has_data {
                bytes.extend_from_slice(&chunk);
            }
            self.offset += CHUNK as u64;
        }
        Ok(match bytes.is_empty() {
            true => Change::Zeros {
                offset,
                length: self.offset - offset,
            },
            false => Change::Data { offset, bytes },
        })
    }

    fn progress(&self) -> (u64, u64) {
        (self.offset, self.bytes)
    }
}
