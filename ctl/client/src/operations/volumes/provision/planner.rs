//! What the planning of all volumes shares: the cluster state, the boards' disks, and the plan so far.

use std::collections::BTreeMap;

use cluster_proto::ids::{BoardId, BoardSet, GuestId, VolumeId};
use cluster_proto::state::types::{Manager, Volume, VolumeKind};
use hearth_pack::Size;
use storage::VolumeName;

use super::gained::Sources;
use super::missing::Origin;
use super::types::{Absent, Compared, Configured, Effect, Handover, Provision, Scope, volume_of};
use crate::cluster::key_guard::Use;
use crate::operations::replicas::{board_names, holds_image};
use crate::operations::volumes::disks::{Disk, VolumeInfo, disk_of, disks};
use crate::plan::executor::refusal;
use crate::{Client, ClusterView, Code, Result, Text};

/// Works out what it takes to give the guests these volumes. The copies in `compared` are not read again.
///
/// Fails if a guest would get another guest's volume, if it is unclear which copy is meant, or if a disk is too full.
pub fn plan_volumes(
    client: &mut Client,
    view: &ClusterView,
    configured: &[Configured],
    scope: Scope,
    compared: &[Compared],
) -> Result<Provision> {
    if configured.is_empty() && !view.state.all_volumes().any(Volume::is_stored) {
        return Ok(Provision::default());
    }
    let mut planner = Planner {
        disks: disks(client, view, &[])?,
        client,
        view,
        configured,
        scope,
        sources: BTreeMap::new(),
        plan: Provision {
            compared: compared.to_vec(),
            ..Provision::default()
        },
    };
    for volumes in configured.chunk_by(|a, b| a.guest == b.guest) {
        planner.plan_guest(volumes)?;
    }
    // Only a new image is inspected, so its boot entry has to exist first if the run is interrupted.
    (planner.plan.new).sort_by_key(|it| !matches!(it.origin, Origin::BootEntry(_)));
    planner.plan.note_origins()?;
    planner.check_total_space()?;
    planner.note_released();
    Ok(planner.plan)
}

pub(super) struct Planner<'a> {
    pub client: &'a mut Client,
    pub view: &'a ClusterView,
    pub disks: Vec<(BoardId, Disk)>,
    pub configured: &'a [Configured],
    scope: Scope,
    /// Where guests can start with the replicated volumes that they gain, by guest.
    pub sources: BTreeMap<String, Sources>,
    pub plan: Provision,
}

impl<'a> Planner<'a> {
    fn plan_guest(&mut self, volumes: &[Configured]) -> Result<()> {
        for volume in volumes {
            match (volume.id).and_then(|id| volume_of(&self.view.state, id, &volume.name)) {
                Some(present) => self.plan_present(volume, present)?,
                None => {
                    self.client.permit_volume(volume.name(), Use::Copy)?;
                    let boards = self.place(volume);
                    self.plan_gained(volume, boards)?;
                }
            }
        }
        if let Some(volume) = volumes.iter().find(|it| it.kind == VolumeKind::Replicated) {
            self.choose_first_copy(volume)?;
        }
        self.check_boot(volumes)
    }

    pub fn disk(&self, board: BoardId) -> Option<&Disk> {
        disk_of(&self.disks, board)
    }

    /// A board's dataset of that name, whatever it is to the cluster.
    pub fn dataset(&self, board: BoardId, name: &VolumeName) -> Option<&VolumeInfo> {
        self.disk(board)?.any_volume(name)
    }

    /// The boards that answer, and have a dataset of that name which is `wanted`.
    pub fn holders(&self, name: &VolumeName, wanted: impl Fn(&VolumeInfo) -> bool) -> BoardSet {
        let has_one = |it: &&(BoardId, Disk)| it.1.any_volume(name).is_some_and(&wanted);
        self.disks.iter().filter(has_one).map(|it| it.0).collect()
    }

    /// The boards that answer, and have a copy of this volume.
    pub fn copies_of(&self, name: &VolumeName, id: VolumeId) -> BoardSet {
        self.holders(name, |it| it.id == id)
    }

    /// The size of the largest dataset of that name on `boards`.
    pub fn bytes_on(&self, boards: BoardSet, name: &VolumeName) -> Option<u64> {
        let datasets = boards.iter().filter_map(|it| self.dataset(it, name));
        datasets.map(|it| it.bytes).max()
    }

    /// Those of `boards` whose disks are unknown.
    pub fn silent(&self, boards: BoardSet) -> BoardSet {
        boards - self.disks.iter().map(|it| it.0).collect()
    }

