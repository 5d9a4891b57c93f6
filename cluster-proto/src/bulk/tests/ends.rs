//! A [`Sender`] and a [`Receiver`] in virtual time, on a wire that loses, duplicates and reorders frames.

use std::collections::BTreeMap;

use super::*;
use crate::bulk::credit::Credit;

const STEP: Span = Span(250);
const TIMEOUT: Span = Span::millis(3_000);

/// A sink that takes as many chunks as the test has granted.
#[derive(Default)]
struct Metered {
    bytes: Vec<u8>,
    capacity: Option<u32>,
}

impl Sink for Metered {
    type Error = ();

    fn capacity(&self) -> Option<u32> {
        self.capacity
    }

    fn write(&mut self, chunk: &[u8]) -> Result<(), ()> {
        self.capacity = self
            .capacity
            .map(|it| it.checked_sub(1).expect("the sink is not full"));
        self.bytes.extend(chunk);
        Ok(())
    }
}

struct Pair {
    now: Micros,
    /// The sender's key and the receiver's, which differ between the start of a lap and its first frame's arrival.
    key: StreamKey,
    receiver_key: StreamKey,
    sender: Sender<Vec<Chunk>>,
    receiver: Receiver<Vec<Chunk>>,
    data: Vec<u8>,
    consumed: usize,
    sink: Metered,
    wire: Wire,
    random: Random,
    /// Frames by their time of arrival and a serial number.
    in_flight: BTreeMap<(u64, u64), Vec<u8>>,
    serial: u64,
    /// How many of the next credits are lost. A sender of an earlier release in effect loses all.
    credits_to_lose: u32,
    credits: u32,
    fragments: u32,
}

impl Pair {
    fn new(wire: Wire, capacity: Option<u32>, seed: u64) -> Self {
        let mut random = Random(seed);
        Self {
            now: Micros(0),
            key: StreamKey::local(NAME),
            receiver_key: StreamKey::local(NAME),
            sender: Sender::new(ring(MAX_RING), Micros(0)),
            receiver: Receiver::new(ring(MAX_RING), Micros(0)),
            data: (0..200 * CHUNK).map(|_| random.draw(256) as u8).collect(),
            consumed: 0,
            sink: Metered {
                capacity,
                ..Metered::default()
            },
            wire,
            random,
            in_flight: BTreeMap::new(),
            serial: 0,
            credits_to_lose: 0,
            credits: 0,
            fragments: 0,
        }
    }

    fn step(&mut self) {
        self.now = self.now.after(STEP);
        let now = self.now;
        while let Some(entry) = self
            .in_flight
            .first_entry()
            .filter(|it| it.key().0 <= now.0)
        {
            // Each end also gets its own frames, and has to ignore them.
            let frame = entry.remove();
            if let Some(body) = self.key.read(&frame) {
                self.sender.on_frame(now, &body);
            }
            if let Some((_, Some(number))) = peek(&frame)
                && self.receiver.opens_lap(number)
                && (self.receiver_key).begin_lap_if(|key| key.read(&frame).is_some())
            {
                self.receiver.begin_lap();
            }
            if let Some(body) = self.receiver_key.read(&frame) {
                self.receiver.on_frame(now, &body, &mut self.sink).unwrap();
            }
        }
        self.receiver.deliver(&mut self.sink).unwrap();
        let mut send = |key: &StreamKey, body: &Body<'_>| {
            self.fragments += u32::from(matches!(body, Body::Part { .. }));
            if let Body::Word(_) = body {
                self.credits += 1;
                if self.credits_to_lose > 0 {
                    self.credits_to_lose -= 1;
                    return;
                }
            }
            let draw = self.random.draw(256) as u8;
            let copies = draw
                .checked_sub(self.wire.lost)
                .map_or(0, |it| 1 + u8::from(it < self.wire.twice));
            for _ in 0..copies {
                self.serial += 1;
                let at = now.0 + self.wire.delay + self.random.draw(self.wire.jitter);
                self.in_flight.insert((at, self.serial), encode(key, body));
            }
        };
        let mut reply = |body: &Body<'_>| send(&self.receiver_key, body);
        self.receiver.poll(now, &mut reply);
        let mut transport = |body: &Body<'_>| send(&self.key, body);
        let Ok(sent) = self
            .sender
            .poll(now, &mut &self.data[self.consumed..], &mut transport);
        self.consumed += sent.bytes;
        assert!(sent.chunks <= BATCH);
        assert!(
            sent.chunks > 0 || self.sender.deadline() > now,
            "a driver would spin"
        );
    }

    fn run(&mut self, span: Span) {
        (0..span.0 / STEP.0).for_each(|_| self.step());
    }

    /// Runs to the end, while a limited sink gains capacity in random bursts.
    fn complete(&mut self) {
        while self.consumed < self.data.len() || !self.sender.is_all_acked() {
            if self.random.draw(40) == 0 {
                self.sink.capacity = self
                    .sink
                    .capacity
                    .map(|it| it + self.random.draw(12) as u32);
            }
            self.step();
            assert!(!self.sender.is_silent(self.now, TIMEOUT) && self.now < Micros(60_000_000));
        }
        assert!(self.sink.bytes == self.data);
    }
}

