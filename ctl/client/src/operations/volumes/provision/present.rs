//! Plans a volume that its guest has: a change of its copies, and what to do if boards lack it.

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::state::types::{Volume, VolumeKind};
use hearth_pack::Size;
use storage::VolumeName;

use super::missing::Overwritten;
use super::planner::Planner;
use super::types::Configured;
use crate::cluster::words::listed;
use crate::operations::guests::past_runs::may_have_run;
use crate::operations::replicas::{board_names, holds_image};
use crate::operations::volumes::disks::VolumeRole;
use crate::operations::volumes::identity::Claim;
use crate::operations::volumes::source::newest_copies;
use crate::plan::executor::refusal;
use crate::plan::loss::{Loss, LossKind, SnapshotName, VolumeSize};
use crate::{Code, Result};

impl Planner<'_> {
    pub(super) fn plan_present(&mut self, volume: &Configured, present: &Volume) -> Result<()> {
        let (state, name) = (&self.view.state, &volume.name);
        let founding = self.place_founding(volume, present.guest)?;
        let boards = founding.unwrap_or(state.boards_of(present));
        let home = state.current_home(present.guest, volume.home);
        // During a move the guest has one copy more than it is to have.
        let staying = state
            .replicas(present.guest)
            .map_or(0, |it| it.staying().len());
        match (present.kind, volume.kind) {
            (VolumeKind::Local, VolumeKind::Local) if home != present.board => {
                return self.switch_board(volume, present, home);
            }
            (VolumeKind::Local, VolumeKind::Local) => {}
            (VolumeKind::Local, _) => self.plan_further_copies(volume, present)?,
            (_, VolumeKind::Local) => {
                let others = self.size_and_boards(boards - volume.boards, name);
                let text = format!("the guest stops updating its other copies ({others})");
                let loss = self.loss(LossKind::Replica, name, boards, &text);
                self.plan.add_loss(loss, false);
            }
            _ if volume.copies < staying => {
                let copies = self.size_and_boards(boards, name);
                let text = format!("one of its copies ({copies}) is removed");
                let loss = self.loss(LossKind::Replica, name, boards, &text);
                let snapshots = self.snapshots(boards & self.copies_of(name, present.id), name);
                self.plan.add_loss(loss.with_snapshots(snapshots), false);
            }
            _ => {}
        }
        let mut copies = self.copies_of(name, present.id) & boards;
        if present.is_blank {
            self.supply_template(volume, boards);
        } else {
            copies = copies | self.plan_adoption(volume, present, boards)?;
            self.plan_lacking(volume, present, boards, copies)?;
        }
        self.note_namesakes(volume, boards - copies);
        // A copy that is behind grows with its resync, unless no other one answers.
        let current = Some(copies - state.incomplete_copies(present.guest));
        let current = current.filter(|it| !it.is_empty()).unwrap_or(copies);
        self.check_size(volume, current, Some(present))
    }

    /// The `board` of a guest with a local volume has changed. That moves no data: the guest gets what is there.
    fn switch_board(&mut self, volume: &Configured, present: &Volume, home: BoardId) -> Result<()> {
        let (name, guest, there) = (&volume.name, &volume.guest, BoardSet::of(home));
        let [from, to] = [present.board, home].map(|it| self.view.board_name(it));
        self.refuse_shared(volume, there)?;
        let Some(found) = self.dataset(home, name) else {
            let why = text!(
                "guest {guest} would go to {to}, and its volume {name} is on {from}. `hearth migrate {guest} --to \
                 {to}` takes the volume along, while {from} is still in the configuration. If {from} is gone for \
                 good, create the volume on {to} first (`hearth volume create`)"
            );
            return Err(refusal(Code::Conflict, why));
        };
        match found.role {
            VolumeRole::Attached => {}
            VolumeRole::Kept => {
                let (state, id) = (&self.view.state, found.id);
                for kept in state.kept_volumes().filter(|it| it.id == id) {
                    self.refuse_unreachable_kept(volume, kept, there)?;
                    let newest = newest_copies(kept, &self.disks) & self.copies_of(name, id);
                    self.require_identical(volume, newest)?;
                    self.ask_if_outdated(volume, kept, there);
                }
            }
            // It may be all that is left.
            VolumeRole::Former => self.plan.claims.push(Claim {
                name: name.clone(),
                id: None,
                unmarked: there,
                boards: there,
                complete: there,
            }),
            _ => self.refuse_in_the_way(volume, there)?,
        }
        let left = self.size_and_boards(BoardSet::of(present.board), name);
        let taken = self.size_and_boards(there, name);
        let text = format!(
            "guest {guest} gets another volume of that name ({taken}); the data that it has now ({left}) stay there, \
             unused"
        );
        self.effect(name, volume.id, &text);
        self.check_size(volume, there, self.pending(volume, there))
    }

    /// Plans to replicate a local volume. The boards make its copies when the change takes effect.
    fn plan_further_copies(&mut self, volume: &Configured, present: &Volume) -> Result<()> {
        let (state, name, own) = (&self.view.state, &volume.name, BoardSet::of(present.board));
        let further = self.place(volume) - own;
        let planned = self.pending_boards(volume).unwrap_or_default();
        // A board that has yet to be admitted gets its copy when it joins.
        let silent = self.silent(((further | own) - planned) & state.board_set());
        if !silent.is_empty() {
            let why = format!(
                "the volume {name} would get a copy, and {} does not answer, or has no disk with volumes: bring that \
                 board back first",
                board_names(self.view, silent)
            );
            return Err(refusal(Code::Unreachable, why));
        }
        self.refuse_shared(volume, further)?;
        let taken = further & self.holders(name, |_| true);
        let own_copies = planned & self.copies_of(name, present.id);
        for board in (taken - own_copies).iter() {
            self.plan_overwrite(volume, present, board)?;
        }
        self.note_source(volume, further | own, Some(own));
        self.plan_resync(volume, further - taken - planned, own)
    }

    /// Plans to lose what `board` has under the name of a volume that gets a copy there.
    fn plan_overwrite(
        &mut self,
        volume: &Configured,
        present: &Volume,
        board: BoardId,
    ) -> Result<()> {
        let (name, there, holder) = (
            &volume.name,
            BoardSet::of(board),
            self.view.board_name(board),
        );
        let own = self.snapshots(BoardSet::of(present.board), name);
        let foreign = self
            .snapshots(there, name)
            .into_iter()
            .filter(|it| !own.contains(it));
        let foreign = Vec::from_iter(foreign.map(|it| it.name));
        // They would pass for the guest's.
        if !foreign.is_empty() {
            let why = text!(
                "{holder} has another volume {name}, with snapshots ({}): remove it first (`hearth volume remove \
                 {name} --board {holder}`)",
                listed(&foreign, "and")
            );
            return Err(refusal(Code::AlreadyExists, why));
        }
        // A resync can prove that a former replica has nothing of its own, and would keep any other as a snapshot.
        let existing = self.dataset(board, name).filter(|it| !it.used);
        let removed = existing.filter(|it| it.id != present.id || it.replica == 0);
        let removed = removed.map(|it| Overwritten {
            name: name.clone(),
            board,
            id: it.id,
        });
        self.plan.overwritten.extend(removed);
        let size = Size(self.bytes_on(there, name).unwrap_or(0));
        let text = format!("what {holder} has under that name is overwritten ({size})");
        let loss = self.loss(LossKind::Volume, name, there, &text).on(&holder);
        self.plan.add_loss(loss, self.view.is_owned(present.guest));
        Ok(())
    }

    /// Plans to give a guest that has never run the kept datasets on its `boards`, and returns where those are. An
    /// earlier founding may have put its copies on other boards than this one has.
    fn plan_adoption(
        &mut self,
        volume: &Configured,
        present: &Volume,
        boards: BoardSet,
    ) -> Result<BoardSet> {
        let name = &volume.name;
        let kept = boards & self.holders(name, |it| it.role == VolumeRole::Kept);
        // The copy on a silent board may be the newest.
        if kept.is_empty()
            || may_have_run(&self.view.state, present.guest)
            || !self.silent(boards).is_empty()
        {
            return Ok(BoardSet(0));
        }
        let state = &self.view.state;
        for record in state.kept_named(name.as_str()) {
            let taken = kept & self.copies_of(name, record.id);
            if !taken.is_empty() {
                self.ask_if_outdated(volume, record, taken);
            }
        }
        let all = kept | boards & self.copies_of(name, present.id);
        // Replicas know which of them is the newest.
        if !self.holders(name, |it| it.replica != 0).covers(all) {
            self.require_identical(volume, all)?;
        }
        let (guest, existing) = (&volume.guest, self.size_and_boards(all, name));
        self.effect(
            name,
            None,
            format!("guest {guest} gets the existing volume ({existing})"),
        );
        self.plan.claims.push(Claim {
            name: name.clone(),
            id: Some(present.id),
            unmarked: kept,
            boards: all,
            complete: BoardSet(0),
        });
        Ok(kept)
    }

    /// Plans for those of a volume's `boards` that have none of its `copies`, unless the boards see to that.
    fn plan_lacking(
        &mut self,
        volume: &Configured,
        present: &Volume,
        boards: BoardSet,
        copies: BoardSet,
    ) -> Result<()> {
        let (state, mut silent) = (&self.view.state, self.silent(boards));
        let missing = boards - copies - silent;
        let set =
            (state.replicas(present.guest)).filter(|_| present.kind == VolumeKind::Replicated);
        let is_decided = set.is_none_or(|it| it.is_decided());
        if !copies.is_empty() && (is_decided || missing.is_empty()) {
            return Ok(());
        }
        if !missing.is_empty() {
            // If the cluster state is older than a move of the volume, it names the board that the volume has left.
            self.refuse_elsewhere(volume, boards, &[])?;
        }
        if !copies.is_empty() {
            return self.plan_first_use(volume, present, boards, copies);
        }
        if set.is_some_and(|it| it.generation == 0) {
            silent = silent | self.absent_candidates(volume);
        }
        let is_lost = may_have_run(state, present.guest) && !holds_image(state, present);
        match volume.origin().filter(|_| !is_lost) {
            // That board may have the volume, with all that was ever written to it.
            Some(_) if !silent.is_empty() => self.note_silent(&volume.name, silent),
            Some(origin) => {
                self.refuse_in_the_way(volume, boards)?;
                if self.plan_creation(volume, boards, origin)? {
                    return Ok(());
                }
            }
            None => {}
        }
        self.note_absent(volume, boards, is_lost);
        Ok(())
    }

    /// Plans to start from the `copies` that exist, if they have never been replicas. The first use of volumes would
    /// otherwise wait for all their `boards`.
    fn plan_first_use(
        &mut self,
        volume: &Configured,
        present: &Volume,
        boards: BoardSet,
        copies: BoardSet,
    ) -> Result<()> {
        let (state, name, guest) = (&self.view.state, &volume.name, &volume.guest);
        let silent = self.silent(boards);
        if !silent.is_empty() {
            self.note_silent(name, silent);
            return Ok(());
        }
        let has_run = may_have_run(state, present.guest);
        if !has_run {
            self.refuse_in_the_way(volume, boards - copies)?;
        }
        let was_replica = |it: &Configured| {
            !(self.holders(&it.name, |copy| copy.replica != 0) & boards).is_empty()
        };
        let is_unused = !has_run && !self.siblings(volume).any(was_replica);
        let known = self.plan.forced.get(&present.guest).copied();
        let complete = known.unwrap_or(boards) & copies;
        if !is_unused || complete.is_empty() || state.blank_volumes(present.guest).next().is_some()
        {
            self.plan.notes.push(text!(
                "volume {name} of guest {guest} is missing on {}, which may have had the newest copy. Put that disk \
                 back, or follow the advice of `hearth why {guest}`",
                board_names(self.view, boards - copies)
            ));
            self.plan.forced.insert(present.guest, BoardSet(0));
            return Ok(());
        }
        self.require_identical(volume, copies)?;
        self.plan.forced.insert(present.guest, complete);
        self.plan_resync(volume, boards - copies, copies)
    }

    /// Notes the datasets on `boards` that only have the name of a guest's volume.
    fn note_namesakes(&mut self, volume: &Configured, boards: BoardSet) {
        let (name, guest) = (&volume.name, &volume.guest);
        for board in (boards & self.holders(name, |it| it.ready)).iter() {
            let board = self.view.board_name(board);
            self.plan.notes.push(text!(
                "{board} has a foreign volume {name}, which is in the way of that of guest {guest}. `hearth volume \
                 adopt {name}` gives it to a guest that has no other, and `hearth volume remove {name} --board \
                 {board}` removes it"
            ));
        }
    }

    /// The loss of a copy of a volume that `boards` have.
    pub(super) fn loss(
        &self,
        kind: LossKind,
        name: &VolumeName,
        boards: BoardSet,
        text: &str,
    ) -> Loss {
        Loss::new(kind, name.as_str(), text!("volume {name}: {text}"))
            .of(&[VolumeSize::new(name, self.bytes_on(boards, name))])
    }

    /// The snapshots that the datasets of that name have on any of `boards`.
    fn snapshots(&self, boards: BoardSet, name: &VolumeName) -> Vec<SnapshotName> {
        let datasets = boards.iter().filter_map(|it| self.dataset(it, name));
        datasets
            .flat_map(|it| &it.snapshots)
            .map(Into::into)
            .collect()
    }
}
