//! Refuses to give a guest a volume while it is unclear which data its name stands for.

use cluster_proto::ids::{BoardId, BoardSet, VolumeId};
use cluster_proto::state::types::{BootMethod, DetachedVolume, Volume, VolumeKind};
use hearth_pack::digest;
use storage::VolumeName;

use super::planner::Planner;
use super::types::{Compared, Configured};
use crate::operations::replicas::board_names;
use crate::operations::volumes::disks::{VolumeCopy, VolumeRole, name_list};
use crate::operations::volumes::source::newest_copies;
use crate::operations::volumes::temporary::to_temporary;
use crate::plan::executor::refusal;
use crate::{Code, Error, Result};

/// Two copies are compared by a digest of each segment of so many bytes. Volumes are whole MiB.
const SEGMENT_BYTES: usize = 1 << 20;

impl Planner<'_> {
    /// Refuses a volume that another guest keeps on one of `boards`, unless both only read it.
    pub(super) fn refuse_shared(&self, volume: &Configured, boards: BoardSet) -> Result<()> {
        let (name, state) = (&volume.name, &self.view.state);
        // A board lets one guest at a time use a volume. Only what earlier releases accept may still share one.
        let can_share = |other: &Volume| {
            volume.read_only
                && other.read_only
                && other.kind == VolumeKind::Local
                && volume.boot == BootMethod::Kernel
                && !state.machine_options(other.guest).has_firmware()
        };
        let mut users = self.other_users(volume, boards).into_iter();
        let Some(other) = users.find(|it| !self.is_released(it) && !can_share(it)) else {
            return Ok(());
        };
        let why = format!(
            "the volume {name} ({}) belongs to guest {}: give guest {} a `volume` of another name",
            self.size_and_boards(state.boards_of(other), name),
            self.view.guest_name(other.guest),
            volume.guest
        );
        Err(refusal(Code::Conflict, why))
    }

    /// Refuses to put a copy on `boards` while one of them has another dataset of that name. It may be anybody's.
    pub(super) fn refuse_in_the_way(&self, volume: &Configured, boards: BoardSet) -> Result<()> {
        let (name, guest) = (&volume.name, &volume.guest);
        let mut datasets = boards
            .iter()
            .filter_map(|it| Some((it, self.dataset(it, name)?)));
        let Some((board, found)) = datasets.next() else {
            return Ok(());
        };
        let (holders, board) = (
            boards & self.copies_of(name, found.id),
            self.view.board_name(board),
        );
        if !found.ready {
            let why = format!(
                "the volume {name} of {board} is still being written. If that was interrupted, the board gives it up \
                 within seconds"
            );
            return Err(refusal(Code::Busy, why));
        }
        let has_own = !(self.holders(name, |it| {
            it.id != found.id && it.role == VolumeRole::Attached
        }) & self.boards_in_state(volume))
        .is_empty();
        if found.role != VolumeRole::Foreign || has_own {
            let what = match found.role {
                VolumeRole::Foreign => "a foreign",
                _ => "another",
            };
            let why = text!(
                "{board} has {what} volume {name}, which is in the way of that of guest {guest}. `hearth volume export \
                 {name} FILE --board {board}` saves it, and `hearth volume remove {name} --board {board}` removes it"
            );
            return Err(refusal(Code::AlreadyExists, why));
        }
        let option = name_list(self.view, &Vec::from_iter(holders.iter())).join(",");
        let why = text!(
            "guest {guest} names the volume {name}, and the cluster does not know the one of that name ({}). If it is \
             the right one, run `hearth volume adopt {name} --board {option}`. Otherwise choose another `volume`, or \
             delete it with `hearth volume remove {name} --board {option}`",
            self.size_and_boards(holders, name)
        );
        Err(refusal(Code::Conflict, why))
    }

    /// The boards on which a pending change has the volume.
    fn boards_in_state(&self, volume: &Configured) -> BoardSet {
        let state = &self.view.state;
        let pending = self.pending(volume, state.board_set());
        pending.map_or(BoardSet(0), |it| state.boards_of(it))
    }

    /// Refuses while a board outside `boards` has a volume of that name which no guest will have, other than those
    /// that are `meant`. The operator may mean that one.
    pub(super) fn refuse_elsewhere(
        &self,
        volume: &Configured,
        boards: BoardSet,
        meant: &[VolumeId],
    ) -> Result<()> {
        // A container's former image holds no data, and stays behind when its guest moves.
        if volume.is_container_image() {
            return Ok(());
        }
        let name = &volume.name;
        let pending = self.pending(volume, self.view.state.board_set());
        // The guest's copies may have moved since it was to get an empty volume.
        let unmeant = self.holders(name, |it| {
            let is_empty_pending = pending.is_some_and(|own| own.id == it.id) && it.used_bytes == 0;
            !meant.contains(&it.id) && !is_empty_pending
        });
        let is_unused = |&board: &BoardId| {
            let users = self.other_users(volume, BoardSet::of(board));
            let is_open = users.is_empty() && self.dataset(board, name).is_some_and(|it| it.used);
            let is_wanted = |it: &Configured| {
                it.name == *name && it.guest != volume.guest && it.boards.has(board)
            };
            !is_open
                && users.iter().all(|it| self.is_released(it))
                && !self.configured.iter().any(is_wanted)
        };
        match (unmeant - boards).iter().find(is_unused) {
            Some(board) => Err(self.newer_elsewhere(volume, BoardSet::of(board))),
            None => Ok(()),
        }
    }

    /// The boards that answer, and may have the newest data of a kept volume of that name.
    pub(super) fn newest_kept(&self, name: &VolumeName) -> BoardSet {
        let kept = self.view.state.kept_named(name.as_str());
        kept.fold(BoardSet(0), |all, it| {
            all | newest_copies(it, &self.disks) & self.copies_of(name, it.id)
        })
    }

    /// The refusal because `others`, which are not the guest's boards, may have the data that it is to get.
    pub(super) fn newer_elsewhere(&self, volume: &Configured, others: BoardSet) -> Error {
        let name = &volume.name;
        let board = others.iter().next().unwrap_or_default();
        let other = self.view.board_name(board);
        let namesakes = self.view.state.kept_named(name.as_str());
        if namesakes.count() > 1 {
            let why = text!(
                "several volumes {name} are kept, one of them on {other} (`hearth volume list`): choose another \
                 `volume`, or remove those that you do not mean (`hearth volume remove {name} --board BOARD`)"
            );
            return refusal(Code::Conflict, why);
        }
        let otherwise = match self.newest_kept(name).has(board) {
            true => text!(
                "choose another `volume`, whose `image` can be the file from `hearth volume export {name} FILE --board \
                 {other}`"
            ),
            false => text!("remove that volume (`hearth volume remove {name} --board {other}`)"),
        };
        let why = text!(
            "{other} has a volume {name}, too, which nobody uses and which may have the newest data: give the guest \
             `board = \"{other}\"`, or {otherwise}"
        );
        refusal(Code::Conflict, why)
    }

    /// Refuses a name that a kept volume has, while a board that may have its newest data is away. If the guest gets
    /// that volume on its `boards`, each such board could show that the others have old disks.
    pub(super) fn refuse_unreachable_kept(
        &self,
        volume: &Configured,
        kept: &DetachedVolume,
        boards: BoardSet,
    ) -> Result<()> {
        let away = self.silent(kept.newest());
        if away.is_empty() || away != kept.newest() && (kept.boards & boards).is_empty() {
            return Ok(());
        }
        Err(self.kept_away(volume, away))
    }

    /// The refusal of a kept volume that has copies on boards which are `away`.
    pub(super) fn kept_away(&self, volume: &Configured, away: BoardSet) -> Error {
        let name = &volume.name;
        let why = text!(
            "guest {} would get the volume {name}, which is kept on {}. That board does not answer, or has no disk \
             with volumes: bring it back, or choose another `volume`. If it is gone for good, give up what it has, \
             which may be the newest data: `hearth volume remove {name} --board {}`",
            volume.guest,
            board_names(self.view, away),
            name_list(self.view, &Vec::from_iter(away.iter())).join(",")
        );
        refusal(Code::Unreachable, why)
    }

    /// Those of the `copies` that no resync has left unfinished. It is an error if there are none.
    pub(super) fn require_whole(&self, volume: &Configured, copies: BoardSet) -> Result<BoardSet> {
        let (name, guest) = (&volume.name, &volume.guest);
        let whole = copies & self.holders(name, |it| !it.awaits_resync);
        if !whole.is_empty() {
            return Ok(whole);
        }
        let why = text!(
            "guest {guest} would get the volume {name}, whose resync on {} has never finished. Choose another \
             `volume`. `hearth volume export {name} FILE --salvage` saves what is there",
            board_names(self.view, copies)
        );
        Err(refusal(Code::Conflict, why))
    }

    /// Refuses to give a guest the datasets of `holders` as one volume, unless they hold the same bytes.
    pub(super) fn require_identical(
        &mut self,
        volume: &Configured,
        holders: BoardSet,
    ) -> Result<()> {
        let (name, guest) = (&volume.name, &volume.guest);
        if self.are_identical(holders, name)? {
            return Ok(());
        }
        // No copy can be removed while a pending change has the volume.
        let remove = match self.pending(volume, holders) {
            Some(_) => text!("Drop its pending changes with `hearth guest revert {guest}`, remove"),
            None => "Remove".into(),
        };
        let why = text!(
            "{} have different volumes called {name}, and guest {guest} would overwrite one with another. {remove} \
             those that you do not mean (`hearth volume remove {name} --board BOARD`); `hearth volume export {name} \
             FILE --board BOARD` saves one first",
            board_names(self.view, holders)
        );
        Err(refusal(Code::Conflict, why))
    }

    /// Whether the datasets of that name on these boards hold the same bytes. They are read only if their versions do
    /// not prove it.
    pub(super) fn are_identical(&mut self, boards: BoardSet, name: &VolumeName) -> Result<bool> {
        let datasets = boards.iter().filter_map(|it| self.dataset(it, name));
        let copies = Vec::from_iter(datasets.map(|it| (it.bytes, it.version)));
        let [(bytes, version), _, ..] = copies[..] else {
            return Ok(true);
        };
        if copies.iter().any(|it| it.0 != bytes) {
            return Ok(false);
        }
        let compared = Compared {
            name: name.to_string(),
            boards,
            bytes,
        };
        if version != 0 && copies.iter().all(|it| it.1 == version)
            || self.plan.compared.contains(&compared)
        {
            return Ok(true);
        }
        let names = board_names(self.view, boards);
        self.client
            .note(format!("comparing the volumes {name} of {names}"));
        let digests = boards
            .iter()
            .map(|board| self.digests(name, VolumeCopy { board, bytes }));
        let digests = digests.collect::<Result<Vec<_>>>()?;
        let are_identical = digests.iter().all(|it| *it == digests[0]);
        self.plan.compared.extend(are_identical.then_some(compared));
        Ok(are_identical)
    }

    /// Reads a volume, and returns the digests of its segments; none for a segment of zeros.
    fn digests(&mut self, name: &VolumeName, copy: VolumeCopy) -> Result<Vec<Option<[u8; 32]>>> {
        let mut image = to_temporary(self.client, name, copy)?;
        let (zeros, mut segment) = (vec![0; SEGMENT_BYTES], vec![0; SEGMENT_BYTES]);
        let next = |index| {
            image.read_at(&mut segment, index * SEGMENT_BYTES as u64)?;
            Ok((segment != zeros).then(|| digest(&segment).0))
        };
        (0..copy.bytes / SEGMENT_BYTES as u64).map(next).collect()
    }
}
