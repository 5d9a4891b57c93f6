//! What the console and the LED show of the board's membership.

use cluster_proto::ids::{BoardId, Span};
use cluster_proto::wire::message::Role;
use smoltcp::wire::EthernetAddress;

use super::host::MemberHost;
use crate::led::ClusterRole;
use crate::limits::BoardAgent;
use crate::time::now_micros;
use crate::{alert, info, warn};

/// The values whose changes are logged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct LoggedStatus {
    leader: Option<BoardId>,
    term: u64,
    is_leader: bool,
    has_lease: bool,
    /// How often guests were frozen because the lease had run out.
    freezes: u64,
    /// How often the journal was discarded as outdated.
    journals_dropped: u64,
    /// The MAC address of another board that was booted with this board's package.
    twin: Option<[u8; 6]>,
}

impl LoggedStatus {
    pub const NONE: Self = Self {
        leader: None,
        term: 0,
        is_leader: false,
        has_lease: false,
        freezes: 0,
        journals_dropped: 0,
        twin: None,
    };

    pub fn update(&mut self, agent: &BoardAgent, host: &impl MemberHost) {
        let node = agent.node();
        let current = Self {
            leader: node.leader(),
            term: node.term().0,
            is_leader: node.role() == Role::Leader && node.leads(),
            has_lease: node.lease().holds(now_micros()),
            freezes: node.counters().freezes,
            journals_dropped: node.counters().journals_dropped,
            twin: agent.twin().map(|twin| twin.station),
        };
        if current != *self {
            host.led()
                .set_role(match (current.has_lease, current.is_leader) {
                    (false, _) => ClusterRole::Outside,
                    (true, false) => ClusterRole::Member,
                    (true, true) => ClusterRole::Leader,
                });
            current.log_changes(self, agent, host.net().mac());
            *self = current;
        }
    }

    #[cold]
    fn log_changes(&self, before: &Self, agent: &BoardAgent, own: [u8; 6]) {
        let node = agent.node();
        if (self.leader, self.is_leader) != (before.leader, before.is_leader) {
            match self.leader {
                Some(_) if self.is_leader => info!("cluster: this board leads, term {}", self.term),
                Some(leader) if leader != node.board() => {
                    info!("cluster: board {leader} leads, term {}", self.term);
                }
                _ => info!("cluster: nobody leads"),
            }
        }
        if let Some(twin) = self.twin.filter(|_| self.twin != before.twin) {
            let [own, twin] = [own, twin].map(EthernetAddress);
            warn!(
                "cluster: two boards have the package of board {}: this one, {own}, and {twin}; \
                 give one of them a package of its own",
                node.board().0
            );
        }
        if self.journals_dropped != before.journals_dropped {
            if node.counters().contradictions > 0 {
                alert!(
                    LostHistory,
                    "cluster: an old disk split the cluster into two histories, and this board has discarded its own; \
                     check guests and volumes for lost changes, then restart this board"
                );
            } else {
                alert!(
                    OldJournal,
                    "cluster: this board's journal lacked what it had acknowledged, so it joins as a newcomer; \
                     unless its disk was put back from a copy, the disk loses writes: replace it"
                );
            }
        }
        // A lease may have ended and begun again within one turn.
        let lapsed = before.has_lease && (!self.has_lease || self.freezes != before.freezes);
        if lapsed {
            info!("cluster: this board has no lease");
        }
        if self.has_lease && (lapsed || !before.has_lease) {
            info!("cluster: this board has a lease");
        }
    }
}

/// Logs the agent's part of the console's status report.
pub(super) fn log_counters(agent: &BoardAgent, worst_delay: Span, instructions: u64) {
    let node = agent.node();
    let counters = node.counters();
    info!(
        "status: cluster: term {}, leader {:?}, {} frames accepted, {} forged, {} of strangers, lease lost {} times",
        node.term(),
        node.leader().map(|board| board.0),
        counters.accepted,
        counters.forged,
        counters.stranger + counters.noise,
        counters.freezes,
    );
    if counters.copies != 0 {
        info!(
            "status: cluster: {} heartbeats were sent to one board, since multicast did not reach it",
            counters.copies
        );
    }
    if counters.twice != 0 {
        info!(
            "status: cluster: {} frames came by the second of its networks, too",
            counters.twice
        );
    }
    info!(
        "status: cluster: since it was asked last it has come to its heartbeats at most {} us late",
        worst_delay.0
    );
    match instructions {
        0 => info!("status: cluster: what it takes of core 0 is not counted"),
        spent => info!(
            "status: cluster: has taken {spent} instructions of core 0 by {} us",
            now_micros().0
        ),
    }
}
