//! The time of day from an NTP server: a client as simple as RFC 5905, section 14, allows, and the answer of a server
//! for tests.
//!
//! [`Client::poll_request`] makes requests when they are due, [`Client::on_reply`] reads replies; who sends them sees
//! to addresses and ports. A request carries a random number where its time belongs, which the server returns: so
//! nobody who has not seen the request can answer it. A reply is checked as RFC 4330, section 5, says.
//!
//! NTP is not authenticated here. Who can read what a board sends to its server can tell it any time.

use core::time::Duration;

use crate::ids::{Micros, Span};
use crate::service::time::is_time;

/// A server's UDP port.
pub const PORT: u16 = 123;
/// Bytes of a request, and of a reply without extensions.
pub const PACKET: usize = 48;

/// Between the first requests: as long as a reply may take.
pub const FIRST_GAP: Span = MAX_ROUND_TRIP;
/// So many requests are followed by that gap. Each further one that brings no time doubles it, up to [`GAP`].
pub const FIRST_REQUESTS: u8 = 4;
/// The longest wait for a link before the first request. A gigabit link takes about four seconds to come up.
pub(crate) const LINK_WAIT: Span = Span::millis(10_000);
/// Between two requests once a server has answered.
pub const GAP: Span = Span::millis(64_000);
/// The longest gap that a server can ask for.
const MAX_GAP: Span = Span::millis(4_096_000);
/// When a server that has refused is asked again.
const NEVER: Micros = Micros(u64::MAX);
/// A reply that took longer says too little.
const MAX_ROUND_TRIP: Span = Span::millis(1_000);
/// A server that is further than that from true time, by its own account, is not believed: a second, in 16.16 fixed
/// point.
const MAX_ERROR: u32 = 1 << 16;

/// Seconds from 1900, when NTP's time begins, to 1970.
const TO_1970: u64 = 2_208_988_800;
/// 2026 in NTP's first era (RFC 5905, section 6). A smaller number of seconds is of the second era, which begins
/// in 2036.
const YEAR_2026: u64 = TO_1970 + 1_767_225_600;

/// The leap indicator of a server whose own clock is not set.
const UNSYNCHRONISED: u8 = 3;
const VERSION: u8 = 4;
const CLIENT: u8 = 3;
const SERVER: u8 = 4;

/// What became of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Response {
    /// Now it is so many milliseconds since 1970 (UTC).
    Time(u64),
    /// The server wants no more questions, and is asked no more.
    Refused,
    /// It says nothing.
    Nothing,
}

/// One server's client.
#[derive(Clone, Debug)]
pub struct Client {
    /// The request that waits for its reply: its random number, and when it was sent.
    pending: Option<(u64, Micros)>,
    due: Micros,
    /// One more than how many of the [first requests](FIRST_REQUESTS) are left; zero once all had their time, or the
    /// server has spoken.
    first: u8,
    /// The last gap; the next is twice as long.
    gap: Span,
    /// The shortest gap to an answered request's next: longer when the server said that it is asked too often.
    min_gap: Span,
}

