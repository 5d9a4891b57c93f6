//! Guests' replicated volumes: which boards have every write that was ever acknowledged
//! (`docs/concepts/replication.md`).

use heapless::Vec;

use super::ClusterState;
use super::events::EventKind;
use super::fault::Mutation;
use super::records::{Denied, Phase, Reason, Volume, VolumeKind};
use super::replica_rules::{Declined, ReplicaRules};
use crate::ids::{BoardId, BoardSet, GuestId, Incarnation};
use crate::limits::{BOARD_REPLICAS, MIN_REPLICAS, REPLICAS};
use crate::values::devices::MAX_GUEST_VOLUMES;
use crate::wire::codec::record;

record! {
    /// A board's copy of a guest's replicated volumes.
    Replica {
        /// On whose disk.
        board: BoardId,
        /// In which life of the board: one that has ended may have lost what it had not flushed.
        incarnation: Incarnation,
        /// The random name that it has on that disk. Another disk in its place has none, or another.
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
        /// The boards that have them, or are to.
        boards: BoardSet,
        /// Of these the one whose disk counts while no replica has ever been used.
        first: BoardId,
        /// An operator has said that it counts whatever others may have.
        forced: bool,
        /// Grows with each change of the set.
        generation: u32,
        /// Who has every write that was acknowledged. Empty: that is not known, and what stands on the boards' disks
        /// has to say.
        in_sync: InSync,
        /// How large the volumes were when the set last changed. A board that lacks them makes them so.
        sizes: Sizes,
        /// What their operator says.
        rules: ReplicaRules,
        /// The boards that cannot keep their copies.
        declined: Vec<Declined, { REPLICAS - 1 }, u8>,
        /// Boards whose copy the cluster has made elsewhere by itself. What is left of it there may be used again.
        /// One that is still among `boards` is [leaving](Self::leaving).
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
    #[must_use]
    pub fn on(&self, board: BoardId) -> Option<&Replica> {
        self.in_sync.iter().find(|replica| replica.board == board)
    }

    /// The boards of the in-sync set.
    #[must_use]
    pub fn members(&self) -> BoardSet {
        self.in_sync.iter().map(|it| it.board).collect()
    }
}

record! {
    /// A change of an in-sync set, as the guest's owner asks for it.
    SetChange {
        /// The generation on which it builds: with another it changes nothing.
        from: u32,
        /// The next, which is higher.
        to: u32,
        /// Who is in step then, the owner among them.
        in_sync: InSync,
        /// How large the owner's volumes are.
        sizes: Sizes,
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// A guest's replicated volumes.
    pub fn replicated(&self, id: GuestId) -> impl Iterator<Item = &Volume> {
        self.volumes_of(id)
            .filter(|it| it.kind == VolumeKind::Replicated)
    }

    /// What is agreed of a guest's replicated volumes, if it has any.
    #[must_use]
    pub fn replicas(&self, id: GuestId) -> Option<&Replicas> {
        self.replicated(id).next()?;
        self.extensions.get(id.at()).map(|it| &it.replicas)
    }

    /// Whether a board runs guests, and may run this one; its `home` may always.
    pub(super) fn may_host(&self, id: GuestId, board: BoardId, home: BoardId) -> bool {
        let allowed = self.guest(id).map_or(BoardSet(0), |it| it.spec.allowed);
        let hosts = self.board(board).is_some_and(|entry| !entry.witness);
        hosts && (board == home || allowed.is_empty() || allowed.has(board))
    }

    /// Whether a board can have the replicated volumes of one more guest.
    pub(super) fn has_replica_slot(&self, board: BoardId) -> bool {
        self.replica_count(board) < BOARD_REPLICAS
    }

    /// A guest gets another replicated volume, whose board is `home`. The first says on which boards all of them are:
    /// that one, and the next by number that may run the guest.
    ///
    /// # Errors
    /// `NoBoard` if there are too few boards, `Capacity` if they have as many replicas as they can.
    pub(super) fn expect_replicas(&mut self, id: GuestId, home: BoardId) -> Result<(), Denied> {
        if let Some(known) = self.replicas(id).map(|it| it.boards)
            && !known.is_empty()
        {
            // What is in step now lacks the new one.
            self.extensions[id.at()].replicas.in_sync.clear();
            return Ok(());
        }
        self.extensions[id.at()].replicas = Replicas {
            boards: self.choose_boards(id, (home, BoardSet(0)), MIN_REPLICAS)?,
            first: home,
            ..Replicas::NONE
        };
        Ok(())
    }

    /// Replaces the boards that [`expect_replicas`](Self::expect_replicas) chose without knowing their disks. No copy
    /// becomes current by that: the disks still decide at the guest's first start.
    ///
    /// # Errors
    /// `InUse` once a copy has been used or forced, `Running` if the guest's owner would lose its copy, `NoBoard` for
    /// unsuitable boards, `Capacity` if one has as many replicas as it can.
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
        self.extensions[id.at()].replicas.boards = boards;
        Ok(id.0)
    }

