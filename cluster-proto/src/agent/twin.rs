//! Notices another board with this one's identity, as a copied card gives it.

use core::fmt;

use super::peers::Endpoint;
use crate::ids::{Incarnation, Micros, Span};
use crate::limits::TWIN_FRAMES;
use crate::node::Path;
use crate::service::alerts::{Alert, Kind};

/// A twin counts as gone after this long a silence: more than two heartbeats of the slowest cluster.
const TWIN_TIMEOUT: Span = Span::millis(5_000);
/// Of how many other incarnations the highest sequence number is remembered.
const MAX_INCARNATIONS: usize = 8;

/// The newest time during which there was a twin.
#[derive(Clone, Copy, Debug)]
struct Sighting {
    at: Endpoint,
    first: Micros,
    last: Micros,
}

/// Counts the authentic frames that another incarnation sends under this board's number.
#[derive(Debug)]
pub(super) struct TwinDetector {
    /// Such frames since the last silence, and when the newest came.
    frames: u64,
    heard_at: Micros,
    sighting: Option<Sighting>,
    /// The highest sequence number of each such incarnation, the newest incarnation first.
    highest: [(Incarnation, u64); MAX_INCARNATIONS],
}

impl TwinDetector {
    pub const NEW: Self = Self {
        frames: 0,
        heard_at: Micros(0),
        sighting: None,
        highest: [(Incarnation(0), 0); MAX_INCARNATIONS],
    };

    /// Whether a frame is later than all others of its incarnation. The first one of an incarnation proves nothing.
    fn advances(&mut self, (incarnation, sequence): (Incarnation, u64)) -> bool {
        let Some(known) = self.highest.iter_mut().find(|it| it.0 == incarnation) else {
            self.highest.rotate_right(1);
            self.highest[0] = (incarnation, sequence);
            return false;
        };
        let is_later = sequence > known.1;
        known.1 = known.1.max(sequence);
        is_later
    }

    /// Such a frame came. A few may be stragglers of this board's former incarnation, and a replayed one counts
    /// only once.
    pub fn on_frame(
        &mut self,
        now: Micros,
        path: Path,
        from: Endpoint,
        origin: (Incarnation, u64),
    ) {
        if !self.advances(origin) {
            // Of a frame that comes by both networks, the link's copy may be the first.
            if path == Path::Network
                && self.highest.contains(&origin)
                && let Some(known) = self.current(now)
            {
                self.sighting = Some(Sighting { at: from, ..known });
            }
            return;
        }
        if now.since(self.heard_at) >= TWIN_TIMEOUT {
            self.frames = 0;
        }
        (self.frames, self.heard_at) = (self.frames + 1, now);
        if self.frames <= TWIN_FRAMES {
            return;
        }
        let known = self.current(now);
        self.sighting = Some(Sighting {
            // A twin on two networks has an address on each, and is named by one.
            at: known
                .filter(|_| path == Path::Link)
                .map_or(from, |it| it.at),
            first: known.map_or(now, |it| it.first),
            last: now,
        });
    }

    fn current(&self, now: Micros) -> Option<Sighting> {
        self.sighting.filter(|it| now.since(it.last) < TWIN_TIMEOUT)
    }

    /// Where the twin is, while there is one.
    pub fn twin(&self, now: Micros) -> Option<Endpoint> {
        self.current(now).map(|it| it.at)
    }

    /// The alert about the newest twin, also if that is gone.
    pub fn alert(&self, now: Micros) -> Option<Alert> {
        let Sighting { at, first, last } = self.sighting?;
        let mut alert = Alert::new(
            Kind::CopiedCard,
            first,
            format_args!(
                "two boards have this identity, as with a copied card (the other is at {}): \
                 switch one off, and give it a card of its own with `hearth flash`",
                Address(at)
            ),
        );
        alert.cleared_at = self.current(now).is_none().then_some(last);
        Some(alert)
    }
}

/// Shows an Ethernet address, since twins have the same IP address; a witness only knows the latter.
struct Address(Endpoint);

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.station == [0; 6] {
            return core::net::Ipv4Addr::from(self.0.address).fmt(f);
        }
        let [first, rest @ ..] = self.0.station;
        write!(f, "{first:02x}")?;
        rest.iter().try_for_each(|byte| write!(f, ":{byte:02x}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THERE: Endpoint = Endpoint {
        address: [10, 7, 0, 1],
        port: 7_266,
        station: [2, 0, 0, 0, 0, 0x1f],
    };

    /// Hears 15 frames in that second.
    fn hear(detector: &mut TwinDetector, second: u64) -> Micros {
        let now = Micros(second * 1_000_000);
        for frame in 0..15 {
            detector.on_frame(
                now,
                Path::Network,
                THERE,
                (Incarnation(7), 15 * second + frame),
            );
        }
        now
    }

    #[test]
    fn replayed_frames_are_no_twin() {
        let mut detector = TwinDetector::NEW;
        for _ in 0..100 {
            let now = hear(&mut detector, 1);
            detector.on_frame(now, Path::Network, THERE, (Incarnation(8), 1));
            assert_eq!(detector.alert(now), None);
        }
    }

    #[test]
    fn stragglers_do_not_add_up_to_a_twin() {
        let mut detector = TwinDetector::NEW;
        for second in [10, 20, 30] {
            let now = hear(&mut detector, second);
            assert_eq!(detector.alert(now), None);
        }
    }

    #[test]
    fn a_twin_is_reported_until_it_falls_silent() {
        let mut detector = TwinDetector::NEW;
        let [_, first, last] = [1, 2, 3].map(|second| hear(&mut detector, second));
        let alert = detector.alert(last).unwrap();
        assert!(alert.is_failure && alert.text.contains("at 02:00:00:00:00:1f)"));
        assert_eq!((alert.raised_at, alert.cleared_at), (first, None));
        let later = last.after(TWIN_TIMEOUT);
        assert_eq!(detector.alert(later).unwrap().cleared_at, Some(last));
        assert_eq!(detector.twin(later), None);
        let [_, again] = [20, 21].map(|second| hear(&mut detector, second));
        assert_eq!(detector.alert(again).unwrap().raised_at, again);
    }
}
