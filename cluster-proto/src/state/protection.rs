//! Guests of which another board keeps a copy, their standby, so that they go on there when their own board is lost
//! (`docs/concepts/protection.md`).

use super::ClusterState;
use super::events::EventKind;
use super::records::{Denied, Guest, Origin, Phase, Reason, VolumeKind, Wanted};
use crate::ids::{BoardId, BoardSet, Epoch, GuestId, MigrationId, Tenure};
use crate::placement::{anti_affinity_conflict, free_mib_as_standby, is_overfull};
use crate::replication::fault::Mutation;
use crate::wire::codec::{choice, record};
use crate::wire::frame::VERSION_6;

choice! {
    /// What is left of a guest's memory when its board is lost.
    Protection {
        /// Nothing: the guest starts anew elsewhere.
        None = 0,
        /// What it was some seconds ago.
        Snapshot = 1,
        /// All that led to anything that was heard of it.
        Memory = 2,
    }
}

impl Protection {
    /// Whether a guest that goes on at its standby finds a volume of that kind as its memory expects it.
    #[must_use]
    pub fn allows(self, kind: VolumeKind) -> bool {
        match kind {
            VolumeKind::Ephemeral => true,
            VolumeKind::Replicated => self != Self::Snapshot,
            VolumeKind::Local => self == Self::None,
        }
    }
}

record! {
    /// The board that keeps a copy of a guest.
    Standby {
        /// By which order. It is named like a move.
        id: MigrationId,
        /// Which board.
        board: BoardId,
        /// In which of its tenures.
        tenure: Tenure,
        /// Whether the guest can go on there: the copy is whole, and from then on its owner sees to it that it stays of
        /// use.
        ready: bool,
    }
}

impl Copy for Standby {}

record! {
    /// What is agreed of a guest's protection.
    ProtectionState {
        /// What its operator wants.
        wanted: Protection,
        /// Its standby; only while it runs and does not move.
        backup: Option<Standby>,
        /// How many standbys were given up in a row. The count ends when one is ready or its board is fenced, when the
        /// guest stops or moves, and when an operator touches this.
        lapses: u8,
        /// Why the last one was given up.
        lapse: Reason,
        /// On which board it was: the others have their turn before that one is asked again.
        lapsed_on: Option<BoardId>,
    }
}

impl ProtectionState {
    /// That of a guest that is not protected.
    pub const NONE: Self = Self {
        wanted: Protection::None,
        backup: None,
        lapses: 0,
        lapse: Reason::None,
        lapsed_on: None,
    };

    /// Has that standby from here on, and forgets those that were given up.
    pub(super) fn reset(&mut self, standby: Option<Standby>) {
        *self = Self {
            wanted: self.wanted,
            backup: standby,
            ..Self::NONE
        };
    }
}

impl Guest {
    /// Whether it runs and does not move: only such a guest has a standby.
    pub(crate) fn is_settled(&self) -> bool {
        self.phase == Phase::Running && self.moving.is_none()
    }

