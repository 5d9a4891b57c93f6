//! Services as operators define them. `backends` tracks their guests' health, and `announcers` assigns their addresses.

use heapless::{String, Vec};

use super::ClusterState;
use super::addresses::AddressUser;
use super::events::EventKind;
use super::manager::Manager;
use super::records::{Denied, Name};
use crate::ids::{GroupId, GuestSet, Index, ServiceId, Uid};
use crate::limits::{CHECK_PATH_BYTES, SERVICE_BACKENDS, SERVICE_PORTS};
use crate::placement::lacks_service_memory;
use crate::values::devices::VLAN_MAX;
use crate::wire::codec::{choice, record, tagged};

/// The first bytes of every service's MAC address.
pub const SERVICE_MAC_PREFIX: [u8; 3] = [0x06, 0x48, 0x53];
/// The UDP ports of the cluster's own traffic, which a board's switch keeps from guests.
pub const RESERVED_UDP_PORTS: core::ops::RangeInclusive<u16> = 7266..=7269;

/// The path that an HTTP health check requests.
pub type CheckPath = String<CHECK_PATH_BYTES, u8>;

pub(super) fn is_valid_check_path(path: &str) -> bool {
    path.starts_with('/') && path.bytes().all(|it| it.is_ascii_graphic())
}

choice! {
    /// A transport protocol, by its number in the IPv4 header.
    Protocol {
        /// TCP.
        Tcp = 6,
        /// UDP.
        Udp = 17,
    }
}

record! {
    /// One port of a service.
    #[derive(Copy)]
    ServicePort {
        /// The transport protocol.
        protocol: Protocol,
        /// The port to which clients connect.
        port: u16,
        /// The port on which back ends listen.
        guest_port: u16,
    }
}

impl ServicePort {
    /// True if the two cannot be on one address.
    #[must_use]
    pub fn clashes_with(&self, other: &Self) -> bool {
        self.protocol == other.protocol && self.port == other.port
    }

    fn is_valid(&self) -> bool {
        let is_reserved =
            |port| self.protocol == Protocol::Udp && RESERVED_UDP_PORTS.contains(port);
        [&self.port, &self.guest_port]
            .into_iter()
            .all(|port| *port != 0 && !is_reserved(port))
    }
}

tagged! {
    /// The guests that provide a service.
    #[derive(Copy)]
    Backends {
        /// A fixed list of guests that belong to no group. A guest that is deleted leaves it.
        0 => Guests {
            /// The guests.
            guests: GuestSet,
        },
        /// The members of a group.
        1 => Group {
            /// The group.
            group: GroupId,
        },
    }
}

tagged! {
    /// How a back end's board checks its health.
    HealthCheck {
        /// It only has to answer ARP.
        0 => None {},
        /// It must accept a TCP connection.
        1 => Tcp {
            /// The guest's port.
            port: u16,
        },
        /// It must answer an HTTP request.
        2 => Http {
            /// The guest's port.
            port: u16,
            /// Printable ASCII without spaces, beginning with a slash.
            path: CheckPath,
        },
    }
}

impl HealthCheck {
    fn is_valid(&self) -> bool {
        match self {
            Self::None {} => true,
            Self::Tcp { port } => *port != 0,
            Self::Http { port, path } => *port != 0 && is_valid_check_path(path),
        }
    }
}

record! {
    /// A service as an operator defines it.
    ServiceSpec {
        /// Unique among services.
        name: Name,
        /// The address to which clients connect. Services may share it if their ports differ.
        address: [u8; 4],
        /// Begins with [`SERVICE_MAC_PREFIX`]. Services share it exactly if they share address and VLAN.
        mac: [u8; 6],
        /// `None` for the untagged network.
        vlan: Option<u16>,
        /// At least one port.
        ports: Vec<ServicePort, SERVICE_PORTS, u8>,
        /// Who provides it.
        backends: Backends,
        /// Whether all connections from one client address go to the same back end.
        sticky: bool,
        /// How back ends are checked.
        check: HealthCheck,
        /// Who manages it.
        manager: Manager,
    }
}

impl ServiceSpec {
    /// True if every value is in its range. Clashes with others are found when the service is created.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let is_unicast = matches!(self.address[0], 1..=126 | 128..=223);
        let is_unique =
            |port: &ServicePort| self.ports.iter().filter(|it| it.clashes_with(port)).count() == 1;
        !self.name.is_empty()
            && is_unicast
            && self.mac.starts_with(&SERVICE_MAC_PREFIX)
            && self.vlan.is_none_or(|vlan| (1..=VLAN_MAX).contains(&vlan))
            && !self.ports.is_empty()
            && self
                .ports
                .iter()
                .all(|port| port.is_valid() && is_unique(port))
            && self.check.is_valid()
            && !matches!(self.backends, Backends::Guests { guests } if guests.len() > SERVICE_BACKENDS)
    }

    /// True if the service has `address` in `vlan`.
    #[must_use]
    pub fn is_at(&self, address: [u8; 4], vlan: Option<u16>) -> bool {
        self.address == address && self.vlan == vlan
    }
}

