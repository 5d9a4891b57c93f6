//! The cluster's settings, and the guests' extensions beyond `GuestSpec`.

use cluster_proto::ids::{BoardId, GuestId, Index};
use heapless::{String, Vec};

use super::ClusterState;
use super::events::EventKind;
use super::nic_rules::NicRules;
use super::protection::ProtectionState;
use super::records::{Denied, NO_NUMBER};
use super::replicas::Replicas;
use crate::journal::frozen::codec::record;
use crate::journal::frozen::frame::{VERSION, VERSION_6};
use crate::journal::frozen::limits::{MIGRATIONS_PER_DAY, SERIAL_BYTES};
use crate::journal::frozen::timing::Timing;
use crate::journal::frozen::values::devices::{MAX_GUEST_DISKS, MAX_NICS};

record! {
    /// The settings of the whole cluster.
    ClusterSettings {
        version: u8,
        edition: u32,
        lease_ms: u16,
        promise_ms: u16,
        balances: bool,
    }
}

impl ClusterSettings {
    /// The defaults, which version 5 implies.
    pub const FIRST: Self = Self {
        version: VERSION,
        edition: 0,
        lease_ms: Timing::DEFAULT.milliseconds(),
        promise_ms: Timing::DEFAULT.milliseconds(),
        balances: false,
    };
}

record! {
    /// A disk of a guest, beyond its volume.
    DiskSpec {
        read_only: bool,
        overlay_mib: Option<u32>,
        serial: String<SERIAL_BYTES, u8>,
    }
}

record! {
    /// A guest's devices.
    DeviceSpec {
        virtio_console: bool,
        entropy: bool,
        cards: Vec<[u8; 6], { MAX_NICS - 1 }, u8>,
        disks: Vec<DiskSpec, MAX_GUEST_DISKS, u8>,
        rules: Vec<NicRules, MAX_NICS>,
    }
}

record! {
    /// The range in which a guest's CPU cap follows its demand, in percent of one core.
    CapLimits {
        least: u16,
        most: u16,
    }
}

impl Copy for CapLimits {}

record! {
    /// The load for which the balancer migrated a guest away from a board.
    Overload {
        board: BoardId,
        busy: u16,
        waited: u16,
    }
}

record! {
    /// What the cluster state records about a guest since version 6.
    GuestExtensions {
        gear: Option<DeviceSpec>,
        successor: Option<GuestId>,
        limits: Option<CapLimits>,
        strain: Option<Overload>,
        stay: bool,
        replicas: Replicas,
        moves: Vec<Index, MIGRATIONS_PER_DAY>,
        shelter: ProtectionState,
        described_home: Option<BoardId>,
    }
}

impl GuestExtensions {
    /// No extensions.
    pub const NONE: Self = Self {
        gear: None,
        successor: None,
        limits: None,
        strain: None,
        stay: false,
        replicas: Replicas::NONE,
        moves: Vec::new(),
        shelter: ProtectionState::NONE,
        described_home: None,
    };
}

impl ClusterState {
    /// A guest's device spec, if the cluster state has one.
    pub fn device_spec(&self, id: GuestId) -> Option<&DeviceSpec> {
        self.outfits.get(id.at())?.gear.as_ref()
    }

    /// The range of a guest's automatic CPU cap.
    pub fn limits(&self, id: GuestId) -> Option<CapLimits> {
        self.outfits.get(id.at())?.limits
    }

    /// Remembers that a guest is to be moved, where all boards can.
    pub(crate) fn remember_migration(&mut self, id: GuestId) {
        if self.terms.version < VERSION_6 {
            return;
        }
        let migrations = &mut self.outfits[id.at()].moves;
        if migrations.is_full() {
            migrations.remove(0);
        }
        // There is room now.
        let _ = migrations.push(self.index);
    }

    /// The guest that takes the place of `id` when that has ended next.
    pub fn successor(&self, id: GuestId) -> Option<GuestId> {
        self.outfits.get(id.at())?.successor
    }

    /// Whether `id` only waits to take another guest's place.
    pub fn is_successor(&self, id: GuestId) -> bool {
        self.outfits[..self.guest_slots()]
            .iter()
            .any(|it| it.successor == Some(id))
    }

    /// Has boards take leases of so many milliseconds, and voters promise for as long or longer. What is out of range
    /// changes nothing.
    pub(super) fn set_timing(&mut self, lease_ms: u16, promise_ms: u16) {
        let are_paces = Timing::new(lease_ms).is_some() && Timing::new(promise_ms).is_some();
        if are_paces && lease_ms <= promise_ms {
            self.terms.version = self.terms.version.max(VERSION_6);
            (self.terms.lease_ms, self.terms.promise_ms) = (lease_ms, promise_ms);
        }
    }

    /// Takes note of the edition of the description that is carried out from here on.
    pub(super) fn set_edition(&mut self, edition: u32) -> Result<u16, Denied> {
        if edition < self.terms.edition {
            return Err(Denied::Outdated);
        }
        if edition > self.terms.edition {
            self.terms.edition = edition;
            self.record_operator_event(EventKind::Described, None, None);
        }
        Ok(NO_NUMBER)
    }
}
