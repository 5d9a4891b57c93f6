//! The lab's Ethernet as pure logic: a learning switch, and on each of its links what is wrong there.
//!
//! A link has two directions, seen from the board: `from` it to the switch and `to` it. Each is a [`Pipe`] with its own
//! [`Faults`], dice ([`Seed`]) and counters. A frame goes through the sender's `from`, is switched, and goes through
//! `to` of each receiver. What a sound pipe gets comes out at once, as the very slice that came in; the rest waits here
//! until it is due.
//!
//! Nothing here reads a clock or a socket: [`Switch::input`] and [`Switch::poll`] are told the time, and give frames to
//! a [`Wire`]. What was due in the past is handled as at its own moment, so that a late poll changes no decision.
//!
//! Read [`faults`], then [`pipe`], then this; [`random`] has the dice, [`stations`] who is where, [`filter`] what some
//! networks do not carry, [`tamper`] what only a code tells.

pub mod faults;
mod filter;
pub mod pipe;
pub mod random;
pub mod stations;
mod tamper;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fmt;

use serde::{Deserialize, Serialize};

use faults::{Faults, Rate, Span};
use pipe::{Counters, Pipe, Time, Transit, Verdict};
use random::Seed;
use stations::Stations;

/// The shortest frame: two addresses and a type.
pub const MIN_FRAME: usize = 14;
/// The longest frame, a segment of 64 KiB with its headers included.
pub const MAX_FRAME: usize = 1 << 16;
/// Buffers that are kept for later frames.
const SPARE_BUFFERS: usize = 512;

/// A port's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PortId(pub usize);

/// A direction of a link, seen from the board.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Direction {
    /// What the board sends.
    From,
    /// What the board receives.
    To,
}

impl Direction {
    /// Both.
    pub const BOTH: [Self; 2] = [Self::From, Self::To];

    /// As it is written.
    pub fn name(self) -> &'static str {
        match self {
            Self::From => "from",
            Self::To => "to",
        }
    }
}

/// One of the lab's switches. No frame goes from one to the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Segment {
    /// That of the boards' network, which guests and the lab's clients are on.
    Network,
    /// That of the cluster's own link, which the boards' second NICs are on.
    Link,
}

/// What every link is like without faults. By default it is infinitely fast, and comes up at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    /// The rate of each direction.
    pub rate: Rate,
    /// How long a link takes to come up.
    pub up_time: Span,
}

impl Line {
    /// Whether links take any time to come up.
    pub fn comes_up_slowly(&self) -> bool {
        self.up_time.nanos() != 0
    }
}

/// A station's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Mac(pub [u8; 6]);

impl Mac {
    fn is_group(self) -> bool {
        self.0[0] & 1 == 1
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

/// Where a frame can be looked at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TapPoint {
    /// As a board sent it, before the link's faults.
    Sent,
    /// In the switch, once.
    Switched,
    /// As a board gets it, behind the link's faults.
    Received,
}

/// What takes the frames that come out.
pub trait Wire {
    /// A frame for who is at `port`.
    fn deliver(&mut self, port: PortId, frame: &[u8]);
    /// A frame is at this place of this port's link.
    fn look(&mut self, at: Time, place: TapPoint, port: PortId, frame: &[u8]);
}

/// A frame in flight. The first two fields decide the order, since no two frames have the same `sequence`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Event {
    due: Time,
    /// Tells frames of one moment apart: the first in is the first out.
    sequence: u64,
    port: PortId,
    direction: Direction,
    life: u32,
    frame: Vec<u8>,
}

/// A link with its two directions.
#[derive(Debug)]
struct Link {
    name: String,
    segment: Segment,
    /// In the order of [`Direction::BOTH`].
    pipes: [Pipe; 2],
    /// Frames that were no Ethernet frames.
    malformed: u64,
    /// When it comes up, if it is negotiating.
    up_at: Option<Time>,
}

/// The switches and their links.
#[derive(Debug, Default)]
pub struct Switch {
    seed: Seed,
    line: Line,
    links: Vec<Link>,
    /// Who is behind which port.
    pub stations: Stations,
    events: BinaryHeap<Reverse<Event>>,
    sequence: u64,
    spare: Vec<Vec<u8>>,
}

