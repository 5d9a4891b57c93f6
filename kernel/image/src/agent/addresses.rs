//! Which Ethernet addresses and VLANs are somebody's in the cluster, so that no guest here takes them; and what came of
//! guests that tried.

use cluster_proto::manifest::Nic;
use cluster_proto::service::nics::NicCounters;
use el2_hyp::frame::{Mac, Vlan};
use el2_hyp::host::Host;
use el2_hyp::switch::{Loss, Snapshot};

use super::state::{AddressRevision, AgentHost};
use super::{BoardAgent, BoardClusterState};
use crate::net::addresses::reserved_by_package;

/// A sum that another set of numbers, or another order, hardly has.
fn fingerprint(all: impl Iterator<Item = u64>) -> u64 {
    // FNV-1a's prime.
    all.fold(1, |sum, number| {
        (sum ^ number).wrapping_mul(0x100_0000_01b3)
    })
}

/// The addresses that the cluster state's guests and services have, and those that guests' cards may have besides.
fn guest_addresses(
    state: &BoardClusterState,
) -> (impl Iterator<Item = Mac>, impl Iterator<Item = Mac>) {
    let owned = state.guests().flat_map(|(id, _, guest)| {
        let more = state
            .device_spec(id)
            .map_or(&[][..], |device_spec| &device_spec.cards);
        [&guest.spec.mac].into_iter().chain(more).copied()
    });
    let device_spec = state.guests().filter_map(|it| state.device_spec(it.0));
    let listed = device_spec.flat_map(|device_spec| &device_spec.rules);
    let listed = listed.flat_map(|rules| rules.macs.iter().copied());
    let owned = owned.chain(state.services().map(|it| it.1.spec.mac));
    (owned.map(Mac), listed.map(Mac))
}

/// The VLANs that the cluster state's guests are in by their cards' rules.
fn vlans(state: &BoardClusterState) -> impl Iterator<Item = Vlan> {
    let device_spec = state.guests().filter_map(|it| state.device_spec(it.0));
    let vlans = device_spec.flat_map(|device_spec| &device_spec.rules);
    vlans.filter_map(|rules| rules.vlan).map(Vlan::new)
}

/// What an operator is told of a card.
pub fn nic_counts((nic, seen): (&Nic, Snapshot)) -> NicCounters {
    let lost = |reason| seen.lost(reason);
    NicCounters {
        mac: nic.mac.octets(),
        sent: seen.from.0,
        received: seen.to.0,
        source: lost(Loss::Source),
        taken: lost(Loss::Taken),
        crowd: lost(Loss::Crowd),
        refused: seen.refused.map_or([0; 6], |mac| mac.0),
        storm: lost(Loss::Storm),
        reserved: lost(Loss::Reserved),
        hidden: lost(Loss::Hidden),
        tag: lost(Loss::Tag),
        unread: lost(Loss::NoBuffers) + lost(Loss::TooSmall),
    }
}

impl<H: Host> AgentHost<'_, H> {
    /// Tells the switch the VLANs and addresses of the cluster state's guests, of the package's, which the cluster
    /// state of an older release does not have all, and of the boards that were heard, if any of that is new.
    pub fn sync_reserved_addresses(&mut self, agent: &BoardAgent) {
        let state = agent.node().cluster_state();
        let boards = || agent.stations().map(Mac).filter(|mac| mac.number() != 0);
        let (index, before) = (state.index, *self.addresses);
        let guests = match index == before.index {
            true => before.guests,
            false => {
                let (owned, listed) = guest_addresses(state);
                let vlans = vlans(state).map(|vlan| vlan.number().into());
                fingerprint(owned.chain(listed).map(Mac::number).chain(vlans))
            }
        };
        let known = AddressRevision {
            index,
            boards: fingerprint(boards().map(Mac::number)),
            guests,
        };
        *self.addresses = known;
        if (known.boards, known.guests) == (before.boards, before.guests) {
            return;
        }
        let Some(package) = &self.state.package else {
            return;
        };
        let mut reserved = reserved_by_package(package);
        let (owned, listed) = guest_addresses(state);
        reserved.owned.extend(owned.chain(boards()));
        reserved.listed.extend(listed);
        // A package may be of another day, and close what is open now.
        reserved.vlans = vlans(state).collect();
        self.network.reserve_addresses(reserved);
    }
}
