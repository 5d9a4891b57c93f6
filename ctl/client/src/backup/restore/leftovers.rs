//! The staging volumes of a restore that was killed. They hold only what the repository has too.

use cluster_proto::ids::BoardId;
use el2_hyp::volume::Label;

use super::blueprint::Blueprint;
use super::new_guest::STAGING_SUFFIX;
use super::placement::Capacity;
use crate::volumes::cleanup::remove_when_released;
use crate::volumes::disks::expected_boards;
use crate::volumes::{Disk, VolumeInfo};
use crate::{Client, Loss, Result};

/// The volumes that a restore removes before it begins.
#[derive(Default)]
pub struct Leftovers(Vec<(BoardId, Label, Loss)>);

impl Leftovers {
    /// Finds those of a guest's volumes, and adds their space to `capacity`.
    pub fn find(blueprint: &Blueprint, capacity: &mut Capacity) -> Self {
        let first_name = |it: &Label| Disk::default().unused_name(it, STAGING_SUFFIX, &[]);
        let names: Vec<_> = blueprint
            .volumes
            .iter()
            .map(|it| first_name(&it.name))
            .collect();
        let mut found = Vec::new();
        for (board, disk) in &mut capacity.disks {
            for name in names
                .iter()
                .filter(|it| expected_boards(&capacity.view.state, it.as_str()).is_empty())
            {
                let is_it = |it: &mut VolumeInfo| {
                    it.name == name.as_str() && !it.used && it.snapshots.is_empty()
                };
                for volume in disk.volumes.extract_if(.., is_it) {
                    disk.free_bytes += volume.occupied_bytes();
                    let mut loss = volume.loss(name, &disk.board);
                    loss.text = format!(
                        "volume {name} of {}, which an interrupted restore has left, is removed",
                        disk.board
                    );
                    found.push((*board, name.clone(), loss));
                }
            }
        }
        Self(found)
    }

    pub fn losses(&self) -> Vec<Loss> {
        self.0.iter().map(|it| it.2.clone()).collect()
    }

    pub fn remove(&self, client: &mut Client) -> Result<()> {
        let view = client.view()?;
        let mut all = self.0.iter();
        all.try_for_each(|(board, name, _)| remove_when_released(client, &view, name, *board))
    }
}
