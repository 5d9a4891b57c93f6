//! The volumes of a restore that was killed. They hold only what the repository has too.

use cluster_proto::ids::{BoardId, VolumeId};
use hearth_client::toolkit::transfers::to_temporary;
use hearth_client::toolkit::volumes::{VolumeCopy, expected_boards, remove_when_released};
use hearth_client::volumes::VolumeInfo;
use hearth_client::{Client, Loss, Result};
use storage::VolumeName;

use super::blueprint::{Blueprint, PlannedVolume};
use super::new_guest::NewGuest;
use super::placement::Capacity;
use super::transfer::first_staging_name;
use crate::stored::Stored;

/// A volume is compared with its backup in pieces of this size. Volumes are whole MiB.
const PIECE_BYTES: usize = 1 << 20;

/// The volumes that a restore removes before it begins.
#[derive(Default)]
pub struct Leftovers(Vec<Leftover>);

struct Leftover {
    board: BoardId,
    name: VolumeName,
    id: VolumeId,
    loss: Loss,
}

impl Leftovers {
    /// Finds those of a guest's volumes, and adds their space to `capacity`.
    pub fn find(blueprint: &Blueprint, capacity: &mut Capacity) -> Self {
        let mut names = Vec::from_iter(
            blueprint
                .volumes
                .iter()
                .map(|it| first_staging_name(&it.name)),
        );
        names.retain(|it| expected_boards(&capacity.view.state, it.as_str()).is_empty());
        let mut found = Vec::new();
        for (board, disk) in &mut capacity.disks {
            for name in &names {
                let is_it = |it: &mut VolumeInfo| {
                    it.name == name.as_str() && !it.used && it.snapshots.is_empty()
                };
                for volume in disk.volumes.extract_if(.., is_it) {
                    disk.free_bytes += volume.occupied_bytes();
                    found.push(Leftover::new(&volume, name, (*board, &disk.board)));
                }
            }
        }
        Self(found)
    }

    /// Adds the unused volumes that have their final name already, and hold exactly what the backup does. A restore
    /// that nobody watches would otherwise keep one more copy with each attempt, until the disks are full.
    pub fn add_identical(
        &mut self,
        client: &mut Client,
        stored: &Stored,
        blueprint: &Blueprint,
        capacity: &mut Capacity,
    ) -> Result<()> {
        for planned in &blueprint.volumes {
            let name = &planned.name;
            let in_use = expected_boards(&capacity.view.state, name.as_str());
            let disks = capacity.disks.iter_mut();
            for (board, disk) in disks.filter(|it| !in_use.contains(&it.0)) {
                let is_candidate = |it: &VolumeInfo| {
                    (it.name.as_str(), it.bytes) == (name.as_str(), planned.stored.bytes)
                        && !it.used
                        && it.snapshots.is_empty()
                        && !planned.has_arrived_as(it)
                };
                if let Some(at) = disk.volumes.iter().position(is_candidate)
                    && is_identical(client, stored, planned, *board)?
                {
                    let volume = disk.volumes.remove(at);
                    disk.free_bytes += volume.occupied_bytes();
                    self.0
                        .push(Leftover::new(&volume, name, (*board, &disk.board)));
                }
            }
        }
        Ok(())
    }

    /// Spares those that a new guest can take as they are.
    pub fn keep_for(&mut self, guest: &NewGuest) {
        self.0
            .retain(|it| !guest.takes_over(it.board, &it.name, it.id));
    }

    pub fn losses(&self) -> Vec<Loss> {
        self.0.iter().map(|it| it.loss.clone()).collect()
    }

    pub fn remove(&self, client: &mut Client) -> Result<()> {
        let view = client.view()?;
        let mut all = self.0.iter();
        all.try_for_each(|it| remove_when_released(client, &view, &it.name, it.board))
    }
}

impl Leftover {
    fn new(volume: &VolumeInfo, name: &VolumeName, (board, board_name): (BoardId, &str)) -> Self {
        Self {
            board,
            name: name.clone(),
            id: volume.id,
            loss: Loss {
                text: text!(
                    "volume {name} of {board_name}, which an interrupted restore has left, is removed"
                ),
                ..volume.loss(name, board_name)
            },
        }
    }
}

/// False also for a volume that cannot be read, which is then kept.
fn is_identical(
    client: &mut Client,
    stored: &Stored,
    volume: &PlannedVolume,
    board: BoardId,
) -> Result<bool> {
    let bytes = volume.stored.bytes;
    let Ok(mut present) = to_temporary(client, &volume.name, VolumeCopy { board, bytes }) else {
        return Ok(false);
    };
    stored.source(&volume.stored).with_image(false, |backup| {
        let (mut ours, mut theirs) = (vec![0; PIECE_BYTES], vec![0; PIECE_BYTES]);
        for offset in (0..bytes).step_by(PIECE_BYTES) {
            present.read_at(&mut ours, offset)?;
            backup.read_at(&mut theirs, offset)?;
            if ours != theirs {
                return Ok(false);
            }
        }
        Ok(true)
    })
}
