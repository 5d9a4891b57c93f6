//! The history of recent events that the cluster state keeps for operators.

use cluster_proto::ids::{BoardId, Epoch, GroupId, GuestId, Index, ServiceId};

use super::ClusterState;
use super::records::{Name, Reason, Wanted};
use crate::journal::frozen::codec::{Full, Malformed, Reader, Wire, Writer, choice};
use crate::journal::frozen::frame::VERSION_6;

choice! {
    /// The kind of an event. An operator's command has its own kind, except for migrations and restores, whose first
    /// effect says as much. Volumes are recorded with their guest, and images not at all, since they would push out
    /// more useful events.
    EventKind {
        Founded = 0,
        Joined = 1,
        Fenced = 2,
        Vacated = 3,
        Seated = 4,
        Owned = 5,
        Ran = 6,
        Leaving = 7,
        Left = 8,
        Scaled = 9,
        Moving = 10,
        Handed = 11,
        Stayed = 12,
        Created = 13,
        Deleted = 14,
        Started = 15,
        Stopped = 16,
        Restarted = 17,
        Drained = 18,
        Undrained = 19,
        Disarmed = 20,
        Armed = 21,
        Admitted = 22,
        Dismissed = 23,
        Revised = 24,
        Replaced = 25,
        Described = 26,
        Balancing = 27,
        Unbalancing = 28,
        InStep = 29,
        OutOfStep = 30,
        Forced = 31,
        Relocated = 32,
        Protected = 33,
        Unprotected = 34,
        Backed = 35,
        Unbacked = 36,
        Continued = 37,
        Rebuilding = 38,
        Localized = 39,
        ServiceCreated = 40,
        ServiceChanged = 41,
        ServiceDeleted = 42,
        Announced = 43,
        Healthy = 44,
        Unhealthy = 45,
        GroupCreated = 46,
        GroupChanged = 47,
        GroupDeleted = 48,
        GroupResized = 49,
        RollStarted = 50,
        RollFinished = 51,
        MemberAdded = 52,
        MemberRetiring = 53,
        MemberRemoved = 54,
        ShuttingDown = 55,
        Rebooting = 56,
        ButtonIgnored = 57,
        ButtonMissing = 58,
        ClusterStopping = 59,
        ClusterHalting = 60,
        ClusterResumed = 61,
        Resumed = 62,
        CheckPassed = 63,
        CheckFailed = 64,
    }
}

impl EventKind {
    /// What wanting a guest to run or not is noted as.
    pub(super) fn want(wanted: Wanted) -> Self {
        match wanted {
            Wanted::Running => Self::Started,
            Wanted::Stopped => Self::Stopped,
        }
    }

    /// What draining a board, or no longer, is noted as.
    pub(super) fn drain(on: bool) -> Self {
        if on { Self::Drained } else { Self::Undrained }
    }

    /// What having a cluster balance itself, or no longer, is noted as.
    pub(super) fn balance(on: bool) -> Self {
        if on {
            Self::Balancing
        } else {
            Self::Unbalancing
        }
    }

    /// What turning failover off, or on again, is noted as.
    pub(super) fn disarm(on: bool) -> Self {
        if on { Self::Disarmed } else { Self::Armed }
    }
}

/// One line of the cluster state's event log.
#[derive(Clone, PartialEq, Eq)]
pub struct Event {
    pub index: Index,
    pub what: EventKind,
    pub reason: Reason,
    pub board: Option<BoardId>,
    pub guest: Option<GuestId>,
    pub name: Name,
    pub epoch: Epoch,
    pub cap: Option<u16>,
    pub service: Option<ServiceId>,
    pub size: Option<u8>,
}

