//! Guests' replicated volumes: which boards have every write that was ever acknowledged.

use cluster_proto::ids::{BoardId, BoardSet, GuestId, Incarnation};
use heapless::Vec;

use super::ClusterState;
use super::events::EventKind;
use super::records::{Denied, Phase, Reason, Volume, VolumeKind};
use super::replica_rules::{Declined, ReplicaRules};
use crate::journal::frozen::codec::record;
use crate::journal::frozen::limits::{BOARDS, MIN_REPLICAS, REPLICAS};
use crate::journal::frozen::values::devices::MAX_GUEST_VOLUMES;

record! {
    /// A board's copy of a guest's replicated volumes.
    Replica {
        board: BoardId,
        incarnation: Incarnation,
        name: u32,
    }
}

impl Copy for Replica {}

/// Replicas that are in step.
pub type InSync = Vec<Replica, REPLICAS>;
/// How large a guest's replicated volumes are, in their order, MiB.
pub type Sizes = Vec<u32, MAX_GUEST_VOLUMES, u8>;

record! {
    /// What is agreed of a guest's replicated volumes. All of them change together.
    Replicas {
        boards: BoardSet,
        first: BoardId,
        forced: bool,
        generation: u32,
        in_sync: InSync,
        sizes: Sizes,
        rules: ReplicaRules,
        declined: Vec<Declined, { REPLICAS - 1 }, u8>,
        former: BoardSet,
    }
}

impl Replicas {
    /// Those of a guest without replicated volumes.
    pub const NONE: Self = Self {
        boards: BoardSet(0),
        first: BoardId(0),
        forced: false,
        generation: 0,
        in_sync: Vec::new(),
        sizes: Vec::new(),
        rules: ReplicaRules::DEFAULT,
        declined: Vec::new(),
        former: BoardSet(0),
    };

    /// The replica on a board, if it is in step.
    pub fn on(&self, board: BoardId) -> Option<&Replica> {
        self.in_sync.iter().find(|replica| replica.board == board)
    }

    /// The boards of the in-sync set.
    pub fn members(&self) -> BoardSet {
        self.in_sync.iter().map(|it| it.board).collect()
    }
}

record! {
    /// A change of an in-sync set, as the guest's owner asks for it.
    SetChange {
        from: u32,
        to: u32,
        in_sync: InSync,
        sizes: Sizes,
    }
}

impl ClusterState {
    /// A guest's replicated volumes.
    pub fn replicated(&self, id: GuestId) -> impl Iterator<Item = &Volume> {
        self.volumes_of(id)
            .filter(|it| it.kind == VolumeKind::Replicated)
    }

    /// What is agreed of a guest's replicated volumes, if it has any.
    pub fn replicas(&self, id: GuestId) -> Option<&Replicas> {
        self.replicated(id).next()?;
        self.outfits.get(id.at()).map(|it| &it.replicas)
    }

    /// Whether a board runs guests, and may run this one; its `home` may always.
    pub(super) fn may_host(&self, id: GuestId, board: BoardId, home: BoardId) -> bool {
        let allowed = self.guest(id).map_or(BoardSet(0), |it| it.spec.allowed);
        let hosts = self.board(board).is_some_and(|entry| !entry.witness);
        hosts && (board == home || allowed.is_empty() || allowed.has(board))
    }

    /// Whether a board can have the replicated volumes of one more guest.
    pub(super) fn has_replica_slot(&self, board: BoardId) -> bool {
        self.replica_count(board) < self.replica_limit(board)
    }

    /// A guest gets another replicated volume, whose board is `home`. The first says on which boards all of them are:
    /// that one, and the next by number that may run the guest.
    pub(super) fn expect_replicas(&mut self, id: GuestId, home: BoardId) -> Result<(), Denied> {
        if let Some(known) = self.replicas(id).map(|it| it.boards)
            && !known.is_empty()
        {
            // What is in step now lacks the new one.
            self.outfits[id.at()].replicas.in_sync.clear();
            return Ok(());
        }
        self.outfits[id.at()].replicas = Replicas {
            boards: self.choose_boards(id, (home, BoardSet(0)), MIN_REPLICAS)?,
            first: home,
            ..Replicas::NONE
        };
        Ok(())
    }

