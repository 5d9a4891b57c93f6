//! Both ends, with a wire between them that does its worst.

mod ends;

use std::collections::BinaryHeap;
use std::vec::Vec;

use core::cmp::Reverse;

use proptest::prelude::*;

use super::digest::Digest;
use super::frame::{Body, MAX_FRAME, StreamId, StreamKey, StreamSecret, peek};
use super::*;
use crate::ids::{Epoch, Era, GuestId, MigrationId};
use crate::wire::auth::digest_words;

const NAME: StreamId = StreamId {
    guest: GuestId(7),
    epoch: Epoch(3),
    id: MigrationId(1 << 40),
};

/// Once its turn has come, a chunk is here.
const CONTENT: fn(u32) -> [u8; 4] = u32::to_le_bytes;

fn ring(length: usize) -> Vec<Chunk> {
    std::vec![Chunk::EMPTY; length]
}

/// What a wire does, in each direction.
#[derive(Clone, Copy, Debug)]
struct Wire {
    /// Of 256 datagrams so many are lost, and so many come twice.
    lost: u8,
    twice: u8,
    /// Microseconds that each takes, and what may come on top.
    delay: u64,
    jitter: u64,
    /// Microseconds for which a datagram keeps the wire to itself.
    each: u64,
}

const ERA: Era = Era {
    generation: 1,
    nonce: 1,
};

/// The key of a move, in a cluster whose key has this byte 32 times.
fn stream(byte: u8, cluster: u32, name: StreamId) -> StreamKey {
    StreamSecret::new(&[byte; 32], cluster).stream(ERA, name)
}

/// A small generator, so that a run is its seed.
struct Random(u64);

impl Random {
    fn draw(&mut self, below: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.0 >> 33) % below.max(1)
    }
}

/// What came out, when the last of it did, the longest stay on the wire, and how many chunks went twice.
struct Outcome {
    took: u64,
    longest: u64,
    repeats: u64,
}

/// On its way: when it comes, in which order of those, whether to the receiver, since when, and what it is.
type Datagram = (u64, u64, bool, u64, Vec<u8>);

