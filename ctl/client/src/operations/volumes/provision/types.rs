//! The input and the result of the planner.

use std::collections::{BTreeMap, BTreeSet};

use cluster_proto::ids::{BoardId, BoardSet, GuestId, GuestSet, VolumeId};
use cluster_proto::manifest::{self, Backing};
use cluster_proto::state::types::{BootMethod, SEED_SERIAL, VARIABLES_SERIAL, Volume, VolumeKind};
use hearth_pack::{FullClusterState, ImageSource, NewVolume, VolumeOrigin};
use storage::VolumeName;
use toml_edit::DocumentMut;

use super::missing::{Growth, Missing, Origin, Overwritten, Placement};
use crate::operations::replicas::{board_names, restore_advice};
use crate::operations::volumes::disks::mib;
use crate::operations::volumes::identity::Claim;
use crate::plan::loss::Loss;
use crate::{ClusterView, Result, Text};

/// A volume as the configuration has it.
pub struct Configured {
    pub(super) name: VolumeName,
    pub(super) source: NewVolume,
    /// The guest's name in the configuration.
    pub(super) guest: String,
    /// The same guest in the cluster, unless it is new.
    pub(super) id: Option<GuestId>,
    pub(super) kind: VolumeKind,
    /// The guest's `board`, or else the first one.
    pub(super) home: BoardId,
    /// The configuration names that board.
    pub(super) is_home_named: bool,
    /// Where a new cluster would keep the volume.
    pub(super) boards: BoardSet,
    pub(super) copies: usize,
    /// The boards that may run the guest; empty for all.
    pub(super) allowed: BoardSet,
    pub(super) read_only: bool,
    /// It holds the guest's UEFI variables.
    pub(super) is_variables: bool,
    pub(super) boot: BootMethod,
    /// Its guest runs a container.
    pub(super) is_container: bool,
    /// The guest also has a disk that is neither a volume nor cloud-init's seed.
    pub(super) has_ephemeral_disk: bool,
}

impl Configured {
    /// The volumes of `guest`, which has `slot` in the cluster state `goal` and `id` in the running cluster.
    pub fn of(
        goal: &FullClusterState,
        slot: GuestId,
        id: Option<GuestId>,
        guest: &manifest::Guest,
        sources: &[NewVolume],
    ) -> Vec<Self> {
        let configured = |source: &NewVolume| {
            let name = VolumeName::new(source.name.as_str())?;
            let volume = volume_of(goal, slot, &name)?;
            let is_read_only = |disk: &manifest::Disk| {
                matches!(&disk.backing, Backing::Local { volume } if *volume == source.name)
                    && disk.read_only
            };
            Some(Self {
                name,
                source: source.clone(),
                guest: guest.name.to_string(),
                id,
                kind: volume.kind,
                home: volume.board,
                is_home_named: guest.board.is_some(),
                allowed: BoardSet(guest.allowed.into()),
                boards: goal.boards_of(volume),
                copies: goal.boards_of(volume).len(),
                read_only: guest.disks.iter().any(is_read_only),
                is_variables: guest.disks.iter().any(|it| {
                    volume_name(it) == Some(&source.name) && it.serial.as_str() == VARIABLES_SERIAL
                }),
                boot: guest.machine.boot,
                is_container: guest.is_container(),
                has_ephemeral_disk: guest
                    .disks
                    .iter()
                    .any(|it| volume_name(it).is_none() && it.serial.as_str() != SEED_SERIAL),
            })
        };
        sources.iter().filter_map(configured).collect()
    }

    pub fn name(&self) -> &str {
        self.name.as_str()
    }

    /// True for a container's data volume that is given a `size`.
    pub fn is_sized_container_data(&self) -> bool {
        self.is_container && self.source.size.is_some()
    }

    /// True for a container's image, which holds no data.
    pub(super) fn is_container_image(&self) -> bool {
        self.is_container && hearth_pack::container::is_image_volume(self.name())
    }

    /// What the volume is first made of, if the configuration says so.
    pub(super) fn origin(&self) -> Option<Origin> {
        match &self.source.origin {
            VolumeOrigin::Manual => None,
            VolumeOrigin::Zeros => Some(Origin::Zeros),
            VolumeOrigin::Image => self.source.image_source().map(Origin::Image),
            VolumeOrigin::Template(name) => VolumeName::new(name.as_str()).map(Origin::Template),
        }
    }