    /// All volumes of the guest that has this one.
    pub fn siblings(&self, volume: &Configured) -> impl Iterator<Item = &'a Configured> {
        self.configured.iter().filter(|it| it.guest == volume.guest)
    }

    /// The volumes of that name that other guests have on any of `boards`.
    pub fn other_users(&self, volume: &Configured, boards: BoardSet) -> Vec<&'a Volume> {
        let state = &self.view.state;
        let is_others = |it: &&Volume| {
            it.name == volume.name()
                && Some(it.guest) != volume.id
                && !(state.boards_of(it) & boards).is_empty()
        };
        state.all_volumes().filter(is_others).collect()
    }

    /// Whether the configuration takes a volume away from its guest.
    pub fn is_released(&self, volume: &Volume) -> bool {
        let guest = volume.guest;
        let is_its = |it: &Configured| it.id == Some(guest);
        let is_managed =
            self.view.state.manager(guest) == Manager::File || self.configured.iter().any(is_its);
        let keeps = |it: &Configured| is_its(it) && it.name() == volume.name;
        let is_covered = matches!(self.scope, Scope::AllBut(spared) if !spared.has(guest));
        is_covered && is_managed && !self.configured.iter().any(keeps)
    }

    /// For a plan: "8 MiB on alpha and beta".
    pub fn size_and_boards(&self, boards: BoardSet, name: &VolumeName) -> String {
        let size = self.bytes_on(boards, name);
        let size = size.map(|it| format!("{} ", Size(it))).unwrap_or_default();
        format!("{size}on {}", board_names(self.view, boards))
    }

    /// Adds a line to the plan. `guest` is the one whose next start it waits for.
    pub fn effect(&mut self, name: &VolumeName, guest: Option<GuestId>, text: impl Into<Text>) {
        self.plan.effects.push(Effect {
            name: name.to_string(),
            text: text!("volume {name}: ") + text,
            at_next_start: guest.is_some_and(|it| self.view.is_owned(it)),
        });
    }

    /// Plans to create a volume on `boards`, none of which has it. Returns false if it has to wait for its template.
    pub fn plan_creation(
        &mut self,
        volume: &Configured,
        boards: BoardSet,
        origin: Origin,
    ) -> Result<bool> {
        let name = &volume.name;
        // Guests that only read a volume may share it.
        let mut planned = self.plan.new.iter_mut();
        if let Some(planned) = planned.find(|it| it.name == *name && it.boards == boards) {
            let is_new = !planned.new_for.is_empty();
            planned.new_for.extend(is_new.then(|| volume.guest.clone()));
            return Ok(true);
        }
        let is_present = |id| volume_of(&self.view.state, id, name).is_some();
        match self.check_missing(volume, boards, origin) {
            Ok(missing) => self.plan.new.push(missing),
            // A template can be added only once the cluster is up, so its first guests have to wait for it.
            Err(error) if error.code == Code::NotFound && volume.id.is_some_and(is_present) => {
                self.plan.notes.push(text!(
                    "volume {name}: {error}, and `hearth apply` then creates the volume"
                ));
                self.plan.awaits_template = true;
                return Ok(false);
            }
            Err(error) => return Err(refusal(error.code, error)),
        }
        Ok(true)
    }

    /// Plans the copies that the boards make by a resync from `complete`, on those of `boards` that have none.
    pub fn plan_resync(
        &mut self,
        volume: &Configured,
        boards: BoardSet,
        complete: BoardSet,
    ) -> Result<()> {
        let boards = boards - self.silent(boards);
        let bytes = self.bytes_on(complete, &volume.name);
        match bytes.filter(|_| !boards.is_empty()) {
            Some(bytes) => (self.plan_creation(volume, boards, Origin::Resync { bytes })).map(drop),
            None => Ok(()),
        }
    }

    /// Notes that a volume has to wait for boards whose disks are unknown.
    pub fn note_silent(&mut self, name: &VolumeName, silent: BoardSet) {
        let note = text!(
            "volume {name}: {} does not answer, or has no disk with volumes; `hearth apply` looks again",
            board_names(self.view, silent)
        );
        if !self.plan.notes.contains(&note) {
            self.plan.notes.push(note);
        }
    }

    /// Notes that none of `boards` is known to have a volume, and that it is not created now.
    pub fn note_absent(&mut self, volume: &Configured, boards: BoardSet, is_lost: bool) {
        let silent = self.silent(boards);
        if silent.is_empty() {
            let note = volume.describe_absence(self.view, boards, is_lost);
            self.plan.notes.extend(note);
        }
        self.plan.absent.push(Absent {
            name: volume.name.clone(),
            guest: volume.guest.clone(),
            silent,
            is_lost: is_lost && silent.is_empty() && volume.origin().is_some(),
        });
    }

    /// Says what becomes of the volumes that no guest has afterwards.
    fn note_released(&mut self) {
        let state = &self.view.state;
        // A container's image holds no data, and is removed.
        for volume in state.volumes().filter(|it| !holds_image(state, it)) {
            let Some(name) = VolumeName::new(&volume.name) else {
                continue;
            };
            let boards = state.boards_of(volume) & self.copies_of(&name, volume.id);
            let is_handed_over = |it: &Handover| it.volume == volume.id;
            let is_unused =
                self.is_released(volume) && !self.plan.handovers.iter().any(is_handed_over);
            if is_unused && !boards.is_empty() {
                let text = text!(
                    "guest {} gives it up; it is kept ({}) until `hearth volume remove {name}`",
                    self.view.guest_name(volume.guest),
                    self.size_and_boards(state.boards_of(volume), &name)
                );
                let pending = state.pending(volume.guest).map(|_| volume.guest);
                self.effect(&name, pending, &text);
            }
        }
    }
}