impl Switch {
    /// A switch without links.
    pub fn new(seed: Seed, line: Line) -> Self {
        Self {
            line,
            seed,
            ..Self::default()
        }
    }

    /// Adds a link to one of the switches. Its dice depend on the seed and this name.
    pub fn add(&mut self, name: &str, segment: Segment) -> PortId {
        let seed = self.seed.of(name);
        self.links.push(Link {
            name: name.into(),
            segment,
            pipes: Direction::BOTH
                .map(|direction| Pipe::new(seed.of(direction.name()), self.line.rate)),
            malformed: 0,
            up_at: None,
        });
        PortId(self.links.len() - 1)
    }

    /// The link of that name.
    pub fn find(&self, name: &str) -> Option<PortId> {
        self.links
            .iter()
            .position(|link| link.name == name)
            .map(PortId)
    }

    /// All links.
    pub fn ports(&self) -> impl Iterator<Item = PortId> + use<> {
        (0..self.links.len()).map(PortId)
    }

    /// To which switch a link leads.
    pub fn segment(&self, port: PortId) -> Segment {
        self.links[port.0].segment
    }

    /// A link's name.
    pub fn name(&self, port: PortId) -> &str {
        &self.links[port.0].name
    }

    /// What is wrong with a direction of a link.
    pub fn faults(&self, port: PortId, direction: Direction) -> Faults {
        self.pipe(port, direction).faults()
    }

    /// Sets what is wrong with a direction of a link; its dice begin again.
    pub fn set_faults(&mut self, port: PortId, direction: Direction, faults: Faults) {
        self.pipe_mut(port, direction).set_faults(faults);
    }

    /// Sets what is wrong with each direction of each link.
    pub fn set_all_faults(&mut self, faults: Faults) {
        for port in self.ports() {
            for direction in Direction::BOTH {
                self.set_faults(port, direction, faults);
            }
        }
    }

    /// What happened on a direction of a link.
    pub fn counters(&self, port: PortId, direction: Direction) -> Counters {
        self.pipe(port, direction).counters
    }

    /// Frames of a link that were no Ethernet frames.
    pub fn malformed(&self, port: PortId) -> u64 {
        self.links[port.0].malformed
    }

    /// The link has lost its board: what was in flight is lost, and its stations are forgotten.
    pub fn unplug(&mut self, port: PortId) {
        for direction in Direction::BOTH {
            self.pipe_mut(port, direction).lose();
        }
        self.stations.forget(port);
    }

    /// Whether both directions of a link are cut, as by a pulled cable.
    pub fn is_cut(&self, port: PortId) -> bool {
        self.links[port.0].pipes.iter().all(|it| it.faults().cut)
    }

    /// The link has got its cable back, or its board has got power: it carries nothing for [`Line::up_time`].
    pub fn negotiate(&mut self, now: Time, port: PortId) {
        let up_at = now.plus(self.line.up_time.nanos());
        self.links[port.0].up_at = self.line.comes_up_slowly().then_some(up_at);
    }

    /// Whether a link is waiting to come up.
    pub fn is_negotiating(&self, port: PortId) -> bool {
        self.links[port.0].up_at.is_some()
    }

    /// Whether a NIC would report its link as up.
    pub fn has_carrier(&self, port: PortId) -> bool {
        !self.is_cut(port) && !self.is_negotiating(port)
    }

    /// When the next link comes up.
    pub fn next_link_up(&self) -> Option<Time> {
        self.links.iter().filter_map(|link| link.up_at).min()
    }

    /// A link whose negotiation has ended since the last call.
    pub fn take_link_up(&mut self, now: Time) -> Option<PortId> {
        let has_ended = |link: &mut Link| link.up_at.take_if(|at| *at <= now).is_some();
        self.links.iter_mut().position(has_ended).map(PortId)
    }

    /// When [`Switch::poll`] is to be called next.
    pub fn next_due(&self) -> Option<Time> {
        self.events.peek().map(|Reverse(event)| event.due)
    }

