//! Plans a volume that its guest does not have yet: a new one, a kept one, or one that another guest gives up.

use std::collections::BTreeSet;

use cluster_proto::ids::{BoardId, BoardSet, VolumeId};
use cluster_proto::state::types::{DetachedVolume, Volume, VolumeKind};
use storage::VolumeName;

use super::missing::Origin;
use super::planner::Planner;
use super::types::{Configured, Handover};
use crate::operations::guests::past_runs::may_have_run;
use crate::operations::replicas::{board_names, undecided};
use crate::operations::volumes::disks::is_to_run;
use crate::operations::volumes::identity::Claim;
use crate::operations::volumes::source::{may_be_outdated, newest_copies};
use crate::plan::executor::refusal;
use crate::plan::loss::LossKind;
use crate::{Code, Error, Result};

/// Where a guest can start with the replicated volumes that it gains.
#[derive(Clone, Copy)]
pub(super) struct Sources {
    /// The boards of its replicas.
    boards: BoardSet,
    /// Those that have all of these volumes, as far as that is known.
    complete: BoardSet,
    /// One of them is absent, or still another guest's.
    is_open: bool,
}

impl<'a> Planner<'a> {
    /// Plans to give a guest the volume that its name stands for on `boards`.
    pub(super) fn plan_gained(&mut self, volume: &Configured, boards: BoardSet) -> Result<()> {
        self.refuse_shared(volume, boards)?;
        let users = self.other_users(volume, boards);
        let former = users.iter().find(|it| self.is_released(it));
        if let Some(other) = former.or(users.first()) {
            return self.plan_anothers(volume, other, boards);
        }
        if let Some(pending) = self.pending(volume, boards) {
            return self.plan_pending(volume, pending, boards);
        }
        let kept = Vec::from_iter(self.view.state.kept_named(volume.name()));
        for kept in kept.iter().filter(|_| !volume.is_container_image()) {
            self.refuse_unreachable_kept(volume, kept, boards)?;
        }
        let is_there = |it: &&DetachedVolume| {
            !(it.boards & boards & self.copies_of(&volume.name, it.id)).is_empty()
        };
        match Vec::from_iter(kept.into_iter().filter(is_there))[..] {
            [] => self.plan_new(volume, boards),
            ref kept => self.plan_kept(volume, kept, boards),
        }
    }

