//! Compares the volumes of a configuration with the cluster state and the boards' disks. Changes nothing.
//!
//! A volume is a name on one board's disk. The same name on another board may be a replica, another guest's volume or
//! an old snapshot, so every decision here is made for one guest and its boards. [`attach`](super::attach) checks the
//! volumes that a guest does not have yet.

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::limits::EVENTS;
use cluster_proto::manifest::{self, Backing};
use cluster_proto::state::types::{EventKind, Manager, Volume, VolumeKind};
use el2_hyp::volume::Label;
use hearth_common::report::Failure;
use hearth_pack::{FullClusterState, NewVolume, Size};

use super::super::session::{ClusterView, Session};
use super::disks::{Disk, disks};
use super::from_images::{Missing, Origin};
use super::{board_names, in_the_way, mib};

/// A volume as the configuration has it.
pub struct Configured {
    pub(super) name: Label,
    pub(super) source: NewVolume,
    /// The guest's name in the configuration.
    pub(super) guest: String,
    /// The same guest in the cluster, unless it is new.
    pub(super) id: Option<GuestId>,
    pub(super) kind: VolumeKind,
    /// The guest's `board`.
    pub(super) home: BoardId,
    /// Where a new cluster would keep the volume.
    pub(super) boards: BoardSet,
    pub(super) copies: usize,
    pub(super) read_only: bool,
}

impl Configured {
    /// The volumes of `guest`, which is `place` in the cluster state `goal`, and `id` in the running cluster.
    pub fn of(
        (goal, slot): (&FullClusterState, GuestId),
        id: Option<GuestId>,
        guest: &manifest::Guest,
        sources: &[NewVolume],
    ) -> Vec<Self> {
        let configured = |source: &NewVolume| {
            let name = Label::new(source.name.as_str())?;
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
                boards: goal.boards_of(volume),
                copies: goal.boards_of(volume).len(),
                read_only: guest.disks.iter().any(is_read_only),
            })
        };
        sources.iter().filter_map(configured).collect()
    }
}

/// Which guests a list of [`Configured`] volumes speaks for.
#[derive(Clone, Copy, PartialEq)]
pub enum Scope {
    /// All of them: a volume that is not listed is taken from its guest.
    Cluster,
    /// Only those listed. All others keep their volumes.
    Listed,
}

/// What it takes to give the guests their volumes.
#[derive(Default)]
pub struct Provision {
    /// Volumes to create.
    pub new: Vec<Missing>,
    /// Volumes that are smaller than their `size`.
    pub small: Vec<Growth>,
    /// What the change does to data that exist.
    pub effects: Vec<Effect>,
    /// Differences that the tool leaves as they are, and what to do about them.
    pub notes: Vec<String>,
    /// Volumes without which their guests cannot start.
    pub absent: Vec<Absent>,
}

/// A line of the plan about an existing volume.
pub struct Effect {
    /// The volume.
    pub name: String,
    /// What happens to it, with its size.
    pub text: String,
    /// Whether it happens only when its guest next starts.
    pub at_next_start: bool,
}

/// A volume that has to grow.
pub struct Growth {
    /// The volume.
    pub name: Label,
    /// The guest that has it now, which must be stopped meanwhile.
    pub guest: Option<GuestId>,
    /// The boards that have it.
    pub boards: BoardSet,
    /// Its present size in bytes.
    pub from: u64,
    /// Its configured size in bytes.
    pub to: u64,
}

impl Growth {
    /// What to tell an operator whose command does not grow it.
    pub fn advice(&self) -> String {
        format!(
            "volume {} has {}, less than its `size` of {}: `hearth apply --restart` stops its guest, grows it, and starts the guest again",
            self.name,
            Size(self.from),
            Size(self.to)
        )
    }
}

/// A volume that no answering board has, and that is not created now.
pub struct Absent {
    /// The volume.
    pub name: Label,
    /// The guest that needs it.
    pub guest: String,
    /// The boards that should have it and do not answer, or have no disk with volumes.
    pub silent: BoardSet,
    /// Whether the guest has run with it, so that data are gone.
    pub is_lost: bool,
}

/// The cluster, its disks and the configuration, while they are compared.
pub(super) struct Survey<'a> {
    pub client: &'a mut Session,
    pub view: &'a ClusterView,
    pub disks: Vec<(BoardId, Disk)>,
    pub configured: &'a [Configured],
    pub scope: Scope,
    pub found: Provision,
}

