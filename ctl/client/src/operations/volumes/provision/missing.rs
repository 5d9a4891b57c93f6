//! Carries out a survey: places the volumes that are missing, creates those that the boards cannot, and has those grown
//! that are too small.

use std::mem::take;

use cluster_proto::ids::{BoardId, BoardSet, GuestId, VolumeId};
use cluster_proto::service::jobs::JobTask;
use cluster_proto::state::types::DetachedVolume;
use cluster_proto::state::types::Operation;
use hearth_pack::container::is_clone_of;
use hearth_pack::{ImageSource, Size, boot};
use storage::VolumeName;

use super::types::Provision;
use crate::cluster::submit::submit;
use crate::operations::replicas::board_names;
use crate::operations::volumes::cleanup::remove_when_released;
use crate::operations::volumes::create::{
    Contents, VolumeSpec, create_volume, retry_waiting_guests,
};
use crate::operations::volumes::disks::{VolumeCopy, VolumeInfo, disk, mib};
use crate::operations::volumes::grow::GrowthOrder;
use crate::operations::volumes::identity::{adopt, adopt_as_new, delete_kept, renew_id};
use crate::operations::volumes::task::{run_when_released, wire_name};
use crate::operations::volumes::template_copy;
use crate::operations::volumes::temporary::{fill_temporary, to_temporary};
use crate::{Client, ClusterView, Code, Result, Text, Wait};

/// Where a new volume's data come from.
#[derive(PartialEq)]
pub(super) enum Origin {
    /// It is empty.
    Zeros,
    /// An image.
    Image(ImageSource),
    /// UEFI variables with a boot entry for this loader.
    BootEntry(String),
    /// A template that some board has.
    Template(VolumeName),
    /// Another board's volume, which no guest has used yet.
    Other(BoardId),
    /// The guest's owner resyncs it.
    Owner,
}

/// A volume that `boards` should have and do not.
pub struct Missing {
    pub(super) name: VolumeName,
    pub(super) boards: BoardSet,
    pub(super) bytes: u64,
    pub(super) is_thin: bool,
    pub(super) origin: Origin,
    /// A board that has the volume already.
    pub(super) holder: Option<BoardId>,
    /// It is a container's image, and takes the place of any kept volume of its name.
    pub(super) is_image: bool,
    /// The guests that get it, if the cluster state does not have it yet.
    pub(super) new_for: Vec<String>,
    /// What to tell the operator when it is created.
    pub(super) note: Option<Text>,
}

impl Missing {
    pub fn name(&self) -> &str {
        self.name.as_str()
    }

    pub fn boards(&self) -> BoardSet {
        self.boards
    }

    /// True if the boards create it, once its guest's definition is committed.
    pub fn is_blank(&self) -> bool {
        !self.new_for.is_empty() && matches!(self.origin, Origin::Zeros | Origin::Template(_))
    }

    /// True if another board has the volume already.
    pub fn is_further_copy(&self) -> bool {
        matches!(self.origin, Origin::Other(_) | Origin::Owner)
    }

    /// The plan's line for creating it.
    pub fn describe(&self, view: &ClusterView) -> Text {
        let (name, boards) = (&self.name, board_names(view, self.boards));
        match &self.origin {
            Origin::Zeros => text!(
                "volume {name}: new on {boards}, empty ({})",
                Size(self.bytes)
            ),
            Origin::Image(image) => text!("volume {name}: new on {boards}, made of {image}"),
            Origin::BootEntry(loader) => {
                text!("volume {name}: new on {boards}, with a boot entry for {loader}")
            }
            Origin::Template(template) if is_clone_of(name.as_str(), template.as_str()) => {
                text!("volume {name}: new on {boards}, with the container's image")
            }
            Origin::Template(template) => {
                text!("volume {name}: new on {boards}, a clone of template {template}")
            }
            Origin::Other(board) => text!(
                "volume {name}: new on {boards}, a copy of that on {}",
                view.board_name(*board)
            ),
            Origin::Owner => text!("volume {name}: another copy on {boards}"),
        }
    }
}