    /// Replaces the boards that `expect_replicas` chose without knowing their disks. No copy
    /// becomes current by that: the disks still decide at the guest's first start.
    pub(super) fn place_replicas(&mut self, id: GuestId, boards: BoardSet) -> Result<u16, Denied> {
        let guest = self.guest(id).ok_or(Denied::Unknown)?;
        let known = self.replicas(id).ok_or(Denied::Invalid)?;
        if known.generation != 0 || known.forced {
            return Err(Denied::InUse);
        }
        if guest.phase != Phase::Unowned && !boards.has(guest.owner) {
            return Err(Denied::Running);
        }
        if boards.len() != known.boards.len() || !boards.has(known.first) {
            return Err(Denied::NoBoard);
        }
        for board in (boards - known.boards).iter() {
            if !self.may_host(id, board, known.first) {
                return Err(Denied::NoBoard);
            }
            if !self.has_replica_slot(board) {
                return Err(Denied::Capacity);
            }
        }
        self.require_version_7();
        self.outfits[id.at()].replicas.boards = boards;
        Ok(id.0)
    }

    /// So many boards for a guest's replicated volumes: `home`, and the next by number that may run the guest. Those of
    /// `has` have them already, and come first.
    pub(super) fn choose_boards(
        &self,
        id: GuestId,
        (home, has): (BoardId, BoardSet),
        count: usize,
    ) -> Result<BoardSet, Denied> {
        let (mut boards, mut possible) = (BoardSet(0), has.len());
        // BOARDS is at most 64.
        for (step, board) in
            (0..2 * BOARDS).map(|step| (step, BoardId(((home.at() + step) % BOARDS) as u8)))
        {
            let is_new = step >= BOARDS && !has.has(board) && self.may_host(id, board, home);
            possible += usize::from(is_new);
            let fits = has.has(board) || is_new && self.has_replica_slot(board);
            if fits && boards.len() < count {
                boards.set(board, true);
            }
        }
        if possible < count {
            return Err(Denied::NoBoard);
        }
        let is_enough = boards.len() == count && boards.has(home);
        is_enough.then_some(boards).ok_or(Denied::Capacity)
    }

    /// Whether a replica's board is in, and has been up since the replica joined the set: it has what it has not
    /// flushed, too.
    pub fn is_intact(&self, replica: &Replica) -> bool {
        self.board(replica.board)
            .is_some_and(|it| it.tenure.0 != 0 && it.incarnation == replica.incarnation)
    }

    /// The boards on which a guest that runs could go on now, as far as its replicated volumes are concerned: there
    /// they are in step.
    pub fn in_sync(&self, id: GuestId) -> BoardSet {
        match self.replicas(id) {
            Some(replicas) => {
                let sound = replicas.in_sync.iter().filter(|it| self.is_intact(it));
                sound.map(|it| it.board).collect()
            }
            None => self.board_set(),
        }
    }

    /// The boards that are to have all data of a guest that runs, and have not.
    pub fn lagging(&self, id: GuestId) -> BoardSet {
        let (Some(replicas), Some(guest)) = (self.replicas(id), self.guest(id)) else {
            return BoardSet(0);
        };
        let in_sync = self.in_sync(id);
        // Until its own board is in step the guest has changed nothing.
        let runs = guest.phase == Phase::Running && in_sync.has(guest.owner);
        match runs {
            true => replicas.boards - in_sync,
            false => BoardSet(0),
        }
    }

    /// The boards that lack data which another board is known to have: those that are lagging, or
    /// their like if the guest has no owner and the boards keep its replicas.
    pub fn incomplete_copies(&self, id: GuestId) -> BoardSet {
        let Some(replicas) = self.replicas(id).filter(|_| self.is_kept_by_boards(id)) else {
            return self.lagging(id);
        };
        match self.in_sync(id) {
            intact if intact.is_empty() => BoardSet(0),
            intact => replicas.boards - intact,
        }
    }

