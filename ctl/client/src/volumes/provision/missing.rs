//! Creates the volumes that a survey has found missing.

use std::path::PathBuf;

use cluster_proto::ids::{BoardId, BoardSet};
use el2_hyp::volume::Label;
use hearth_pack::DiskImage;

use crate::replicas::board_names;
use crate::volumes::create::create_volume;
use crate::volumes::disks::VolumeCopy;
use crate::volumes::job::Task;
use crate::volumes::read::to_temporary;
use crate::{Client, ClusterView, Result};

/// Where a new volume's data come from.
#[derive(PartialEq)]
pub(super) enum Origin {
    /// An image.
    Image(PathBuf),
    /// Another board's volume, which no guest has used yet.
    Other(BoardId),
    /// The guest's owner resyncs it.
    Owner,
}

/// A volume that `boards` should have and do not.
pub struct Missing {
    pub(super) name: Label,
    pub(super) boards: BoardSet,
    pub(super) bytes: u64,
    pub(super) origin: Origin,
}

impl Missing {
    pub fn name(&self) -> &str {
        self.name.as_str()
    }

    /// The plan's line for creating it.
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

/// Creates the volumes, one after another.
pub fn create_missing(client: &mut Client, volumes: Vec<Missing>) -> Result<()> {
    for Missing {
        name,
        boards,
        bytes,
        origin,
    } in volumes
    {
        let task = match origin {
            Origin::Image(image) => Task::Fill(DiskImage::open(&image)?),
            Origin::Other(board) => {
                Task::Fill(to_temporary(client, &name, VolumeCopy { board, bytes })?)
            }
            Origin::Owner => Task::Create,
        };
        create_volume(
            client,
            &name,
            bytes,
            task,
            &boards.iter().collect::<Vec<_>>(),
        )?;
    }
    Ok(())
}
