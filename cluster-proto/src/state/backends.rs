//! Which back ends of a service get new connections, and which only finish the ones that they have.

use super::ClusterState;
use super::events::EventKind;
use super::nics::GuestNic;
use super::records::{Origin, Phase};
use super::services::{Backends, HealthCheck};
use crate::ids::{GuestId, GuestSet, ServiceId};
use crate::wire::codec::choice;

choice! {
    /// What has been found out about a back end.
    BackendChange {
        /// It passes its health check.
        Healthy = 0,
        /// It fails its health check.
        Unhealthy = 1,
        /// It was draining, and has no connections or no time left.
        Drained = 2,
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// The configured back ends of a service, including members that are leaving their group.
    #[must_use]
    pub fn backends(&self, id: ServiceId) -> GuestSet {
        match self.service(id).map(|it| it.spec.backends) {
            Some(Backends::Guests { guests }) => guests,
            Some(Backends::Group { group }) => {
                self.group(group).map_or(GuestSet::EMPTY, |it| it.members)
            }
            None => GuestSet::EMPTY,
        }
    }

    /// The back ends whose health is to be checked: they run on a board that clients can reach, have a NIC in the
    /// service's VLAN, and are not retiring.
    #[must_use]
    pub fn probed(&self, id: ServiceId) -> GuestSet {
        let staying = self
            .groups()
            .fold(self.backends(id), |left, it| left - it.1.retiring);
        // Checks never leave the board, so they would pass with its cable pulled.
        let is_reachable = |guest| {
            self.guest(guest)
                .is_some_and(|it| !self.unreachable.has(it.owner))
        };
        staying.filter(|guest| {
            self.can_serve(guest) && is_reachable(guest) && self.backend_nic(id, guest).is_some()
        })
    }

    /// The NIC by which a guest provides a service: its first one in the service's VLAN.
    #[must_use]
    pub fn backend_nic(&self, id: ServiceId, guest: GuestId) -> Option<GuestNic> {
        let vlan = self.service(id)?.spec.vlan;
        self.nics(guest).find(|nic| nic.vlan == vlan)
    }

    /// True if a guest runs, or is about to continue with its memory after a migration or on its standby.
    #[must_use]
    pub fn is_live(&self, id: GuestId) -> bool {
        self.guest(id).is_some_and(|guest| match guest.phase {
            Phase::Running => true,
            Phase::Starting => matches!(guest.origin, Origin::Arrived { .. }),
            Phase::Unowned | Phase::Leaving => false,
        })
    }

    /// True if a guest is live, and is not paused on a fenced board.
    pub(super) fn can_serve(&self, id: GuestId) -> bool {
        self.is_live(id) && !self.awaits_board(id)
    }

    /// True if `change` would alter the state of a back end.
    pub(super) fn alters_backend(
        &self,
        id: ServiceId,
        guest: GuestId,
        change: BackendChange,
    ) -> bool {
        self.service(id).is_some_and(|service| match change {
            BackendChange::Healthy => !service.healthy.has(guest) && self.probed(id).has(guest),
            BackendChange::Unhealthy => service.healthy.has(guest),
            BackendChange::Drained => service.draining.has(guest),
        })
    }

    pub(super) fn change_backend(&mut self, id: ServiceId, guest: GuestId, change: BackendChange) {
        let Some(service) = self.service_mut(id) else {
            return;
        };
        service.healthy.set(guest, change == BackendChange::Healthy);
        service
            .draining
            .set(guest, change == BackendChange::Unhealthy);
        // A roll must still know which members serve if the check is removed later.
        let is_verdict =
            service.spec.check != HealthCheck::None {} && change != BackendChange::Drained;
        if is_verdict && let Some(group) = self.group_of(guest).and_then(|it| self.group_mut(it)) {
            group.warm.set(guest, change == BackendChange::Healthy);
        }
        match change {
            BackendChange::Healthy => self.record_health_event(EventKind::Healthy, id, guest),
            BackendChange::Unhealthy => self.record_health_event(EventKind::Unhealthy, id, guest),
            BackendChange::Drained => {}
        }
    }

    /// Drops the back ends that have stopped, and drains those that a service no longer wants.
    pub(super) fn reconcile_backends(&mut self) {
        for id in ServiceId::all() {
            let Some(service) = self.service(id) else {
                continue;
            };
            let candidates = service.candidates().filter(|guest| self.is_live(guest));
            let healthy = service.healthy & self.probed(id);
            if let Some(service) = self.service_mut(id) {
                (service.healthy, service.draining) = (healthy, candidates - healthy);
            }
        }
    }

    /// Takes a guest off all lists of back ends, so that the next guest in its slot does not inherit its services.
    pub(super) fn leave_services(&mut self, guest: GuestId) {
        for service in self.services.iter_mut().flatten() {
            if let Backends::Guests { guests } = &mut service.spec.backends {
                guests.set(guest, false);
            }
        }
    }
}
