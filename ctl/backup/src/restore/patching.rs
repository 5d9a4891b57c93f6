//! Restores in place by the segments that differ.
//!
//! While the guest runs, each volume's contents in the backup become a snapshot of that volume, patched from one that
//! the board has. One rollback then takes all volumes there, so the guest never has some of each.

use cluster_proto::ids::{BoardId, BoardSet, VolumeId};
use hearth_client::boards::damage;
use hearth_client::toolkit::snapshots::{
    BACKUP_PREFIX, GuestVolumes, RESTORE_PREFIX, discard, new_snapshot, roll_back_stopped,
};
use hearth_client::toolkit::volumes::disk_of;
use hearth_client::volumes::{Disk, volume_name};
use hearth_client::{Client, Code, Result, Text};
use hearth_pack::Size;
use storage::VolumeName;

use super::difference::{Baseline, Difference};
use super::placement::Capacity;
use super::transfer::first_staging_name;
use crate::snapshot::{self, is_being_restored};
use crate::stored::{Stored, VolumeSource};

const PURPOSE: &str = "for the segments that differ from the backup";

/// The volumes of a restore in place, on one board.
pub struct Patching {
    board: BoardId,
    sources: Vec<VolumeSource>,
    /// `None` if they are known only after the board's volumes have been read.
    differences: Option<Vec<Difference>>,
}

/// A snapshot that has the backup's contents.
pub struct Arrived {
    name: VolumeName,
    id: u64,
}

impl Patching {
    /// Finds what differs, and takes the space for it from `capacity`.
    pub fn check(
        client: &mut Client,
        stored: &Stored,
        (guest, board): (&GuestVolumes, BoardId),
        sources: Vec<VolumeSource>,
        capacity: &mut Capacity,
    ) -> Result<Self> {
        let volumes = Vec::from_iter(sources.iter().map(|it| &it.volume));
        // A snapshot may share the damaged blocks that this restore is to replace, and only reading it finds them all.
        let baseline = match has_damage(client, guest, board)? {
            true => None,
            false => Baseline::find(stored, guest, board, &volumes)?,
        };
        // One keeps the present state. An interrupted restore has that of the restored state, and that to compare with.
        let has = |is_it: fn(&str) -> bool| {
            guest
                .on(board)
                .flat_map(|it| &it.snapshots)
                .any(|it| is_it(&it.name))
        };
        let has_restored = has(|it| it.starts_with(RESTORE_PREFIX));
        let has_base = baseline.is_some()
            || has(|it| it.starts_with(BACKUP_PREFIX) && !it.starts_with(RESTORE_PREFIX));
        guest.check_room_for_snapshots(
            board,
            1 + usize::from(!has_restored) + usize::from(!has_base),
        )?;
        let differences =
            baseline.map(|it| Vec::from_iter(sources.iter().map(|source| it.difference(source))));
        if let Some(differences) = &differences {
            let disk = disk_of(&capacity.disks, board).unwrap_or(guest.disk(board)?);
            let bytes = check_space(disk, differences)?;
            capacity.take_space(board, bytes);
        }
        Ok(Self {
            board,
            sources,
            differences,
        })
    }

    /// The plan's line.
    pub fn step(&self) -> Text {
        match &self.differences {
            Some(all) => text!(
                "{} differ from the last backup's snapshot on its board, and are fetched",
                Size(all.iter().map(Difference::data_bytes).sum())
            ),
            None => {
                "its volumes are read on their board first, and only what differs is fetched".into()
            }
        }
    }

    /// Gives each volume the backup's contents as a snapshot.
    pub fn send(&self, client: &mut Client, name: &str) -> Result<Arrived> {
        let differences = self
            .differences
            .clone()
            .map_or_else(|| self.compare(client, name), Ok)?;
        let identity = differences.iter().fold(0, |all, it| all ^ it.id());
        let label = volume_name(&format!("{RESTORE_PREFIX}-{:08x}", identity as u32))?;
        let (guest, mut earlier) = (GuestVolumes::query(client, name)?, None);
        for other in guest
            .snapshots()
            .filter(|it| it.name.starts_with(RESTORE_PREFIX))
        {
            match other.name == label.as_str() {
                true => earlier = Some(other.id),
                false => delete(client, &guest, &volume_name(&other.name)?, other.id),
            }
        }
        let mut snapshot = new_snapshot(client, &label)?;
        snapshot.id = earlier.unwrap_or(snapshot.id);
        for difference in differences
            .iter()
            .filter(|it| !self.has_arrived(&guest, &it.source, snapshot.id))
        {
            let staged_as = first_staging_name(&difference.source.volume.label());
            let sent = difference.send(
                client,
                self.board,
                (&staged_as, VolumeId::NONE),
                Some(snapshot.clone()),
            );
            let number = difference.source.backup.number;
            sent.map_err(|error| {
                let error = if error.code == Code::Cancelled { Code::Cancelled.error("cancelled") } else { error };
                error.map_message(|why| {
                    text!("{why}. {name} is unchanged, and `hearth backup restore {name} --number {number}` continues")
                })
            })?;
        }
        Ok(Arrived {
            name: label,
            id: snapshot.id,
        })
    }