impl Client {
    /// One that asks at once.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            pending: None,
            due: Micros(0),
            first: FIRST_REQUESTS + 1,
            gap: FIRST_GAP,
            min_gap: GAP,
        }
    }

    /// There is no link yet: the first request waits for [`link_up`](Self::link_up), at most for `LINK_WAIT`.
    pub fn await_link(&mut self, now: Micros) {
        self.due = now.after(LINK_WAIT);
    }

    /// The link has come up. Requests may have been lost, so the quick ones start over, unless the server has refused
    /// or has asked for fewer.
    pub fn link_up(&mut self, now: Micros) {
        if self.due != NEVER && self.min_gap == GAP {
            (self.due, self.first, self.gap) = (now, FIRST_REQUESTS + 1, FIRST_GAP);
        }
    }

    /// Whether who needs the time should wait for the first answer: that is [`FIRST_REQUESTS`] times [`FIRST_GAP`], and
    /// an eighth, at most, from the first request on.
    #[must_use]
    pub fn is_first_reply_pending(&self) -> bool {
        self.first > 0
    }

    /// When [`Client::poll_request`] has a request; never, once the server has refused.
    #[must_use]
    pub fn deadline(&self) -> Micros {
        self.due
    }

    /// The next request, if it is due. `random` is different each time, and nobody's to guess.
    pub fn poll_request(&mut self, now: Micros, random: u64) -> Option<[u8; PACKET]> {
        if now < self.due {
            return None;
        }
        self.first = self.first.saturating_sub(1);
        if self.first == 0 {
            self.gap = Span(self.gap.0 * 2).min(self.min_gap);
        }
        self.pending = Some((random, now));
        // Up to an eighth more, so that boards that boot together do not ask together for ever.
        let spread = Span(self.gap.0 / 8 * (random & 0xff) / 0x100);
        self.due = now.after(self.gap).after(spread);
        let mut packet = [0; PACKET];
        packet[0] = VERSION << 3 | CLIENT;
        packet[40..].copy_from_slice(&random.to_be_bytes());
        Some(packet)
    }

    /// Reads a reply that came from the server's address and port.
    pub fn on_reply(&mut self, now: Micros, packet: &[u8]) -> Response {
        let Some((stamp, sent)) = self.pending else {
            return Response::Nothing;
        };
        let Some(reply) = Reply::read(packet).filter(|reply| reply.originate == stamp) else {
            return Response::Nothing;
        };
        (self.pending, self.first) = (None, 0);
        match reply.stratum {
            0 => self.on_kiss_code(reply.reference),
            1..16 => match reply.unix_ms(now.since(sent)) {
                Some(unix_ms) => {
                    self.gap = self.min_gap;
                    self.due = self.due.max(sent.after(self.gap));
                    Response::Time(unix_ms)
                }
                None => Response::Nothing,
            },
            _ => Response::Nothing,
        }
    }

    /// What a server says instead of the time (RFC 5905, section 7.4).
    fn on_kiss_code(&mut self, code: [u8; 4]) -> Response {
        match &code {
            b"DENY" | b"RSTR" => {
                self.due = NEVER;
                return Response::Refused;
            }
            b"RATE" => {
                self.min_gap = Span(self.min_gap.0 * 2).min(MAX_GAP);
                self.due = self.due.after(self.min_gap);
                self.gap = self.min_gap;
            }
            _ => {}
        }
        Response::Nothing
    }
}

impl Default for Client {
    fn default() -> Self {
        Self::new()
    }
}

/// A server's packet.
struct Reply {
    leap: u8,
    stratum: u8,
    delay: u32,
    dispersion: u32,
    reference: [u8; 4],
    originate: u64,
    receive: u64,
    transmit: u64,
}

impl Reply {
    /// Reads one; extensions behind it are passed over.
    fn read(packet: &[u8]) -> Option<Self> {
        let packet: &[u8; PACKET] = packet.first_chunk()?;
        let word = |at: usize| [packet[at], packet[at + 1], packet[at + 2], packet[at + 3]];
        let number = |at| u32::from_be_bytes(word(at));
        let stamp = |at| u64::from(number(at)) << 32 | u64::from(number(at + 4));
        let (leap, mode) = (packet[0] >> 6, packet[0] & 7);
        (mode == SERVER).then(|| Self {
            leap,
            stratum: packet[1],
            delay: number(4),
            dispersion: number(8),
            reference: word(12),
            originate: stamp(24),
            receive: stamp(32),
            transmit: stamp(40),
        })
    }

    /// How late it is now, `elapsed` after the request was sent; none if the server does not know it well enough.
    fn unix_ms(&self, elapsed: Span) -> Option<u64> {
        let is_sure = self.delay < MAX_ERROR && self.dispersion < MAX_ERROR;
        if self.leap == UNSYNCHRONISED || self.transmit == 0 || !is_sure {
            return None;
        }
        // How long the server had the request: less than a second, of which 2^32 parts make one.
        let held = self.transmit.wrapping_sub(self.receive);
        if elapsed > MAX_ROUND_TRIP || held >> 32 != 0 {
            return None;
        }
        let way = elapsed.0.checked_sub((held * 1_000_000) >> 32)?;
        // The reply's way is taken for half of both.
        let unix_ms = since_1970_ms(self.transmit) + way / 2_000;
        is_time(unix_ms).then_some(unix_ms)
    }
}

/// A timestamp of NTP's as milliseconds since 1970, from 2026 on.
fn since_1970_ms(stamp: u64) -> u64 {
    let (mut seconds, parts) = (stamp >> 32, stamp & 0xffff_ffff);
    if seconds < YEAR_2026 {
        seconds += 1 << 32;
    }
    (seconds - TO_1970) * 1_000 + ((parts * 1_000) >> 32)
}

