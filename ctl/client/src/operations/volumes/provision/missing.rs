//! Carries out a plan: records what it has found, creates the volumes that the boards cannot, and has those grown that
//! are too small.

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
use crate::operations::volumes::disks::{VolumeInfo, disk, mib};
use crate::operations::volumes::grow::GrowthOrder;
use crate::operations::volumes::identity::delete_kept;
use crate::operations::volumes::task::{run_when_released, wire_name};
use crate::operations::volumes::template_copy;
use crate::operations::volumes::temporary::fill_temporary;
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
    /// The boards resync it from another copy, which has this size.
    Resync { bytes: u64 },
}

/// A volume that `boards` should have and do not.
pub struct Missing {
    pub(super) name: VolumeName,
    pub(super) boards: BoardSet,
    pub(super) bytes: u64,
    pub(super) is_thin: bool,
    pub(super) origin: Origin,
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

    /// True if the boards make it from another copy, once its guest has that.
    pub fn is_resynced(&self) -> bool {
        matches!(self.origin, Origin::Resync { .. })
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
            Origin::Resync { .. } => text!("volume {name}: another copy on {boards}"),
        }
    }
}

/// An unused volume in a pool, whose name a further copy of a guest's volume takes.
pub struct Overwritten {
    pub(super) name: VolumeName,
    pub(super) board: BoardId,
    pub(super) id: VolumeId,
}

/// Removes the volumes, once the operator has accepted their loss.
pub fn remove_overwritten(client: &mut Client, volumes: &[Overwritten]) -> Result<()> {
    for Overwritten { name, board, id } in volumes {
        let view = client.view()?;
        let found = disk(client, &view, *board)?;
        // An earlier part of the same command may have removed it already.
        let is_unchanged = |it: &VolumeInfo| !it.used && it.id == *id;
        if found.is_some_and(|it| it.any_volume(name).is_some_and(is_unchanged)) {
            remove_when_released(client, &view, name, *board)?;
        }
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
    /// Tells the cluster where the volumes are that exist, and which of their copies count. This comes before any
    /// volume is created.
    pub fn use_existing(&mut self, client: &mut Client) -> Result<()> {
        let (placements, claims) = (take(&mut self.founding), take(&mut self.claims));
        for &Placement { guest, boards, .. } in &placements {
            submit(client, Operation::PlaceReplicas { guest, boards })?;
        }
        for claim in &claims {
            claim.run(client)?;
        }
        self.force_first_copies(client)?;
        if placements.is_empty() && claims.is_empty() {
            return Ok(());
        }
        retry_waiting_guests(client, |volume| {
            placements.iter().any(|it| it.guest == volume.guest)
                || claims.iter().any(|it| volume.name == it.name.as_str())
        })
    }

    /// Lets the guests that have never run start without the copies that they lack. The boards then make those.
    pub fn force_first_copies(&mut self, client: &mut Client) -> Result<()> {
        for (guest, complete) in take(&mut self.forced) {
            if let Some(board) = complete.iter().next() {
                submit(client, Operation::Force { guest, board })?;
            }
        }
        Ok(())
    }
}

/// Creates the volumes of a plan that has just been made, one after another. A blank one only gets its template.
pub fn create_missing(client: &mut Client, mut volumes: Vec<Missing>) -> Result<()> {
    client.notes(volumes.iter().filter_map(|it| it.note.as_ref()));
    volumes.retain(|it| !it.is_resynced());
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
            is_image,
            ..
        } = volume;
        if client.is_cancelled() {
            return Err(
                Code::Cancelled.error(format!("cancelled before volume {name} was created"))
            );
        }
        // Its copy on a board that is away would be in the way when that returns.
        let is_replaced = |it: &&DetachedVolume| is_image && it.name == name.as_str();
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
        let contents = match origin {
            Origin::Image(image) => Contents::Image(client.open_image(&image, Some(bytes))?),
            Origin::BootEntry(loader) => Contents::Image(fill_temporary(bytes, |to| {
                to.extend(bytes)?;
                to.write(0, &boot::variable_store(&loader), bytes)
            })?),
            Origin::Template(template) => Contents::Template(template),
            Origin::Resync { .. } => continue,
            Origin::Zeros => Contents::Zeros,
        };
        let (spec, boards) = (
            VolumeSpec {
                name,
                id: None,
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
            create_volume(client, spec, &boards)?;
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
