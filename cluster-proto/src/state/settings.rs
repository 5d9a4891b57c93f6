//! The cluster's settings, and the guests' extensions beyond [`GuestSpec`](super::records::GuestSpec).

use heapless::{String, Vec};

use super::ClusterState;
use super::events::EventKind;
use super::nic_rules::NicRules;
use super::protection::ProtectionState;
use super::records::{Denied, NO_NUMBER};
use super::replicas::Replicas;
use crate::ids::{BoardId, GuestId, Index};
use crate::limits::MIGRATIONS_PER_DAY;
use crate::timing::Timing;
use crate::values::devices::{MAX_GUEST_DISKS, MAX_NICS, Serial};
use crate::wire::codec::record;

record! {
    /// The settings of the whole cluster.
    ClusterSettings {
        /// The newest edition of the description that was carried out; zero: none that was counted.
        edition: u32,
        /// How long a lease is, milliseconds.
        lease_ms: u16,
        /// The length of lease that promises cover, in milliseconds. It exceeds `lease_ms` while longer leases may
        /// still run.
        promise_ms: u16,
        /// True if automatic balancing is on.
        balances: bool,
    }
}

impl ClusterSettings {
    /// The defaults.
    pub const FIRST: Self = Self {
        edition: 0,
        lease_ms: Timing::DEFAULT.milliseconds(),
        promise_ms: Timing::DEFAULT.milliseconds(),
        balances: false,
    };

    /// The settings of a new cluster with this timing.
    #[must_use]
    pub fn first(pace: Timing) -> Self {
        let ms = pace.milliseconds();
        Self {
            lease_ms: ms,
            promise_ms: ms,
            ..Self::FIRST
        }
    }

    /// The cluster's timing.
    #[must_use]
    pub fn timing(&self) -> Timing {
        Timing::new(self.lease_ms).unwrap_or(Timing::DEFAULT)
    }
}

record! {
    /// A disk of a guest, beyond its volume.
    DiskSpec {
        /// Whether it can only be read.
        read_only: bool,
        /// Memory kept for what is written over an image, MiB; none where there is no image, or nothing is written.
        overlay_mib: Option<u32>,
        /// By what its driver knows it.
        serial: String<{ Serial::MAX_BYTES }, u8>,
    }
}

record! {
    /// A guest's devices.
    DeviceSpec {
        /// Whether it has a virtio console besides its PL011.
        virtio_console: bool,
        /// Whether it has a source of random numbers.
        entropy: bool,
        /// The MAC addresses of its NICs after the first.
        cards: Vec<[u8; 6], { MAX_NICS - 1 }, u8>,
        /// Its disks, in the order of its volumes.
        disks: Vec<DiskSpec, MAX_GUEST_DISKS, u8>,
        /// The rules of its NICs, in order; empty if all have the defaults.
        rules: Vec<NicRules, MAX_NICS>,
    }
}

impl DeviceSpec {
    /// The default devices of a guest without disks.
    pub const PLAIN: Self = Self {
        virtio_console: false,
        entropy: true,
        cards: Vec::new(),
        disks: Vec::new(),
        rules: Vec::new(),
    };
}

record! {
    /// The range in which a guest's CPU cap follows its demand, in percent of one core.
    CapLimits {
        /// Its cap is never lower.
        least: u16,
        /// Its cap is never higher.
        most: u16,
    }
}

impl Copy for CapLimits {}

record! {
    /// The load for which the balancer migrated a guest away from a board.
    Overload {
        /// The board.
        board: BoardId,
        /// What was used of its cores, thousandths of all of them.
        busy: u16,
        /// What the guest waited for a core while others ran, thousandths of one.
        waited: u16,
    }
}

record! {
    /// A guest's devices, replicas, protection and migrations.
    GuestExtensions {
        /// Its device spec; `None` means that of its package, or the default.
        devices: Option<DeviceSpec>,
        /// The guest that replaces it when it next stops.
        successor: Option<GuestId>,
        /// The range of its automatic CPU cap; `None` if the cap is fixed.
        limits: Option<CapLimits>,
        /// The overload for which it was last rebalanced.
        strain: Option<Overload>,
        /// True if it is exempt from automatic balancing.
        stay: bool,
        /// The state of its replicated volumes.
        replicas: Replicas,
        /// The log indexes of its last migrations, oldest first.
        moves: Vec<Index, MIGRATIONS_PER_DAY>,
        /// Its protection state.
        protection: ProtectionState,
        /// The board that its description names for its local volumes, if they have moved to another one.
        described_home: Option<BoardId>,
    }
}

impl GuestExtensions {
    /// No extensions.
    pub const NONE: Self = Self {
        devices: None,
        successor: None,
        limits: None,
        strain: None,
        stay: false,
        replicas: Replicas::NONE,
        moves: Vec::new(),
        protection: ProtectionState::NONE,
        described_home: None,
    };
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// A guest's device spec, if the cluster state has one.
    #[must_use]
    pub fn device_spec(&self, id: GuestId) -> Option<&DeviceSpec> {
        self.extensions.get(id.at())?.devices.as_ref()
    }

    /// The range of a guest's automatic CPU cap.
    #[must_use]
    pub fn limits(&self, id: GuestId) -> Option<CapLimits> {
        self.extensions.get(id.at())?.limits
    }

    /// True if a guest is exempt from automatic balancing.
    #[must_use]
    pub fn is_to_stay(&self, id: GuestId) -> bool {
        self.extensions.get(id.at()).is_some_and(|it| it.stay)
    }

    /// The log indexes of a guest's last migrations, oldest first.
    pub fn migrations_of(&self, id: GuestId) -> impl Iterator<Item = Index> {
        let extensions = self.extensions.get(id.at());
        extensions.into_iter().flat_map(|it| &it.moves).copied()
    }

    /// Remembers that a guest is to be moved.
    pub(crate) fn remember_migration(&mut self, id: GuestId) {
        let migrations = &mut self.extensions[id.at()].moves;
        if migrations.is_full() {
            migrations.remove(0);
        }
        // There is room now.
        let _ = migrations.push(self.index);
    }

    /// The guest that takes the place of `id` when that has ended next.
    #[must_use]
    pub fn successor(&self, id: GuestId) -> Option<GuestId> {
        self.extensions.get(id.at())?.successor
    }

    /// Whether `id` only waits to take another guest's place.
    #[must_use]
    pub fn is_successor(&self, id: GuestId) -> bool {
        self.extensions[..self.guest_slots()]
            .iter()
            .any(|it| it.successor == Some(id))
    }

    /// Has boards take leases of so many milliseconds, and voters promise for as long or longer. What is out of range
    /// changes nothing.
    pub(super) fn set_timing(&mut self, lease_ms: u16, promise_ms: u16) {
        let are_paces = Timing::new(lease_ms).is_some() && Timing::new(promise_ms).is_some();
        if are_paces && lease_ms <= promise_ms {
            (self.settings.lease_ms, self.settings.promise_ms) = (lease_ms, promise_ms);
        }
    }

    /// Takes note of the edition of the description that is carried out from here on.
    pub(super) fn set_edition(&mut self, edition: u32) -> Result<u16, Denied> {
        if edition < self.settings.edition {
            return Err(Denied::Outdated);
        }
        if edition > self.settings.edition {
            self.settings.edition = edition;
            self.record_operator_event(EventKind::Described, None, None);
        }
        Ok(NO_NUMBER)
    }
}