record! {
    /// A service and the agreed state of its back ends.
    Service {
        /// Its definition.
        spec: ServiceSpec,
        /// Its ID, which distinguishes it from earlier services in the same slot.
        uid: Uid,
        /// The log entry that last created or updated it.
        revision: Index,
        /// The back ends that get new connections.
        healthy: GuestSet,
        /// The guests that were taken out, and finish their connections.
        draining: GuestSet,
    }
}

impl Service {
    /// The guests that may hold connections.
    #[must_use]
    pub fn candidates(&self) -> GuestSet {
        self.healthy | self.draining
    }
}

impl ServiceId {
    /// Every slot, used or not.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..crate::limits::SERVICES as u8).map(Self)
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// All services, by slot.
    pub fn services(&self) -> impl Iterator<Item = (ServiceId, &Service)> {
        ServiceId::all().filter_map(|id| Some((id, self.service(id)?)))
    }

    /// The service in slot `id`.
    #[must_use]
    pub fn service(&self, id: ServiceId) -> Option<&Service> {
        self.services.get(id.at())?.as_ref()
    }

    pub(super) fn service_mut(&mut self, id: ServiceId) -> Option<&mut Service> {
        self.services.get_mut(id.at())?.as_mut()
    }

    /// The service called `name`.
    #[must_use]
    pub fn service_named(&self, name: &str) -> Option<ServiceId> {
        self.services()
            .find(|it| it.1.spec.name == name)
            .map(|it| it.0)
    }

    /// True if there is at least one service.
    #[must_use]
    pub fn has_services(&self) -> bool {
        self.services.iter().any(Option::is_some)
    }

    /// Adds a service, and returns its slot.
    ///
    /// # Errors
    /// `Invalid`, `Taken` for its name, `AddressTaken`, `PortTaken`, `Unknown` for a back end, `Capacity`, `NoMemory`.
    pub fn create_service(&mut self, spec: &ServiceSpec) -> Result<u16, Denied> {
        if self.service_named(&spec.name).is_some() {
            return Err(Denied::Taken);
        }
        let free = ServiceId::all().find(|id| self.service(*id).is_none());
        let id = free.ok_or(Denied::Capacity)?;
        self.check_service(id, spec)?;
        if lacks_service_memory(self).is_some() {
            return Err(Denied::NoMemory);
        }
        self.services[id.at()] = Some(Service {
            spec: spec.clone(),
            uid: self.new_uid(&spec.name),
            revision: self.index,
            healthy: GuestSet::EMPTY,
            draining: GuestSet::EMPTY,
        });
        self.record_service_event(EventKind::ServiceCreated, id, None);
        Ok(id.0.into())
    }

    /// Back ends keep their health, so that a change causes no outage.
    pub(super) fn update_service(
        &mut self,
        id: ServiceId,
        spec: &ServiceSpec,
    ) -> Result<u16, Denied> {
        // The slot may have been reused since the operator looked.
        if self.service_named(&spec.name) != Some(id) {
            return Err(Denied::Unknown);
        }
        self.check_service(id, spec)?;
        let index = self.index;
        if let Some(service) = self.service_mut(id).filter(|it| it.spec != *spec) {
            if service.spec.vlan != spec.vlan {
                // The checks so far went to other NICs.
                (service.healthy, service.draining) = (GuestSet::EMPTY, GuestSet::EMPTY);
            }
            (service.spec, service.revision) = (spec.clone(), index);
            self.record_service_event(EventKind::ServiceChanged, id, None);
        }
        Ok(id.0.into())
    }

    pub(super) fn delete_service(&mut self, id: ServiceId) -> Result<u16, Denied> {
        self.service(id).ok_or(Denied::Unknown)?;
        self.record_service_event(EventKind::ServiceDeleted, id, None);
        self.services[id.at()] = None;
        Ok(id.0.into())
    }

    fn check_service(&self, id: ServiceId, spec: &ServiceSpec) -> Result<(), Denied> {
        if !spec.is_valid() {
            return Err(Denied::Invalid);
        }
        let backends_exist = match spec.backends {
            Backends::Guests { guests } => guests.iter().all(|it| self.guest(it).is_some()),
            Backends::Group { group } => self.group(group).is_some_and(|it| !it.deleting),
        };
        if !backends_exist {
            return Err(Denied::Unknown);
        }
        // A group replaces its members under other names, which would silently empty the list.
        if let Backends::Guests { guests } = spec.backends
            && guests.iter().any(|it| self.belongs_to_group(it))
        {
            return Err(Denied::Invalid);
        }
        let mut users = self.address_users(spec.address, spec.vlan);
        if !users.all(|user| matches!(user, AddressUser::Service(_))) {
            return Err(Denied::AddressTaken);
        }
        for (_, other) in self.services().filter(|it| it.0 != id) {
            let shares_address = other.spec.is_at(spec.address, spec.vlan);
            if shares_address != (other.spec.mac == spec.mac) {
                return Err(Denied::AddressTaken);
            }
            let is_taken = |port| other.spec.ports.iter().any(|it| it.clashes_with(port));
            if shares_address && spec.ports.iter().any(is_taken) {
                return Err(Denied::PortTaken);
            }
        }
        Ok(())
    }
}
