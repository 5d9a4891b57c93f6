//! Boards with two network cards speak on both, and say by which they hear one another.
//!
//! Each frame goes out on both networks under one number. The one that comes first is taken in; the other one only
//! tells that its network carries, too. Numbers are counted for each network by itself: a frame that was recorded on
//! one and is played on the other says that this one carries, if it comes while its number is new. Then what is sent
//! there and lost goes by both.

use super::Node;
use crate::ids::{BoardId, BoardSet, Micros, Span};
use crate::limits::PATH_SILENCE;
use crate::wire::auth::Authenticator;
use crate::wire::message::{Paths, read_echoes};
use crate::wire::replay::{WINDOW, accept_sequence};

/// One of a board's networks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Path {
    /// The one that it shares with guests.
    Network = 0,
    /// The cluster's own link.
    Link = 1,
}

/// How the cluster's own link is between this board and another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState {
    /// The other board does not say that it hears this one there.
    Silent,
    /// It did so last, but a heartbeat of its own is missing there.
    Doubtful,
    /// It does.
    Sound,
}

/// What came of a peer by one network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct PathHistory {
    highest_sequence: u64,
    window: u64,
    heard_at: Option<Micros>,
}

/// What came of a peer by each.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct PathHistories([PathHistory; 2]);

impl PathHistories {
    /// Of a peer without a session. It is all zeros, as most of a board that has not booted has to be.
    pub const NEW: Self = Self(
        [PathHistory {
            highest_sequence: 0,
            window: 0,
            heard_at: None,
        }; 2],
    );

    /// Of a peer whose session begins behind the frame with that number.
    pub fn starting_after(sequence: u64) -> Self {
        let history = PathHistory {
            highest_sequence: sequence,
            window: u64::MAX,
            heard_at: None,
        };
        Self([history; 2])
    }

    /// An authentic frame of the session has come by `path`, whose newest number is `newest`. Whether it is the first
    /// with its number there, and no old one.
    pub fn on_frame(&mut self, path: Path, (sequence, newest): (u64, u64), now: Micros) -> bool {
        let history = &mut self.0[path as usize];
        let is_first = newest.saturating_sub(sequence) < WINDOW
            && accept_sequence(&mut history.highest_sequence, &mut history.window, sequence);
        if is_first {
            history.heard_at = Some(now);
        }
        is_first
    }

    /// Whether a heartbeat of the peer is missing on the cluster's own link, and it has not had the time to say whether
    /// it hears this board there still.
    pub fn is_link_doubtful(&self, now: Micros, heartbeat: Span) -> bool {
        let heard_at = self.0[Path::Link as usize].heard_at;
        let silence = heard_at.map_or(0, |at| now.since(at).0);
        (heartbeat.0 * 3 / 2..PATH_SILENCE.0 + 3 * heartbeat.0).contains(&silence)
    }

    /// By which the peer is heard of late.
    pub fn paths(&self, now: Micros) -> Paths {
        let is_heard = |history: &PathHistory| {
            let heard_at = history.heard_at;
            heard_at.is_some_and(|at| now.since(at) <= PATH_SILENCE)
        };
        match self.0.each_ref().map(is_heard) {
            [true, true] => Paths::Both,
            [true, false] => Paths::Network,
            [false, true] => Paths::Link,
            [false, false] => Paths::Untold,
        }
    }
}

/// Whom a board hears by the cluster's own link alone, as its echoes say. Where they do not tell it is as it was
/// `before`: nothing has come of late by either network.
pub(super) fn by_link(echoes: &[u8], before: BoardSet) -> BoardSet {
    let heard = read_echoes(echoes).filter(|echo| echo.heard);
    let by_link = heard.filter(|echo| match echo.paths {
        Paths::Link => true,
        Paths::Untold => before.has(echo.board),
        Paths::Both | Paths::Network => false,
    });
    by_link.map(|echo| echo.board).collect()
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// The boards that are cut off from the guests' network, and heard by the cluster's own link; this one may be among
    /// them. None while no board is known to be on the network: then they are all alike.
    #[must_use]
    pub fn cut_off(&self) -> BoardSet {
        let others = self.peers.iter().map(|peer| peer.by_link);
        if others.fold(self.heard_by_link().0, |all, one| all | one.0) == 0 {
            return BoardSet(0);
        }
        let (mut on_network, mut on_link) = (BoardSet(0), BoardSet(0));
        // B is at most 64.
        let boards = || (0..B as u8).map(BoardId);
        for (one, other) in boards().flat_map(|one| boards().map(move |other| (one, other))) {
            let is_known = one == self.board || self.hears(self.board, one);
            if one == other || !is_known || !self.hears(one, other) || !self.hears(other, one) {
                continue;
            }
            let is_by_link = self.by_link(one).has(other) || self.by_link(other).has(one);
            let found = match is_by_link {
                true => &mut on_link,
                false => &mut on_network,
            };
            found.set(one, true);
            found.set(other, true);
        }
        match on_network.is_empty() {
            true => BoardSet(0),
            false => on_link - on_network,
        }
    }

    /// Whom `board` hears by the cluster's own link alone, as far as is known.
    fn by_link(&self, board: BoardId) -> BoardSet {
        match self.peers.get(board.at()) {
            _ if board == self.board => self.heard_by_link(),
            Some(peer) => peer.by_link,
            None => BoardSet(0),
        }
    }

    fn heard_by_link(&self) -> BoardSet {
        let is_by_link = |board: &BoardId| {
            let peer = self.peers.get(board.at());
            peer.is_some_and(|peer| peer.histories.paths(self.now) == Paths::Link)
        };
        self.links.iter().filter(is_by_link).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::HEARTBEAT;

    const NOW: Micros = Micros(1_000_000);

    #[test]
    fn each_network_is_heard_by_itself() {
        let mut histories = PathHistories::starting_after(7);
        assert!(histories.on_frame(Path::Link, (8, 8), NOW));
        assert_eq!(histories.paths(NOW), Paths::Link);
        assert!(histories.on_frame(Path::Network, (8, 8), NOW));
        assert_eq!(histories.paths(NOW), Paths::Both);
        // Two heartbeats are lost on the link, and then no more comes there.
        for beat in 1..=4 {
            let now = NOW.after(Span(beat * HEARTBEAT.0));
            assert_eq!(histories.is_link_doubtful(now, HEARTBEAT), beat > 1);
            histories.on_frame(Path::Network, (8 + beat, 8 + beat), now);
            let expected = if beat <= 3 {
                Paths::Both
            } else {
                Paths::Network
            };
            assert_eq!(histories.paths(now), expected, "heartbeat {beat}");
        }
        let later = Micros(9_000_000);
        assert_eq!(histories.paths(later), Paths::Untold);
        assert!(!histories.is_link_doubtful(later, HEARTBEAT));
    }

    #[test]
    fn what_was_recorded_tells_nothing() {
        let mut histories = PathHistories::starting_after(7);
        assert!(
            !histories.on_frame(Path::Link, (7, 7), NOW),
            "before the session"
        );
        assert!(histories.on_frame(Path::Network, (100, 100), NOW));
        assert!(histories.on_frame(Path::Link, (100, 100), NOW));
        assert!(!histories.on_frame(Path::Link, (100, 100), NOW), "twice");
        assert!(
            !histories.on_frame(Path::Link, (101, 101 + WINDOW), NOW),
            "old"
        );
        assert!(histories.on_frame(Path::Link, (102, 101 + WINDOW), NOW));
    }
}
