//! Creates the volumes that [`provision`](super::provision) has found missing.

use std::path::PathBuf;

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::state::types::VolumeKind;
use el2_hyp::volume::Label;
use hearth_common::report::Failure;
use hearth_pack::DiskImage;

use super::super::session::{ClusterView, Session};
use super::carry_out::Task;
use super::{board_names, change, export, mib};

/// Where a new volume's data come from.
#[derive(PartialEq)]
pub(super) enum Origin {
    /// An image.
    Image(PathBuf),
    /// Another board's volume, which no guest has used yet.
    Other(BoardId),
    /// The board where its guest runs, by itself.
    Owner,
}

/// A volume that some boards are to have and do not.
pub struct Missing {
    pub(super) name: Label,
    pub(super) boards: BoardSet,
    pub(super) bytes: u64,
    pub(super) origin: Origin,
}

impl Missing {
    /// The volume.
    pub fn name(&self) -> &str {
        self.name.as_str()
    }

    /// That it will be made.
    pub fn describe(&self, view: &ClusterView) -> String {
        let (name, boards) = (&self.name, board_names(view, self.boards));
        match &self.origin {
            Origin::Image(image) => format!(
                "volume {name}: new on {boards}, made of {}",
                image.display()
            ),
            Origin::Other(board) => format!(
                "volume {name}: new on {boards}, a copy of that on {}",
                view.board_name(*board)
            ),
            Origin::Owner => format!("volume {name}: another copy on {boards}"),
        }
    }
}

/// Whether the cluster knows which copy of a volume counts: a guest has used it.
pub fn is_settled(view: &ClusterView, name: &Label) -> bool {
    let volumes = view.state.volumes.iter().flatten();
    let mut its = volumes.filter(|it| it.name == name.as_str());
    its.any(|it| match it.kind {
        VolumeKind::Local => true,
        VolumeKind::Replicated => {
            let replicas = view.state.replicas(it.guest);
            replicas.is_some_and(|it| !it.in_sync.is_empty())
        }
        VolumeKind::Ephemeral => false,
    })
}

/// Makes them, one after another.
///
/// # Errors
/// Why a board does not make one.
pub fn make(client: &mut Session, volumes: Vec<Missing>) -> Result<(), Failure> {
    for volume in volumes {
        let size = mib(volume.bytes)?;
        let task = match volume.origin {
            Origin::Image(image) => Task::Fill(DiskImage::open(&image)?),
            Origin::Other(board) => {
                let volume = (&volume.name, volume.bytes);
                Task::Fill(export::to_temporary(client, board, volume)?)
            }
            Origin::Owner => Task::Make,
        };
        let boards = volume.boards.iter().collect();
        change(client, &volume.name, (size, task), boards)?;
    }
    Ok(())
}
