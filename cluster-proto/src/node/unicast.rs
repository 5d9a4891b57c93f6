//! Heartbeats on networks that carry no multicast, found out without a setting.
//!
//! A heartbeat goes to the group. A peer that the group does not reach gets a copy of its own, by unicast. Two things
//! tell who that is: own stamps that do not come back, which is noticed before the peer suspects anybody, and what the
//! peer says in its echo: that it hears this board by unicast alone.

use super::{Node, Sink};
use crate::ids::{BoardId, Micros, Span};
use crate::limits::{GROUP_SILENCE, UNICAST_GAP, UNICAST_SPAN};
use crate::wire::auth::Authenticator;
use crate::wire::message::{Echo, Message, Status};

/// Whether the group joins this board and a peer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Unicast {
    /// When a frame of the peer last came by the group.
    pub multicast_at: Micros,
    /// When the peer last returned a newer stamp of this board.
    returned_at: Micros,
    /// Whether it hears this board by unicast alone, as it says.
    unicast_only: bool,
    /// Until when it gets copies.
    until: Micros,
    /// When it got the last one.
    sent_at: Micros,
}

impl Unicast {
    pub const NEW: Self = Self {
        multicast_at: Micros(0),
        returned_at: Micros(0),
        unicast_only: false,
        until: Micros(0),
        sent_at: Micros(0),
    };

    /// The peer's echo of this board has come; `newer`: with a newer stamp than before.
    pub fn on_echo(&mut self, echo: &Echo, newer: bool, now: Micros) {
        self.unicast_only = echo.unicast;
        if newer {
            self.returned_at = now;
        }
    }

    /// Whether the group has not brought anything of the peer for so long that it will not.
    pub fn is_unicast_only(&self, now: Micros) -> bool {
        now.since(self.multicast_at) > GROUP_SILENCE
    }

    /// Whether the peer is to get a copy of the heartbeat that goes out now. `echoed` is the newest own stamp that it
    /// has returned, `heard` when it was heard last, or this board's boot.
    fn needs_copy(&mut self, now: Micros, heartbeat: Span, echoed: Micros, heard: Micros) -> bool {
        // What arrives comes back within two heartbeats and the way there and back. Where that way is long, stamps come
        // back late, but one with each heartbeat.
        let late = now.since(echoed).0 > heartbeat.0 * 5 / 2;
        if self.unicast_only || late && now.since(self.returned_at).0 > heartbeat.0 * 3 / 2 {
            self.until = now.after(UNICAST_SPAN);
        }
        // Who is silent is most likely off.
        let silent = now.since(heard) > UNICAST_SPAN;
        let takes = now < self.until && !(silent && now < self.sent_at.after(UNICAST_GAP));
        if takes {
            self.sent_at = now;
        }
        takes
    }
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Sends the heartbeat that went to the group to those whom the group does not reach, too.
    pub(super) fn send_unicast_heartbeats(
        &mut self,
        status: &Status,
        echoes: &[u8],
        out: &mut dyn Sink,
    ) {
        let (now, booted, heartbeat) = (self.now, self.booted_at, self.heartbeat);
        for at in 0..B {
            // B is at most 64.
            let board = BoardId(at as u8);
            // Two that were removed, each by what the other knows, find each other by their packages.
            let is_named =
                self.configured_boards.has(board) || self.cluster_state.board(board).is_some();
            let known = is_named || self.has_session(board);
            if !known || board == self.board {
                continue;
            }
            let peer = &mut self.peers[at];
            let heard = peer.detector.last().unwrap_or(booted);
            if peer.unicast.needs_copy(now, heartbeat, peer.echoed, heard) {
                self.counters.copies += 1;
                self.send_board(board, &Message::Heartbeat(status.clone(), echoes), out);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Incarnation;
    use crate::limits::HEARTBEAT;

    /// A peer, and what this board knows of it.
    struct Peer {
        unicast: Unicast,
        echoed: Micros,
        heard: Micros,
    }

    impl Peer {
        fn new() -> Self {
            Self {
                unicast: Unicast::NEW,
                echoed: Micros(0),
                heard: Micros(0),
            }
        }

        /// At which of the heartbeats `from..to` it gets a copy. `echo` says at each which heartbeat's stamp it has
        /// just returned, if it speaks, and whether it hears by unicast alone.
        fn copies(
            &mut self,
            (from, to): (u64, u64),
            echo: impl Fn(u64) -> Option<(u64, bool)>,
        ) -> Vec<u64> {
            let takes = |n: &u64| {
                let now = Micros(n * HEARTBEAT.0);
                if let Some((stamp, unicast)) = echo(*n) {
                    let echo = Echo {
                        board: BoardId(1),
                        heard: true,
                        promised: false,
                        unicast,
                        paths: crate::wire::message::Paths::Untold,
                        incarnation: Incarnation(1),
                        stamp: Micros(stamp * HEARTBEAT.0),
                    };
                    let newer = echo.stamp > self.echoed;
                    self.unicast.on_echo(&echo, newer, now);
                    (self.echoed, self.heard) = (self.echoed.max(echo.stamp), now);
                }
                self.unicast
                    .needs_copy(now, HEARTBEAT, self.echoed, self.heard)
            };
            (from..to).filter(takes).collect()
        }
    }

    #[test]
    fn who_is_reached_by_the_group_gets_none() {
        // Also where a stamp takes a second to come back.
        for way in [1, 2, 20] {
            let mut peer = Peer::new();
            peer.copies((100, 130), |n| Some((n - way, false)));
            let more = peer.copies((130, 1_000), |n| Some((n - way, false)));
            assert!(more.is_empty(), "{more:?} with a way of {way}");
        }
    }

    #[test]
    fn who_says_that_it_needs_them_gets_all() {
        let all = Peer::new().copies((100, 200), |n| Some((n - 1, true)));
        assert_eq!(all.len(), 100);
    }

    #[test]
    fn a_group_that_ends_is_noticed_before_anybody_is_suspected() {
        let mut peer = Peer::new();
        peer.copies((100, 200), |n| Some((n - 1, false)));
        // Heartbeat 199 is the last that arrives. The peer is heard on, or is not.
        for speaks in [true, false] {
            let mut peer = Peer {
                unicast: peer.unicast.clone(),
                ..peer
            };
            let copies = peer.copies((200, 240), |n| speaks.then_some((199.min(n - 1), false)));
            assert!(copies[0] <= 202 && copies.len() > 15, "{copies:?}");
        }
    }

    #[test]
    fn who_is_off_costs_little() {
        let lost = Peer::new().copies((1_000, 2_000), |_| None).len() as u64;
        let gaps = 1_000 * HEARTBEAT.0 / UNICAST_GAP.0;
        assert!(lost.abs_diff(gaps) <= 1, "{lost}");
    }
}
