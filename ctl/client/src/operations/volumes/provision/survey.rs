//! Compares configured volumes with the cluster state and the boards' disks.

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::state::types::{Manager, Volume, VolumeKind};
use hearth_pack::{ImageSource, Size, VolumeOrigin};
use storage::VolumeName;

use super::missing::{Missing, Origin, Overwritten};
use super::types::{Absent, Configured, Effect, Provision, Scope};
use crate::cluster::words::listed;
use crate::operations::guests::past_runs::may_have_run;
use crate::operations::replicas::{board_names, holds_image, restore_advice};
use crate::operations::volumes::disks::{Disk, VolumeInfo, disk_of, is_to_run};
use crate::plan::executor::refusal;
use crate::plan::loss::{Loss, LossKind, SnapshotName, VolumeSize};
use crate::{Client, ClusterView, Code, Result, Text};

/// The cluster, its disks and the configuration, while they are compared.
pub(super) struct Survey<'a> {
    pub client: &'a mut Client,
    pub view: &'a ClusterView,
    pub disks: Vec<(BoardId, Disk)>,
    pub configured: &'a [Configured],
    pub scope: Scope,
    /// The datasets that were set aside from `disks`, by name.
    pub namesakes: Vec<(VolumeName, BoardSet)>,
    pub found: Provision,
}