    /// Whether a guest's replicated volumes allow it to start on `board`: a replica is there that is in step, and none
    /// that is in has more than it. While the set is not known the board finds out for itself.
    pub fn has_data_on(&self, id: GuestId, board: BoardId) -> bool {
        let Some(replicas) = self.replicas(id) else {
            return true;
        };
        if replicas.boards.is_empty() {
            // Nobody has said yet where they are to be: a tool looks whether the guest would fit.
            return true;
        }
        if replicas.in_sync.is_empty() {
            return replicas.boards.has(board) && (!replicas.forced || replicas.first == board);
        }
        let nobody_is_sound = !replicas.in_sync.iter().any(|it| self.is_intact(it));
        let replica = replicas.on(board);
        replica.is_some_and(|it| self.is_intact(it) || nobody_is_sound)
    }

    /// The boards on which a guest's replicated volumes allow it to start.
    pub fn with_data(&self, id: GuestId) -> BoardSet {
        let boards = self.boards().map(|it| it.0);
        boards
            .filter(|board| self.has_data_on(id, *board))
            .collect()
    }

    /// Carries out a change for which the guest's owner or keeper asked. A replica whose board has left, or was started
    /// anew, is left out: the owner would ask for that next.
    pub(super) fn change_in_sync_set(&mut self, id: GuestId, change: &SetChange) {
        let (Some(owner), Some(known)) = (self.replica_writer(id), self.replicas(id)) else {
            return;
        };
        let is_kept = |it: &&Replica| known.boards.has(it.board) && self.is_intact(it);
        let sound = change.in_sync.iter().filter(is_kept);
        let in_sync: InSync = sound.copied().collect();
        let is_next = change.from == known.generation && change.to > change.from;
        let members: BoardSet = in_sync.iter().map(|it| it.board).collect();
        if !is_next || !members.has(owner) || members.len() != in_sync.len() {
            return;
        }
        let before = known.members();
        let stays = |board| members.has(board);
        let set = &mut self.outfits[id.at()].replicas;
        (set.generation, set.forced) = (change.to, false);
        (set.in_sync, set.sizes) = (in_sync, change.sizes.clone());
        set.declined.retain(|it| !stays(it.board));
        self.additions[id.at()].keeping.refused = BoardSet(0);
        for board in members.iter().filter(|it| !before.has(*it)) {
            self.record_event(EventKind::InStep, Reason::None, board, Some(id));
        }
        for board in before.iter().filter(|it| !stays(*it)) {
            self.record_event(EventKind::OutOfStep, Reason::None, board, Some(id));
        }
    }

    /// Has a guest go on from the replica on `board`, whatever others may have.
    pub(super) fn force_replica(&mut self, id: GuestId, board: BoardId) -> Result<u16, Denied> {
        let guest = self.guest(id).ok_or(Denied::Unknown)?;
        if guest.phase != Phase::Unowned {
            return Err(Denied::Running);
        }
        if !self.replicas(id).is_some_and(|it| it.boards.has(board)) {
            return Err(Denied::NoBoard);
        }
        if self.is_keeper_overwriting(id, board) {
            return Err(Denied::NoData);
        }
        self.interrupt_keeping(id);
        let replicas = &mut self.outfits[id.at()].replicas;
        replicas.in_sync.clear();
        (replicas.first, replicas.forced) = (board, true);
        self.record_operator_event(EventKind::Forced, Some(board), Some(id));
        Ok(id.0)
    }

    /// An operator has a guest's replicated volumes kept on these boards from now on.
    pub(super) fn relocate(&mut self, id: GuestId, boards: BoardSet) -> Result<u16, Denied> {
        let before = self.relocate_replicas(id, boards)?;
        self.note_vacated(id, before, boards);
        let (what, board) = match (boards - before).iter().next() {
            None => (EventKind::OutOfStep, (before - boards).iter().next()),
            added => (EventKind::Relocated, added),
        };
        if board.is_some() {
            self.record_operator_event(what, board, Some(id));
        }
        Ok(id.0)
    }