fn encode(key: &StreamKey, body: &Body<'_>) -> Vec<u8> {
    let mut frame = [0; MAX_FRAME];
    let length = key.write(body, &mut frame);
    frame[..length].to_vec()
}

#[test]
fn bytes_arrive_once_and_in_order_despite_loss_reordering_and_a_slow_sink() {
    for seed in 0..48 {
        let mut random = Random(seed);
        let wire = Wire {
            lost: random.draw(64) as u8,
            twice: random.draw(64) as u8,
            jitter: random.draw(10_000),
            ..CLEAN
        };
        let capacity = [None, Some(0), Some(5)][seed as usize % 3];
        std::println!("seed {seed}");
        Pair::new(wire, capacity, seed).complete();
    }
}

#[test]
fn a_sink_without_a_limit_sends_only_the_frames_of_earlier_releases() {
    let mut pair = Pair::new(CLEAN, None, 1);
    pair.complete();
    assert_eq!((pair.credits, pair.sender.stats().retransmissions), (0, 0));
}

#[test]
fn a_full_sink_holds_the_sender_back_without_retransmissions_or_a_timeout() {
    let mut pair = Pair::new(CLEAN, Some(5), 1);
    pair.run(Span(2 * TIMEOUT.0));
    assert_eq!(pair.consumed, 5 * CHUNK);
    assert!(
        !pair.sender.is_silent(pair.now, TIMEOUT) && !pair.receiver.is_silent(pair.now, TIMEOUT)
    );
    pair.complete();
    assert_eq!(pair.sender.stats().retransmissions, 0);
}

#[test]
fn chunks_beyond_a_withdrawn_credit_wait_unacknowledged_and_do_not_distort_the_path_estimate() {
    let mut pair = Pair::new(CLEAN, Some(100), 1);
    pair.run(Span::millis(1));
    pair.sink.capacity = Some(0);
    pair.run(Span(2 * TIMEOUT.0));
    assert!(pair.consumed > pair.sink.bytes.len() && !pair.sender.is_all_acked());
    pair.complete();
    let stats = pair.sender.stats();
    assert_eq!((stats.retransmissions, pair.fragments), (0, 0));
    assert!(stats.round_trip < Span::millis(1), "{stats:?}");
}

#[test]
fn a_lost_credit_is_requested_again() {
    let mut pair = Pair::new(CLEAN, Some(5), 1);
    pair.run(Span::millis(5));
    (pair.sink.capacity, pair.credits_to_lose) = (Some(3), 1);
    pair.run(Span::millis(5));
    assert_eq!(pair.sink.bytes.len(), 5 * CHUNK);
    pair.run(Span::millis(20));
    assert_eq!(pair.sink.bytes.len(), 8 * CHUNK);
}

#[test]
fn a_stale_credit_is_ignored() {
    let mut pair = Pair::new(CLEAN, Some(5), 1);
    pair.run(Span::millis(5));
    let stale = Credit {
        sequence: 1,
        limit: 100,
    };
    pair.sender
        .on_frame(pair.now, &Body::Word(&stale.to_bytes()));
    pair.step();
    assert_eq!(pair.consumed, 5 * CHUNK);
}

#[test]
fn a_sender_that_knows_no_credits_loses_nothing_at_a_slow_sink() {
    let mut pair = Pair::new(CLEAN, Some(1), 1);
    pair.credits_to_lose = u32::MAX;
    pair.complete();
}

#[test]
fn a_restarted_receiver_delivers_nothing_and_the_sender_times_out() {
    let mut pair = Pair::new(CLEAN, None, 1);
    pair.run(Span::millis(1));
    (pair.receiver, pair.sink) = (Receiver::new(ring(MAX_RING), pair.now), Metered::default());
    pair.run(Span(2 * TIMEOUT.0));
    assert!(pair.sink.bytes.is_empty() && pair.sender.is_silent(pair.now, TIMEOUT));
}