/// Works out what it takes to give the guests these volumes.
///
/// # Errors
/// A guest would get another guest's volume, it is unclear which copy is meant, or a disk has no room.
pub fn survey(
    client: &mut Session,
    view: &ClusterView,
    configured: &[Configured],
    scope: Scope,
) -> Result<Provision, Failure> {
    let mut present = view.state.volumes.iter().flatten();
    if configured.is_empty() && present.all(|it| it.kind == VolumeKind::Ephemeral) {
        return Ok(Provision::default());
    }
    let mut survey = Survey {
        disks: disks(client, view, &[])?,
        client,
        view,
        configured,
        scope,
        found: Provision::default(),
    };
    for volume in configured {
        let present = (volume.id).and_then(|id| volume_of(&view.state, id, &volume.name));
        let boards = match present {
            Some(present) => survey.keep(volume, present)?,
            None => survey.attach(volume)?,
        };
        survey.complete(volume, boards, present)?;
        survey.check_size(volume, boards, present)?;
    }
    survey.note_released();
    Ok(survey.found)
}

impl Survey<'_> {
    /// The size in bytes of a board's volume of that name, if the board answers and has one.
    pub fn size_on(&self, board: BoardId, name: &Label) -> Option<u64> {
        Some(self.disk(board)?.volume(name)?.bytes)
    }

    pub fn disk(&self, board: BoardId) -> Option<&Disk> {
        self.disks.iter().find(|it| it.0 == board).map(|it| &it.1)
    }

    /// Those of `boards` that have a volume of that name.
    pub fn holders(&self, boards: BoardSet, name: &Label) -> BoardSet {
        let has = |board: &BoardId| self.size_on(*board, name).is_some();
        boards.iter().filter(has).collect()
    }

    /// Those of `boards` whose disks are unknown.
    pub fn silent(&self, boards: BoardSet) -> BoardSet {
        let is_silent = |board: &BoardId| self.disk(*board).is_none();
        boards.iter().filter(is_silent).collect()
    }

    /// For a plan: "8.0 MiB on alpha and beta".
    pub fn size_and_boards(&self, boards: BoardSet, name: &Label) -> String {
        let sizes = boards.iter().filter_map(|it| self.size_on(it, name));
        let size = sizes.max().map(|it| format!("{} ", Size(it)));
        let boards = board_names(self.view, boards);
        format!("{}on {boards}", size.unwrap_or_default())
    }

    /// Adds a line to the plan. `guest` is the one whose next start it waits for.
    pub fn effect(&mut self, name: &Label, guest: Option<GuestId>, text: &str) {
        self.found.effects.push(Effect {
            name: name.to_string(),
            text: format!("volume {name}: {text}"),
            at_next_start: guest.is_some_and(|it| self.view.is_owned(it)),
        });
    }

    /// Whether the configuration takes a volume away from its guest.
    pub fn is_released(&self, volume: &Volume) -> bool {
        let guest = real_guest(&self.view.state, volume.guest);
        let is_its = |it: &Configured| it.id == Some(guest);
        let is_managed =
            self.view.state.manager(guest) == Manager::File || self.configured.iter().any(is_its);
        let keeps = |it: &Configured| is_its(it) && it.name.as_str() == volume.name;
        self.scope == Scope::Cluster && is_managed && !self.configured.iter().any(keeps)
    }

    /// Checks a volume that its guest has already, and returns the boards where it must be.
    fn keep(&mut self, volume: &Configured, present: &Volume) -> Result<BoardSet, Failure> {
        let (state, name) = (&self.view.state, &volume.name);
        let boards = state.boards_of(present);
        match (present.kind, volume.kind) {
            (VolumeKind::Local, VolumeKind::Local) => {
                let home = state.current_home(present.guest, volume.home);
                if home != present.board {
                    return self.switch_board(volume, present, home);
                }
            }
            (VolumeKind::Local, _) => {
                let further = volume.boards - boards;
                self.refuse_shared(volume, further)?;
                for board in self.holders(further, name).iter() {
                    let size = Size(self.size_on(board, name).unwrap_or(0));
                    let board = self.view.board_name(board);
                    let text = format!("what {board} has under that name is overwritten ({size})");
                    self.effect(name, volume.id, &text);
                }
            }
            (_, VolumeKind::Local) => {
                let others = self.size_and_boards(boards - volume.boards, name);
                let text = format!("the guest stops updating its other copies ({others})");
                self.effect(name, None, &text);
            }
            _ if volume.copies < boards.len() => {
                let copies = self.size_and_boards(boards, name);
                let text = format!("one of its copies ({copies}) is removed");
                self.effect(name, None, &text);
            }
            _ => {}
        }
        Ok(boards)
    }

    /// The `board` of a guest with a local volume has changed. That moves no data: the guest gets what is there.
    fn switch_board(
        &mut self,
        volume: &Configured,
        present: &Volume,
        home: BoardId,
    ) -> Result<BoardSet, Failure> {
        let (name, guest, there) = (&volume.name, &volume.guest, BoardSet::of(home));
        let (from, to) = (
            self.view.board_name(present.board),
            self.view.board_name(home),
        );
        self.refuse_shared(volume, there)?;
        if self.size_on(home, name).is_none() {
            return Err(refusal(format!(
                "guest {guest} would go to {to}, and its volume {name} is on {from}. `hearth migrate {guest} --to {to}` takes the volume along, while {from} is still in the configuration. If {from} is gone for good, create the volume on {to} first (`hearth volume create`)"
            )));
        }
        let left = self.size_and_boards(BoardSet::of(present.board), name);
        let taken = self.size_and_boards(there, name);
        let text = format!(
            "guest {guest} gets another volume of that name ({taken}); the data that it has now ({left}) stay there, unused"
        );
        self.effect(name, volume.id, &text);
        Ok(there)
    }

    /// Plans the copies that are missing on `boards`.
    fn complete(
        &mut self,
        volume: &Configured,
        boards: BoardSet,
        present: Option<&Volume>,
    ) -> Result<(), Failure> {
        let (state, name) = (&self.view.state, &volume.name);
        let (holders, silent) = (self.holders(boards, name), self.silent(boards));
        let missing = boards - holders - silent;
        let set = present.and_then(|it| state.replicas(it.guest));
        let is_in_use = set.is_some_and(|it| !it.in_sync.is_empty());
        // A cluster state that is older than a move of the volume names the board that it has left.
        if present.is_some() && !missing.is_empty() && (holders.is_empty() || !is_in_use) {
            self.refuse_orphans(volume, boards)?;
        }
        let is_lost = present.is_some_and(|it| may_have_run(state, it.guest));
        let holder = holders.iter().next();
        let origin = match (holder, &volume.source.image) {
            (Some(_), _) if is_in_use => Some(Origin::Owner),
            (Some(board), _) => Some(Origin::Other(board)),
            (None, Some(image)) if !is_lost => Some(Origin::Image(image.clone())),
            (None, _) => None,
        };
        if holder.is_none() && (origin.is_none() || !silent.is_empty()) {
            self.note_absent(volume, boards, is_lost && silent.is_empty());
        }
        let Some(origin) = origin else { return Ok(()) };
        if !silent.is_empty() {
            // That board may have the volume, with all that was ever written to it.
            self.found.notes.push(format!(
                "volume {name}: {} does not answer, or has no disk with volumes; `hearth apply` looks again",
                board_names(self.view, silent)
            ));
            return Ok(());
        }
        // Guests that only read a volume may share it.
        let is_planned = |it: &Missing| it.name == *name && it.boards == missing;
        if missing.is_empty() || self.found.new.iter().any(is_planned) {
            return Ok(());
        }
        let existing = holder.and_then(|it| self.size_on(it, name));
        let bytes = existing.unwrap_or(volume.source.bytes);
        for disk in missing.iter().filter_map(|it| self.disk(it)) {
            if let Some(why) = in_the_way(disk, name, mib(bytes)?) {
                return Err(refusal(why));
            }
        }
        self.found.new.push(Missing {
            name: name.clone(),
            boards: missing,
            bytes,
            origin,
        });
        Ok(())
    }

    fn note_absent(&mut self, volume: &Configured, boards: BoardSet, is_lost: bool) {
        let (name, guest) = (&volume.name, &volume.guest);
        let image = volume.source.image.as_ref();
        let is_lost = is_lost && image.is_some();
        if let Some(image) = image.filter(|_| is_lost) {
            self.found.notes.push(format!(
                "volume {name} of guest {guest} is missing on {}. It may have held data, so it is not made from its image again. Put the disk back, or start over with `hearth volume create {name} --from {} --size {}M`",
                board_names(self.view, boards),
                image.display(),
                volume.source.bytes.div_ceil(1 << 20)
            ));
        }
        self.found.absent.push(Absent {
            name: name.clone(),
            guest: guest.clone(),
            silent: self.silent(boards),
            is_lost,
        });
    }

    /// Compares an existing volume with its `size`.
    fn check_size(
        &mut self,
        volume: &Configured,
        boards: BoardSet,
        present: Option<&Volume>,
    ) -> Result<(), Failure> {
        let name = &volume.name;
        let sizes = || boards.iter().filter_map(|it| self.size_on(it, name));
        let (Some(to), Some(least), Some(most)) =
            (volume.source.size, sizes().min(), sizes().max())
        else {
            return Ok(());
        };
        if most > to {
            self.found.notes.push(format!(
                "volume {name} has {}, more than its `size` of {}: no volume shrinks, so write `size = {}`",
                Size(most),
                Size(to),
                most >> 20
            ));
        } else if least < to {
            let user = present.or_else(|| self.other_users(volume, boards).first().copied());
            self.found.small.push(Growth {
                name: name.clone(),
                guest: user.map(|it| it.guest),
                boards: boards - self.silent(boards),
                from: least,
                to,
            });
            let mut disks = boards.iter().filter_map(|it| self.disk(it));
            let growth = |disk: &Disk| to - disk.volume(name).map_or(0, |it| it.bytes);
            if let Some(disk) = disks.find(|it| growth(it) > it.free_bytes) {
                return Err(refusal(format!(
                    "volume {name} cannot grow to {}: {} has room for {}",
                    Size(to),
                    disk.board,
                    Size(disk.free_bytes)
                )));
            }
        }
        Ok(())
    }

    /// Says what becomes of the volumes that no guest has afterwards.
    fn note_released(&mut self) {
        let state = &self.view.state;
        for volume in state.volumes.iter().flatten() {
            let Some(name) = Label::new(&volume.name) else {
                continue;
            };
            let boards = self.holders(state.boards_of(volume), &name);
            let takes = |it: &Configured| it.name == name && !(it.boards & boards).is_empty();
            let is_unused = self.is_released(volume) && !self.configured.iter().any(takes);
            if is_unused && !boards.is_empty() && !state.is_successor(volume.guest) {
                let text = format!(
                    "guest {} gives it up; it is kept ({}) until `hearth volume remove {name}`",
                    self.view.guest_name(volume.guest),
                    self.size_and_boards(boards, &name)
                );
                self.effect(&name, None, &text);
            }
        }
    }
}