    /// A frame that who is at `port` has sent.
    pub fn input(&mut self, now: Time, port: PortId, frame: &[u8], wire: &mut impl Wire) {
        self.poll(now, wire);
        if !(MIN_FRAME..=MAX_FRAME).contains(&frame.len()) {
            self.links[port.0].malformed += 1;
            return;
        }
        wire.look(now, TapPoint::Sent, port, frame);
        if self.pass(now, port, Direction::From, frame) {
            self.switch(now, port, frame, wire);
        }
        self.poll(now, wire);
    }

    /// Lets come out what is due.
    pub fn poll(&mut self, now: Time, wire: &mut impl Wire) {
        while self.next_due().is_some_and(|due| due <= now) {
            let Some(Reverse(event)) = self.events.pop() else {
                return;
            };
            let (port, direction) = (event.port, event.direction);
            if self
                .pipe_mut(port, direction)
                .leave(event.frame.len(), event.life)
            {
                match direction {
                    Direction::From => self.switch(event.due, port, &event.frame, wire),
                    Direction::To => Self::deliver(event.due, port, &event.frame, wire),
                }
            }
            if self.spare.len() < SPARE_BUFFERS {
                self.spare.push(event.frame);
            }
        }
    }

    /// Learns who sent the frame, and sends it on.
    fn switch(&mut self, at: Time, port: PortId, frame: &[u8], wire: &mut impl Wire) {
        wire.look(at, TapPoint::Switched, port, frame);
        let (to, from) = addresses(frame);
        self.stations.learn(at, from, port, frame);
        let segment = self.segment(port);
        match self.stations.find(at, to) {
            Some(here) if here == port => {}
            Some(there) if self.segment(there) == segment => self.send(at, there, frame, wire),
            _ => {
                for other in self.ports().filter(|other| *other != port) {
                    if self.segment(other) == segment {
                        self.send(at, other, frame, wire);
                    }
                }
            }
        }
    }

    fn send(&mut self, at: Time, port: PortId, frame: &[u8], wire: &mut impl Wire) {
        if self.pass(at, port, Direction::To, frame) {
            Self::deliver(at, port, frame, wire);
        }
    }

    fn deliver(at: Time, port: PortId, frame: &[u8], wire: &mut impl Wire) {
        wire.look(at, TapPoint::Received, port, frame);
        wire.deliver(port, frame);
    }

    /// Puts a frame into a direction of a link; whether it comes out at once. Otherwise it waits, or is gone.
    fn pass(&mut self, at: Time, port: PortId, direction: Direction, frame: &[u8]) -> bool {
        if self.links[port.0].up_at.is_some_and(|up_at| at < up_at) {
            self.pipe_mut(port, direction).refuse(frame.len());
            return false;
        }
        match self.pipe_mut(port, direction).enter(at, frame) {
            Verdict::Straight => return true,
            Verdict::Dropped => {}
            Verdict::Altered(passage) => {
                for due in [Some(passage.due), passage.again].into_iter().flatten() {
                    self.hold(due, port, direction, frame, &passage);
                }
            }
        }
        false
    }

    fn hold(
        &mut self,
        due: Time,
        port: PortId,
        direction: Direction,
        frame: &[u8],
        passage: &Transit,
    ) {
        let mut copy = self.spare.pop().unwrap_or_default();
        copy.clear();
        copy.extend_from_slice(frame);
        if let Some(bit) = passage.flip {
            copy[bit / 8] ^= 1 << (bit % 8);
        }
        if passage.repaired {
            tamper::repair(&mut copy);
        }
        let pipe = self.pipe_mut(port, direction);
        pipe.hold(frame.len());
        let life = pipe.generation();
        self.sequence += 1;
        self.events.push(Reverse(Event {
            due,
            sequence: self.sequence,
            port,
            direction,
            life,
            frame: copy,
        }));
    }

    fn pipe(&self, port: PortId, direction: Direction) -> &Pipe {
        &self.links[port.0].pipes[direction as usize]
    }

    fn pipe_mut(&mut self, port: PortId, direction: Direction) -> &mut Pipe {
        &mut self.links[port.0].pipes[direction as usize]
    }
}

/// Who a frame is for, and who sent it; it has at least [`MIN_FRAME`] bytes.
fn addresses(frame: &[u8]) -> (Mac, Mac) {
    let mac = |at: usize| Mac(std::array::from_fn(|byte| frame[at + byte]));
    (mac(0), mac(6))
}