/// It ends with the cap, where there is one. So it has to be the last of what it is written to.
impl Wire for Event {
    fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        self.index.put(to)?;
        self.what.put(to)?;
        self.reason.put(to)?;
        self.board.put(to)?;
        self.guest.put(to)?;
        self.name.put(to)?;
        self.epoch.put(to)?;
        if !self.what.is_known(VERSION_6) {
            self.service.put(to)?;
            self.size.put(to)?;
        }
        self.cap.map_or(Ok(()), |cap| cap.put(to))
    }

    fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (index, what) = (Wire::get(from)?, EventKind::get(from)?);
        let is_old = what.is_known(VERSION_6);
        Ok(Self {
            index,
            what,
            reason: Wire::get(from)?,
            board: Wire::get(from)?,
            guest: Wire::get(from)?,
            name: Wire::get(from)?,
            epoch: Wire::get(from)?,
            service: if is_old { None } else { Wire::get(from)? },
            size: if is_old { None } else { Wire::get(from)? },
            cap: match from.left() {
                0 => None,
                _ => Some(Wire::get(from)?),
            },
        })
    }
}

impl ClusterState {
    /// Notes what happened to a board, or to a guest there.
    pub(crate) fn record_event(
        &mut self,
        what: EventKind,
        reason: Reason,
        board: BoardId,
        guest: Option<GuestId>,
    ) {
        self.events
            .push(self.event(what, reason, Some(board), guest));
    }

    /// Notes what an operator ordered for a board, for a guest wherever it is, or for all of them.
    pub(super) fn record_operator_event(
        &mut self,
        what: EventKind,
        board: Option<BoardId>,
        guest: Option<GuestId>,
    ) {
        self.events
            .push(self.event(what, Reason::Operator, board, guest));
    }

    /// Notes what an operator did to a service, or that `board` got its address.
    pub(super) fn record_service_event(
        &mut self,
        what: EventKind,
        id: ServiceId,
        board: Option<BoardId>,
    ) {
        let Some(service) = self.service(id) else {
            return;
        };
        let reason = board.map_or(Reason::Operator, |_| Reason::None);
        self.record_if_bootstrapped(Event {
            name: service.spec.name.clone(),
            service: Some(id),
            ..self.event(what, reason, board, None)
        });
    }

    pub(super) fn record_health_event(&mut self, what: EventKind, id: ServiceId, guest: GuestId) {
        self.events.push(Event {
            service: Some(id),
            ..self.event(what, Reason::None, None, Some(guest))
        });
    }

    pub(super) fn record_group_event(&mut self, what: EventKind, reason: Reason, id: GroupId) {
        let Some(group) = self.group(id) else {
            return;
        };
        self.record_if_bootstrapped(Event {
            name: group.spec.name.clone(),
            size: Some(group.size),
            ..self.event(what, reason, None, None)
        });
    }

    pub(super) fn record_member_event(&mut self, what: EventKind, guest: GuestId) {
        self.record_if_bootstrapped(self.event(what, Reason::None, None, Some(guest)));
    }

    /// What a first cluster state is made of has not happened.
    fn record_if_bootstrapped(&mut self, event: Event) {
        if self.index.0 != 0 {
            self.events.push(event);
        }
    }

    fn event(
        &self,
        what: EventKind,
        reason: Reason,
        board: Option<BoardId>,
        guest: Option<GuestId>,
    ) -> Event {
        let known = guest.and_then(|guest| self.guest(guest));
        // Boards that do not know it would have another cluster state.
        let is_scaled = what == EventKind::Scaled && self.terms.version >= VERSION_6;
        let cap = known.filter(|_| is_scaled).map(|known| known.share.cap);
        Event {
            cap,
            service: None,
            size: None,
            index: self.index,
            what,
            reason,
            board,
            guest,
            name: match (known, board.and_then(|board| self.board(board))) {
                (Some(known), _) => known.spec.name.clone(),
                (None, Some(board)) if what == EventKind::Dismissed => board.name.clone(),
                _ => Name::new(),
            },
            epoch: guest.map_or(Epoch(0), |guest| self.epoch(guest)),
        }
    }
}