    /// Has a guest's replicated volumes kept on these boards from now on; those on which they were.
    ///
    /// A replica that is given up leaves the set by this log entry, like one that its owner goes on without. The
    /// generation grows, so that no question which is under way changes the new set.
    pub(super) fn relocate_replicas(
        &mut self,
        id: GuestId,
        boards: BoardSet,
    ) -> Result<BoardSet, Denied> {
        let guest = self.guest(id).ok_or(Denied::Unknown)?;
        let known = self.replicas(id).ok_or(Denied::Invalid)?;
        let owner = (guest.phase != Phase::Unowned).then_some(guest.owner);
        if known.boards == boards {
            return Ok(boards);
        }
        if guest.moving.is_some() {
            return Err(Denied::Moving);
        }
        let is_new = |board: &BoardId| !known.boards.has(*board);
        let is_in = |board: BoardId| self.tenure(board).0 != 0;
        // Whoever has one keeps it, though the guest may have been barred from there since.
        let may = |board: BoardId| !is_new(&board) || self.may_host(id, board, known.first);
        if !(MIN_REPLICAS..=REPLICAS).contains(&boards.len()) || !boards.iter().all(may) {
            return Err(Denied::NoBoard);
        }
        if !boards
            .iter()
            .filter(is_new)
            .all(|it| self.has_replica_slot(it))
        {
            return Err(Denied::Capacity);
        }
        let stays = |board: BoardId| boards.has(board);
        // A board that is out may be gone for good, too.
        let has_all =
            |it: &&Replica| stays(it.board) && is_in(it.board) && self.has_data_on(id, it.board);
        let in_sync: InSync = known.in_sync.iter().filter(has_all).copied().collect();
        let has_data = !in_sync.is_empty();
        if !has_data || !owner.is_none_or(stays) {
            return Err(Denied::NoData);
        }
        let first = in_sync.first().map_or(known.first, |it| it.board);
        let before = known.boards;
        let set = &mut self.outfits[id.at()].replicas;
        if !stays(set.first) {
            set.first = first;
        }
        (set.boards, set.in_sync) = (boards, in_sync);
        set.generation = set.generation.saturating_add(1);
        set.declined.retain(|it| stays(it.board));
        set.former = set.former - boards;
        // There are three at most.
        set.rules.copies = boards.len() as u8;
        set.rules.min_copies = set.rules.min_copies.min(set.rules.copies);
        Ok(before)
    }

    /// What is agreed of the replicas of `by` when it takes the place of `id`. With a volume of the same name they stay
    /// on the boards where they are, whatever the description would choose now; with the same volumes, what is in step
    /// stays so, too.
    pub(super) fn inherited_set(&self, id: GuestId, by: GuestId) -> Replicas {
        let names = |guest| self.replicated(guest).map(|volume| &volume.name);
        let is_kept = names(id).any(|name| names(by).any(|it| it == name));
        let heir = if is_kept { id } else { by };
        let mut set = self.outfits[heir.at()].replicas.clone();
        let was_local =
            |it: &Volume| it.kind == VolumeKind::Local && names(by).any(|name| *name == it.name);
        if self.is_version_9()
            && !is_kept
            && let Some(local) = self
                .volumes_of(id)
                .find(|it| was_local(it) && set.boards.has(it.board))
        {
            // A dropped copy may still carry the mark of an earlier set, which local writes have not outranked.
            (set.first, set.forced) = (local.board, true);
        }
        if !names(id).eq(names(by)) {
            // Without a record the set becomes empty, and the disks decide which copy is the newest.
            let provided_on = self.additions[by.at()].provided_on;
            set.in_sync
                .retain(|it| is_kept && provided_on.has(it.board));
            set.former = BoardSet(0);
            if !set.in_sync.is_empty() {
                // The next owner or keeper reports the sizes of the new volumes.
                set.sizes.clear();
                set.generation = set.generation.saturating_add(1);
            }
        }
        set
    }

    /// The boards that are known to have the new replicated volumes of a guest's successor `id`.
    pub fn provided_on(&self, id: GuestId) -> BoardSet {
        let additions = self.additions.get(id.at());
        additions.map_or(BoardSet(0), |it| it.provided_on)
    }

    /// Records which boards have the new replicated volumes of a guest that is to become a successor. When it takes the
    /// other guest's place, only those stay in the in-sync set.
    pub(super) fn record_provided(&mut self, id: GuestId, boards: BoardSet) -> Result<u16, Denied> {
        if self.guest(id).ok_or(Denied::Unknown)?.phase != Phase::Unowned {
            return Err(Denied::Running);
        }
        self.replicas(id).ok_or(Denied::Invalid)?;
        self.additions[id.at()].provided_on = boards;
        Ok(id.0)
    }
}
