//! The replicated state of protected guests. Such a guest sends checkpoints of its memory to a *standby* on another
//! board, and resumes there when its owner is fenced.

use super::ClusterState;
use super::definition::Definition;
use super::events::EventKind;
use super::fault::Mutation;
use super::guest::Guest;
use super::records::{Denied, Origin, Phase, Reason, Target, Wanted};
use super::volumes::VolumeKind;
use crate::ids::{BoardId, BoardSet, Epoch, GuestId, MigrationId, Tenure};
use crate::placement::{anti_affinity_conflict, free_mib_as_standby, is_overfull};
use crate::wire::codec::{choice, record};

choice! {
    /// How much of a guest's memory survives the loss of its board.
    Protection {
        /// Nothing: the guest reboots elsewhere.
        None = 0,
        /// A snapshot that is a few seconds old.
        Snapshot = 1,
        /// Everything that led to any output that the guest has released.
        Memory = 2,
    }
}

impl Protection {
    /// True if a volume of this kind is consistent with the guest's memory after a failover to the standby.
    #[must_use]
    pub fn allows(self, kind: VolumeKind) -> bool {
        match kind {
            VolumeKind::Ephemeral => true,
            VolumeKind::Replicated => self != Self::Snapshot,
            VolumeKind::Local => self == Self::None,
        }
    }

    /// True if it [allows](Self::allows) all volumes of a definition.
    #[must_use]
    pub fn suits(self, definition: &Definition) -> bool {
        definition.volumes.iter().all(|it| self.allows(it.kind))
    }
}

record! {
    /// The board that receives a guest's checkpoints.
    Standby {
        /// The log index of the entry that assigned it.
        id: MigrationId,
        /// The board.
        board: BoardId,
        /// That board's tenure.
        tenure: Tenure,
        /// True once it has a complete checkpoint and can take over. From then on the owner keeps it usable.
        ready: bool,
    }
}

impl Copy for Standby {}

record! {
    /// The replicated state of a guest's protection.
    ProtectionState {
        /// The mode that the operator has chosen.
        wanted: Protection,
        /// The standby. A guest has one only while it runs and is not migrating.
        backup: Option<Standby>,
        /// How many standbys were dropped in a row. It is reset when one becomes ready or its board is fenced, when the
        /// guest stops or migrates, and when an operator sets the mode.
        lapses: u8,
        /// Why the last standby was dropped.
        lapse: Reason,
        /// The board of that standby. All others are tried before it is chosen again.
        lapsed_on: Option<BoardId>,
    }
}

impl ProtectionState {
    /// The state of an unprotected guest.
    pub const NONE: Self = Self {
        wanted: Protection::None,
        backup: None,
        lapses: 0,
        lapse: Reason::None,
        lapsed_on: None,
    };

    /// Sets the standby, and forgets the dropped ones.
    pub(super) fn reset(&mut self, standby: Option<Standby>) {
        *self = Self {
            wanted: self.wanted,
            backup: standby,
            ..Self::NONE
        };
    }
}

impl Guest {
    /// True if the guest runs and is not migrating.
    pub(crate) fn is_settled(&self) -> bool {
        self.phase == Phase::Running && self.moving.is_none()
    }

