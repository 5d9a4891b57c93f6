//! Checks a volume that a guest is about to get: it must not be another guest's, and it must be clear which copy is
//! meant, because replication overwrites all others with that one.

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::state::types::{BootMethod, DetachedVolume, Volume, VolumeKind};
use hearth_pack::digest;
use storage::VolumeName;

use super::missing::Origin;
use super::survey::Survey;
use super::types::{Compared, Configured, volume_of};
use crate::operations::replicas::board_names;
use crate::operations::volumes::disks::VolumeCopy;
use crate::operations::volumes::temporary::to_temporary;
use crate::plan::executor::refusal;
use crate::{Code, Result};

/// Two copies are compared by a digest of each segment of so many bytes. Volumes are whole MiB.
const SEGMENT_BYTES: usize = 1 << 20;

impl<'a> Survey<'a> {
    /// Checks a volume that its guest does not have yet, and returns the boards where it must be.
    pub(super) fn attach(&mut self, volume: &Configured) -> Result<BoardSet> {
        let (name, guest) = (&volume.name, &volume.guest);
        let boards = self
            .inherited_boards(volume)
            .or_else(|| self.place(volume))
            .unwrap_or(volume.boards);
        let mut users = self.other_users(volume, boards).into_iter();
        if let Some(former) = users.find(|it| self.is_released(it)) {
            return self.hand_over(volume, former, boards);
        }
        self.refuse_shared(volume, boards)?;
        if self.is_blank(volume, boards) {
            return Ok(boards);
        }
        // A pending change that has a copy here has settled which volume is meant.
        if self
            .holders(boards & self.pending_copies(volume), name)
            .is_empty()
        {
            self.refuse_unreachable_kept(volume)?;
            self.refuse_orphans(volume, boards)?;
        }
        let (holders, current) = (
            self.holders(boards, name),
            self.choose_first_copy(volume, boards),
        );
        if holders.is_empty() {
            if volume.origin().is_some() {
                let answering = boards - self.silent(boards);
                self.found.created_on.insert(name.to_string(), answering);
            }
            return Ok(boards);
        }
        let is_unfinished = |it: &BoardId| {
            let copy = self.disk(*it).and_then(|it| it.volume(name));
            copy.is_some_and(|it| !it.ready)
        };
        if let Some(board) = holders.iter().find(is_unfinished) {
            let board = self.view.board_name(board);
            let why = format!(
                "the volume {name} of {board} is still being written. If that was interrupted, the board gives it up \
                 within seconds"
            );
            return Err(refusal(Code::Busy, why));
        }
        self.refuse_foreign(volume, holders)?;
        let (existing, silent) = (self.size_and_boards(holders, name), self.silent(boards));
        let is_pending = !self.pending_copies(volume).is_empty();
        if !silent.is_empty() && !is_pending && current.is_empty() {
            return Err(refusal(
                Code::Unreachable,
                format!(
                    "guest {guest} would get the volume {name} ({existing}), which would \
                     overwrite one of that name on {}. That board does not answer, or has no disk \
                     with volumes: bring it back first",
                    board_names(self.view, silent)
                ),
            ));
        }
        self.require_identical(volume, if current.is_empty() { holders } else { current })?;
        self.note_provided(name.as_str(), holders, holders);
        let instead = match volume.origin() {
            Some(Origin::Template(_)) => ", not a new one from its template",
            Some(Origin::Zeros) => ", not an empty one",
            Some(_) => ", not a new one from its image",
            None => "",
        };
        let text = format!("guest {guest} gets the existing volume ({existing}){instead}");
        self.effect(name, volume.id, &text);
        Ok(boards)
    }

    /// Refuses to give a guest the datasets of `holders` as one volume, unless they hold the same bytes.
    pub(super) fn require_identical(
        &mut self,
        volume: &Configured,
        holders: BoardSet,
    ) -> Result<()> {
        let (name, guest) = (&volume.name, &volume.guest);
        if holders.len() > 1 && !self.are_identical(holders, name)? {
            // No copy can be removed while a pending change has the volume.
            let state = &self.view.state;
            let is_pending = self
                .recorded(volume)
                .is_some_and(|it| volume_of(state, it.guest, name).is_none());
            let remove = match is_pending {
                true => {
                    text!("Drop its pending changes with `hearth guest revert {guest}`, remove")
                }
                false => "Remove".into(),
            };
            return Err(refusal(
                Code::Conflict,
                text!(
                    "{} have different volumes called {name}, and guest {guest} would overwrite \
                     one with another. {remove} those that you do not mean (`hearth volume remove \
                     {name} --board BOARD`); `hearth volume export {name} FILE --board BOARD` \
                     saves one first",
                    board_names(self.view, holders)
                ),
            ));
        }
        Ok(())
    }

    /// A further volume goes where the guest's others are, which may have moved since it was created.
    fn inherited_boards(&self, volume: &Configured) -> Option<BoardSet> {
        let (state, id) = (&self.view.state, volume.id?);
        let mut others = state.volumes_of(id);
        others.find(|it| it.kind == volume.kind && !self.is_released(it))?;
        match volume.kind {
            VolumeKind::Replicated => state.replicas(id).map(|it| it.boards),
            _ => Some(BoardSet::of(state.current_home(id, volume.home))),
        }
    }

