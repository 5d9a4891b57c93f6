//! What the cluster state knows since version 6: which edition of its description the cluster follows, and of each
//! guest what a manifest says beyond [`GuestSpec`](super::records::GuestSpec).
//!
//! A cluster state in which an operator has used any of it is none for boards of version 5: they stay outside until
//! they know it, too ([`ClusterSettings::version`]).

use heapless::{String, Vec};

use super::ClusterState;
use super::events::EventKind;
use super::protection::ProtectionState;
use super::records::{Denied, NO_NUMBER};
use super::replicas::Replicas;
use crate::ids::{BoardId, GuestId, Index};
use crate::limits::MIGRATIONS_PER_DAY;
use crate::manifest::{MAX_DISKS, MAX_NICS, NicRules, Serial};
use crate::timing::Timing;
use crate::wire::codec::record;
use crate::wire::frame::{VERSION, VERSION_6};

record! {
    /// What all boards have to know.
    ClusterSettings {
        /// The oldest version that knows everything in this cluster state.
        version: u8,
        /// The newest edition of the description that was carried out; zero: none that was counted.
        edition: u32,
        /// How long a lease is, milliseconds.
        lease_ms: u16,
        /// For how long a lease voters promise, milliseconds: the same, or longer while boards may still have longer
        /// ones.
        promise_ms: u16,
        /// Whether guests leave boards that are short of cores by themselves.
        balances: bool,
    }
}

impl ClusterSettings {
    /// Those of a cluster of which nothing new was asked.
    pub const FIRST: Self = Self {
        version: VERSION,
        edition: 0,
        lease_ms: Timing::DEFAULT.milliseconds(),
        promise_ms: Timing::DEFAULT.milliseconds(),
        balances: false,
    };

    /// Those of a cluster that begins at that pace.
    #[must_use]
    pub fn first(pace: Timing) -> Self {
        let ms = pace.milliseconds();
        let version = if pace == Timing::DEFAULT {
            VERSION
        } else {
            VERSION_6
        };
        Self {
            version,
            lease_ms: ms,
            promise_ms: ms,
            ..Self::FIRST
        }
    }

    /// How patient the cluster is.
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
        serial: String<{ Serial::MAX_BYTES }>,
    }
}

record! {
    /// What a guest has beyond its description in the cluster state.
    DeviceSpec {
        /// Whether it has a virtio console besides its PL011.
        virtio_console: bool,
        /// Whether it has a source of random numbers.
        entropy: bool,
        /// The MAC addresses of its network cards behind the first.
        cards: Vec<[u8; 6], { MAX_NICS - 1 }, u8>,
        /// Its disks, in the order of its volumes.
        disks: Vec<DiskSpec, MAX_DISKS, u8>,
        /// What its network cards may do beyond the usual, in their order; none: nothing.
        rules: Vec<NicRules, MAX_NICS>,
    }
}

impl DeviceSpec {
    /// That of a guest without disks of which nothing is said.
    pub const PLAIN: Self = Self {
        virtio_console: false,
        entropy: true,
        cards: Vec::new(),
        disks: Vec::new(),
        rules: Vec::new(),
    };
}

record! {
    /// Between what a guest's cap follows its need, percent of one core.
    CapLimits {
        /// Its cap is never lower.
        least: u16,
        /// Its cap is never higher.
        most: u16,
    }
}

impl Copy for CapLimits {}

record! {
    /// Why the cluster had a guest leave a board.
    Overload {
        /// Which board.
        board: BoardId,
        /// What was used of its cores, thousandths of all of them.
        busy: u16,
        /// What the guest waited for a core while others ran, thousandths of one.
        waited: u16,
    }
}

record! {
    /// What is known of a guest's place since version 6.
    GuestExtensions {
        /// What the guest has beyond its description; none: as its package says, or as guests have it of which nothing
        /// is said.
        gear: Option<DeviceSpec>,
        /// The guest that takes its place when it has ended next.
        successor: Option<GuestId>,
        /// Between what its cap follows its need; none: it has the cap that an operator gave it.
        limits: Option<CapLimits>,
        /// What the cluster last had it leave a board for.
        strain: Option<Overload>,
        /// Whether the cluster leaves it on a board that is short of cores.
        stay: bool,
        /// What is agreed of its replicated volumes.
        replicas: Replicas,
        /// The log entries by which it was last to be moved, the oldest first.
        moves: Vec<Index, MIGRATIONS_PER_DAY>,
        /// What is agreed of its protection.
        shelter: ProtectionState,
        /// The board that its description names for its local volumes, if they have moved to another one.
        described_home: Option<BoardId>,
    }
}

impl GuestExtensions {
    /// That of a guest of which nothing more is known.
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

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// What a guest has beyond its description, if the cluster state knows.
    #[must_use]
    pub fn device_spec(&self, id: GuestId) -> Option<&DeviceSpec> {
        self.outfits.get(id.at())?.gear.as_ref()
    }

    /// Between what a guest's cap follows its need, if it does.
    #[must_use]
    pub fn limits(&self, id: GuestId) -> Option<CapLimits> {
        self.outfits.get(id.at())?.limits
    }

    /// Whether a guest is to stay on a board that is short of cores, and goes elsewhere only when an operator or a
    /// failure wants it.
    #[must_use]
    pub fn is_to_stay(&self, id: GuestId) -> bool {
        self.outfits.get(id.at()).is_some_and(|it| it.stay)
    }

    /// The log entries by which a guest was last to be moved, the oldest first.
    pub fn migrations_of(&self, id: GuestId) -> impl Iterator<Item = Index> {
        let extensions = self.outfits.get(id.at());
        extensions.into_iter().flat_map(|it| &it.moves).copied()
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
    #[must_use]
    pub fn successor(&self, id: GuestId) -> Option<GuestId> {
        self.outfits.get(id.at())?.successor
    }

    /// Whether `id` only waits to take another guest's place.
    #[must_use]
    pub fn is_successor(&self, id: GuestId) -> bool {
        self.outfits.iter().any(|it| it.successor == Some(id))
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