    /// True if a fence has given the guest to its standby, which has not resumed it yet.
    pub(super) fn is_taken_over(&self) -> bool {
        self.phase == Phase::Starting
            && matches!(self.origin, Origin::Arrived { .. })
            && matches!(
                self.reason,
                Reason::Silent | Reason::Leaseless | Reason::Rebooted | Reason::PoolFull
            )
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// The state of a guest's protection.
    #[must_use]
    pub fn protection_state(&self, id: GuestId) -> &ProtectionState {
        self.guest(id)
            .map_or(&ProtectionState::NONE, |it| &it.protection)
    }

    /// The guests whose standby is on `board`.
    pub fn standbys_on(&self, board: BoardId) -> impl Iterator<Item = GuestId> {
        let is_there = move |id: &GuestId| {
            let standby = self.protection_state(*id).backup;
            standby.is_some_and(|it| it.board == board)
        };
        // G is a small capacity, far below 65,536.
        (0..self.guest_slots())
            .map(|at| GuestId(at as u16))
            .filter(is_there)
    }

    /// True if the operator wants the guest to have a standby.
    #[must_use]
    pub fn is_protected(&self, id: GuestId) -> bool {
        self.protection_state(id).wanted != Protection::None
    }

    /// Sets a guest's protection mode.
    ///
    /// # Errors
    /// `LocalVolume` if one of its volumes, or of its pending change, rules the mode out ([`Protection::allows`]).
    pub(super) fn protect(&mut self, id: GuestId, wanted: Protection) -> Result<u16, Denied> {
        if !self.definitions_of(id).all(|it| wanted.suits(it)) {
            return Err(Denied::LocalVolume);
        }
        let protection = &mut self.guest_mut(id).ok_or(Denied::Unknown)?.protection;
        let standby = protection.backup.filter(|_| protection.wanted == wanted);
        *protection = ProtectionState {
            wanted,
            backup: standby,
            ..ProtectionState::NONE
        };
        let what = match wanted {
            Protection::None => EventKind::Unprotected,
            Protection::Snapshot | Protection::Memory => EventKind::Protected,
        };
        self.record_operator_event(what, None, Some(id));
        Ok(id.0)
    }

    /// Assigns a standby, if the guest still needs one and the board can still hold it.
    pub(super) fn assign_standby(
        &mut self,
        id: GuestId,
        epoch: Epoch,
        Target { board, tenure }: Target,
    ) {
        let protection = self.protection_state(id);
        let is_wanted = protection.wanted != Protection::None && protection.backup.is_none();
        let runs = self.guest(id).is_some_and(Guest::is_settled);
        let is_there = tenure.0 != 0 && self.tenure(board) == tenure;
        if !is_wanted || !runs || self.epoch(id) != epoch || !is_there {
            return;
        }
        if free_mib_as_standby(self, id, board).is_none() {
            return;
        }
        let standby = Standby {
            id: MigrationId(self.index.0),
            board,
            tenure,
            ready: false,
        };
        self.update(id, |it| it.protection.backup = Some(standby));
    }

    /// Records that a standby can take over from now on.
    pub(super) fn mark_standby_ready(&mut self, id: GuestId, standby_id: MigrationId) {
        if let Some(protection) = self.guest_mut(id).map(|it| &mut it.protection)
            && let Some(standby) = protection
                .backup
                .filter(|it| it.id == standby_id && !it.ready)
        {
            protection.reset(Some(Standby {
                ready: true,
                ..standby
            }));
            self.record_event(EventKind::Backed, Reason::None, standby.board, Some(id));
        }
    }

    /// Drops a guest's standby, unless it has been replaced already.
    pub(super) fn drop_standby(&mut self, id: GuestId, standby_id: MigrationId, reason: Reason) {
        let Some(protection) = self.guest_mut(id).map(|it| &mut it.protection) else {
            return;
        };
        let Some(standby) = protection.backup.take_if(|it| it.id == standby_id) else {
            return;
        };
        protection.lapses = protection.lapses.saturating_add(1);
        (protection.lapse, protection.lapsed_on) = (reason, Some(standby.board));
        self.record_event(EventKind::Unbacked, reason, standby.board, Some(id));
    }

    /// Drops a guest's standby if it is on the fenced `board`. The next one is assigned without a backoff, even if the
    /// owner reported the loss before the fence.
    pub(super) fn lose_standby(&mut self, id: GuestId, board: BoardId) {
        if let Some(standby) = self
            .protection_state(id)
            .backup
            .filter(|it| it.board == board)
        {
            self.drop_standby(id, standby.id, Reason::DestinationLost);
        }
        if let Some(protection) = self.guest_mut(id).map(|it| &mut it.protection)
            && protection.lapsed_on.take_if(|it| *it == board).is_some()
        {
            protection.lapses = 0;
        }
    }

    /// Makes the standby the owner of a guest that its board no longer runs. Returns false if none can take over.
    pub(super) fn fail_over_to_standby(&mut self, id: GuestId, reason: Reason) -> bool {
        let standby = self.protection_state(id).backup.filter(|it| it.ready);
        let standby = standby.filter(|it| self.tenure(it.board) == it.tenure);
        // After a reform, the state may lack the entry that let the owner continue without this standby.
        let Some(standby) = standby.filter(|_| reason != Reason::Reformed) else {
            return false;
        };
        let Some(place) = self.guests.get_mut(id.at()) else {
            return false;
        };
        let runs = |phase, wanted| phase == Phase::Running && wanted == Wanted::Running;
        let guest = place.guest.as_mut();
        let Some(guest) = guest.filter(|it| runs(it.phase, it.wanted)) else {
            return false;
        };
        place.epoch = Epoch(place.epoch.0 + 1);
        (guest.phase, guest.owner, guest.tenure) = (Phase::Starting, standby.board, standby.tenure);
        (guest.reason, guest.origin) = (reason, Origin::Arrived { id: standby.id });
        (guest.stays, guest.stay) = (0, Reason::None);
        self.record_event(EventKind::Continued, reason, standby.board, Some(id));
        true
    }

    /// Drops every standby that could no longer take over, as part of the entry that caused it.
    pub(super) fn drop_unusable_standbys(&mut self) {
        let mut keepers = BoardSet(0);
        for at in 0..self.guest_slots() {
            // G is a small capacity, far below 65,536.
            let id = GuestId(at as u16);
            if !self.is_protected(id) {
                continue;
            }
            let Some(guest) = self
                .guest(id)
                .filter(|it| it.is_settled() && !self.is_shutting_down() && !self.awaits_board(id))
            else {
                self.update(id, |it| it.protection.reset(None));
                continue;
            };
            let Some(standby) = self.protection_state(id).backup else {
                continue;
            };
            match self.standby_obstacle(id, guest, standby) {
                Some(reason) => self.drop_standby(id, standby.id, reason),
                None => keepers.set(standby.board, true),
            }
        }
        for board in keepers.iter() {
            self.evict_standbys(board);
        }
    }

    /// Why a standby could not take over, apart from a lack of memory.
    fn standby_obstacle(&self, id: GuestId, guest: &Guest, standby: Standby) -> Option<Reason> {
        let (board, allowed) = (standby.board, guest.settings.allowed);
        if self.tenure(board) != standby.tenure {
            // A board that is removed from the cluster leaves without a fence.
            Some(Reason::DestinationLost)
        } else if !self.in_sync(id).has(board) && !self.fault.is(Mutation::BackupOutOfStep) {
            Some(Reason::OldVolumes)
        } else if !allowed.is_empty() && !allowed.has(board) {
            Some(Reason::Operator)
        } else {
            anti_affinity_conflict(self, id, board).map(|_| Reason::Displaced)
        }
    }

    /// Drops standbys from `board`, lowest priority first, until its guests fit.
    fn evict_standbys(&mut self, board: BoardId) {
        while is_overfull(self, board) {
            let priority = |id: &GuestId| self.guest(*id).map(|it| it.settings.priority);
            let least = self.standbys_on(board).min_by_key(priority);
            let Some((id, standby)) =
                least.and_then(|id| Some((id, self.protection_state(id).backup?)))
            else {
                return;
            };
            self.drop_standby(id, standby.id, Reason::Displaced);
        }
    }
}
