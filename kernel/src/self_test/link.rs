//! Counts and times the frames that a peer echoes. A frame's token is the counter when it was sent.

use cluster_proto::ids::BoardId;
use cluster_proto::service::diagnostics::{CheckState, Timed};

use super::{nanoseconds, running};
use crate::time::{self, AT_ONCE, Ticks};

const FRAMES: u32 = 1_000;
/// Few enough that the peer's inbox keeps room for heartbeats.
const BURST_FRAMES: u32 = 4;
/// Echoes share their sequence numbers with heartbeats. At this pace a heartbeat that they overtake stays within the
/// replay window for 190 ms.
const BURST_INTERVAL_US: u64 = 12_000;
/// The next burst follows an incomplete one after this time. Late echoes still count.
const BURST_TIMEOUT_US: u64 = 100_000;
/// A slow or lossy link gets only the frames that fit into this time.
const SENDING_US: u64 = 4_000_000;
/// A frame is lost if it has not returned this long after the last burst.
const LOSS_TIMEOUT_US: u64 = 2_000_000;

pub struct LinkCheck {
    peer: BoardId,
    started_at: Ticks,
    burst_at: Ticks,
    /// The frames of the last burst that have yet to be sent, and to return.
    unsent: u32,
    awaited: u32,
    sent: u32,
    returned: Timed,
}

impl LinkCheck {
    pub fn new(peer: BoardId) -> Self {
        Self {
            peer,
            started_at: time::now(),
            burst_at: AT_ONCE,
            unsent: 0,
            awaited: 0,
            sent: 0,
            returned: Timed::default(),
        }
    }

    pub fn step(&mut self) -> CheckState {
        let age_us = |at| time::microseconds(time::now().since(at));
        let (sent, returned) = (self.sent, self.returned);
        if sent == 0 || sent < FRAMES && age_us(self.started_at) < SENDING_US {
            let pause_us = match self.awaited {
                0 => BURST_INTERVAL_US,
                _ => BURST_TIMEOUT_US,
            };
            if age_us(self.burst_at) >= pause_us {
                (self.unsent, self.awaited) = (BURST_FRAMES, BURST_FRAMES);
                self.burst_at = time::now();
            }
        } else if returned.amount >= sent.into() || age_us(self.burst_at) >= LOSS_TIMEOUT_US {
            return CheckState::Link { sent, returned };
        }
        running(sent.into(), FRAMES.into())
    }

    pub fn take_request(&mut self) -> Option<(BoardId, u64)> {
        self.unsent = self.unsent.checked_sub(1)?;
        self.sent += 1;
        Some((self.peer, time::now().0))
    }

    pub fn note_echo(&mut self, peer: BoardId, token: u64) {
        let (sent_at, now) = (Ticks(token), time::now());
        if peer == self.peer
            && (self.started_at..=now).contains(&sent_at)
            && self.returned.amount < self.sent.into()
        {
            self.returned.amount += 1;
            self.returned.nanoseconds += nanoseconds(now.since(sent_at));
            let is_of_last_burst = sent_at >= self.burst_at;
            self.awaited = self.awaited.saturating_sub(is_of_last_burst.into());
        }
    }
}