impl Survey<'_> {
    /// The size in bytes of a board's volume of that name, if the board answers and has one.
    pub fn size_on(&self, board: BoardId, name: &VolumeName) -> Option<u64> {
        Some(self.copy_on(board, name)?.bytes)
    }

    pub fn copy_on(&self, board: BoardId, name: &VolumeName) -> Option<&VolumeInfo> {
        self.disk(board)?.any_volume(name)
    }

    pub fn disk(&self, board: BoardId) -> Option<&Disk> {
        disk_of(&self.disks, board)
    }

    /// Those of `boards` that have a volume of that name.
    pub fn holders(&self, boards: BoardSet, name: &VolumeName) -> BoardSet {
        let has = |board: &BoardId| self.size_on(*board, name).is_some();
        boards.iter().filter(has).collect()
    }

    /// Those of `boards` whose disks are unknown.
    pub fn silent(&self, boards: BoardSet) -> BoardSet {
        let is_silent = |board: &BoardId| self.disk(*board).is_none();
        boards.iter().filter(is_silent).collect()
    }

    /// For a plan: "8 MiB on alpha and beta".
    pub fn size_and_boards(&self, boards: BoardSet, name: &VolumeName) -> String {
        let sizes = boards.iter().filter_map(|it| self.size_on(it, name));
        let size = sizes.max().map(|it| format!("{} ", Size(it)));
        let boards = board_names(self.view, boards);
        format!("{}on {boards}", size.unwrap_or_default())
    }

    /// Adds a line to the plan. `guest` is the one whose next start it waits for.
    pub fn effect(&mut self, name: &VolumeName, guest: Option<GuestId>, text: impl Into<Text>) {
        self.found.effects.push(Effect {
            name: name.to_string(),
            text: text!("volume {name}: ") + text,
            at_next_start: guest.is_some_and(|it| self.view.is_owned(it)),
        });
    }

    /// The loss of a copy of a volume that `boards` have.
    fn loss(&self, kind: LossKind, name: &VolumeName, boards: BoardSet, text: &str) -> Loss {
        let bytes = boards.iter().filter_map(|it| self.size_on(it, name)).max();
        Loss::new(kind, name.as_str(), text!("volume {name}: {text}"))
            .of(&[VolumeSize::new(name, bytes)])
    }

    /// Adds a loss and its line to the plan. `guest` is the one whose next start it waits for.
    fn destroy(&mut self, loss: Loss, guest: Option<GuestId>) {
        self.found
            .add_loss(loss, guest.is_some_and(|it| self.view.is_owned(it)));
    }

    /// The snapshots that a volume has on any of `boards`.
    fn snapshots(&self, boards: BoardSet, name: &VolumeName) -> Vec<SnapshotName> {
        let volumes = boards.iter().filter_map(|it| self.disk(it)?.volume(name));
        volumes
            .flat_map(|it| &it.snapshots)
            .map(Into::into)
            .collect()
    }

    /// Whether the configuration takes a volume away from its guest.
    pub fn is_released(&self, volume: &Volume) -> bool {
        let guest = volume.guest;
        let is_its = |it: &Configured| it.id == Some(guest);
        let is_managed =
            self.view.state.manager(guest) == Manager::File || self.configured.iter().any(is_its);
        let keeps = |it: &Configured| is_its(it) && it.name.as_str() == volume.name;
        let is_covered = matches!(self.scope, Scope::AllBut(spared) if !spared.has(guest));
        is_covered && is_managed && !self.configured.iter().any(keeps)
    }

    /// Checks a volume that its guest has already, and returns the boards where it must be.
    pub fn keep(&mut self, volume: &Configured, present: &Volume) -> Result<BoardSet> {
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
                let all = self.place(volume).unwrap_or(volume.boards) | boards;
                // An earlier run has created the copies of a change that is pending, and they are still empty.
                let pending = self.pending_boards(volume).unwrap_or(BoardSet(0));
                // A board that has yet to be admitted gets its copy from a later run.
                let silent = self.silent((all - pending) & state.board_set());
                if !silent.is_empty() {
                    let why = format!(
                        "the volume {name} would get a copy, and {} does not answer, or has no disk with volumes: bring \
                         that board back first",
                        board_names(self.view, silent)
                    );
                    return Err(refusal(Code::Unreachable, why));
                }
                let is_empty = |board: &BoardId| {
                    self.copy_on(*board, name)
                        .is_some_and(|it| it.used_bytes == 0 && it.snapshots.is_empty())
                };
                let further = all - boards - BoardSet::from_iter(pending.iter().filter(is_empty));
                self.refuse_shared(volume, further)?;
                for board in self.holders(further, name).iter() {
                    let size = Size(self.size_on(board, name).unwrap_or(0));
                    let holder = self.view.board_name(board);
                    let text = format!("what {holder} has under that name is overwritten ({size})");
                    let loss = self.loss(LossKind::Volume, name, BoardSet::of(board), &text);
                    self.refuse_foreign_snapshots(name, board, boards)?;
                    self.destroy(loss.on(&holder), volume.id);
                    let overwritten = self.overwritten(name, board, present.board);
                    self.found.overwritten.extend(overwritten);
                }
                return Ok(all);
            }
            (_, VolumeKind::Local) => {
                let others = self.size_and_boards(boards - volume.boards, name);
                let text = format!("the guest stops updating its other copies ({others})");
                let loss = self.loss(LossKind::Replica, name, boards, &text);
                self.destroy(loss, None);
            }
            // During a move the guest has one copy more than it is to have.
            _ if (state.replicas(present.guest))
                .is_some_and(|it| volume.copies < it.staying().len()) =>
            {
                let copies = self.size_and_boards(boards, name);
                let text = format!("one of its copies ({copies}) is removed");
                let loss = self.loss(LossKind::Replica, name, boards, &text);
                self.destroy(loss.with_snapshots(self.snapshots(boards, name)), None);
            }
            _ => {}
        }
        Ok(boards)
    }

    /// The volume on `board` that has to be removed before it becomes a copy of that on `source`. A resync deals with a
    /// former copy of the same volume.
    fn overwritten(
        &self,
        name: &VolumeName,
        board: BoardId,
        source: BoardId,
    ) -> Option<Overwritten> {
        let (existing, original) = (self.copy_on(board, name)?, self.copy_on(source, name)?);
        let is_former_copy =
            existing.id == original.id && (existing.replica != 0 || existing.used_bytes == 0);
        (!existing.used && !is_former_copy).then(|| Overwritten {
            replaced: existing.id,
            id: original.id,
            name: name.clone(),
            board,
            bytes: original.bytes,
            is_thin: original.thin,
        })
    }

    /// A resync from `current` would leave the snapshots of the volume on `board`, and they would pass for the guest's.
    fn refuse_foreign_snapshots(
        &self,
        name: &VolumeName,
        board: BoardId,
        current: BoardSet,
    ) -> Result<()> {
        let own = self.snapshots(current, name);
        let foreign = self
            .snapshots(BoardSet::of(board), name)
            .into_iter()
            .filter(|it| !own.contains(it));
        let foreign: Vec<_> = foreign.map(|it| it.name).collect();
        if foreign.is_empty() {
            return Ok(());
        }
        let board = self.view.board_name(board);
        Err(refusal(
            Code::AlreadyExists,
            text!(
                "{board} has another volume {name}, with snapshots ({}): remove it first (`hearth volume remove \
                 {name} --board {board}`)",
                listed(&foreign, "and")
            ),
        ))
    }

    /// The `board` of a guest with a local volume has changed. That moves no data: the guest gets what is there.
    fn switch_board(
        &mut self,
        volume: &Configured,
        present: &Volume,
        home: BoardId,
    ) -> Result<BoardSet> {
        let (name, guest, there) = (&volume.name, &volume.guest, BoardSet::of(home));
        let from = self.view.board_name(present.board);
        let to = self.view.board_name(home);
        self.refuse_shared(volume, there)?;
        if self.size_on(home, name).is_none() {
            return Err(refusal(
                Code::Conflict,
                text!(
                    "guest {guest} would go to {to}, and its volume {name} is on {from}. `hearth \
                     migrate {guest} --to {to}` takes the volume along, while {from} is still in \
                     the configuration. If {from} is gone for good, create the volume on {to} \
                     first (`hearth volume create`)"
                ),
            ));
        }
        let left = self.size_and_boards(BoardSet::of(present.board), name);
        let taken = self.size_and_boards(there, name);
        let text = format!(
            "guest {guest} gets another volume of that name ({taken}); the data that it \
             has now ({left}) stay there, unused"
        );
        self.effect(name, volume.id, &text);
        Ok(there)
    }

    /// Plans the copies that are missing on `boards`.
    pub fn complete(
        &mut self,
        volume: &Configured,
        boards: BoardSet,
        present: Option<&Volume>,
    ) -> Result<()> {
        // A guest that gains copies of a local volume gets them by a resync.
        if self.is_blank(volume, boards) && present.is_none_or(|it| it.kind == volume.kind) {
            self.supply_template(volume, boards);
            return Ok(());
        }
        let (state, name) = (&self.view.state, &volume.name);
        let (holders, mut silent) = (self.holders(boards, name), self.silent(boards));
        let missing = boards - holders - silent;
        let has_first_copy = self.found.first_copies.contains_key(&volume.guest);
        if !silent.is_empty() && !has_first_copy && self.can_do_without_away(volume, boards) {
            let text = format!("{} gets it later", board_names(self.view, silent));
            self.effect(name, None, &text);
            silent = BoardSet(0);
        }
        let set = present.and_then(|it| state.replicas(it.guest));
        if holders.is_empty() && set.is_some_and(|it| it.generation == 0) {
            silent = silent | self.absent_candidates(volume);
        }
        let is_in_use = set.is_some_and(|it| !it.in_sync.is_empty());
        // If the cluster state is older than a move of the volume, it names the board that the volume has left.
        if present.is_some() && !missing.is_empty() && (holders.is_empty() || !is_in_use) {
            self.refuse_orphans(volume, boards)?;
        }
        let is_lost =
            present.is_some_and(|it| may_have_run(state, it.guest) && !holds_image(state, it));
        // A guest that has run before it got further copies has its data only on the first board until it runs again.
        let first = set
            .filter(|it| is_lost && it.generation == 0)
            .map(|it| it.first);
        let has_data = |board: &BoardId| {
            first.is_none_or(|it| it == *board)
                || self.copy_on(*board, name).is_some_and(|it| it.replica != 0)
        };
        // What other boards have of a local volume is a former copy at best.
        let only = present.filter(|it| it.kind == VolumeKind::Local && volume.kind != it.kind);
        let holder =
            (holders.iter().filter(has_data)).find(|it| only.is_none_or(|own| own.board == *it));
        // Until its next start the guest may write to the volume that it has, so a copy made now would be outdated.
        // A resync could not prove that such a copy is an ancestor, and would keep it as a snapshot.
        let has_keeper = boards.iter().all(|it| self.disk(it).is_some());
        let gains_copies = present.is_some_and(|it| {
            it.kind == VolumeKind::Local
                && holders.has(it.board)
                && (has_keeper || is_to_run(self.view, it.guest))
        });
        let chosen = self.found.first_copies.get(&volume.guest).copied();
        let forced = chosen.or(set
            .filter(|it| it.forced && holders.has(it.first))
            .map(|it| it.first));
        // The copy that counts is known, so the boards give an absent one its copy when it returns.
        let can_catch_up = forced.is_some() && !silent.is_empty();
        if can_catch_up {
            silent = BoardSet(0);
        }
        let holder = forced.filter(|it| holders.has(*it)).or(holder);
        let origin = match holder {
            // The boards create and resync the missing copies.
            Some(_) if is_in_use => return Ok(()),
            Some(_) if gains_copies || can_catch_up || chosen.is_some() => Some(Origin::Owner),
            Some(board) => Some(Origin::Other(board)),
            None => volume.origin().filter(|_| !is_lost),
        };
        if holder.is_none() && (origin.is_none() || !silent.is_empty()) {
            self.note_absent(volume, boards, is_lost && silent.is_empty());
        }
        let Some(origin) = origin else { return Ok(()) };
        if !silent.is_empty() {
            // That board may have the volume, with all that was ever written to it.
            self.note_silent(name, silent);
            return Ok(());
        }
        // Guests that only read a volume may share it.
        let is_planned = |it: &&mut Missing| it.name == *name && it.boards == missing;
        if let Some(planned) = self.found.new.iter_mut().find(is_planned) {
            let is_new = !planned.new_for.is_empty();
            planned.new_for.extend(is_new.then(|| volume.guest.clone()));
            return Ok(());
        }
        if missing.is_empty() {
            return Ok(());
        }
        self.refuse_namesakes(name, missing)?;
        match self.check_missing(volume, missing, origin, holder) {
            Ok(new) => {
                self.found.new.push(new);
                self.note_provided(name.as_str(), holder.into_iter().collect(), missing);
            }
            // A template can be added only once the cluster is up, so its first guests have to wait for it.
            Err(error) if error.code == Code::NotFound && present.is_some() => {
                self.found.notes.push(text!(
                    "volume {name}: {error}, and `hearth apply` then creates the volume"
                ));
                self.note_absent(volume, boards, false);
                self.found.awaits_template = true;
            }
            Err(error) => return Err(refusal(error.code, error)),
        }
        Ok(())
    }

    /// Notes that a volume has to wait for boards whose disks are unknown.
    pub fn note_silent(&mut self, name: &VolumeName, silent: BoardSet) {
        let note = text!(
            "volume {name}: {} does not answer, or has no disk with volumes; `hearth apply` looks again",
            board_names(self.view, silent)
        );
        if !self.found.notes.contains(&note) {
            self.found.notes.push(note);
        }
    }

    fn note_absent(&mut self, volume: &Configured, boards: BoardSet, is_lost: bool) {
        let (name, guest) = (&volume.name, &volume.guest);
        let restore = volume.id.and_then(|it| restore_advice(self.view, it));
        let restore = match restore {
            Some(advice) => text!("{advice}. Do that"),
            None => "Put the disk back".into(),
        };
        let create = advice!("hearth volume create {name}");
        let source = match volume.origin() {
            Some(Origin::Image(image)) => {
                let mut create = create.with_option("--from", &image);
                if let ImageSource::Url(url) = &image {
                    create = create.with_option("--checksum", url.checksum());
                }
                Some(create.with_flag("--raw", image.is_raw()))
            }
            Some(Origin::Template(template)) => Some(create.with_option("--template", template)),
            Some(Origin::Zeros) => Some(create),
            _ => None,
        };
        if source.is_none()
            && volume.source.origin == VolumeOrigin::Image
            && self.silent(boards).is_empty()
        {
            let remedy = match is_lost {
                true => text!(
                    "It may have held data. {restore}, or start over with `hearth volume create {name} \
                     --from FILE`"
                ),
                false => text!("Put the file back, and run `hearth apply`"),
            };
            self.found.notes.push(text!(
                "volume {name} of guest {guest} is missing on {}, and its image is not there either. {remedy}",
                board_names(self.view, boards)
            ));
        }
        let is_lost = is_lost && source.is_some();
        if let Some(mut create) = source.filter(|_| is_lost) {
            let how = match create.options.is_empty() {
                true => "",
                false => "from its image ",
            };
            if volume.source.bytes > 0 {
                let mib = volume.source.bytes.div_ceil(1 << 20);
                create = create.with_option("--size", format_args!("{mib}M"));
            }
            let create = create.with_flag("--thin", volume.source.thin);
            self.found.notes.push(text!(
                "volume {name} of guest {guest} is missing on {}. It may have held data, so \
                 it is not made {how}again. {restore}, or start over with {create}",
                board_names(self.view, boards)
            ));
        }
        self.found.absent.push(Absent {
            name: name.clone(),
            guest: guest.clone(),
            silent: self.silent(boards),
            is_lost,
        });
    }

    /// Says what becomes of the volumes that no guest has afterwards.
    pub fn note_released(&mut self) {
        let state = &self.view.state;
        for volume in state.volumes() {
            // A container's image holds no data, and is removed.
            let Some(name) = VolumeName::new(&volume.name).filter(|_| !holds_image(state, volume))
            else {
                continue;
            };
            let boards = self.holders(state.boards_of(volume), &name);
            let takes = |it: &Configured| it.name == name && !(it.boards & boards).is_empty();
            let is_unused = self.is_released(volume) && !self.configured.iter().any(takes);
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