    /// What to do about the volume, which none of its `boards` has. It `is_lost` if its guest has run with it.
    pub(super) fn describe_absence(
        &self,
        view: &ClusterView,
        boards: BoardSet,
        is_lost: bool,
    ) -> Option<Text> {
        let (name, guest, boards) = (&self.name, &self.guest, board_names(view, boards));
        let restore = match self.id.and_then(|it| restore_advice(view, it)) {
            Some(advice) => text!("{advice}. Do that"),
            None => "Put the disk back".into(),
        };
        let mut create = advice!("hearth volume create {name}");
        match self.origin() {
            None if self.source.origin == VolumeOrigin::Image => {
                let remedy = match is_lost {
                    true => text!(
                        "It may have held data. {restore}, or start over with `hearth volume create {name} --from FILE`"
                    ),
                    false => text!("Put the file back, and run `hearth apply`"),
                };
                return Some(text!(
                    "volume {name} of guest {guest} is missing on {boards}, and its image is not there either. {remedy}"
                ));
            }
            origin if origin.is_none() || !is_lost => return None,
            Some(Origin::Image(image)) => {
                create = create.with_option("--from", &image);
                if let ImageSource::Url(url) = &image {
                    create = create.with_option("--checksum", url.checksum());
                }
                create = create.with_flag("--raw", image.is_raw());
            }
            Some(Origin::Template(template)) => create = create.with_option("--template", template),
            _ => {}
        }
        let how = match create.options.is_empty() {
            true => "",
            false => "from its image ",
        };
        if self.source.bytes > 0 {
            let mib = self.source.bytes.div_ceil(1 << 20);
            create = create.with_option("--size", format_args!("{mib}M"));
        }
        let create = create.with_flag("--thin", self.source.thin);
        Some(text!(
            "volume {name} of guest {guest} is missing on {boards}. It may have held data, so it is not made \
             {how}again. {restore}, or start over with {create}"
        ))
    }
}

fn volume_name(disk: &manifest::Disk) -> Option<&manifest::Name> {
    match &disk.backing {
        Backing::Local { volume } | Backing::Replicated { volume, .. } => Some(volume),
        _ => None,
    }
}

/// The guests whose tables name no `board`. The manifest does not show that once board 0 has been removed.
pub struct UnboundGuests(BTreeSet<String>);

impl UnboundGuests {
    /// Reads the `[[guest]]` tables of a configuration.
    pub fn read(configuration: &str) -> Self {
        let document: DocumentMut = configuration.parse().unwrap_or_default();
        let tables = (0..).map_while(|at: usize| document.get("guest")?.get(at));
        let unbound = tables.filter(|it| it.get("board").is_none());
        Self(
            unbound
                .filter_map(|it| Some(it.get("name")?.as_str()?.into()))
                .collect(),
        )
    }

    pub fn has(&self, guest: &str) -> bool {
        self.0.contains(guest)
    }

    /// Lets the planner choose the first board for these guests' volumes.
    pub fn release(&self, volumes: &mut [Configured]) {
        for volume in volumes {
            volume.is_home_named &= !self.has(&volume.guest);
        }
    }
}

/// Which guests a list of [`Configured`] volumes covers.
#[derive(Clone, Copy, PartialEq)]
pub enum Scope {
    /// All but these: a volume that is not listed is taken from its guest.
    AllBut(GuestSet),
    /// Only those listed. All others keep their volumes.
    Listed,
}

/// What it takes to give the guests their volumes.
#[derive(Default)]
pub struct Provision {
    /// Volumes to create.
    pub new: Vec<Missing>,
    /// The sizes in MiB of those that the boards create, by the names of guest and volume.
    pub(super) blank: BTreeMap<(String, String), u32>,
    /// Those that the tool uploads, by the same names.
    pub(super) uploads: BTreeSet<(String, String)>,
    /// Unused volumes that are among the `losses`, since further copies take their place.
    pub overwritten: Vec<Overwritten>,
    /// The boards that lack a template which a group or a blank volume needs, by template.
    pub templates: BTreeMap<String, BoardSet>,
    /// The boards for the volumes of guests that are new, or that get their first replicas, by guest.
    pub placements: BTreeMap<String, ChosenBoards>,
    /// The copies from which new guests start, by guest. Most need none chosen.
    pub(super) first_copies: BTreeMap<String, BoardId>,
    /// The guests from the boot package whose replicas get other boards than the cluster chose.
    pub founding: Vec<Placement>,
    /// The boards that have all volumes of a guest which has never run, if others lack one. It starts from one of them.
    pub(super) forced: BTreeMap<GuestId, BoardSet>,
    /// What the cluster state has to learn about existing volumes before guests get them.
    pub(super) claims: Vec<Claim>,
    /// The volumes that pass from one guest to another.
    pub handovers: Vec<Handover>,
    /// Volumes that are smaller than their `size`.
    pub small: Vec<Growth>,
    /// What the change does to data that exist.
    pub effects: Vec<Effect>,
    /// Those of the effects that destroy data.
    pub losses: Vec<Loss>,
    /// The copies that have been found identical.
    pub compared: Vec<Compared>,
    /// Differences that the tool leaves as they are, and what to do about them.
    pub notes: Vec<Text>,
    /// True if a guest waits for a template that no board has.
    pub awaits_template: bool,
    /// Volumes without which their guests cannot start.
    pub absent: Vec<Absent>,
}

