//! Lets another process reach a fake site over UDP, and drives the site's time.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use cluster_proto::state::types::RequestId;
use test_kit::Socket;

use crate::site::FakeSite;

/// A board's ports for commands and for bulk streams.
const PORTS: [u16; 2] = [7_266, 7_267];
/// The cluster's time passes in steps of this length, and never faster than this machine's while nothing is sent.
const STEP: Duration = Duration::from_millis(1);
const STACK_BYTES: usize = 64 << 20;

/// Each board of a site at a loopback address of its own.
pub struct Bridge {
    /// The options that tell an operator of those addresses.
    pub arguments: Vec<String>,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    /// How many more steps an operator may take.
    budget: AtomicUsize,
    is_ending: AtomicBool,
}

impl Bridge {
    /// Starts the thread that does the work, until this is dropped.
    pub fn start(site: &FakeSite) -> Self {
        let boards = site.cluster.addresses();
        let ports = std::iter::repeat_with(|| bind(&boards))
            .find_map(Result::ok)
            .expect("addresses");
        let names = site
            .cluster
            .lock()
            .state()
            .boards()
            .map(|it| it.1.name.to_string())
            .collect::<Vec<_>>();
        let outer = ports
            .iter()
            .step_by(PORTS.len())
            .flat_map(|it| it.1.local_addr());
        let arguments = names
            .iter()
            .zip(outer)
            .map(|(name, at)| format!("--at={name}={at}"))
            .collect();
        let shared = Arc::new(Shared {
            budget: usize::MAX.into(),
            is_ending: false.into(),
        });
        let (site, own) = (site.clone(), shared.clone());
        let thread = thread::Builder::new()
            .stack_size(STACK_BYTES)
            .spawn(move || serve(&site, &ports, &own));
        Self {
            arguments,
            shared,
            thread: Some(thread.expect("a thread")),
        }
    }

    /// Cuts the network once operators have taken so many further steps. A step is a command in the cluster's log, or
    /// a volume or snapshot that comes or goes. The answer to the last is not delivered.
    pub fn allow(&self, steps: usize) {
        self.shared.budget.store(steps, Ordering::Relaxed);
    }

    /// True once that has happened.
    pub fn is_cut(&self) -> bool {
        self.shared.budget.load(Ordering::Relaxed) == 0
    }
}

impl Drop for Bridge {
    fn drop(&mut self) {
        self.shared.is_ending.store(true, Ordering::Relaxed);
        let ended = self.thread.take().map(JoinHandle::join);
        assert!(
            ended.is_none_or(|it| it.is_ok()) || thread::panicking(),
            "the boards have panicked"
        );
    }
}

/// A socket for each port of each board, in a random subnet of loopback.
fn bind(boards: &[SocketAddrV4]) -> std::io::Result<Vec<(SocketAddrV4, UdpSocket)>> {
    let [a, b, ..] = hearth_pack::secret::random_number()
        .expect("a number")
        .to_le_bytes();
    let inner = boards
        .iter()
        .flat_map(|board| PORTS.map(|port| SocketAddrV4::new(*board.ip(), port)));
    let open = |inner: SocketAddrV4| {
        let socket = UdpSocket::bind((
            Ipv4Addr::new(127, a | 1, b, inner.ip().octets()[3]),
            inner.port(),
        ))?;
        socket.set_nonblocking(true).map(|()| (inner, socket))
    };
    inner.map(open).collect()
}

/// What changes with each step of an operator.
fn footprint(site: &FakeSite) -> (Option<RequestId>, u64) {
    let (cluster, mut disks) = (site.cluster.lock(), DefaultHasher::new());
    for (name, volume) in cluster
        .boards
        .iter()
        .flat_map(|it| &it.disk)
        .flat_map(|it| &it.volumes)
    {
        (name, volume.snapshots.len()).hash(&mut disks);
    }
    (
        cluster
            .state()
            .answers
            .iter()
            .last()
            .map(|it| it.id.clone()),
        disks.finish(),
    )
}

fn serve(site: &FakeSite, ports: &[(SocketAddrV4, UdpSocket)], shared: &Shared) {
    let mut clients: BTreeMap<SocketAddr, Socket> = BTreeMap::new();
    let (mut buffer, mut last) = ([0; 2_048], footprint(site));
    while !shared.is_ending.load(Ordering::Relaxed) {
        let is_open = || shared.budget.load(Ordering::Relaxed) > 0;
        let mut is_idle = true;
        for (board, socket) in ports {
            while let Ok((length, from)) = socket.recv_from(&mut buffer) {
                let client = clients.entry(from).or_insert_with(|| site.cluster.socket());
                if is_open() {
                    client.send_to(&buffer[..length], *board);
                    is_idle = false;
                }
            }
        }
        site.cluster.sleep(STEP);
        let now = footprint(site);
        if std::mem::replace(&mut last, now) != last {
            let _ = shared
                .budget
                .try_update(Ordering::Relaxed, Ordering::Relaxed, |it| it.checked_sub(1));
        }
        for (to, client) in &clients {
            while let Some((from, bytes)) = client.receive(Duration::ZERO) {
                if let Some((_, socket)) = ports.iter().find(|it| it.0 == from && is_open()) {
                    // A full buffer drops the datagram, as a network may.
                    let _ = socket.send_to(&bytes, to);
                    is_idle = false;
                }
            }
        }
        if is_idle {
            thread::sleep(STEP);
        }
    }
}