    fn has_arrived(&self, guest: &GuestVolumes, source: &VolumeSource, id: u64) -> bool {
        let mut volumes = guest.on(self.board);
        volumes.any(|it| it.name == source.volume.name && it.snapshot(id).is_some())
    }

    /// Finds the differences by reading a backup's snapshot from the board. An earlier attempt's is used again.
    fn compare(&self, client: &mut Client, name: &str) -> Result<Vec<Difference>> {
        let guest = GuestVolumes::query(client, name)?;
        let snapshots = guest.on(self.board).flat_map(|it| &it.snapshots);
        let mut usable = snapshots.filter(|it| {
            it.name.starts_with(BACKUP_PREFIX)
                && !it.name.starts_with(RESTORE_PREFIX)
                && self
                    .sources
                    .iter()
                    .all(|source| self.has_arrived(&guest, source, it.id))
        });
        let id = match usable.next().map(|it| it.id) {
            Some(id) => id,
            None => snapshot::take(client, name)?.id,
        };
        let guest = GuestVolumes::query(client, name)?;
        let names = Vec::from_iter(self.sources.iter().map(|it| it.volume.label()));
        let baseline = Baseline::read(client, &guest, self.board, id, &names)?;
        let differences = Vec::from_iter(self.sources.iter().map(|it| baseline.difference(it)));
        check_space(guest.disk(self.board)?, &differences).map(|_| differences)
    }

    /// Takes the stopped guest to that snapshot, and keeps its present state as `keep_as`.
    pub fn roll_back(
        &self,
        client: &mut Client,
        name: &str,
        Arrived { name: label, id }: Arrived,
        keep_as: &VolumeName,
    ) -> Result<()> {
        let guest = GuestVolumes::query(client, name)?;
        // A rollback would leave out a volume that lacks the snapshot. From here on, all lose it at once or none does.
        if !self
            .sources
            .iter()
            .all(|it| self.has_arrived(&guest, it, id))
        {
            return Err(Code::NoSpace.error(text!(
                "the restored data is no longer on {}, so {name} is unchanged. A full pool deletes such data: see \
                 `hearth status`, and repeat the restore",
                guest.view.board_name(self.board)
            )));
        }
        roll_back_stopped(client, name, &label, keep_as)?;
        delete(client, &guest, &label, id);
        Ok(())
    }
}

fn delete(client: &mut Client, guest: &GuestVolumes, label: &VolumeName, id: u64) {
    let boards = guest
        .view
        .owner(guest.guest)
        .map_or(guest.holders(id), BoardSet::of);
    discard(client, guest, boards, label, id);
}

/// Returns the space that the differences take. What an interrupted restore has brought is not known, so the board
/// decides in that case.
fn check_space(disk: &Disk, differences: &[Difference]) -> Result<u64> {
    let fresh = differences
        .iter()
        .filter(|it| !is_being_restored(disk, &it.source.volume.label(), 0));
    let bytes = fresh.map(Difference::data_bytes).sum();
    disk.check_space(bytes, PURPOSE).map(|()| bytes)
}

/// True if a board knows of blocks in the guest's volumes or their snapshots that it could not repair.
fn has_damage(client: &mut Client, guest: &GuestVolumes, board: BoardId) -> Result<bool> {
    let findings = damage::ask(client, &guest.view, board)?
        .unwrap_or_default()
        .findings;
    let is_own = |dataset: &str| {
        guest
            .volumes
            .iter()
            .any(|it| dataset.split('@').next() == Some(it.as_str()))
    };
    Ok(findings
        .iter()
        .any(|it| it.is_unrepaired() && it.volume.as_deref().is_some_and(is_own)))
}