    /// So many boards for a guest's replicated volumes: `home`, and the next by number that may run the guest. Those of
    /// `has` have them already, and come first.
    ///
    /// # Errors
    /// `NoBoard` if there are too few boards, `Capacity` if they have as many replicas as they can.
    pub(super) fn choose_boards(
        &self,
        id: GuestId,
        (home, has): (BoardId, BoardSet),
        count: usize,
    ) -> Result<BoardSet, Denied> {
        let (mut boards, mut possible) = (BoardSet(0), has.len());
        // B is at most 64.
        for (step, board) in (0..2 * B).map(|step| (step, BoardId(((home.at() + step) % B) as u8)))
        {
            let is_new = step >= B && !has.has(board) && self.may_host(id, board, home);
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
    #[must_use]
    pub fn is_intact(&self, replica: &Replica) -> bool {
        let any_life = self.fault.is(Mutation::RebootedIsSound);
        self.board(replica.board).is_some_and(|it| {
            it.tenure.0 != 0 && (any_life || it.incarnation == replica.incarnation)
        })
    }

    /// The boards on which a guest that runs could go on now, as far as its replicated volumes are concerned: there
    /// they are in step.
    #[must_use]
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
    #[must_use]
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

    /// The boards that lack data which another board is known to have: those that are [lagging](Self::lagging), or
    /// their like if the guest has no owner and the boards [keep](Self::is_kept_by_boards) its replicas.
    #[must_use]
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
    #[must_use]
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
    #[must_use]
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
        let fits = is_next || self.fault.is(Mutation::GenerationIgnored);
        let members: BoardSet = in_sync.iter().map(|it| it.board).collect();
        if !fits || !members.has(owner) || members.len() != in_sync.len() {
            return;
        }
        let before = known.members();
        let stays = |board| members.has(board);
        let set = &mut self.extensions[id.at()].replicas;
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
    ///
    /// # Errors
    /// `Running` for a guest with an owner, `NoBoard` for a board that has no replica of it, `NoData` while a keeper
    /// overwrites that replica.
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
        let replicas = &mut self.extensions[id.at()].replicas;
        replicas.in_sync.clear();
        (replicas.first, replicas.forced) = (board, true);
        self.record_operator_event(EventKind::Forced, Some(board), Some(id));
        Ok(id.0)
    }

    /// An operator has a guest's replicated volumes kept on these boards from now on.
    ///
    /// # Errors
    /// As [`relocate_replicas`](Self::relocate_replicas).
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
    ///
    /// # Errors
    /// `Invalid` for a guest without such volumes, `NoBoard` for boards that may not have them or are too few or too
    /// many, `Capacity` for one that has as many replicas as it can, `Moving` while the guest moves, `NoData` if none
    /// of them has everything, or the guest runs on another one.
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
        let has_data = !in_sync.is_empty() || self.fault.is(Mutation::LastGivenUp);
        if !has_data || !owner.is_none_or(stays) {
            return Err(Denied::NoData);
        }
        let first = in_sync.first().map_or(known.first, |it| it.board);
        let before = known.boards;
        let set = &mut self.extensions[id.at()].replicas;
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

    /// After a reform what is known of the sets may be old: what stands on the disks has to say which replicas are the
    /// newest. An operator's choice may be just as old, and would overwrite all that was written since.
    pub(super) fn clear_in_sync_sets(&mut self) {
        for extensions in &mut self.extensions {
            extensions.replicas.in_sync.clear();
            extensions.replicas.forced = false;
        }
        for id in (0..).map(GuestId).take(self.guest_slots()) {
            if self.guest(id).is_some() {
                self.interrupt_keeping(id);
            }
        }
    }

    /// What is agreed of the replicas of `by` when it takes the place of `id`. With a volume of the same name they stay
    /// on the boards where they are, whatever the description would choose now; with the same volumes, what is in step
    /// stays so, too.
    pub(super) fn inherited_set(&self, id: GuestId, by: GuestId) -> Replicas {
        let names = |guest| self.replicated(guest).map(|volume| &volume.name);
        let is_kept = names(id).any(|name| names(by).any(|it| it == name));
        let heir = if is_kept { id } else { by };
        let mut set = self.extensions[heir.at()].replicas.clone();
        let was_local =
            |it: &Volume| it.kind == VolumeKind::Local && names(by).any(|name| *name == it.name);
        if !is_kept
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
            set.former = set.former & set.boards;
            if !set.in_sync.is_empty() {
                // The next owner or keeper reports the sizes of the new volumes.
                set.sizes.clear();
                set.generation = set.generation.saturating_add(1);
            }
        }
        set
    }

    /// The boards that are known to have the new replicated volumes of a guest's successor `id`.
    #[must_use]
    pub fn provided_on(&self, id: GuestId) -> BoardSet {
        let additions = self.additions.get(id.at());
        additions.map_or(BoardSet(0), |it| it.provided_on)
    }

    /// Records which boards have the new replicated volumes of a guest that is to become a successor. When it takes the
    /// other guest's place, only those stay in the in-sync set.
    ///
    /// # Errors
    /// `Running` for a guest with an owner, `Invalid` for one without replicated volumes.
    pub(super) fn record_provided(&mut self, id: GuestId, boards: BoardSet) -> Result<u16, Denied> {
        if self.guest(id).ok_or(Denied::Unknown)?.phase != Phase::Unowned {
            return Err(Denied::Running);
        }
        self.replicas(id).ok_or(Denied::Invalid)?;
        self.additions[id.at()].provided_on = boards;
        Ok(id.0)
    }
}
