//! Sessions with operators' tools: which tools have proved that they are live, and for how long that counts.
//!
//! A board keeps nothing for a tool that has not answered its challenge. All tools get the same challenge, so a
//! recorded frame that a stranger replays costs one small answer and displaces nobody.

use super::Random;
use super::keys::KeyAge;
use crate::ids::{Incarnation, Micros, Span};
use crate::limits::{HELLO_GAP, OPERATORS};
use crate::wire::replay::accept_sequence;

/// A session ends this long after the board drew the last challenge that the tool answered. A command that somebody
/// holds back on the network can therefore not be delivered later than this after its tool has ended.
const SESSION_TIMEOUT: Span = Span::millis(60_000);
/// A session of this age is challenged again while it still works, so that a busy tool loses no frame.
const RENEW_AFTER: Span = Span::millis(30_000);
/// How long a challenge can be answered.
const CHALLENGE_TIMEOUT: Span = Span::millis(10_000);
/// The most challenges that are sent within one [`HELLO_GAP`].
const CHALLENGE_BURST: u8 = 32;

const _: () = assert!(CHALLENGE_TIMEOUT.0 < RENEW_AFTER.0 && RENEW_AFTER.0 < SESSION_TIMEOUT.0);

/// One run of a tool. Tools choose their numbers at random, so two may have the same one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Tool {
    pub number: u8,
    pub incarnation: Incarnation,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Session {
    tool: Tool,
    key: KeyAge,
    /// The highest sequence number so far, and which of those below it have come.
    highest_sequence: u64,
    window: u64,
    /// When the last challenge that the tool answered was drawn.
    proved_at: Micros,
    used_at: Micros,
}

/// What an authentic frame of a tool is worth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Freshness {
    /// It is new, and belongs to a live session.
    Fresh,
    /// The same, but the session is due for another challenge.
    Renew,
    /// Its sequence number has come before.
    Replayed,
    /// The tool has no session, or an expired one.
    Unproved,
}

/// The sessions of one board.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Operators {
    sessions: [Option<Session>; OPERATORS],
    /// The current challenge, and when it was drawn.
    challenge: Option<(u64, Micros)>,
    /// When the current burst of challenges began, and how many it has had.
    burst: (Micros, u8),
}

impl Operators {
    pub const NONE: Self = Self {
        sessions: [const { None }; OPERATORS],
        challenge: None,
        burst: (Micros(0), 0),
    };

    fn session_mut(&mut self, tool: Tool) -> Option<&mut Session> {
        let mut sessions = self.sessions.iter_mut().flatten();
        sessions.find(|session| session.tool == tool)
    }

    fn current_challenge(&self, now: Micros) -> Option<(u64, Micros)> {
        self.challenge
            .filter(|(_, drawn_at)| now.since(*drawn_at) < CHALLENGE_TIMEOUT)
    }

    /// Judges an authentic frame, and uses its sequence number up.
    pub fn check(&mut self, now: Micros, tool: Tool, sequence: u64) -> Freshness {
        let Some(session) = self.session_mut(tool) else {
            return Freshness::Unproved;
        };
        if !accept_sequence(&mut session.highest_sequence, &mut session.window, sequence) {
            return Freshness::Replayed;
        }
        let age = now.since(session.proved_at);
        if age >= SESSION_TIMEOUT {
            return Freshness::Unproved;
        }
        session.used_at = now;
        match age >= RENEW_AFTER {
            true => Freshness::Renew,
            false => Freshness::Fresh,
        }
    }

    /// The challenge to send to a tool; none if too many were sent just now.
    pub fn challenge(&mut self, now: Micros, random: &mut Random) -> Option<u64> {
        if now.since(self.burst.0) >= HELLO_GAP {
            self.burst = (now, 0);
        }
        if self.burst.1 == CHALLENGE_BURST {
            return None;
        }
        self.burst.1 += 1;
        let current = self.current_challenge(now);
        let (challenge, _) = *self
            .challenge
            .insert(current.unwrap_or_else(|| (random.nonzero(), now)));
        Some(challenge)
    }

    /// Begins or renews a tool's session if `answer` is the current challenge, and returns whether it is. A new
    /// session displaces the one that has been unused for longest.
    pub fn admit(
        &mut self,
        now: Micros,
        tool: Tool,
        key: KeyAge,
        sequence: u64,
        answer: u64,
    ) -> bool {
        let Some((_, proved_at)) = self.current_challenge(now).filter(|it| it.0 == answer) else {
            return false;
        };
        if let Some(session) = self.session_mut(tool) {
            if now.since(session.proved_at) >= SESSION_TIMEOUT {
                // Frames that were held back during the expired session stay void.
                session.window = u64::MAX;
            }
            (session.proved_at, session.used_at) = (proved_at, now);
            return true;
        }
        // The displaced tool may have answered this challenge, too. A replay of that answer must not bring its
        // session back with an empty replay window.
        self.challenge = None;
        let slots = self.sessions.iter_mut();
        if let Some(slot) = slots.min_by_key(|slot| slot.as_ref().map(|it| it.used_at)) {
            *slot = Some(Session {
                tool,
                key,
                highest_sequence: sequence,
                // Its earlier frames may have been accepted in a former session.
                window: u64::MAX,
                proved_at,
                used_at: now,
            });
        }
        true
    }

    /// The key of the tool with this number that spoke last.
    pub fn key_of(&self, number: u8) -> Option<KeyAge> {
        let sessions = self.sessions.iter().flatten();
        let sessions = sessions.filter(|session| session.tool.number == number);
        Some(sessions.max_by_key(|session| session.used_at)?.key)
    }
}