/// What a server answers whose clock shows `unix` since 1970; nothing to what is no request.
#[must_use]
pub fn answer(request: &[u8], unix: Duration) -> Option<[u8; PACKET]> {
    let request: &[u8; PACKET] = request.first_chunk()?;
    let (version, mode) = (request[0] >> 3 & 7, request[0] & 7);
    if mode != CLIENT || !(1..=VERSION).contains(&version) {
        return None;
    }
    // Seconds of an era are 32 bits; the fraction is below a second.
    let seconds = (unix.as_secs() + TO_1970) as u32;
    let parts = ((u64::from(unix.subsec_nanos()) << 32) / 1_000_000_000) as u32;
    let stamp = u64::from(seconds) << 32 | u64::from(parts);
    let mut reply = [0; PACKET];
    reply[0] = version << 3 | SERVER;
    // A primary server with a clock of its own that is good to a microsecond (2^-20 s).
    (reply[1], reply[2], reply[3]) = (1, request[2], 0xec);
    reply[12..16].copy_from_slice(b"LOCL");
    reply[16..24].copy_from_slice(&stamp.to_be_bytes());
    reply[24..32].copy_from_slice(&request[40..]);
    reply[32..40].copy_from_slice(&stamp.to_be_bytes());
    reply[40..].copy_from_slice(&stamp.to_be_bytes());
    Some(reply)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::time::END_MS;

    /// 2026-12-21, 02:00:00.5 UTC.
    const NOW: Duration = Duration::from_millis(1_797_818_400_500);
    const SENT: Micros = Micros(7_000_000);
    const CAME: Micros = Micros(7_020_000);

    /// A client with a request on its way, and the server's reply.
    fn asked() -> (Client, [u8; PACKET]) {
        let mut client = Client::new();
        let request = client
            .poll_request(SENT, 0x1234_5678_9abc_de00)
            .expect("it is due");
        let reply = answer(&request, NOW).expect("it is a request");
        (client, reply)
    }

    #[test]
    fn a_reply_tells_the_time_half_a_round_trip_later() {
        let (mut client, reply) = asked();
        let now = NOW.as_millis() as u64 + 10;
        assert!(client.is_first_reply_pending());
        assert_eq!(client.on_reply(CAME, &reply), Response::Time(now));
        assert!(!client.is_first_reply_pending());
        assert_eq!(
            client.on_reply(CAME, &reply),
            Response::Nothing,
            "it counts once"
        );
        assert_eq!(client.deadline(), SENT.after(GAP));
    }

    /// The seconds at which a client asks a server that never answers, from `start` on.
    fn requests(client: &mut Client, start: u64, seconds: u64) -> Vec<u64> {
        let asks = |second: &u64| client.poll_request(Micros(second * 1_000_000), 0).is_some();
        (start..start + seconds).filter(asks).collect()
    }

    #[test]
    fn the_quick_requests_start_over_when_the_link_comes_up() {
        let mut client = Client::new();
        assert_eq!(requests(&mut client, 0, 20), [0, 1, 2, 3, 4, 6, 10, 18]);
        client.link_up(Micros(20_000_000));
        assert_eq!(requests(&mut client, 20, 7), [20, 21, 22, 23, 24, 26]);
    }

    #[test]
    fn the_time_is_awaited_for_a_late_link_but_not_for_ever() {
        let mut late = Client::new();
        late.await_link(Micros(0));
        let mut never = late.clone();
        assert_eq!(requests(&mut late, 0, 6), []);
        late.link_up(Micros(6_000_000));
        assert_eq!(requests(&mut late, 6, 2), [6, 7]);
        assert!(late.is_first_reply_pending());
        assert_eq!(requests(&mut never, 0, 15), [10, 11, 12, 13, 14]);
        assert!(!never.is_first_reply_pending());
    }

    #[test]
    fn a_new_link_does_not_overrule_the_server() {
        for code in [b"DENY", b"RATE"] {
            let (mut client, mut reply) = asked();
            reply[1] = 0;
            reply[12..16].copy_from_slice(code);
            client.on_reply(CAME, &reply);
            let due = client.deadline();
            client.link_up(CAME);
            assert_eq!(client.deadline(), due);
        }
    }

    #[test]
    fn what_the_server_needed_is_not_the_way() {
        let (mut client, mut reply) = asked();
        // Received a 128th of a second before it was sent: 7.8 ms of the 20.
        let received = u64::from_be_bytes(reply[40..].try_into().unwrap()) - (1 << 25);
        reply[32..40].copy_from_slice(&received.to_be_bytes());
        let now = NOW.as_millis() as u64 + 6;
        assert_eq!(client.on_reply(CAME, &reply), Response::Time(now));
    }

    #[test]
    fn the_second_era_comes_behind_the_first() {
        let (mut client, _) = asked();
        for day in ["2036-02-07", "2036-02-08", "2100-12-31"] {
            let seconds = match day {
                "2036-02-07" => 2_085_955_200,
                "2036-02-08" => 2_086_041_600,
                _ => 4_133_894_400,
            };
            client.due = SENT;
            let request = client.poll_request(SENT, seconds).expect("it is due");
            let reply = answer(&request, Duration::from_secs(seconds)).expect("a request");
            let told = client.on_reply(SENT, &reply);
            assert_eq!(told, Response::Time(seconds * 1_000), "{day}");
        }
        client.due = SENT;
        let request = client.poll_request(SENT, 1).expect("it is due");
        let reply = answer(&request, Duration::from_millis(END_MS)).expect("a request");
        assert_eq!(client.on_reply(SENT, &reply), Response::Nothing, "2101");
    }

    #[test]
    fn what_is_no_answer_to_the_request_is_not_believed() {
        let changes: [(usize, u8, &str); 8] = [
            (0, 0xe4, "the server's clock is not set"),
            (0, 0x23, "it is a request"),
            (0, 0x25, "a broadcast"),
            (1, 16, "the stratum is none"),
            (5, 1, "too far from the root"),
            (9, 1, "too unsure"),
            (31, 1, "another request's"),
            (40, 0x80, "it left the server before it had come"),
        ];
        for (at, value, why) in changes {
            let (mut client, mut reply) = asked();
            reply[at] = value;
            assert_eq!(client.on_reply(CAME, &reply), Response::Nothing, "{why}");
        }
        let (mut client, reply) = asked();
        assert_eq!(client.on_reply(CAME, &reply[..47]), Response::Nothing);
        let late = SENT.after(MAX_ROUND_TRIP).after(Span(1));
        assert_eq!(client.on_reply(late, &reply), Response::Nothing);
    }

    #[test]
    fn a_silent_server_is_asked_less_and_less_often() {
        let mut client = Client::new();
        let (mut now, mut gaps) = (Micros(1), std::vec::Vec::new());
        for number in 0..12 {
            assert_eq!(client.is_first_reply_pending(), number <= FIRST_REQUESTS);
            assert!(client.poll_request(now, 0).is_some());
            assert!(
                client.poll_request(now, 0).is_none(),
                "one request at a time"
            );
            gaps.push(client.deadline().since(now).0 / 1_000_000);
            now = client.deadline();
        }
        assert_eq!(gaps, [1, 1, 1, 1, 2, 4, 8, 16, 32, 64, 64, 64]);
        client.poll_request(now, 0xff);
        assert!(client.deadline().since(now) > GAP, "not all at once");
    }

    #[test]
    fn a_server_that_wants_rest_gets_it() {
        let kiss = |client: &mut Client, now, code: &[u8; 4]| {
            let request = client.poll_request(now, 0x100).expect("it is due");
            let mut reply = answer(&request, NOW).expect("it is a request");
            reply[1] = 0;
            reply[12..16].copy_from_slice(code);
            client.on_reply(now, &reply)
        };
        let mut client = Client::new();
        assert_eq!(kiss(&mut client, SENT, b"RATE"), Response::Nothing);
        assert!(client.deadline() >= SENT.after(Span(GAP.0 * 2)));
        let now = client.deadline();
        let request = client.poll_request(now, 0x200).expect("it is due");
        let reply = answer(&request, NOW).expect("it is a request");
        assert!(matches!(client.on_reply(now, &reply), Response::Time(_)));
        assert!(client.deadline() >= now.after(Span(GAP.0 * 2)), "for good");
        let now = client.deadline();
        assert_eq!(kiss(&mut client, now, b"DENY"), Response::Refused);
        assert_eq!(client.poll_request(Micros(u64::MAX - 1), 1), None);
    }

    #[test]
    fn a_server_answers_requests_alone() {
        let request = Client::new().poll_request(SENT, 9).expect("it is due");
        let reply = answer(&request, NOW).expect("it is a request");
        assert_eq!(answer(&reply, NOW), None);
        assert_eq!(answer(&request[1..], NOW), None);
    }
}