    /// The volume as its guest's pending change has it on some of `boards`.
    pub(super) fn pending(&self, volume: &Configured, boards: BoardSet) -> Option<&'a Volume> {
        let state = &self.view.state;
        let mut volumes = state.pending(volume.id?)?.stored();
        volumes.find(|it| it.name == volume.name() && !(state.boards_of(it) & boards).is_empty())
    }

    /// Plans a volume that passes from another guest, or that both only read.
    fn plan_anothers(
        &mut self,
        volume: &Configured,
        other: &Volume,
        boards: BoardSet,
    ) -> Result<()> {
        let (name, guest, state) = (&volume.name, &volume.guest, &self.view.state);
        let existing = self.size_and_boards(state.boards_of(other), name);
        let from = self.view.guest_name(other.guest);
        if state.boards_of(other) != boards {
            return Err(refusal(
                Code::Conflict,
                format!(
                    "guest {guest} would have the volume {name} on {}, but guest {from} keeps it elsewhere \
                     ({existing}). If both are the same guest, write `was = \"{from}\"`; otherwise give {guest} the \
                     same `board` and `copies`",
                    board_names(self.view, boards)
                ),
            ));
        }
        let copies = self.copies_of(name, other.id) & boards;
        if self.is_released(other) {
            self.plan.handovers.push(Handover {
                volume: other.id,
                from: other.guest,
                to: guest.clone(),
            });
            let text = format!("passes from guest {from} to guest {guest} ({existing})");
            self.effect(name, volume.id, &text);
        } else if !copies.is_empty() {
            self.note_existing(volume, copies);
        }
        if copies.is_empty() && !other.is_blank && self.silent(boards).is_empty() {
            return self.plan_new(volume, boards);
        }
        self.note_source(volume, boards, None);
        self.check_size(volume, copies, Some(other))
    }

    /// Plans a volume that a pending change has already.
    fn plan_pending(
        &mut self,
        volume: &Configured,
        pending: &Volume,
        boards: BoardSet,
    ) -> Result<()> {
        let (name, silent) = (&volume.name, self.silent(boards));
        let copies = self.copies_of(name, pending.id) & boards;
        if pending.is_blank {
            self.supply_template(volume, boards);
            return self.check_size(volume, copies, Some(pending));
        }
        let recorded = match pending.kind {
            VolumeKind::Local => BoardSet::of(pending.board),
            _ => pending.complete_on.boards(),
        };
        // Any other volume may have its only copy on a board that does not answer.
        let silent = if pending.is_upload {
            BoardSet(0)
        } else {
            silent
        };
        let mut complete = recorded & copies;
        if (copies | silent).is_empty() {
            return self.plan_new(volume, boards);
        }
        self.refuse_in_the_way(volume, boards - copies)?;
        if complete.is_empty() && !silent.is_empty() {
            self.note_silent(name, silent);
            self.note_absent(volume, boards, false);
        } else if complete.is_empty() {
            // The cluster has been reformed, or a copy was adopted or made by hand.
            self.refuse_elsewhere(volume, boards, &[])?;
            complete = self.require_whole(volume, copies)?;
            self.require_identical(volume, complete)?;
            self.note_existing(volume, complete);
            if complete != boards && !pending.is_upload && !volume.is_container_image() {
                self.ask_about_lost_copy(name, complete);
            }
            self.plan.claims.push(Claim {
                name: name.clone(),
                id: Some(pending.id),
                unmarked: BoardSet(0),
                boards: copies,
                complete,
            });
        }
        let known = (!complete.is_empty()).then_some(complete | recorded & silent);
        self.note_source(volume, boards, known);
        self.check_size(volume, complete, Some(pending))
    }

    /// Plans to give a guest the `kept` volumes on its `boards` as one.
    fn plan_kept(
        &mut self,
        volume: &Configured,
        kept: &[&DetachedVolume],
        boards: BoardSet,
    ) -> Result<()> {
        let name = &volume.name;
        let (mut copies, mut recorded, mut complete) = (BoardSet(0), BoardSet(0), BoardSet(0));
        for kept in kept {
            let own = self.copies_of(name, kept.id);
            // A board may have yet to report that it has lost its copy.
            let newest = [newest_copies(kept, &self.disks) & own, kept.boards & own];
            let newest = newest.into_iter().find(|it| !it.is_empty()).unwrap_or(own);
            self.ask_if_outdated(volume, kept, newest);
            complete = complete | newest;
            (copies, recorded) = (copies | own, recorded | kept.boards);
        }
        let complete = self.require_whole(volume, complete)?;
        let ids = Vec::from_iter(kept.iter().map(|it| it.id));
        let meant: &[VolumeId] = if (complete & boards).is_empty() {
            &[]
        } else {
            &ids
        };
        self.refuse_elsewhere(volume, boards, meant)?;
        if meant.is_empty() {
            return Err(self.newer_elsewhere(volume, complete));
        }
        self.refuse_in_the_way(volume, boards - copies)?;
        self.require_identical(volume, complete)?;
        self.note_existing(volume, complete & boards);
        self.plan_resync(volume, boards - copies, complete)?;
        self.note_later(volume, boards);

        // Guests on different boards that name one volume each get its copies there as a volume of their own.
        let is_split = self.configured.iter().any(|it| {
            it.name == *name && it.guest != volume.guest && (it.boards & boards).is_empty()
        });
        // Nothing resyncs the volume while the change is pending, so an old card's copy must not have its ID.
        let is_pending = volume.kind == VolumeKind::Replicated
            && (volume.id).is_some_and(|it| is_to_run(self.view, it));
        // An absent copy would come back foreign if the ID changes. Nor would it follow one that has forgotten their
        // generation, as an import makes it do.
        let (absent, replicas) = (
            self.silent(recorded & boards),
            self.holders(name, |it| it.replica != 0),
        );
        if !absent.is_empty() && (is_pending || kept.len() > 1 || (replicas & complete).is_empty())
        {
            return Err(self.kept_away(volume, absent));
        }
        let copies = if is_split { copies & boards } else { copies };
        let claim = match kept {
            [kept] if !is_split && !is_pending => (kept.current != complete).then(|| Claim {
                name: name.clone(),
                id: Some(kept.id),
                unmarked: BoardSet(0),
                boards: recorded,
                complete,
            }),
            _ => Some(Claim {
                name: name.clone(),
                id: None,
                unmarked: copies,
                boards: copies,
                complete: complete & copies,
            }),
        };
        self.plan.claims.extend(claim);
        self.note_source(volume, boards, Some(complete));
        self.check_size(volume, complete & boards, None)
    }

    /// Asks before a guest gets the `taken` copies of a kept volume, unless they are known to be its newest.
    pub(super) fn ask_if_outdated(
        &mut self,
        volume: &Configured,
        kept: &DetachedVolume,
        taken: BoardSet,
    ) {
        let own = self.copies_of(&volume.name, kept.id);
        let is_outdated = may_be_outdated(kept, own | self.silent(kept.boards))
            || (newest_copies(kept, &self.disks) & taken).is_empty();
        if is_outdated && !volume.is_container_image() {
            self.ask_about_lost_copy(&volume.name, taken);
        }
    }

    fn ask_about_lost_copy(&mut self, name: &VolumeName, taken: BoardSet) {
        let text = format!(
            "the data on {} may be outdated; a copy that may have been newer does not count any more",
            board_names(self.view, taken)
        );
        let loss = self.loss(LossKind::Replica, name, taken, &text);
        self.plan.add_loss(loss, false);
    }

    /// Plans a volume of which none of its `boards` that answer has a copy.
    fn plan_new(&mut self, volume: &Configured, boards: BoardSet) -> Result<()> {
        let (state, silent) = (&self.view.state, self.silent(boards));
        self.refuse_elsewhere(volume, boards, &[])?;
        self.refuse_in_the_way(volume, boards)?;
        if let Some(origin) = volume.origin() {
            if silent.is_empty() || self.can_do_without(volume, silent, boards) {
                self.plan_creation(volume, boards - silent, origin)?;
                self.note_later(volume, boards);
                self.note_source(volume, boards, Some(boards - silent));
                return Ok(());
            }
            // A running guest's change waits for the volume. Any other would pass for a lost one.
            let can_wait = |id| volume.kind == VolumeKind::Replicated && self.view.is_owned(id);
            if (volume.id).is_some_and(|it| !can_wait(it) && may_have_run(state, it))
                && !(silent & state.board_set()).is_empty()
            {
                return Err(self.unreachable(volume, silent & state.board_set()));
            }
            self.note_silent(&volume.name, silent);
        }
        self.note_absent(volume, boards, false);
        self.note_source(volume, boards, None);
        Ok(())
    }

    /// True if a guest can start with a new volume although the `silent` ones of its `boards` get their copies later.
    fn can_do_without(&self, volume: &Configured, silent: BoardSet, boards: BoardSet) -> bool {
        let state = &self.view.state;
        // A board that has yet to join may bring volumes along, and one that answers without a disk gets none later.
        let is_away =
            |board: BoardId| self.view.has_ever_joined(board) && !self.view.answers(board);
        let keeps_set = |id: &_| state.replicated(*id).any(|it| !self.is_released(it));
        let set = (volume.id.filter(keeps_set)).and_then(|id| Some((id, state.replicas(id)?)));
        match set {
            _ if silent == boards => false,
            Some((id, set)) if set.forced || !state.in_sync(id).is_empty() => {
                !(state.with_data(id) - silent).is_empty()
            }
            Some(_) if volume.origin() != Some(Origin::Zeros) => false,
            _ => silent.iter().all(is_away),
        }
    }

    fn unreachable(&self, volume: &Configured, silent: BoardSet) -> Error {
        let (name, guest, state) = (&volume.name, &volume.guest, &self.view.state);
        let mut why = text!(
            "the volume {name} would be on {}, which does not answer or has no disk: see `hearth volume list`",
            board_names(self.view, silent)
        );
        let is_undecided = |id: &_| state.is_kept_by_boards(*id) && state.in_sync(*id).is_empty();
        if let Some(id) = volume.id.filter(is_undecided) {
            why += &text!(". As for guest {guest}, {}", undecided(self.view, id));
        }
        refusal(Code::Unreachable, why)
    }

    fn note_existing(&mut self, volume: &Configured, copies: BoardSet) {
        let instead = match volume.origin() {
            Some(Origin::Template(_)) => ", not a new one from its template",
            Some(Origin::Zeros) => ", not an empty one",
            Some(_) => ", not a new one from its image",
            None => "",
        };
        let (guest, existing) = (&volume.guest, self.size_and_boards(copies, &volume.name));
        let text = format!("guest {guest} gets the existing volume ({existing}){instead}");
        self.effect(&volume.name, volume.id, &text);
    }

    fn note_later(&mut self, volume: &Configured, boards: BoardSet) {
        let silent = self.silent(boards);
        if !silent.is_empty() {
            let text = format!("{} gets it later", board_names(self.view, silent));
            self.effect(&volume.name, None, &text);
        }
    }

    /// Notes which of a volume's `boards` have all of it when its guest gets it, if that is known.
    pub(super) fn note_source(
        &mut self,
        volume: &Configured,
        boards: BoardSet,
        complete: Option<BoardSet>,
    ) {
        if volume.kind == VolumeKind::Replicated {
            let sources = self.sources.entry(volume.guest.clone()).or_insert(Sources {
                boards,
                complete: boards,
                is_open: false,
            });
            sources.complete = sources.complete & complete.unwrap_or(boards);
            sources.is_open |= complete.is_none();
        }
    }

    /// Checks that one board has all volumes that the guest of this one gains. A new guest starts from that board's
    /// copy, unless its disks can tell that all are the same. The cluster state chooses for any other guest.
    pub(super) fn choose_first_copy(&mut self, volume: &Configured) -> Result<()> {
        let Some(&sources) = self.sources.get(&volume.guest) else {
            return Ok(());
        };
        let replica_names = |board| {
            let datasets = self
                .siblings(volume)
                .filter_map(|it| self.dataset(board, &it.name));
            BTreeSet::from_iter(datasets.map(|it| it.replica).filter(|it| *it != 0)).len()
        };
        let pasts = sources.boards.iter().map(replica_names).max().unwrap_or(0);
        let is_partial = sources.complete != sources.boards;
        let is_handed_over = self.plan.handovers.iter().any(|it| it.to == volume.guest);
        let is_new = volume.id.is_none();
        let is_unclear = sources.is_open && is_partial || is_handed_over && pasts > 1;
        if sources.complete.is_empty() || is_new && is_unclear {
            return Err(refusal(
                Code::Conflict,
                format!(
                    "no board is known to have all of the volumes that guest {} would get. Give it one of them first, \
                     and the next when it has that one",
                    volume.guest
                ),
            ));
        }
        let home = Some(volume.home).filter(|it| sources.complete.has(*it));
        if is_new && !sources.is_open && (is_partial || pasts > 0) {
            let first = home.or(sources.complete.iter().next());
            (self.plan.first_copies).extend(first.map(|it| (volume.guest.clone(), it)));
        }
        Ok(())
    }
}