/// Refuses a plan before anything of it was carried out.
pub fn refusal(why: impl std::fmt::Display) -> Failure {
    Failure::Trouble(format!("{why}. Nothing was changed"))
}

/// A guest's volume of that name on boards' disks.
fn volume_of<'a>(state: &'a FullClusterState, guest: GuestId, name: &Label) -> Option<&'a Volume> {
    let mut volumes = state.volumes.iter().flatten();
    volumes.find(|it| {
        it.guest == guest && it.kind != VolumeKind::Ephemeral && it.name == name.as_str()
    })
}

/// The guest whose pending change `id` is, or else `id` itself.
pub(super) fn real_guest(state: &FullClusterState, id: GuestId) -> GuestId {
    let mut guests = state.guests().map(|it| it.0);
    let predecessor = guests.find(|it| state.successor(*it) == Some(id));
    predecessor.unwrap_or(id)
}

/// False only if the cluster state proves that a guest has never run, and so has never written to its volumes.
fn may_have_run(state: &FullClusterState, guest: GuestId) -> bool {
    if state.replicas(guest).is_some_and(|it| it.generation != 0) {
        return true;
    }
    let events = state.events.iter().filter(|it| it.guest == Some(guest));
    let relevant = events.filter(|it| matches!(it.what, EventKind::Ran | EventKind::Created));
    match relevant.last() {
        Some(event) => event.what == EventKind::Ran,
        // A full event log has dropped its oldest entries.
        None => state.epoch(guest).0 != 0 && state.events.len() == EVENTS,
    }
}

#[cfg(test)]
mod tests {
    use cluster_proto::state::types::Operation;

    use super::super::super::scene::{Scene, WEB};
    use super::*;

    #[test]
    fn a_guest_counts_as_having_run_when_its_events_are_forgotten() {
        let mut scene = Scene::new();
        let new = scene.create("db", 100);
        assert!(may_have_run(&scene.0.state, WEB));
        assert!(!may_have_run(&scene.0.state, new));
        for turn in 0..EVENTS {
            scene.submit(Operation::DisarmAll { on: turn % 2 == 0 });
        }
        assert!(may_have_run(&scene.0.state, WEB));
        assert!(!may_have_run(&scene.0.state, new), "it never had an owner");
    }
}