    /// Checks a volume that passes from one guest to another.
    fn hand_over(
        &mut self,
        volume: &Configured,
        former: &Volume,
        boards: BoardSet,
    ) -> Result<BoardSet> {
        let (name, guest, state) = (&volume.name, &volume.guest, &self.view.state);
        let from = self.view.guest_name(former.guest);
        let existing = self.size_and_boards(state.boards_of(former), name);
        if state.boards_of(former) != boards {
            return Err(refusal(
                Code::Conflict,
                format!(
                    "guest {guest} would have the volume {name} on {}, but guest {from} keeps it \
                     elsewhere ({existing}). If both are the same guest, write `was = \
                     \"{from}\"`; otherwise give {guest} the same `board` and `copies`",
                    board_names(self.view, boards)
                ),
            ));
        }
        self.refuse_shared(volume, boards)?;
        let text = format!("passes from guest {from} to guest {guest} ({existing})");
        self.effect(name, volume.id, &text);
        Ok(boards)
    }

    /// The volumes of that name that other guests have on any of `boards`.
    pub(super) fn other_users(&self, volume: &Configured, boards: BoardSet) -> Vec<&'a Volume> {
        let state = &self.view.state;
        let is_others = |it: &&Volume| {
            it.name == volume.name.as_str()
                && Some(it.guest) != volume.id
                && !(state.boards_of(it) & boards).is_empty()
        };
        state.all_volumes().filter(is_others).collect()
    }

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
        match users.find(|it| !self.is_released(it) && !can_share(it)) {
            None => Ok(()),
            Some(other) => Err(refusal(
                Code::Conflict,
                format!(
                    "the volume {name} ({}) belongs to guest {}: give guest {} a `volume` of another name",
                    self.size_and_boards(state.boards_of(other), name),
                    self.view.guest_name(other.guest),
                    volume.guest
                ),
            )),
        }
    }

    /// The boards that a pending change has chosen for a volume which the guest does not have yet.
    fn pending_copies(&self, volume: &Configured) -> BoardSet {
        let (state, name) = (&self.view.state, &volume.name);
        let guest = volume.id.filter(|it| volume_of(state, *it, name).is_none());
        let pending = guest.and_then(|it| {
            state
                .pending(it)?
                .stored()
                .find(|it| it.name == name.as_str())
        });
        pending.map_or(BoardSet(0), |it| state.boards_of(it))
    }

    /// Refuses while a board outside `boards` has a volume of that name that no guest will have: it may be the one
    /// that is meant.
    pub(super) fn refuse_orphans(&self, volume: &Configured, boards: BoardSet) -> Result<()> {
        let name = &volume.name;
        // A container's former image holds no data, and stays behind when its guest moves.
        if volume.is_container_image() {
            return Ok(());
        }
        let pending = self.pending_copies(volume);
        for (board, disk) in self.disks.iter().filter(|it| !boards.has(it.0)) {
            let Some(found) = disk.any_volume(name) else {
                continue;
            };
            // The guest's copies have moved since, and it has never written to a volume that it has yet to get.
            if pending.has(*board) && found.used_bytes == 0 {
                continue;
            }
            let kept = self.view.state.kept_volumes().find(|it| it.id == found.id);
            // The guest gets that very volume, from a copy that has all its data.
            let has_all = |kept: &DetachedVolume| {
                let mut own = (kept.current & boards)
                    .iter()
                    .filter_map(|it| self.copy_on(it, name));
                own.any(|it| !kept.current.has(*board) || it.version == found.version)
            };
            if kept.is_some_and(has_all) {
                continue;
            }
            let users = self.other_users(volume, BoardSet::of(*board));
            let is_wanted = |it: &Configured| {
                it.name == *name
                    && it.boards.has(*board)
                    && (kept.is_none() || it.guest != volume.guest)
            };
            let is_orphan = match users.is_empty() {
                true => !found.used,
                false => users.iter().all(|it| self.is_released(it)),
            };
            if is_orphan && !self.configured.iter().any(is_wanted) {
                let other = &disk.board;
                return Err(refusal(
                    Code::Conflict,
                    text!(
                        "{other} has a volume {name}, too, which nobody uses and which may have the \
                         newest data: give the guest `board = \"{other}\"`, or remove that volume \
                         (`hearth volume remove {name} --board {other}`)"
                    ),
                ));
            }
        }
        Ok(())
    }

    /// Whether the volumes of that name on these boards hold the same bytes.
    pub(super) fn are_identical(&mut self, boards: BoardSet, name: &VolumeName) -> Result<bool> {
        let sized = |board| Some((board, self.size_on(board, name)?));
        let copies: Vec<_> = boards.iter().filter_map(sized).collect();
        if copies.iter().any(|it| it.1 != copies[0].1) {
            return Ok(false);
        }
        let compared = Compared {
            name: name.to_string(),
            boards,
            bytes: copies[0].1,
        };
        if self.found.compared.contains(&compared) {
            return Ok(true);
        }
        let boards = board_names(self.view, boards);
        self.client
            .note(format!("comparing the volumes {name} of {boards}"));
        let mut all = Vec::new();
        for (board, bytes) in copies {
            all.push(self.digests(board, name, bytes)?);
        }
        let are_identical = all.iter().all(|it| *it == all[0]);
        self.found
            .compared
            .extend(are_identical.then_some(compared));
        Ok(are_identical)
    }

    /// Reads a volume, and returns the digests of its segments; none for a segment of zeros.
    fn digests(
        &mut self,
        board: BoardId,
        name: &VolumeName,
        bytes: u64,
    ) -> Result<Vec<Option<[u8; 32]>>> {
        let mut image = to_temporary(self.client, name, VolumeCopy { board, bytes })?;
        let (zeros, mut segment) = (vec![0; SEGMENT_BYTES], vec![0; SEGMENT_BYTES]);
        let next = |index| {
            image.read_at(&mut segment, index * SEGMENT_BYTES as u64)?;
            Ok((segment != zeros).then(|| digest(&segment).0))
        };
        (0..bytes / SEGMENT_BYTES as u64).map(next).collect()
    }
}
