//! The boards' power, clock and network.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddrV4;
use std::rc::Rc;
use std::time::Duration;

use cluster_proto::agent::peers::{Destination, Endpoint};
use cluster_proto::node::FrameKey;
use cluster_proto::package::Package;
use cluster_proto::state::types::Operation;
use kernel::board::rig::cluster::{Cluster, MAX_STEP_US, TOOL};
use kernel::board::rig::hardware::TestBoard;
use kernel::limits::BoardClusterState;
use kernel::net::datagram::{self, BULK_PORT, FrameBuffer};
use kernel::testing::package::board_mac;
use kernel::testing::{FakeDisk, advance_us, tool_program};
use kernel::time::now_micros;
use platform::tree::Loader;
use test_kit::FakeInit;

use crate::containers::Containers;

const FIRST_EPHEMERAL_PORT: u16 = 49_152;
/// The Ethernet, IPv4 and UDP headers of the boards' datagrams.
const HEADER_BYTES: usize = 42;
/// The longest step of the clock while idle time is skipped.
const IDLE_STEP_US: u64 = 25_000;

/// Boards on one Ethernet segment. They stay on the thread that has booted them, and share its clock.
pub struct Boards {
    pub(crate) cluster: Cluster,
    /// What has arrived at the tool's sockets, by port.
    sockets: BTreeMap<u16, VecDeque<(SocketAddrV4, Vec<u8>)>>,
    /// The bytes that the tool has received, by the board's address.
    sent: BTreeMap<u8, usize>,
    /// While this is set, the data that the tool streams is lost.
    pub drops_streams: bool,
    /// While this is set, the tool sends and receives by way of the guest that runs [`crate::TOOL_KERNEL`].
    pub is_tool_in_guest: bool,
    /// How long a datagram takes to reach the tool.
    pub latency: Duration,
    /// The frames that are on their way, each with the time of its arrival.
    in_flight: VecDeque<(Duration, Vec<u8>)>,
    /// How container guests behave.
    pub init: FakeInit,
    /// What a container has yet to write.
    pub page_cache: Option<crate::PageCache>,
    pub(crate) containers: Containers,
}

impl Boards {
    /// Boots a board from each boot package, with these disks.
    #[must_use]
    pub fn boot(packages: Vec<Vec<u8>>, disks: Vec<FakeDisk>) -> Self {
        let disks = std::cell::RefCell::new(disks.into_iter());
        let package = Package::parse(&packages[0]).expect("a boot package");
        let key = FrameKey::new(package.key().expect("a key"), package.cluster().as_str());
        let mut cluster = Cluster::boot(packages, || disks.borrow_mut().next());
        cluster.encrypt_commands(&key);
        Self {
            cluster,
            sockets: BTreeMap::new(),
            sent: BTreeMap::new(),
            drops_streams: false,
            is_tool_in_guest: false,
            latency: Duration::ZERO,
            in_flight: VecDeque::new(),
            init: FakeInit::default(),
            page_cache: None,
            containers: Containers::new(),
        }
    }

    /// Lets time pass before the first board boots.
    pub fn advance_counters(duration: Duration) {
        advance_us(duration.as_micros() as u64);
    }

    /// The virtual time.
    #[must_use]
    pub fn now(&self) -> Duration {
        Duration::from_micros(now_micros().0)
    }

    /// Lets virtual time pass.
    pub fn sleep(&mut self, duration: Duration) {
        self.wait(duration, |_| false);
    }

    /// Lets the clock jump to the boards' next deadline, or stops that. Guests then notice a request much later.
    pub fn skip_idle_time(&mut self, skips: bool) {
        self.cluster.max_step_us = if skips { IDLE_STEP_US } else { MAX_STEP_US };
    }

    /// Runs the boards until `is_reached`, and returns false if `timeout` passes first.
    pub fn wait(&mut self, timeout: Duration, is_reached: impl Fn(&Self) -> bool) -> bool {
        let end = self.now() + timeout;
        while !is_reached(self) {
            if self.now() >= end {
                return false;
            }
            self.step();
        }
        true
    }

