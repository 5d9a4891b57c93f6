//! What a frame of an established TCP connection costs EL2, with services and without, and what connections take.
//!
//! Full frames come in bursts. The guest answers either the last one of each burst or all of them; the two counts give
//! the cost of a frame in and of a frame out.

use std::net::Ipv4Addr;
use std::ops::Range;

use super::packets::{FULL_PAYLOAD, Kind, Segment, Target, mac_of};
use super::rig::{BACKEND, BYSTANDER, GUEST_PORT, Rig, Route, Side};
use crate::io;
use crate::io_linux::median;
use crate::measure::Measured;
use crate::measure::add_details;

/// Frames that reach a board together while they are counted. Linux splits a longer write than 32 KiB to a socket.
const BURST: u32 = 20;
/// The same while connections are opened or checked. An announcer drops what exceeds half of its NIC's 128 slots.
const SETUP_BURST: usize = 48;
/// A cost is the median of so many samples of so many bursts.
const SAMPLES: usize = 5;
const BURSTS: u32 = 32;
/// A prime, by which consecutive frames are spread over all connections.
const STRIDE: u32 = 7_919;
/// Connections to the service that the other board announces.
const FEW: Range<u32> = 0..1_000;
const MANY: Range<u32> = 0..100_000;
/// Further connections have clients of their own, or they would clash at the guest's port.
const DIRECT: Range<u32> = 200_000..201_000;
const COLOCATED: Range<u32> = 300_000..301_000;
/// A port that is in no service.
const OTHER_PORT: u16 = 22;

/// What this benchmark counts for an image that has no code for services (commit e597c7d5).
const BEFORE_SERVICES: Unrelated = Unrelated {
    received: 1415.0,
    sent: 1265.0,
    local: 1951.0,
};

/// Instructions for one frame.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Cost {
    /// From the wire to the guest, with its share of the burst's interrupts.
    received: f64,
    /// From the guest to the wire.
    sent: f64,
    /// On the other board.
    forwarded: f64,
}

impl Cost {
    /// From what a burst costs each board with one answer, and with all.
    fn of_bursts(one_answer: [f64; 2], all_answers: [f64; 2]) -> Self {
        let [guests, announcer] = one_answer;
        let frames = f64::from(BURST);
        let sent = (all_answers[Side::Guests as usize] - guests) / (frames - 1.0);
        Self {
            received: (guests - sent) / frames,
            sent,
            forwarded: announcer / frames,
        }
    }

    fn details(self) -> [(&'static str, f64); 3] {
        [
            ("received", self.received),
            ("sent", self.sent),
            ("forwarded", self.forwarded),
        ]
    }
}

/// Instructions for one frame that is for no service.
#[derive(Clone, Copy)]
struct Unrelated {
    received: f64,
    sent: f64,
    /// To the other guest.
    local: f64,
}

impl Unrelated {
    fn count(rig: &mut Rig, guest: Ipv4Addr, neighbour: Ipv4Addr) -> Self {
        let mut route = direct(guest, OTHER_PORT);
        let Cost { received, sent, .. } = frame_cost(rig, route, FEW);
        route.target.address = neighbour;
        let [routed, _] = burst_cost(rig, route, FEW, Kind::Swallowed);
        let local = (routed - sent) / f64::from(BURST) - received;
        Self {
            received,
            sent,
            local,
        }
    }