/// An unused volume in a pool, whose name a further copy of a guest's volume takes.
pub struct Overwritten {
    pub(super) name: VolumeName,
    pub(super) board: BoardId,
    /// The ID of the unused volume.
    pub(super) replaced: VolumeId,
    /// The ID, size and kind of the guest's volume.
    pub(super) id: VolumeId,
    pub(super) bytes: u64,
    pub(super) is_thin: bool,
}

/// Replaces the volumes with empty copies, once the operator has accepted their loss. A resync would keep their data as
/// a snapshot, which would pass for the guest's.
pub fn replace_overwritten(client: &mut Client, volumes: &[Overwritten]) -> Result<()> {
    for Overwritten {
        name,
        board,
        replaced,
        id,
        bytes,
        is_thin,
    } in volumes
    {
        let view = client.view()?;
        let found = disk(client, &view, *board)?;
        // An earlier part of the same command may have replaced it already.
        let is_unchanged = |it: &VolumeInfo| !it.used && it.id == *replaced;
        if !found.is_some_and(|it| it.any_volume(name).is_some_and(is_unchanged)) {
            continue;
        }
        remove_when_released(client, &view, name, *board)?;
        let spec = VolumeSpec {
            name: name.clone(),
            id: Some(*id),
            bytes: *bytes,
            is_thin: *is_thin,
            contents: Contents::Replica,
        };
        create_volume(client, spec, &[*board])?;
    }
    Ok(())
}

/// The boards for replicas that their guest has not used yet.
pub struct Placement {
    pub(super) guest: GuestId,
    /// The guest's name.
    pub name: String,
    pub(super) boards: BoardSet,
}

impl Placement {
    /// The plan's line for it.
    pub fn describe(&self, view: &ClusterView) -> Text {
        text!(
            "guest {} keeps its volumes on {}",
            self.name,
            board_names(view, self.boards)
        )
    }
}

impl Provision {
    /// Records the placements, and adopts the volumes that guests get. This comes before any volume is created.
    pub fn use_existing(&mut self, client: &mut Client) -> Result<()> {
        for (name, boards) in take(&mut self.separated) {
            adopt_as_new(client, &name, boards)?;
        }
        for (name, id) in take(&mut self.renewed) {
            renew_id(client, &name, id)?;
        }
        let (placements, adopted) = (take(&mut self.founding), take(&mut self.adopted));
        if placements.is_empty() && adopted.is_empty() {
            return Ok(());
        }
        for &Placement { guest, boards, .. } in &placements {
            submit(client, Operation::PlaceReplicas { guest, boards })?;
        }
        for (name, boards) in &adopted {
            adopt(client, name, *boards)?;
        }
        retry_waiting_guests(client, |volume| {
            placements.iter().any(|it| it.guest == volume.guest)
                || adopted.iter().any(|it| volume.name == it.0.as_str())
        })
    }
}

