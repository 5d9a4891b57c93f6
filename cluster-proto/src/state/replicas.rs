//! Guests' replicated volumes: which boards have every write that was ever acknowledged
//! (`docs/concepts/replication.md`).

use heapless::Vec;

use super::ClusterState;
use super::definition::Definition;
use super::events::EventKind;
use super::fault::Mutation;
use super::records::{Denied, Phase, Reason};
use super::replica_rules::{Declined, ReplicaRules};
use super::volumes::Volume;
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
    /// What an operator asks for when a guest gets its first replicated volumes.
    #[derive(Copy)]
    ReplicaRequest {
        /// How they are kept.
        rules: ReplicaRules,
        /// The boards that may have a further copy; empty for all. The first copy is on the volumes' own board.
        among: BoardSet,
    }
}

impl ReplicaRequest {
    /// The default rules, on any boards.
    pub const DEFAULT: Self = Self {
        rules: ReplicaRules::DEFAULT,
        among: BoardSet(0),
    };
}

record! {
    /// Where a guest's replicated volumes are to be, and how they are kept.
    #[derive(Copy)]
    ReplicaPlan {
        /// The boards that get a copy.
        boards: BoardSet,
        /// The one whose copy counts at first.
        first: BoardId,
        /// How they are kept.
        rules: ReplicaRules,
    }
}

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

    /// Those of volumes that have never been used.
    #[must_use]
    pub fn planned(plan: ReplicaPlan) -> Self {
        Self {
            boards: plan.boards,
            first: plan.first,
            rules: plan.rules,
            ..Self::NONE
        }
    }

    /// True if the cluster state says which copies count. Otherwise only the disks' marks can tell.
    #[must_use]
    pub fn is_decided(&self) -> bool {
        self.forced || !self.in_sync.is_empty()
    }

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
        self.definition(id).replicated()
    }

    /// What is agreed of a guest's replicated volumes, if it has any.
    #[must_use]
    pub fn replicas(&self, id: GuestId) -> Option<&Replicas> {
        self.replicated(id).next()?;
        self.guest(id).map(|it| &it.replicas)
    }

    pub(super) fn replicas_mut(&mut self, id: GuestId) -> Result<&mut Replicas, Denied> {
        Ok(&mut self.guest_mut(id).ok_or(Denied::Unknown)?.replicas)
    }

    /// Where the replicated volumes of a guest's present or pending `definition` are, or go; `None` if it has none.
    #[must_use]
    pub fn replica_plan(&self, id: GuestId, definition: &Definition) -> Option<ReplicaPlan> {
        self.plan_of_volume(id, definition.replicated().next()?)
    }

    pub(super) fn plan_of_volume(&self, id: GuestId, volume: &Volume) -> Option<ReplicaPlan> {
        let guest = self.guest(id)?;
        let pending = guest.pending_plan();
        let pending = pending.filter(|_| self.replicated(id).all(|it| it.name != volume.name));
        Some(pending.unwrap_or(ReplicaPlan {
            boards: guest.replicas.boards,
            first: guest.replicas.first,
            rules: guest.replicas.rules,
        }))
    }

    /// Whether a board runs guests, and may run this one; its `home` may always.
    pub(super) fn may_host(&self, id: GuestId, board: BoardId, home: BoardId) -> bool {
        self.hosts_among(self.allowed_boards(id), home).has(board)
    }

    pub(super) fn allowed_boards(&self, id: GuestId) -> BoardSet {
        self.guest(id).map_or(BoardSet(0), |it| it.settings.allowed)
    }

    /// The boards that run guests, and are `home` or among the `allowed` ones. If none is named, all are allowed.
    pub(super) fn hosts_among(&self, allowed: BoardSet, home: BoardId) -> BoardSet {
        let hosts = self.boards().filter(|it| !it.1.witness).map(|it| it.0);
        hosts
            .filter(|it| *it == home || allowed.is_empty() || allowed.has(*it))
            .collect()
    }

    /// Whether a board can have the replicated volumes of one more guest.
    pub(super) fn has_replica_slot(&self, board: BoardId) -> bool {
        self.replica_count(board) < BOARD_REPLICAS
    }

    /// Chooses the boards for the replicated volumes of a definition, if it has any: the first volume's own, and the
    /// next by number. The guest `id` gives up the replicas that it has for these.
    ///
    /// # Errors
    /// `Invalid` for rules out of range, and those of [`Self::choose_boards`].
    pub(super) fn plan_replicas(
        &self,
        id: Option<GuestId>,
        definition: &Definition,
        &ReplicaRequest { rules, among }: &ReplicaRequest,
    ) -> Result<Option<ReplicaPlan>, Denied> {
        let Some(first) = definition.replicated().next().map(|it| it.board) else {
            return Ok(None);
        };
        if !rules.is_valid() {
            return Err(Denied::Invalid);
        }
        let hosts = self.hosts_among(among, first);
        let own = id.and_then(|it| self.guest(it));
        let counted = own.map_or(BoardSet(0), super::Guest::replica_boards);
        let boards =
            self.choose_boards(hosts, counted, (first, BoardSet(0)), rules.copies.into())?;
        Ok(Some(ReplicaPlan {
            boards,
            first,
            rules,
        }))
    }

    /// Replaces the boards that [`plan_replicas`](Self::plan_replicas) chose without knowing their disks. No copy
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
        self.replicas_mut(id)?.boards = boards;
        Ok(id.0)
    }

    /// So many boards for a guest's replicated volumes: `home`, and the next `hosts` by number. Those of `has` have
    /// them already, and come first. Those of `counted` need no further slot for this guest.
    ///
    /// # Errors
    /// `NoBoard` if there are too few boards, `Capacity` if they have as many replicas as they can.
    pub(super) fn choose_boards(
        &self,
        hosts: BoardSet,
        counted: BoardSet,
        (home, has): (BoardId, BoardSet),
        count: usize,
    ) -> Result<BoardSet, Denied> {
        let (mut boards, mut possible) = (BoardSet(0), has.len());
        // B is at most 64.
        for (step, board) in (0..2 * B).map(|step| (step, BoardId(((home.at() + step) % B) as u8)))
        {
            let is_new = step >= B && !has.has(board) && hosts.has(board);
            possible += usize::from(is_new);
            let has_slot = || counted.has(board) || self.has_replica_slot(board);
            let fits = has.has(board) || is_new && has_slot();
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
        self.replicas(id).is_none_or(|it| {
            self.set_has_data_on(it, board)
                && (it.is_decided() || self.has_joining_volumes(id, board))
        })
    }

    pub(super) fn set_has_data_on(&self, replicas: &Replicas, board: BoardId) -> bool {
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
        if members == known.boards
            && let Some(definition) = self.definition_mut(id)
        {
            // No board is let in before its disk has marked all volumes.
            (definition.volumes.iter_mut()).for_each(|it| it.is_joining = false);
        }
        self.update(id, |guest| {
            let set = &mut guest.replicas;
            (set.generation, set.forced) = (change.to, false);
            (set.in_sync, set.sizes) = (in_sync, change.sizes.clone());
            set.declined.retain(|it| !stays(it.board));
            guest.keeping.refused = BoardSet(0);
        });
        for board in members.iter().filter(|it| !before.has(*it)) {
            self.record_event(EventKind::InStep, Reason::None, board, Some(id));
            self.doubt_returned_copies(id, board);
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
        let replicas = self.replicas_mut(id)?;
        replicas.in_sync.clear();
        (replicas.first, replicas.forced) = (board, true);
        self.end_blanks(id);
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
        let set = self.replicas_mut(id)?;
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
        for guest in self.guests_mut() {
            guest.replicas.in_sync.clear();
            guest.replicas.forced = false;
        }
        for id in (0..).map(GuestId).take(self.guest_slots()) {
            self.interrupt_keeping(id);
        }
    }
}