    fn details(self) -> [(&'static str, f64); 3] {
        [
            ("received", self.received),
            ("sent", self.sent),
            ("local", self.local),
        ]
    }

    fn growth(self) -> f64 {
        worst_ratio(&self.details(), &BEFORE_SERVICES.details())
    }
}

/// Counts everything once.
///
/// # Panics
/// If a board does not do what it should.
pub fn all() -> Measured {
    let mut measured = Measured::from(io::frames());
    let mut rig = Rig::without_services();
    rig.calibrate();
    let plain = Unrelated::count(&mut rig, BACKEND, BYSTANDER);
    add_details(&mut measured, "without_services", &plain.details());
    let used_before = rig.used_bytes();
    drop(rig);

    let rig = &mut Rig::with_services();
    // The first board to join has both addresses for a moment.
    rig.await_service(Side::Guests);
    let [remote, colocated] = [Side::Announcer, Side::Guests].map(|it| rig.await_service(it));
    rig.calibrate();
    let bystander = Unrelated::count(rig, BYSTANDER, BACKEND);
    add_details(&mut measured, "bystander", &bystander.details());
    let other_port = Unrelated::count(rig, BACKEND, BYSTANDER);
    add_details(&mut measured, "other_port", &other_port.details());

    let mut open_and_count = |key, route: Route, new: Range<u32>, all| {
        open(rig, route, new);
        let cost = frame_cost(rig, route, all);
        let details = cost.details();
        let shown = if route.entry == Side::Announcer {
            &details[..]
        } else {
            &details[..2]
        };
        add_details(&mut measured, key, shown);
        cost
    };
    let few = open_and_count("with_1000", remote, FEW, FEW);
    open_and_count("direct", direct(BACKEND, GUEST_PORT), DIRECT, DIRECT);
    open_and_count("colocated", colocated, COLOCATED, COLOCATED);
    let many = open_and_count("with_100000", remote, FEW.end..MANY.end, MANY);
    // Only a connection that the board still has is answered from the service's address.
    send_to_each(rig, remote, MANY, Kind::Echoed);
    let used = rig.used_bytes().concat();
    let taken = used
        .iter()
        .zip(used_before.concat())
        .map(|(now, before)| now - before);

    measured.values.extend([
        (
            "service_backend_instructions",
            few.received.max(many.received) - plain.received,
        ),
        (
            "service_answer_instructions",
            few.sent.max(many.sent) - plain.sent,
        ),
        (
            "service_forward_instructions",
            few.forwarded.max(many.forwarded),
        ),
        ("no_service_ratio", plain.growth()),
        ("bystander_ratio", bystander.growth()),
        ("other_port_ratio", other_port.growth()),
        ("service_connections", MANY.len() as f64),
        ("service_memory_bytes", taken.fold(f64::NAN, f64::max)),
        (
            "service_scaling_ratio",
            worst_ratio(&many.details(), &few.details()),
        ),
    ]);
    measured
}

fn direct(address: Ipv4Addr, port: u16) -> Route {
    let mac = mac_of(address);
    Route {
        entry: Side::Guests,
        target: Target { mac, address, port },
    }
}

fn open(rig: &mut Rig, route: Route, connections: Range<u32>) {
    // A few at a time, since half-open connections expire.
    for first in connections.clone().step_by(SETUP_BURST) {
        let end = connections.end.min(first + SETUP_BURST as u32);
        send_to_each(rig, route, first..end, Kind::Syn);
        send_to_each(rig, route, first..end, Kind::Swallowed);
    }
}

/// Sends an empty segment on each connection.
fn send_to_each(rig: &mut Rig, route: Route, connections: Range<u32>, kind: Kind) {
    for some in Vec::from_iter(connections).chunks(SETUP_BURST) {
        rig.exchange(route, &burst(some.iter().copied(), kind, 0));
    }
}

/// A segment for each connection. The last one is always answered, which tells that the burst has arrived.
fn burst(connections: impl Iterator<Item = u32>, kind: Kind, payload: usize) -> Vec<Segment> {
    let mut burst: Vec<_> = connections
        .map(|connection| Segment {
            connection,
            kind,
            payload,
        })
        .collect();
    if let Some(last) = burst.last_mut().filter(|_| kind == Kind::Swallowed) {
        last.kind = Kind::Echoed;
    }
    burst
}

fn frame_cost(rig: &mut Rig, route: Route, connections: Range<u32>) -> Cost {
    let one_answer = burst_cost(rig, route, connections.clone(), Kind::Swallowed);
    Cost::of_bursts(
        one_answer,
        burst_cost(rig, route, connections, Kind::Echoed),
    )
}

/// Instructions for a burst, by [`Side`].
fn burst_cost(rig: &mut Rig, route: Route, connections: Range<u32>, kind: Kind) -> [f64; 2] {
    let mut order = (0..).map(|n| connections.start + n * STRIDE % connections.len() as u32);
    let mut send = |rig: &mut Rig| {
        for _ in 0..BURSTS {
            rig.await_idle();
            rig.exchange(
                route,
                &burst(order.by_ref().take(BURST as usize), kind, FULL_PAYLOAD),
            );
        }
    };
    let samples = [(); SAMPLES].map(|()| rig.count(&mut send));
    [0, 1].map(|at| median(&samples.map(|it| it[at])) / f64::from(BURSTS))
}

fn worst_ratio(costs: &[(&str, f64)], references: &[(&str, f64)]) -> f64 {
    let ratios = costs
        .iter()
        .zip(references)
        .map(|(cost, reference)| cost.1 / reference.1);
    ratios.fold(f64::NAN, f64::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_kinds_of_burst_tell_the_directions_apart() {
        let frames = f64::from(BURST);
        let burst = |answers: f64| [frames * 1_200.0 + answers * 900.0, frames * 700.0];
        let expected = Cost {
            received: 1_200.0,
            sent: 900.0,
            forwarded: 700.0,
        };
        assert_eq!(Cost::of_bursts(burst(1.0), burst(frames)), expected);
    }
}
