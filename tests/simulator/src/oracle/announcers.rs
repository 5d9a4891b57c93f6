//! The oracle for service addresses: at most one announcer at any moment, and exactly one after healing.

use std::collections::BTreeMap;

use cluster_proto::ids::Micros;
use cluster_proto::state::types::ServiceSpec;

use crate::machine::{Address, BOARDS, Machine, SimState};
use crate::stats::Stats;
use crate::violation::{Violation, violation};

impl Address {
    fn of(&ServiceSpec { address, vlan, .. }: &ServiceSpec) -> Self {
        Self { address, vlan }
    }
}

#[derive(Clone, Copy, Debug)]
struct Grant {
    board: usize,
    life: u64,
    /// By the board's own clock.
    until: Micros,
}

/// The latest grant of each address.
///
/// A data plane runs on other cores than its node. So it is taken to use a grant until that expires or is withdrawn,
/// even if the node is paused or has changed its mind.
#[derive(Debug, Default)]
pub struct Announcers(BTreeMap<Address, Grant>);

impl Announcers {
    pub(crate) fn withdraw(&mut self, board: usize, address: Address) {
        self.0
            .retain(|it, grant| *it != address || grant.board != board);
    }

    /// Checks what `board` announces after a step.
    pub(crate) fn check(
        &mut self,
        board: usize,
        now: u64,
        machines: &[Machine],
        stats: &mut Stats,
    ) -> Result<(), Violation> {
        let Machine {
            node, clock, life, ..
        } = &machines[board];
        if !node.cluster_state().has_services() {
            return Ok(());
        }
        let local = clock.local(now);
        for (id, service) in node
            .cluster_state()
            .services()
            .filter(|it| node.announces(it.0, local))
        {
            let address = Address::of(&service.spec);
            let grant = Grant {
                board,
                life: *life,
                until: node.announces_until(id),
            };
            let Some(former) = self.0.insert(address, grant).filter(|it| it.board != board) else {
                continue;
            };
            let other = &machines[former.board];
            if other.on && other.life == former.life && other.clock.local(now) < former.until {
                let detail = format!(
                    "boards {} and {board} announce {address:?} at {now}",
                    former.board
                );
                return violation("one announcer", detail);
            }
            stats.see("address_failed_over");
        }
        Ok(())
    }
}

/// What is wrong with the announcers of a healed cluster, if anything.
pub(crate) fn unsettled(machines: &[Machine], now: u64, state: &SimState) -> Option<String> {
    let mut announcers = BTreeMap::new();
    for (id, service) in state.services() {
        let announces = |it: &Machine| it.node.announces(id, it.clock.local(now));
        let Some(board) = machines.iter().position(announces) else {
            return Some(format!("service {id} has no announcer"));
        };
        announcers.insert(Address::of(&service.spec), board);
    }
    if state.announcements.len() != announcers.len() {
        return Some(format!(
            "an address is not released: {:?}",
            state.announcements
        ));
    }
    let mut counts = [0; BOARDS];
    announcers.values().for_each(|board| counts[*board] += 1);
    let eligible = || {
        let boards = state.boards().filter(|it| !it.1.witness && !it.1.drained);
        boards.map(|it| counts[it.0.at()])
    };
    let is_even =
        eligible().max()? - eligible().min()? <= 1 && eligible().sum::<usize>() == announcers.len();
    (!is_even).then(|| format!("the boards announce {counts:?} addresses"))
}
