//! The survey's part for datasets that the cluster does not know as copies of the volume that a guest is to have.

use cluster_proto::ids::BoardSet;
use cluster_proto::state::types::{DetachedVolume, Volume, VolumeKind};
use storage::VolumeName;

use super::survey::Survey;
use super::types::Configured;
use crate::operations::guests::past_runs::may_have_run;
use crate::operations::replicas::board_names;
use crate::operations::volumes::disks::{hosts, is_to_run, name_list};
use crate::operations::volumes::inventory::{VolumeInfo, VolumeRole};
use crate::plan::executor::refusal;
use crate::{Code, Result};

struct KnownCopies {
    /// The boards that have all the data, or get them before the guest exists.
    current: BoardSet,
    /// Whether the disks may fail to show that.
    may_disagree: bool,
}

impl Survey<'_> {
    /// Takes the datasets that only have the name of a guest's volume off the disks, so that none passes for a copy.
    ///
    /// A guest that has never run may get them if it has no copy yet or comes from the boot package, like any guest
    /// whose table names an existing volume, once they are adopted.
    pub(super) fn set_aside_namesakes(&mut self) {
        let state = &self.view.state;
        for volume in state.all_volumes().filter(|it| it.is_stored()) {
            let Some(name) = VolumeName::new(&volume.name) else {
                continue;
            };
            let holders = self.holders(state.boards_of(volume), &name);
            let is_other = |board: &_| {
                self.copy_on(*board, &name)
                    .is_some_and(|it| it.id != volume.id)
            };
            let others: BoardSet = holders.iter().filter(is_other).collect();
            let is_present = state.volumes_of(volume.guest).any(|it| it.id == volume.id);
            if (others == holders || volume.id.is_inherited())
                && is_present
                && !volume.is_blank
                && !may_have_run(state, volume.guest)
            {
                continue;
            }
            for (_, disk) in self.disks.iter_mut().filter(|it| others.has(it.0)) {
                disk.volumes.retain(|it| it.name != name.as_str());
                self.found.notes.push(text!(
                    "{0} has a foreign volume {name}, which is in the way of that of guest {1}. `hearth volume adopt \
                     {name}` gives it to a guest that has no other, and `hearth volume remove {name} --board {0}` \
                     removes it",
                    disk.board,
                    self.view.guest_name(volume.guest)
                ));
            }
            self.namesakes.push((name, others));
        }
    }

    /// Chooses the copy from which a new guest starts, if its disks could not agree on the newest: a board is away, or
    /// its copy of a kept volume is behind, or was replicated with another than the guest has. A resync then brings the
    /// others up to date. Returns the boards that are known to be as good, or none if no copy was chosen.
    pub(super) fn choose_first_copy(&mut self, volume: &Configured, boards: BoardSet) -> BoardSet {
        let silent = self.silent(boards);
        if volume.id.is_some()
            || volume.kind != VolumeKind::Replicated
            || !silent.iter().all(|it| self.is_away(it))
        {
            return BoardSet(0);
        }
        let (mut current, mut must_choose) = (boards - silent, !silent.is_empty());
        for sibling in self.siblings(volume) {
            let Some(known) = self.known_copies(sibling, boards) else {
                return BoardSet(0);
            };
            current = current & known.current;
            must_choose |= known.may_disagree;
        }
        let home = Some(volume.home).filter(|it| current.has(*it));
        let Some(first) = home.or(current.iter().next()).filter(|_| must_choose) else {
            return BoardSet(0);
        };
        self.found.first_copies.insert(volume.guest.clone(), first);
        current
    }

    /// What is known about the copies on `boards` of a volume that no guest has; `None` if any may be the newest.
    fn known_copies(&self, volume: &Configured, boards: BoardSet) -> Option<KnownCopies> {
        let (state, name) = (&self.view.state, &volume.name);
        let (holders, id) = (
            self.holders(boards, name),
            state.volume_on(name.as_str(), boards),
        );
        let copies = || holders.iter().filter_map(|it| self.copy_on(it, name));
        let all_answer = hosts(self.view).iter().all(|it| self.view.answers(*it));
        let (all, current) = match state.kept_volumes().find(|it| Some(it.id) == id) {
            Some(kept) if !self.silent(kept.current).is_empty() => return None,
            // It was adopted, and no board can have another copy.
            Some(kept) if kept.current.is_empty() && kept.boards.len() == 1 && all_answer => {
                (holders, holders)
            }
            Some(kept) if copies().all(|it| it.id == kept.id) => {
                (kept.boards, kept.current & holders)
            }
            _ if id.is_some() => return None,
            // It is created.
            _ if holders.is_empty() => {
                return volume.origin().map(|_| KnownCopies {
                    current: boards,
                    may_disagree: false,
                });
            }
            _ => return None,
        };
        let is_replica = |board| self.copy_on(board, name).is_some_and(|it| it.replica != 0);
        let was_replicated = current.iter().any(is_replica);
        // An absent replica would not follow a copy that has forgotten their generation, as an import makes it do.
        (was_replicated || self.silent(all & boards).is_empty()).then_some(KnownCopies {
            current,
            may_disagree: holders != current
                || was_replicated && (all, current) != (boards, boards),
        })
    }

    /// Refuses to create a volume on a board where another one has its name.
    pub(super) fn refuse_namesakes(&self, name: &VolumeName, boards: BoardSet) -> Result<()> {
        let taken = self.namesakes.iter().filter(|it| it.0 == *name);
        let Some(board) = taken.flat_map(|it| (it.1 & boards).iter()).next() else {
            return Ok(());
        };
        let board = self.view.board_name(board);
        let why = text!(
            "{board} has a foreign volume {name}: `hearth volume export {name} FILE --board {board}` saves it, and \
             `hearth volume remove {name} --board {board}` removes it"
        );
        Err(refusal(Code::AlreadyExists, why))
    }

    /// Refuses a name that a kept volume has, while all boards that may have its newest data are away. A new guest
    /// needs each board with a current copy, since only that could show that the others have old disks.
    pub(super) fn refuse_unreachable_kept(&self, volume: &Configured) -> Result<()> {
        let name = &volume.name;
        let is_unreachable = |it: &DetachedVolume| {
            self.silent(it.newest()) == it.newest()
                || volume.id.is_none() && !self.silent(it.current).is_empty()
        };
        let mut kept = self.view.state.kept_volumes();
        let found = kept.find(|it| it.name == name.as_str() && is_unreachable(it));
        let Some(kept) = found.filter(|_| !volume.is_container_image()) else {
            return Ok(());
        };
        let away = self.silent(kept.newest());
        // Without its newest copies the others would pass for the volume.
        let given_up = if away == kept.newest() {
            kept.boards
        } else {
            away
        };
        let why = text!(
            "guest {} would get the volume {name}, which is kept on {}. That board does not answer, or has no disk with \
             volumes: bring it back, or choose another `volume`. If it is gone for good, give up what it has, which may \
             be the newest data: `hearth volume remove {name} --board {}`",
            volume.guest,
            board_names(self.view, away),
            name_list(self.view, &Vec::from_iter(given_up.iter())).join(",")
        );
        Err(refusal(Code::Unreachable, why))
    }

    /// Refuses to give a guest a dataset that the cluster does not know. It may be anybody's.
    pub(super) fn refuse_foreign(&self, volume: &Configured, boards: BoardSet) -> Result<()> {
        let name = &volume.name;
        let foreign_id = |board| {
            let copy = self.copy_on(board, name);
            copy.filter(|it| it.role == VolumeRole::Foreign && it.ready)
                .map(|it| it.id)
        };
        let Some(id) = boards.iter().find_map(foreign_id) else {
            return Ok(());
        };
        let holders: BoardSet = (boards.iter().filter(|it| foreign_id(*it) == Some(id))).collect();
        let option = name_list(self.view, &Vec::from_iter(holders.iter())).join(",");
        let why = text!(
            "guest {} names the volume {name}, and the cluster does not know the one of that name ({}). If it is the \
             right one, run `hearth volume adopt {name} --board {option}`. Otherwise choose another `volume`, or \
             delete it with `hearth volume remove {name} --board {option}`",
            volume.guest,
            self.size_and_boards(holders, name)
        );
        Err(refusal(Code::Conflict, why))
    }

    /// Plans to merge the volumes that a guest gets on `boards`, unless the cluster knows them as one.
    pub(super) fn plan_adoption(
        &mut self,
        volume: &Configured,
        boards: BoardSet,
        present: Option<&Volume>,
    ) -> Result<()> {
        let (name, state) = (&volume.name, &self.view.state);
        // A guest that gains copies has its data where it is now.
        let gains_copies =
            present.filter(|it| it.kind == VolumeKind::Local && volume.kind != it.kind);
        let holders = self.holders(
            gains_copies.map_or(boards, |it| BoardSet::of(it.board)),
            name,
        );
        let copies = Vec::from_iter(holders.iter().filter_map(|it| self.copy_on(it, name)));
        let known = state.volume_on(name.as_str(), holders | boards);
        let is_recorded = |it: &&VolumeInfo| present.is_some() || it.role != VolumeRole::Former;
        // Guests on different boards that name one volume each get its copy there as a volume of their own.
        let is_elsewhere = |it: &Configured| {
            it.name == *name && it.guest != volume.guest && (it.boards & boards).is_empty()
        };
        let is_kept = !copies.is_empty() && copies.iter().all(|it| it.role == VolumeRole::Kept);
        if is_kept && self.configured.iter().any(is_elsewhere) {
            self.found.separated.push((name.clone(), holders));
            return Ok(());
        }
        // Nothing resyncs the volume while the change is pending, so an old card's copy must not have its ID.
        let is_pending = volume.kind == VolumeKind::Replicated
            && (volume.id).is_some_and(|it| self.view.is_owned(it) || is_to_run(self.view, it));
        let kept = state.kept_volumes().find(|it| Some(it.id) == known);
        if let Some(kept) = kept.filter(|_| is_pending && !copies.is_empty())
            && copies.iter().all(|it| it.id == kept.id)
        {
            self.found.renewed.push((name.clone(), kept.id));
            return Ok(());
        }
        if copies
            .iter()
            .all(|it| Some(it.id) == known && is_recorded(it))
        {
            return Ok(());
        }
        if present.is_some_and(|it| Some(it.id) == known) {
            // The copy on that board may be the newest.
            let silent = self.silent(boards);
            if !silent.is_empty() {
                self.note_silent(name, silent);
                return Ok(());
            }
            self.refuse_foreign(volume, holders)?;
            let is_one_volume = copies.iter().all(|it| it.id == copies[0].id);
            // Replicas know which of them is the newest.
            if !is_one_volume && copies.iter().any(|it| it.replica == 0) {
                self.require_identical(volume, holders)?;
            }
            let existing = self.size_and_boards(holders, name);
            let text = format!(
                "guest {} gets the existing volume ({existing})",
                volume.guest
            );
            self.effect(name, None, &text);
        }
        self.refuse_foreign(volume, holders)?;
        self.found.adopted.push((name.clone(), holders));
        Ok(())
    }
}