/// Sends `count` chunks; all must come, in order, once each.
fn run(count: u32, wire: Wire, length: usize, seed: u64) -> Outcome {
    let key = stream(9, 5, NAME);
    let (mut out, mut into) = (
        SendWindow::new(ring(length), Micros(0)),
        ReceiveWindow::new(ring(length)),
    );
    let mut random = Random(seed);
    let mut flying: BinaryHeap<Reverse<Datagram>> = BinaryHeap::new();
    let (mut now, mut order, mut free, mut longest) = (0, 0, [0_u64; 2], 0);
    let (mut sent, mut came) = (0, 0);
    let mut buffer = [0; MAX_FRAME];
    loop {
        let mut leaving: Vec<(bool, Vec<u8>)> = Vec::new();
        while sent < count && out.can_send() {
            let bytes = CONTENT(sent);
            let number = out.push(Micros(now), &bytes);
            assert_eq!(number, sent);
            let n = key.write(
                &Body::Chunk {
                    number,
                    bytes: &bytes,
                },
                &mut buffer,
            );
            leaving.push((true, buffer[..n].to_vec()));
            sent += 1;
        }
        while let Some(number) = out.next_lost(Micros(now)) {
            for body in out.frames(number) {
                let n = key.write(&body, &mut buffer);
                leaving.push((true, buffer[..n].to_vec()));
            }
        }
        if sent == count && out.is_all_acked() {
            assert_eq!(came, count);
            let repeats = out.report().1;
            return Outcome {
                took: now,
                longest,
                repeats,
            };
        }
        if let Some(Reverse((at, ..))) = flying.peek()
            && *at <= now
        {
            let Some(Reverse((_, _, to_receiver, since, frame))) = flying.pop() else {
                unreachable!()
            };
            longest = longest.max(now - since);
            match key.read(&frame).expect("ours") {
                Body::Chunk { number, bytes } => {
                    assert!(to_receiver);
                    let taken = into.receive_chunk(number, bytes, |bytes| {
                        assert_eq!(bytes, CONTENT(came));
                        came += 1;
                        Ok::<_, ()>(())
                    });
                    assert_eq!(taken, Ok(()));
                    let ack = into.ack(ReceiverStatus::Going);
                    let n = key.write(&Body::Seen(ack), &mut buffer);
                    leaving.push((false, buffer[..n].to_vec()));
                }
                Body::Part { .. } => panic!("nothing is long"),
                Body::Seen(ack) => out.on_ack(Micros(now), &ack),
                Body::Word(_) => unreachable!("nothing else is said"),
            }
        } else if leaving.is_empty() {
            let next = flying.peek().map_or(u64::MAX, |Reverse((at, ..))| *at);
            now = next.min(out.deadline().0).max(now + 1);
            assert!(now < 600_000_000, "it goes on for ever: {sent} of {count}");
        }
        for (to_receiver, frame) in leaving {
            let free = &mut free[usize::from(to_receiver)];
            *free = (*free).max(now) + if to_receiver { wire.each } else { 0 };
            let copies = match random.draw(256) as u8 {
                draw if draw < wire.lost => 0,
                draw if draw < wire.lost.saturating_add(wire.twice) => 2,
                _ => 1,
            };
            for _ in 0..copies {
                order += 1;
                let at = *free + wire.delay + random.draw(wire.jitter + 1);
                flying.push(Reverse((at, order, to_receiver, now, frame.clone())));
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn everything_comes_in_order_whatever_the_wire_does(
        lost in 0..100_u8, twice in 0..60_u8, delay in 0..50_000_u64, jitter in 0..30_000_u64,
        each in 0..500_u64, length in 1..=MAX_RING, seed: u64,
    ) {
        run(300, Wire { lost, twice, delay, jitter, each }, length, seed);
    }

    #[test]
    fn a_frame_that_was_touched_is_nobodys(place in 0..68_usize, bit in 0..8_u8) {
        let key = stream(9, 5, NAME);
        let mut buffer = [0; MAX_FRAME];
        let length = key.write(&Body::Chunk { number: 77, bytes: &[3; 20] }, &mut buffer);
        prop_assert_eq!(length, 68);
        buffer[place] ^= 1 << bit;
        prop_assert_eq!(key.read(&buffer[..length]), None);
    }

    #[test]
    fn a_digest_is_a_sum_of_products_wherever_its_bytes_lie(bytes in proptest::collection::vec(any::<u8>(), 8..=8 + CHUNK)) {
        let word = |bytes: &[u8], at: usize| {
            let byte = |of: usize| u64::from(*bytes.get(8 * at + of).unwrap_or(&0));
            (0..8).fold(0, |word, of| word | byte(of) << (8 * of))
        };
        let secret = |at: usize| u128::from(digest_words(&[9; 32], (at / 4) as u16)[at % 4]);
        let factor = |bytes: &[u8], at: usize| (u128::from(word(bytes, at)) + secret(at)) & u128::from(u64::MAX);
        let digest = Digest::new(&[9; 32]);
        for bytes in (0..8).map(|from| &bytes[from..bytes.len() - 8 + from]) {
            let pairs = 0..bytes.len().div_ceil(16);
            let sum = pairs.fold(0, |sum: u128, pair| {
                sum.wrapping_add(factor(bytes, 2 * pair) * factor(bytes, 2 * pair + 1))
            });
            prop_assert_eq!(digest.of(bytes), sum);
        }
    }

    #[test]
    fn what_a_stranger_sends_is_nothing(bytes in proptest::collection::vec(any::<u8>(), 0..MAX_FRAME)) {
        let key = stream(9, 5, NAME);
        prop_assert_eq!(key.read(&bytes), None);
    }

    #[test]
    fn what_a_receiver_cannot_know_changes_nothing(next: u32, beyond: u128) {
        let mut out = SendWindow::new(ring(32), Micros(0));
        out.push(Micros(0), b"one");
        out.on_ack(Micros(1), &Ack { next, beyond, verdict: ReceiverStatus::Going });
        prop_assert_eq!(out.is_all_acked(), next == 1);
        prop_assert!(out.can_send() == (next <= 1));
    }
}

#[test]
fn a_frame_says_whose_it_is() {
    let key = stream(9, 5, NAME);
    let mut buffer = [0; MAX_FRAME];
    let ack = Ack {
        next: 9,
        beyond: 1 << 100 | 5,
        verdict: ReceiverStatus::Whole,
    };
    let length = key.write(&Body::Seen(ack), &mut buffer);
    assert_eq!(peek(&buffer[..length]), Some((NAME, None)));
    assert_eq!(key.read(&buffer[..length]), Some(Body::Seen(ack)));
    let first = Body::Chunk {
        number: 0,
        bytes: &[1; CHUNK],
    };
    let length = key.write(&first, &mut buffer);
    assert_eq!(length, MAX_FRAME);
    assert_eq!(peek(&buffer), Some((NAME, Some(0))));
    assert_eq!(key.read(&buffer), Some(first));
    // Of another move, cluster, key or era.
    let id = MigrationId(NAME.id.0 + 1);
    for other in [
        stream(9, 5, StreamId { id, ..NAME }),
        stream(9, 6, NAME),
        stream(8, 5, NAME),
        StreamSecret::new(&[9; 32], 5).stream(Era { nonce: 2, ..ERA }, NAME),
    ] {
        assert_eq!(other.read(&buffer), None);
    }
}

#[test]
fn what_stays_within_a_board_has_no_tag_and_is_no_frame_elsewhere() {
    let mut buffer = [0; MAX_FRAME];
    let within = StreamKey::local(NAME);
    let chunk = Body::Chunk {
        number: 7,
        bytes: &[1; CHUNK],
    };
    within.write(&chunk, &mut buffer);
    assert_eq!(within.read(&buffer), Some(chunk));
    assert!(buffer.ends_with(&[0; 16]));
    let id = MigrationId(NAME.id.0 + 1);
    assert_eq!(
        StreamKey::local(StreamId { id, ..NAME }).read(&buffer),
        None
    );
    let between = stream(9, 0, NAME);
    assert_eq!(between.read(&buffer), None);
    between.write(&chunk, &mut buffer);
    assert_eq!(within.read(&buffer), None);
}

const CLEAN: Wire = Wire {
    lost: 0,
    twice: 0,
    delay: 200,
    jitter: 0,
    each: 12,
};

#[test]
fn a_clean_wire_carries_each_chunk_once_and_is_full() {
    let outcome = run(10_000, CLEAN, MAX_RING, 1);
    assert_eq!(outcome.repeats, 0);
    // A chunk takes 12 us of a gigabit.
    assert!(outcome.took < 10_000 * 12 * 5 / 4, "{} us", outcome.took);
}

#[test]
fn a_slow_wire_is_not_filled_with_what_waits() {
    // Ten megabits: a full ring would keep it for 150 ms.
    let slow = Wire {
        each: 1_200,
        ..CLEAN
    };
    let outcome = run(5_000, slow, MAX_RING, 1);
    assert!(
        outcome.longest < 60_000,
        "a datagram waited {} us",
        outcome.longest
    );
    assert!(outcome.took < 5_000 * 1_200 * 5 / 4, "{} us", outcome.took);
}

#[test]
fn nobody_is_flooded_before_he_answers() {
    let mut out = SendWindow::new(ring(MAX_RING), Micros(0));
    assert!(out.can_send());
    out.push(Micros(0), b"anybody?");
    assert!(!out.can_send());
    let mut asked = 0;
    let mut now = Micros(0);
    while now < Micros(3_000_000) {
        now = out.deadline();
        assert_eq!(out.next_lost(now), Some(0));
        asked += 1;
    }
    assert!((4..20).contains(&asked), "{asked} times in three seconds");
}

/// A way that carries only short packets, and tells nobody.
#[derive(Clone, Copy, Debug)]
struct Tunnel {
    /// How long a datagram takes, microseconds. What the receiver says is there at once.
    delay: u64,
    /// Bytes of a packet, at most, up to a moment, and from then on.
    mtu: [usize; 2],
    changes: u64,
    /// Whether the receiver knows parts of chunks.
    knows_parts: bool,
    /// Of 256 datagrams so many are lost.
    lost: u8,
}

/// What came, until when, and how many bytes of datagrams went there.
struct Carried {
    took: u64,
    sent: usize,
    /// It was given up.
    is_silent: bool,
}

/// Sends a record of so many bytes in sections of 9,000; all must come as it is.
fn carry(total: usize, tunnel: Tunnel, seed: u64) -> Carried {
    const SECTION: usize = 9_000;
    let mut random = Random(seed);
    let record: Vec<u8> = (0..total).map(|_| random.draw(256) as u8).collect();
    let key = stream(9, 5, NAME);
    let ring = || ring(MAX_RING);
    let (mut out, mut into) = (
        SendWindow::new(ring(), Micros(0)),
        ReceiveWindow::new(ring()),
    );
    let (mut came, mut at, mut now, mut told, mut sent) = (Vec::new(), 0, 0, 0, 0);
    let mut buffer = [0; MAX_FRAME];
    let mut flying: std::collections::VecDeque<(u64, Vec<u8>)> = Default::default();
    while came.len() < total || !out.is_all_acked() {
        let silent = now - out.last_heard().0.min(now) > 3_000_000;
        assert!(
            now < 100_000_000,
            "it goes on for ever: {} of {total}",
            came.len()
        );
        if silent {
            return Carried {
                took: now,
                sent,
                is_silent: true,
            };
        }
        let mut numbers: Vec<u32> = Vec::new();
        while at < total && out.can_send() {
            let section_end = total.min(at - at % SECTION + SECTION);
            // The first chunk is short, as a record's is.
            let length = if at == 0 { 100 } else { out.chunk_length() };
            let end = section_end.min(at + length);
            numbers.push(out.push(Micros(now), &record[at..end]));
            at = end;
        }
        while let Some(number) = out.next_lost(Micros(now)) {
            numbers.push(number);
        }
        for number in numbers {
            for body in out.frames(number) {
                let length = key.write(&body, &mut buffer);
                sent += length + 28;
                let mtu = tunnel.mtu[usize::from(now >= tunnel.changes)];
                if length + 28 <= mtu && random.draw(256) as u8 >= tunnel.lost {
                    flying.push_back((now + tunnel.delay, buffer[..length].to_vec()));
                }
            }
        }
        let mut says = now - told >= 200_000;
        while flying.front().is_some_and(|(due, _)| *due <= now)
            && let Some((_, frame)) = flying.pop_front()
        {
            let body = key.read(&frame).expect("ours");
            if tunnel.knows_parts || matches!(body, Body::Chunk { .. }) {
                let taken = into.receive(&body, |bytes| {
                    came.extend_from_slice(bytes);
                    Ok::<_, ()>(())
                });
                assert_eq!(taken, Ok(()));
                says = true;
            }
        }
        if says {
            told = now;
            if random.draw(256) as u8 >= tunnel.lost {
                out.on_ack(Micros(now), &into.ack(ReceiverStatus::Going));
            }
        }
        now += 50;
    }
    assert!(came == record, "another record came");
    Carried {
        took: now,
        sent,
        is_silent: false,
    }
}

const ETHERNET: Tunnel = Tunnel {
    delay: 200,
    mtu: [1_500; 2],
    changes: 0,
    knows_parts: true,
    lost: 0,
};

#[test]
fn what_the_way_carries_is_found_out() {
    let total = 2_000_000;
    let ethernet = carry(total, ETHERNET, 1);
    let full = total.div_ceil(CHUNK) * 1_500;
    assert!(
        ethernet.sent < full * 103 / 100,
        "{} of {full}",
        ethernet.sent
    );
    for (mtu, within) in [
        (1_450, 40_000),
        (1_400, 40_000),
        (1_280, 80_000),
        (576, 120_000),
    ] {
        let tunnel = Tunnel {
            mtu: [mtu; 2],
            ..ETHERNET
        };
        let it = carry(total, tunnel, 1);
        assert!(!it.is_silent, "{tunnel:?}");
        // What is more than with chunks of the right length from the beginning.
        let search = it.took.saturating_sub(ethernet.took * 3_000 / mtu as u64);
        assert!(search < within, "{tunnel:?}: {search} us");
    }
}

/// The receiver says from time to time that it is there, and not only when something has come.
#[test]
fn what_comes_late_comes_once() {
    for delay in [1_000, 10_000, 80_000, 150_000, 400_000, 1_000_000] {
        for mtu in [1_500, 1_400] {
            let tunnel = Tunnel {
                delay,
                mtu: [mtu; 2],
                ..ETHERNET
            };
            let it = carry(100_000, tunnel, 1);
            assert!(!it.is_silent, "{tunnel:?}");
        }
    }
}

#[test]
fn a_slow_way_is_not_filled_with_what_is_on_it_already() {
    let bytes = |delay| carry(100_000, Tunnel { delay, ..ETHERNET }, 1).sent;
    for delay in [50_000, 100_000, 150_000] {
        assert!(bytes(delay) < bytes(200) * 5 / 4, "{delay} us");
    }
}

#[test]
fn a_way_that_becomes_narrow_is_noticed() {
    for (mtu, changes) in [(1_400, 5_000), (1_280, 1_000), (576, 3_333)] {
        let tunnel = Tunnel {
            mtu: [1_500, mtu],
            changes,
            ..ETHERNET
        };
        let it = carry(3_000_000, tunnel, 1);
        assert!(
            !it.is_silent && it.took < 1_500_000,
            "{tunnel:?}: {} us",
            it.took
        );
        // A receiver that knows no parts is given up, and not sent to for ever.
        let old = carry(
            3_000_000,
            Tunnel {
                knows_parts: false,
                ..tunnel
            },
            1,
        );
        assert!(old.is_silent, "{tunnel:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_record_comes_whole_through_whatever_tunnel(
        mtu in [576_usize..1_501, 576..1_501], changes in 0..60_000_u64, lost in 0..80_u8, seed: u64,
    ) {
        let it = carry(400_000, Tunnel { mtu, changes, lost, ..ETHERNET }, seed);
        prop_assert!(!it.is_silent);
    }
}

#[test]
fn a_loss_is_no_answer_that_the_other_end_is_not_ready() {
    let says = |next| Ack {
        next,
        beyond: 0,
        verdict: ReceiverStatus::Going,
    };
    let later = |ms: u64| Micros(ms * 1_000);
    let mut out = SendWindow::new(ring(4), Micros(0));
    out.push(later(1), b"first");
    assert!(!out.has_lost(later(2)) && out.has_lost(later(100)));
    out.on_ack(later(101), &says(0));
    assert!(!out.has_lost(later(200)));
    assert_eq!(out.next_lost(later(200)), Some(0), "it goes again");
    out.on_ack(later(201), &says(1));
    out.push(later(202), b"second");
    assert!(!out.has_lost(later(203)) && out.has_lost(later(400)));
}
