//! Runs boards on a thread of their own, and gives each a loopback address.
//!
//! Their clock follows this machine's, but never jumps: on a busy machine they are slow, and no lease lapses.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use kernel::net::datagram::{BULK_PORT, PORT};
use kernel::testing::package::board_address;

use crate::Boards;

const STACK_BYTES: usize = 128 << 20;
const MAX_DATAGRAM_BYTES: usize = 2_048;
const TICK: Duration = Duration::from_millis(1);

type Action = Box<dyn FnOnce(&mut Boards) + Send>;
/// A socket on loopback, and the address of a board that it stands for.
type Port = (UdpSocket, SocketAddrV4);

/// Boards that other processes can reach.
pub struct UdpBoards {
    addresses: Vec<SocketAddr>,
    actions: Option<Sender<Action>>,
    thread: Option<JoinHandle<()>>,
}

impl UdpBoards {
    /// Starts the `count` boards that `boot` returns.
    pub fn start(count: u8, boot: impl FnOnce() -> Boards + Send + 'static) -> Self {
        let (mut ports, mut addresses) = (Vec::new(), Vec::new());
        for board in 0..count {
            // The port for streams is fixed, so each board needs an address of its own.
            let mut hosts = (1..=u8::MAX).map(|last| Ipv4Addr::new(127, 45, 0, last));
            let bound = hosts.find_map(|it| Some((it, UdpSocket::bind((it, BULK_PORT)).ok()?)));
            let (host, bulk) = bound.expect("a free loopback address");
            let control = UdpSocket::bind((host, 0)).expect("a free port");
            addresses.push(control.local_addr().expect("it is bound"));
            for (socket, port) in [(control, PORT), (bulk, BULK_PORT)] {
                socket.set_nonblocking(true).expect("a socket");
                ports.push((socket, SocketAddrV4::new(board_address(board).into(), port)));
            }
        }
        let (actions, received) = mpsc::channel();
        let thread = thread::Builder::new().stack_size(STACK_BYTES);
        let thread = thread.spawn(move || serve(&mut boot(), &ports, &received));
        Self {
            addresses,
            actions: Some(actions),
            thread: Some(thread.expect("a thread")),
        }
    }

    /// Where the boards take requests.
    #[must_use]
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Calls `action` on the boards' thread. They hear nothing from outside meanwhile.
    #[track_caller]
    pub fn with<T: Send + 'static>(
        &self,
        action: impl FnOnce(&mut Boards) -> T + Send + 'static,
    ) -> T {
        let (answer, result) = mpsc::channel();
        let action: Action = Box::new(move |boards| drop(answer.send(action(boards))));
        let sent = self.actions.as_ref().map(|it| it.send(action).is_ok());
        assert_eq!(sent, Some(true), "the boards' thread has panicked");
        result.recv().expect("the action does not panic")
    }
}

impl Drop for UdpBoards {
    fn drop(&mut self) {
        self.actions = None;
        let has_ended_well = self.thread.take().is_none_or(|it| it.join().is_ok());
        assert!(
            has_ended_well || thread::panicking(),
            "the boards' thread has panicked"
        );
    }
}

/// Passes datagrams both ways, until nobody can send an action any more.
fn serve(boards: &mut Boards, ports: &[Port], actions: &Receiver<Action>) {
    let (mut tools, mut buffer) = (BTreeMap::new(), [0; MAX_DATAGRAM_BYTES]);
    loop {
        let started = Instant::now();
        for (outer, inner) in ports {
            while let Ok((length, tool)) = outer.recv_from(&mut buffer) {
                let port = *tools.entry(tool).or_insert_with(|| boards.open_socket());
                boards.send(port, *inner, &buffer[..length]);
            }
        }
        boards.sleep(TICK);
        for (tool, port) in &tools {
            while let Some((from, bytes)) = boards.receive(*port, Duration::ZERO) {
                let (outer, _) = ports.iter().find(|it| it.1 == from).expect("a board");
                // A full socket buffer drops the datagram, as a network may.
                let _ = outer.send_to(&bytes, tool);
            }
        }
        match actions.recv_timeout(TICK.saturating_sub(started.elapsed())) {
            Ok(action) => action(boards),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}
