//! The history of recent events that the cluster state keeps for operators.

use super::ClusterState;
use super::records::{Name, Reason, Wanted};
use crate::ids::{BoardId, Epoch, GroupId, GuestId, Index, ServiceId};
use crate::wire::codec::{choice, record};

choice! {
    /// The kind of an event. An operator's command has its own kind, except for migrations and restores, whose first
    /// effect says as much. Volumes are recorded with their guest, and images not at all, since they would push out
    /// more useful events.
    EventKind {
        /// The cluster was bootstrapped.
        Founded = 0,
        /// A board joined.
        Joined = 1,
        /// A board was fenced.
        Fenced = 2,
        /// A voter slot was vacated.
        Vacated = 3,
        /// A voter slot was filled.
        Seated = 4,
        /// A guest was given an owner.
        Owned = 5,
        /// A guest runs.
        Ran = 6,
        /// A guest is to leave its owner.
        Leaving = 7,
        /// A guest has left its owner.
        Left = 8,
        /// An operator gave a guest another share of its board.
        Scaled = 9,
        /// A live migration began.
        Moving = 10,
        /// A live migration was handed over to its destination.
        Handed = 11,
        /// A live migration was aborted.
        Stayed = 12,
        /// An operator made a guest.
        Created = 13,
        /// An operator removed a guest.
        Deleted = 14,
        /// An operator wants a guest to run.
        Started = 15,
        /// An operator wants a guest not to run.
        Stopped = 16,
        /// An operator wants a guest started afresh.
        Restarted = 17,
        /// An operator has guests leave a board.
        Drained = 18,
        /// An operator lets guests come back to a board.
        Undrained = 19,
        /// An operator turned failover off, from a board or everywhere.
        Disarmed = 20,
        /// An operator turned failover on, from a board or everywhere.
        Armed = 21,
        /// A board or witness was made known, or given another name.
        Admitted = 22,
        /// A board or witness was removed.
        Dismissed = 23,
        /// An operator updated a guest's configuration.
        Revised = 24,
        /// A guest that had ended was replaced by what an operator had described for it.
        Replaced = 25,
        /// An operator applied another edition of the configuration.
        Described = 26,
        /// An operator turned automatic balancing on.
        Balancing = 27,
        /// An operator turned automatic balancing off.
        Unbalancing = 28,
        /// A replica joined a guest's in-sync set.
        InStep = 29,
        /// A replica left a guest's in-sync set.
        OutOfStep = 30,
        /// An operator declared a replica current, even if others are newer.
        Forced = 31,
        /// An operator has a guest's replicated volumes kept on a board, instead of another one.
        Relocated = 32,
        /// An operator turned a guest's protection on.
        Protected = 33,
        /// An operator turned a guest's protection off.
        Unprotected = 34,
        /// A guest's standby became ready.
        Backed = 35,
        /// A guest's standby was dropped. Directly before `Left` it means that the guest's memory is lost: with a
        /// fence's reason no standby was ready, and with `StartFailed` the standby could not resume it.
        Unbacked = 36,
        /// A guest failed over to its standby.
        Continued = 37,
        /// A board gets a copy of a guest's volumes by itself, since one is lost.
        Rebuilding = 38,
        /// An operator has a guest's volumes kept on its board alone.
        Localized = 39,
        /// A service was created.
        ServiceCreated = 40,
        /// A service was changed.
        ServiceChanged = 41,
        /// A service was deleted.
        ServiceDeleted = 42,
        /// A board was given a service's address.
        Announced = 43,
        /// A guest passes a service's health check.
        Healthy = 44,
        /// A guest fails a service's health check.
        Unhealthy = 45,
        /// A group was created.
        GroupCreated = 46,
        /// A group was changed.
        GroupChanged = 47,
        /// A group was deleted.
        GroupDeleted = 48,
        /// A group's load has changed its size.
        GroupResized = 49,
        /// A group begins to replace members.
        RollStarted = 50,
        /// The last member that a group had to replace is gone.
        RollFinished = 51,
        /// A group created a guest.
        MemberAdded = 52,
        /// A guest finishes its connections before its group removes it.
        MemberRetiring = 53,
        /// A group removed a guest.
        MemberRemoved = 54,
        /// A guest's power button is pressed, so that it stays off.
        ShuttingDown = 55,
        /// A guest's power button is pressed, so that it starts again.
        Rebooting = 56,
        /// A guest has not powered off in time.
        ButtonIgnored = 57,
        /// A guest that was to shut down has no power button.
        ButtonMissing = 58,
        /// An operator shuts the whole cluster down.
        ClusterStopping = 59,
        /// The cluster's last guest has ended, and its boards halt.
        ClusterHalting = 60,
        /// The cluster's shutdown is over: a board has booted again, or an operator has cancelled it.
        ClusterResumed = 61,
        /// A guest resumes with its memory, because its fenced board has returned within its failover delay.
        Resumed = 62,
        /// A guest passes its check for the first time, or again.
        CheckPassed = 63,
        /// A guest fails its check.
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

record! {
    /// One line of the cluster state's event log.
    Event {
        /// The log index of the entry that caused it.
        index: Index,
        /// The kind of event.
        what: EventKind,
        /// The reason.
        reason: Reason,
        /// To which board, if to one.
        board: Option<BoardId>,
        /// To which guest, if to one.
        guest: Option<GuestId>,
        /// The name of that guest, or else of the service, group or removed board. Its slot may be another's by now.
        name: Name,
        /// The guest's ownership epoch.
        epoch: Epoch,
        /// The cap that the guest has since then, if it was given another share, percent of one core; zero for as much
        /// as there is.
        cap: Option<u16>,
        /// The service that it concerns; [`ClusterState::service_name_of`] gives its name.
        service: Option<ServiceId>,
        /// The size that the group should have since then, if it concerns a group.
        size: Option<u8>,
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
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

    /// The name of the service that one of this cluster state's events concerns, even if it was deleted since.
    #[must_use]
    pub fn service_name_of(&self, event: &Event) -> Option<&Name> {
        let id = event.service?;
        // A deletion is newer than the event, so it is remembered for at least as long.
        let mut later = self.events.iter().filter(|it| it.index >= event.index);
        match later.find(|it| it.what == EventKind::ServiceDeleted && it.service == Some(id)) {
            Some(deletion) => Some(&deletion.name),
            None => self.service(id).map(|it| &it.spec.name),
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
        let is_scaled = what == EventKind::Scaled;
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
                (Some(known), _) => known.name.clone(),
                (None, Some(board)) if what == EventKind::Dismissed => board.name.clone(),
                _ => Name::new(),
            },
            epoch: guest.map_or(Epoch(0), |guest| self.epoch(guest)),
        }
    }
}