#[test]
fn a_blocked_sender_notices_a_dead_receiver() {
    let mut pair = Pair::new(CLEAN, Some(5), 1);
    pair.run(Span::millis(5));
    pair.wire.delay = 10 * TIMEOUT.0;
    pair.run(TIMEOUT);
    assert!(pair.sender.is_silent(pair.now, TIMEOUT));
}

#[test]
fn a_lost_final_status_is_requested_again() {
    let mut pair = Pair::new(CLEAN, None, 1);
    pair.complete();
    pair.sender.finish();
    pair.receiver.set_status(ReceiverStatus::Whole);
    assert!(pair.receiver.poll(pair.now, &mut |_: &Body<'_>| {}));
    pair.run(Span::millis(25));
    assert_eq!(pair.sender.status(), ReceiverStatus::Whole);
}

#[test]
fn a_rejected_chunk_is_not_acknowledged_and_ends_the_stream() {
    let mut pair = Pair::new(CLEAN, None, 1);
    let chunk = Body::Chunk {
        number: 0,
        bytes: b"bad",
    };
    assert_eq!(
        pair.receiver
            .on_frame(pair.now, &chunk, &mut |_: &[u8]| Err(7)),
        Err(7)
    );
    pair.run(Span::millis(5));
    assert_eq!(
        pair.sender.status(),
        ReceiverStatus::Refused(Refusal::Record)
    );
    assert!(pair.sink.bytes.is_empty() && !pair.sender.is_accepted());
}

#[test]
fn a_full_transmit_queue_is_tried_again_soon() {
    struct Full;
    impl Transport for Full {
        fn capacity(&mut self) -> usize {
            0
        }
        fn send(&mut self, _: &Body<'_>) {
            panic!("the queue is full");
        }
    }
    let mut sender = Sender::new(ring(1), Micros(0));
    assert_eq!(
        sender.poll(Micros(0), &mut &b"data"[..], &mut Full),
        Ok(Sent::default())
    );
    assert_eq!(sender.deadline(), Micros(250));
}

#[test]
fn a_credit_matches_its_golden_vector() {
    let credit = Credit {
        sequence: 2,
        limit: 0x0304,
    };
    let frame = encode(&stream(9, 5, NAME), &Body::Word(&credit.to_bytes()));
    let hex: std::string::String = frame.iter().map(|it| std::format!("{it:02x}")).collect();
    let golden = concat!(
        "030307000500000003000000000000000000000000010000000000000d000000",
        "fe020000000000000004030000",
        "7a798f2e691f27fb9f0dba3b48a9ad4a",
    );
    assert_eq!(hex, golden);
    assert_eq!(Credit::from_bytes(&frame[32..45]), Some(credit));
    assert_eq!(Credit::from_bytes(&frame[32..44]), None);
    assert_eq!(Credit::from_bytes(&frame[32..46]), None);
}

#[test]
fn a_stream_that_works_during_an_outage_keeps_its_round_trip_estimate() {
    let (mut now, round_trip) = (Micros(60_000_000), Span::millis(60));
    let mut window = SendWindow::new([Chunk::EMPTY; 4], now);
    for next in 1..20 {
        window.push(now, b"data");
        now = now.after(round_trip);
        window.discount_outage(now, round_trip);
        let ack = Ack {
            next,
            beyond: 0,
            verdict: ReceiverStatus::Going,
        };
        window.on_ack(now, &ack);
    }
    assert_eq!(window.report().0.0 / 1_000, 60);
}

#[test]
fn a_stream_goes_on_in_laps_and_rejects_the_frames_of_earlier_ones() {
    for capacity in [None, Some(5)] {
        let wire = Wire {
            lost: 20,
            twice: 20,
            jitter: 3_000,
            ..CLEAN
        };
        let mut pair = Pair::new(wire, capacity, 1);
        let first_key = || stream(1, 1, NAME);
        (pair.key, pair.receiver_key) = (first_key(), first_key());
        let part = pair.data.clone();
        for _ in 0..6 {
            pair.complete();
            pair.sender.begin_lap_if_due(&mut pair.key, MIN_LAP_CHUNKS);
            pair.data.extend(&part);
        }
        pair.complete();
        let request = |key: &StreamKey| encode(key, &Body::Word(&[0; 16]));
        assert!(pair.receiver_key.read(&request(&pair.key)).is_some());
        assert!(pair.receiver_key.read(&request(&first_key())).is_none());
    }
}