impl Provision {
    /// Keeps what the guests' definitions have to say about the new volumes.
    pub(super) fn note_origins(&mut self) -> Result<()> {
        for volume in &self.new {
            let keys = volume.new_for.iter();
            let keys = keys.map(|guest| (guest.clone(), volume.name.to_string()));
            if volume.is_blank() {
                let mib = mib(volume.bytes)?;
                self.blank.extend(keys.map(|it| (it, mib)));
            } else if !volume.is_resynced() {
                self.uploads.extend(keys);
            }
        }
        Ok(())
    }

    /// What has been chosen for a guest's volumes.
    pub fn choices(&self, guest: &str) -> VolumeChoices {
        let blank = self.blank.iter().filter(|it| it.0.0 == guest);
        VolumeChoices {
            boards: self.placements.get(guest).copied(),
            uploads: (self
                .uploads
                .iter()
                .filter(|it| it.0 == guest)
                .map(|it| it.1.clone()))
            .collect(),
            first_copy: self.first_copies.get(guest).copied(),
            blank: blank.map(|(key, mib)| (key.1.clone(), *mib)).collect(),
        }
    }

    /// Plans to give these boards these templates.
    pub fn add_templates(&mut self, lacking: impl IntoIterator<Item = (String, BoardSet)>) {
        for (name, boards) in lacking {
            let known = self.templates.entry(name).or_default();
            *known = *known | boards;
        }
    }

    /// True if a new volume or a group needs this template.
    pub fn needs_template(&self, name: &str) -> bool {
        self.templates.contains_key(name)
            || self
                .new
                .iter()
                .any(|it| matches!(&it.origin, Origin::Template(its) if its.as_str() == name))
    }

    /// Adds a loss and its line to the plan.
    pub fn add_loss(&mut self, loss: Loss, at_next_start: bool) {
        self.effects.push(Effect {
            name: loss.subject.clone(),
            text: loss.text.clone(),
            at_next_start,
        });
        self.losses.push(loss);
    }
}

/// What the tool has chosen for one guest's volumes.
#[derive(Default)]
pub struct VolumeChoices {
    /// Where they are. The default is the guest's `board` and the next ones by number.
    pub boards: Option<ChosenBoards>,
    /// The copy that the guest starts from, if its disks cannot tell.
    pub first_copy: Option<BoardId>,
    /// The sizes in MiB of those that the boards create, by name.
    pub blank: BTreeMap<String, u32>,
    /// The names of those that the tool has uploaded for this definition.
    pub uploads: BTreeSet<String>,
}

impl VolumeChoices {
    /// Those for volumes that exist already, on these boards.
    pub fn on(boards: Option<ChosenBoards>) -> Self {
        Self {
            boards,
            ..Self::default()
        }
    }
}

/// The boards that the tool has chosen for a guest's volumes.
#[derive(Clone, Copy)]
pub struct ChosenBoards {
    /// The one whose copy counts at first.
    pub home: BoardId,
    /// All that get a copy.
    pub all: BoardSet,
}

/// A volume that passes from one guest to another.
pub struct Handover {
    pub volume: VolumeId,
    /// The guest that gives it up.
    pub from: GuestId,
    /// The name of the guest that gets it.
    pub to: String,
}

/// Copies of a volume that were read in full and found identical.
#[derive(Clone, Debug, PartialEq)]
pub struct Compared {
    pub name: String,
    pub boards: BoardSet,
    pub bytes: u64,
}

/// A line of the plan about an existing volume.
pub struct Effect {
    /// The volume.
    pub name: String,
    /// What happens to it, with its size.
    pub text: Text,
    /// Whether it happens only when its guest next starts.
    pub at_next_start: bool,
}

/// A volume that no answering board has, and that is not created now.
pub struct Absent {
    /// The volume.
    pub name: VolumeName,
    /// The guest that needs it.
    pub guest: String,
    /// The boards that should have it and do not answer, or have no disk with volumes.
    pub silent: BoardSet,
    /// Whether the guest has run with it, so that data are gone.
    pub is_lost: bool,
}

/// A guest's local or replicated volume of this name.
pub fn volume_of<'a>(
    state: &'a FullClusterState,
    guest: GuestId,
    name: &VolumeName,
) -> Option<&'a Volume> {
    let mut volumes = state.definition(guest).stored();
    volumes.find(|it| it.name == name.as_str())
}