    fn step(&mut self) {
        self.cluster.step();
        self.poll_containers();
        self.cluster.to_tool.extend(tool_program::take_received());
        self.cluster.received.clear();
        while let Some(board) = self.cluster.boards.iter().position(|it| it.has_reset()) {
            self.turn_on(board);
        }
        let now = self.now();
        let sent = self.cluster.to_tool.drain(..);
        self.in_flight
            .extend(sent.map(|it| (now + self.latency, it)));
        while let Some((_, frame)) = self.in_flight.pop_front_if(|it| it.0 <= now) {
            let socket = datagram::port_of(&frame).and_then(|it| self.sockets.get_mut(&it));
            if let Some(socket) = socket {
                let word = |at: usize| u16::from_be_bytes([frame[at], frame[at + 1]]);
                let address = [frame[26], frame[27], frame[28], frame[29]];
                let (from, length) = (SocketAddrV4::new(address.into(), word(34)), word(38) - 8);
                *self.sent.entry(address[3]).or_default() += usize::from(length);
                socket.push_back((from, frame[HEADER_BYTES..][..length.into()].to_vec()));
            }
        }
    }

    /// Cuts a board's power. Its disk keeps what was flushed.
    pub fn turn_off(&mut self, board: usize) {
        self.cluster.boards[board].kill();
    }

    /// Boots a board, after cutting its power if it is on.
    pub fn turn_on(&mut self, board: usize) {
        self.cluster.reboot(board);
    }

    /// Boots a board as a loader does that has found `package` in this `partition` of its SD card. `after_flush`
    /// is called after each flush of the card, also during the boot.
    pub fn boot_from_card(
        &mut self,
        board: usize,
        partition: u8,
        package: Vec<u8>,
        after_flush: Rc<dyn Fn()>,
    ) {
        self.turn_off(board);
        let card = self.disk(board).clone();
        card.state().after_flush = Some(after_flush);
        card.state().loader = Some(Loader {
            partition: partition.into(),
            can_try: true,
        });
        self.cluster.boards[board] = TestBoard::boot(board as u8, package.leak(), Some(card));
    }

    /// Whether a board has asked its loader for a restart. It keeps running until the test does that.
    #[must_use]
    pub fn asks_for_restart(&self, board: usize) -> bool {
        self.is_on(board) && self.cluster.boards[board].logged("the upgrade restarts the board") > 0
    }

    /// Gives a board the boot package for its next boot.
    pub fn replace_package(&mut self, board: usize, package: Vec<u8>) {
        self.cluster.replace_package(board, package);
    }

    /// Boots one more board.
    pub fn add(&mut self, package: Vec<u8>, disk: FakeDisk) {
        self.cluster.add(package, disk);
    }

    /// Whether a board is on.
    #[must_use]
    pub fn is_on(&self, board: usize) -> bool {
        self.cluster.boards[board].is_on()
    }

    /// Cuts a board off from the others. The tool still reaches it.
    pub fn isolate(&mut self, board: usize) {
        self.cluster.isolate(board);
    }

    /// Loses every frame for this long, as when the switch restarts.
    pub fn cut_network(&mut self, duration: Duration) {
        let end_us = (self.now() + duration).as_micros();
        self.cluster.drops = Box::new(move |_| u128::from(now_micros().0) < end_us);
    }

    /// Loses every frame to and from one board for this long, as when its cable is replugged.
    pub fn cut_cable(&mut self, board: usize, duration: Duration) {
        let end_us = (self.now() + duration).as_micros();
        self.cluster.drops = Box::new(move |hop| {
            [hop.from, hop.to].contains(&Some(board)) && u128::from(now_micros().0) < end_us
        });
    }

    /// Loses this share of the frames to and from the tool, at random.
    pub fn lose_tool_frames(&mut self, percent: u32) {
        self.cluster.drops = Box::new(move |hop| {
            hop.from.and(hop.to).is_none()
                && u32::from_le_bytes(kernel::random::draw()) % 100 < percent
        });
    }

