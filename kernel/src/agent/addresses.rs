//! Tells the switch which Ethernet addresses and VLANs are in use anywhere in the cluster, so that no local guest can
//! take them, and reports the frames that the switch has dropped.

use cluster_proto::ids::Index;
use cluster_proto::manifest::Nic;
use cluster_proto::package::Package;
use cluster_proto::service::nics::NicCounters;
use el2_hyp::frame::{Mac, Vlan};
use el2_hyp::switch::{Loss, Reserved, Snapshot};

use crate::limits::{BoardAgent, BoardClusterState};
use crate::net::addresses::reserved_by_package;

/// A hash that depends on the numbers and on their order.
fn fingerprint(all: impl Iterator<Item = u64>) -> u64 {
    // FNV-1a's prime.
    all.fold(1, |sum, number| {
        (sum ^ number).wrapping_mul(0x100_0000_01b3)
    })
}

/// The addresses of all guests and services, and the additional ones that guests' NICs are allowed to use.
fn guest_addresses(
    state: &BoardClusterState,
) -> (impl Iterator<Item = Mac>, impl Iterator<Item = Mac>) {
    let nics = || state.all_definitions().flat_map(|it| &it.1.nics);
    let owned = nics().map(|it| it.mac.octets());
    let listed = nics().flat_map(|it| it.rules.macs.iter().copied());
    let owned = owned.chain(state.services().map(|it| it.1.spec.mac));
    (owned.map(Mac), listed.map(Mac))
}

/// The VLANs to which guests' NICs are assigned.
fn vlans(state: &BoardClusterState) -> impl Iterator<Item = Vlan> {
    let nics = state.all_definitions().flat_map(|it| &it.1.nics);
    nics.filter_map(|it| it.rules.vlan).map(Vlan::new)
}

/// A guest NIC's counters as the tool receives them.
pub fn nic_counts(nic: &Nic, counters: Snapshot) -> NicCounters {
    let lost = |reason| counters.lost(reason);
    NicCounters {
        mac: nic.mac.octets(),
        sent: counters.from.0,
        received: counters.to.0,
        source: lost(Loss::Source),
        taken: lost(Loss::Taken),
        crowd: lost(Loss::Crowd),
        refused: counters.refused.map_or([0; 6], |mac| mac.0),
        storm: lost(Loss::Storm),
        reserved: lost(Loss::Reserved),
        hidden: lost(Loss::Hidden),
        tag: lost(Loss::Tag),
        unread: lost(Loss::NoBuffers) + lost(Loss::TooSmall),
    }
}

/// Detects changes of the reserved addresses cheaply enough to run on every poll of the agent.
pub struct AddressSync {
    /// The log index at which `guests` was computed.
    index: Index,
    /// The fingerprint of the boards' addresses.
    boards: u64,
    /// The fingerprint of the addresses and VLANs in the cluster state.
    guests: u64,
}

impl AddressSync {
    /// The first poll reports a change.
    pub const NEW: Self = Self {
        index: Index(0),
        boards: 0,
        guests: 0,
    };

    /// Returns the reserved addresses if they have changed since the last call.
    pub fn poll(&mut self, agent: &BoardAgent, package: &Package<'_>) -> Option<Reserved> {
        let state = agent.node().cluster_state();
        let boards = || agent.stations().map(Mac).filter(|mac| mac.number() != 0);
        let before = (self.boards, self.guests);
        self.boards = fingerprint(boards().map(Mac::number));
        if core::mem::replace(&mut self.index, state.index) != state.index {
            let (owned, listed) = guest_addresses(state);
            let vlans = vlans(state).map(|vlan| vlan.number().into());
            self.guests = fingerprint(owned.chain(listed).map(Mac::number).chain(vlans));
        }
        if (self.boards, self.guests) == before {
            return None;
        }
        // The package also has the addresses of boards that this one has not heard.
        let mut reserved = reserved_by_package(package);
        let (owned, listed) = guest_addresses(state);
        reserved.owned.extend(owned.chain(boards()));
        reserved.listed.extend(listed);
        // The package's VLANs are dropped: it may be outdated, and close a VLAN that is open now.
        reserved.vlans = vlans(state).collect();
        Some(reserved)
    }
}