/// Creates the volumes of a survey that has just been made, one after another. A blank one only gets its template.
pub fn create_missing(client: &mut Client, volumes: Vec<Missing>) -> Result<()> {
    if volumes.is_empty() {
        return Ok(());
    }
    let mut lacking = Provision::default();
    lacking.add_templates(volumes.iter().filter_map(|it| match &it.origin {
        Origin::Template(name) => Some((name.to_string(), it.boards)),
        _ => None,
    }));
    let view = client.view()?;
    template_copy::provide_all(client, &view, &lacking.templates)?;
    let mut created = Vec::new();
    for volume in volumes {
        let is_blank = volume.is_blank();
        let Missing {
            name,
            boards,
            bytes,
            is_thin,
            origin,
            holder,
            is_image,
            note,
            ..
        } = volume;
        if client.is_cancelled() {
            return Err(
                Code::Cancelled.error(format!("cancelled before volume {name} was created"))
            );
        }
        client.notes(note);
        // Its copy on a board that is away would be in the way when that returns.
        let is_replaced =
            |it: &&DetachedVolume| is_image && holder.is_none() && it.name == name.as_str();
        for kept in view.state.kept_volumes().filter(is_replaced) {
            let away = BoardSet::from_iter(kept.boards.iter().filter(|it| !view.answers(*it)));
            if !away.is_empty() {
                delete_kept(client, kept, away)?;
            }
        }
        if is_blank {
            continue;
        }
        // Another check would read the cluster state and the disks, which takes far longer than creating these.
        let is_checked = matches!(origin, Origin::Zeros | Origin::Template(_));
        // A board that is to have a replica also creates it by itself, and may be first.
        let may_exist = origin == Origin::Owner;
        let contents = match origin {
            Origin::Image(image) => Contents::Image(client.open_image(&image, Some(bytes))?),
            Origin::BootEntry(loader) => Contents::Image(fill_temporary(bytes, |to| {
                to.extend(bytes)?;
                to.write(0, &boot::variable_store(&loader), bytes)
            })?),
            Origin::Other(board) => {
                Contents::Image(to_temporary(client, &name, VolumeCopy { board, bytes })?)
            }
            Origin::Template(template) => Contents::Template(template),
            Origin::Owner => Contents::Replica,
            Origin::Zeros => Contents::Zeros,
        };
        let id = holder.and_then(|it| view.state.volume_on(name.as_str(), BoardSet::of(it)));
        let (spec, boards) = (
            VolumeSpec {
                name,
                id,
                bytes,
                is_thin,
                contents,
            },
            Vec::from_iter(boards.iter()),
        );
        if is_checked {
            created.push(spec.name.clone());
            spec.start(client, &view, &boards, Wait::Unlimited)?;
        } else {
            match create_volume(client, spec, &boards) {
                Err(error) if may_exist && error.code == Code::AlreadyExists => {}
                created => created?,
            }
        }
    }
    if created.is_empty() {
        return Ok(());
    }
    retry_waiting_guests(client, |volume| {
        created.iter().any(|it| volume.name == it.as_str())
    })
}

/// A volume that has to grow.
pub struct Growth {
    /// The volume.
    pub name: VolumeName,
    /// The guest that has it or gets it at its next start, and the ID under which it does.
    pub(super) user: Option<(GuestId, VolumeId)>,
    /// The boards that have it.
    pub(super) boards: BoardSet,
    /// Its present size in bytes, or a larger one than `to` that the boards have yet to give it.
    pub(super) from: u64,
    /// Its configured size in bytes.
    pub(super) to: u64,
}

impl Growth {
    /// The plan's line for it.
    pub fn describe(&self) -> Text {
        let (name, from, to) = (&self.name, Size(self.from), Size(self.to));
        match self.from < self.to {
            true => text!("volume {name}: grows from {from} to {to}"),
            false => text!("volume {name}: is to have {to}, and no longer {from}"),
        }
    }

    /// What to tell an operator whose command does not grow it.
    pub fn advice(&self) -> Option<Text> {
        let (name, from, to) = (&self.name, Size(self.from), Size(self.to));
        (self.from < self.to).then(|| {
            text!("volume {name} has {from}, less than its `size` of {to}: `hearth apply` grows it")
        })
    }
}

/// Grows a volume to its configured `size`. If a guest has it, the boards do that, at the latest when they next can.
pub fn grow_to_size(client: &mut Client, growth: &Growth) -> Result<()> {
    let (name, mib) = (&growth.name, mib(growth.to)?);
    if let Some((guest, volume)) = growth.user {
        let order = GrowthOrder { guest, volume, mib };
        if !order.run(client, Wait::Unlimited)? {
            client.note(growth_note(name, growth.to));
        }
        return Ok(());
    }
    let task = JobTask::Grow {
        name: wire_name(name),
        mib,
    };
    let view = client.view()?;
    let mut boards = growth.boards.iter();
    boards.try_for_each(|it| run_when_released(client, &view, it, &task))
}

/// Says that the boards have yet to grow a volume.
pub(super) fn growth_note(name: &VolumeName, bytes: u64) -> Text {
    text!(
        "volume {name} grows to {} as soon as its board is there and has the space",
        Size(bytes)
    )
}