    /// Whether a fence has given it to its standby, which has not started it yet.
    pub(super) fn is_taken_over(&self) -> bool {
        self.phase == Phase::Starting
            && matches!(self.origin, Origin::Arrived { .. })
            && matches!(
                self.reason,
                Reason::Silent | Reason::Leaseless | Reason::Rebooted
            )
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// What is agreed of a guest's protection.
    #[must_use]
    pub fn protection_state(&self, id: GuestId) -> &ProtectionState {
        self.outfits
            .get(id.at())
            .map_or(&ProtectionState::NONE, |it| &it.shelter)
    }

    /// Guests whose standby a board is.
    pub fn standbys_on(&self, board: BoardId) -> impl Iterator<Item = GuestId> {
        let is_there = move |id: &GuestId| {
            let standby = self.protection_state(*id).backup;
            standby.is_some_and(|it| it.board == board)
        };
        // G is a small capacity, far below 65,536.
        (0..G).map(|at| GuestId(at as u16)).filter(is_there)
    }

    /// Whether a guest is to outlive its board.
    #[must_use]
    pub fn is_protected(&self, id: GuestId) -> bool {
        self.protection_state(id).wanted != Protection::None
    }

    /// Whether a guest's volumes allow it to be protected in that way.
    #[must_use]
    pub fn volumes_allow(&self, id: GuestId, wanted: Protection) -> bool {
        let mut volumes = self.volumes.iter().flatten();
        volumes.all(|it| it.guest != id || wanted.allows(it.kind))
    }

    /// Whether a guest's protection allows it a volume of that kind, and the protection that it inherits as a
    /// successor.
    pub(super) fn protection_allows(&self, id: GuestId, kind: VolumeKind) -> bool {
        let mut former = self.outfits.iter().filter(|it| it.successor == Some(id));
        self.protection_state(id).wanted.allows(kind)
            && former.all(|it| it.shelter.wanted.allows(kind))
    }

    /// Says what is to be left of a guest's memory when its board is lost.
    ///
    /// # Errors
    /// `LocalVolume` if its volumes, or its successor's, and its memory would not be of one moment
    /// ([`Protection::allows`]).
    pub(super) fn protect(&mut self, id: GuestId, wanted: Protection) -> Result<u16, Denied> {
        self.guest(id).ok_or(Denied::Unknown)?;
        let allows = |guest| self.volumes_allow(guest, wanted);
        if !allows(id) || !self.successor(id).is_none_or(allows) {
            return Err(Denied::LocalVolume);
        }
        let protection = &mut self.outfits[id.at()].shelter;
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

    /// Names a guest's standby, if the guest still needs one and that board can be it.
    pub(super) fn assign_standby(
        &mut self,
        id: GuestId,
        epoch: Epoch,
        (board, tenure): (BoardId, Tenure),
    ) {
        self.terms.version = self.terms.version.max(VERSION_6);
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
        self.outfits[id.at()].shelter.backup = Some(Standby {
            id: MigrationId(self.index.0),
            board,
            tenure,
            ready: false,
        });
    }

    /// The guest can go on at its standby from here on.
    pub(super) fn mark_standby_ready(&mut self, id: GuestId, order: MigrationId) {
        let protection = &mut self.outfits[id.at()].shelter;
        if let Some(standby) = protection.backup.filter(|it| it.id == order && !it.ready) {
            protection.reset(Some(Standby {
                ready: true,
                ..standby
            }));
            self.record_event(EventKind::Backed, Reason::None, standby.board, Some(id));
        }
    }

    /// A guest's standby is given up, if it still is that one.
    pub(super) fn drop_standby(&mut self, id: GuestId, order: MigrationId, reason: Reason) {
        let Some(extensions) = self.outfits.get_mut(id.at()) else {
            return;
        };
        let protection = &mut extensions.shelter;
        let Some(standby) = protection.backup.take_if(|it| it.id == order) else {
            return;
        };
        protection.lapses = protection.lapses.saturating_add(1);
        (protection.lapse, protection.lapsed_on) = (reason, Some(standby.board));
        self.record_event(EventKind::Unbacked, reason, standby.board, Some(id));
    }

    /// A board is fenced. If it was the guest's standby, the next is named without a pause, also where the owner
    /// noticed the loss first.
    pub(super) fn lose_standby(&mut self, id: GuestId, board: BoardId) {
        if let Some(standby) = self
            .protection_state(id)
            .backup
            .filter(|it| it.board == board)
        {
            self.drop_standby(id, standby.id, Reason::DestinationLost);
        }
        let protection = &mut self.outfits[id.at()].shelter;
        if protection.lapsed_on.take_if(|it| *it == board).is_some() {
            protection.lapses = 0;
        }
    }

    /// Gives a guest whose owner is lost to its standby; whether it has one that can go on.
    pub(super) fn fail_over_to_standby(&mut self, id: GuestId, reason: Reason) -> bool {
        let standby = self.protection_state(id).backup.filter(|it| it.ready);
        let standby = standby.filter(|it| self.tenure(it.board) == it.tenure);
        // The cluster state of a reform may lack the log entry by which the owner went on without that standby.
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

    /// Takes away each standby at which its guest could not go on, in the log entry that made it so.
    pub(super) fn drop_unusable_standbys(&mut self) {
        let mut keepers = BoardSet(0);
        for at in 0..G {
            // G is a small capacity, far below 65,536.
            let id = GuestId(at as u16);
            if !self.is_protected(id) {
                continue;
            }
            let Some(guest) = self.guest(id).filter(|it| it.is_settled()) else {
                self.outfits[at].shelter.reset(None);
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

    /// Why a guest could not go on at its standby, memory aside.
    fn standby_obstacle(&self, id: GuestId, guest: &Guest, standby: Standby) -> Option<Reason> {
        let (board, allowed) = (standby.board, guest.spec.allowed);
        if self.tenure(board) != standby.tenure {
            // A board that is dismissed leaves without a fence.
            Some(Reason::DestinationLost)
        } else if !self.in_sync(id).has(board) && !self.fault.is(Mutation::BackupOutOfStep) {
            Some(Reason::OldVolumes)
        } else if !allowed.is_empty() && !allowed.has(board) {
            Some(Reason::Operator)
        } else {
            anti_affinity_conflict(self, id, board).map(|_| Reason::Displaced)
        }
    }

    /// Gives up standbys on a board until its guests have room, those of the lowest priority first.
    fn evict_standbys(&mut self, board: BoardId) {
        while is_overfull(self, board) {
            let priority = |id: &GuestId| self.guest(*id).map(|it| it.spec.priority);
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