    /// A board's free page frames, and the datasets in its pool.
    #[must_use]
    pub fn resources(&self, board: usize) -> (usize, usize) {
        let board = &self.cluster.boards[board];
        let frames = board.free_frames();
        let queue = board.parts.pool.lock().expect("a pool");
        (frames, queue.pool().datasets().count())
    }

    /// A board's disk.
    #[must_use]
    pub fn disk(&self, board: usize) -> &FakeDisk {
        self.cluster.boards[board].disk.as_ref().expect("a disk")
    }

    /// Cuts a board's power, and gives it another disk.
    pub fn replace_disk(&mut self, board: usize, disk: FakeDisk) {
        self.turn_off(board);
        self.cluster.boards[board].disk = Some(disk);
    }

    /// Leaves only these USB disks attached to a board.
    pub fn plug(&self, board: usize, disks: &[&FakeDisk]) {
        self.cluster.boards[board].usb.plug(disks);
    }

    /// The board that runs a guest.
    #[must_use]
    pub fn owner(&self, guest: &str) -> Option<usize> {
        self.cluster.owner(guest)
    }

    /// Reads the newest cluster state of any board that is on.
    pub fn state<T>(&self, read: impl FnOnce(&BoardClusterState) -> T) -> T {
        let on = (0..self.cluster.boards.len()).filter(|it| self.is_on(*it));
        let newest = on.max_by_key(|it| self.cluster.state(*it, |state| state.index));
        self.cluster.state(newest.expect("a board is on"), read)
    }

    /// Gives the cluster an order, as another operator would.
    pub fn submit(&mut self, operation: Operation) {
        self.cluster.submit(operation);
    }

    /// The bytes that a board has sent to the tool since this was last asked.
    pub fn take_sent_bytes(&mut self, board: usize) -> usize {
        self.sent.remove(&(board as u8 + 1)).unwrap_or(0)
    }

    /// Opens a socket of the tool, and returns its port.
    pub fn open_socket(&mut self) -> u16 {
        let last = self.sockets.last_key_value();
        let port = last.map_or(FIRST_EPHEMERAL_PORT, |it| it.0 + 1);
        self.sockets.insert(port, VecDeque::new());
        port
    }

    /// Sends a datagram from that port. One for a multicast or broadcast address reaches all boards.
    pub fn send(&mut self, port: u16, to: SocketAddrV4, bytes: &[u8]) {
        if self.drops_streams && to.port() == BULK_PORT {
            return;
        }
        let address = to.ip().octets();
        let destination = match to.ip().is_multicast() || to.ip().is_broadcast() {
            true => Destination::Everyone,
            false => Destination::One(Endpoint {
                address,
                port: to.port(),
                station: board_mac(address[3].saturating_sub(1)),
            }),
        };
        let mut buffer = FrameBuffer::EMPTY;
        // Streams have no UDP checksum, which saves the tests much time.
        let written_from = if to.port() == BULK_PORT {
            BULK_PORT
        } else {
            port
        };
        let local = if self.is_tool_in_guest {
            tool_program::ADDRESS
        } else {
            TOOL
        };
        let frame = datagram::write(destination, written_from, local, &mut buffer, |payload| {
            payload[..bytes.len()].copy_from_slice(bytes);
            bytes.len()
        });
        let mut frame = frame.to_vec();
        frame[34..36].copy_from_slice(&port.to_be_bytes());
        match self.is_tool_in_guest {
            true => tool_program::send(frame),
            false => self.cluster.from_tool.push(frame),
        }
    }

    /// Runs the boards until a datagram arrives at that port, and returns it with its sender; `None` after `timeout`.
    pub fn receive(&mut self, port: u16, timeout: Duration) -> Option<(SocketAddrV4, Vec<u8>)> {
        self.wait(timeout, |it| !it.sockets[&port].is_empty());
        self.sockets.get_mut(&port)?.pop_front()
    }
}
