//! A cluster in real time that other processes reach over UDP on loopback. Traffic between boards stays in memory.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use cluster_proto::agent::peers::Destination;
use cluster_proto::ids::Span;

use crate::cluster::{Cluster, STACK_BYTES};
use crate::network::{BULK_PORT, address_of, endpoint_of};
use crate::shared::SharedCluster;
use crate::spec::BoardSpec;

const MAX_DATAGRAM_BYTES: usize = 2_048;
const IDLE_SLEEP: Duration = Duration::from_millis(1);

/// A [`Cluster`] that runs in a thread until it is dropped.
pub struct UdpCluster {
    cluster: SharedCluster,
    addresses: Vec<SocketAddrV4>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl UdpCluster {
    /// Boots the boards on free ports of the loopback address `host`. `witnesses` get their multicasts. The boards
    /// share `bulk`, the socket on the fixed port for streams. `prepare` is called before any time passes.
    pub fn start(
        mut specs: Vec<BoardSpec>,
        host: Ipv4Addr,
        bulk: Option<UdpSocket>,
        witnesses: &[SocketAddrV4],
        prepare: impl FnOnce(&mut Cluster),
    ) -> Self {
        assert!(host.is_loopback());
        let bind = |spec: &mut BoardSpec| {
            let socket = UdpSocket::bind((host, 0)).expect("a free port");
            socket.set_nonblocking(true).expect("a non-blocking socket");
            let port = socket.local_addr().expect("a bound socket").port();
            spec.endpoint = endpoint_of(SocketAddrV4::new(host, port));
            socket
        };
        let sockets: Vec<_> = specs.iter_mut().map(bind).collect();
        if let Some(bulk) = &bulk {
            bulk.set_nonblocking(true).expect("a non-blocking socket");
        }
        let mut cluster = Cluster::new(specs);
        cluster.network.latency = Span(0);
        cluster.network.listeners = witnesses.iter().copied().map(endpoint_of).collect();
        prepare(&mut cluster);
        let cluster = SharedCluster::new(cluster);
        let stop = Arc::new(AtomicBool::new(false));
        let thread = thread::Builder::new().stack_size(STACK_BYTES).spawn({
            let (cluster, stop) = (cluster.clone(), Arc::clone(&stop));
            move || serve(&cluster, &sockets, bulk.as_ref(), &stop)
        });
        Self {
            addresses: cluster.addresses(),
            cluster,
            stop,
            thread: Some(thread.expect("a thread")),
        }
    }

    /// The cluster, which is paused while the guard lives.
    pub fn lock(&self) -> MutexGuard<'_, Cluster> {
        self.cluster.lock()
    }

    /// The boards' addresses, by number.
    #[must_use]
    pub fn addresses(&self) -> &[SocketAddrV4] {
        &self.addresses
    }
}

impl Drop for UdpCluster {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            assert!(
                thread.join().is_ok() || thread::panicking(),
                "the boards' thread panicked"
            );
        }
    }
}

fn serve(
    cluster: &SharedCluster,
    sockets: &[UdpSocket],
    bulk: Option<&UdpSocket>,
    stop: &AtomicBool,
) {
    let (started, origin) = (Instant::now(), cluster.lock().now);
    let mut buffer = [0; MAX_DATAGRAM_BYTES];
    while !stop.load(Ordering::Relaxed) {
        let mut cluster = cluster.lock();
        let now = origin
            .after(Span(started.elapsed().as_micros() as u64))
            .max(cluster.now);
        for (board, socket) in sockets.iter().enumerate() {
            let to = Destination::One(cluster.specs[board].endpoint);
            while let Ok((length, SocketAddr::V4(from))) = socket.recv_from(&mut buffer) {
                cluster
                    .network
                    .send(now, endpoint_of(from), to, &buffer[..length]);
            }
        }
        cluster.now = now;
        let mut has_stream_frames = false;
        while let Some(Ok((length, SocketAddr::V4(from)))) =
            bulk.map(|it| it.recv_from(&mut buffer))
        {
            for board in Vec::from_iter(cluster.running()) {
                cluster.receive_job_frame(board, endpoint_of(from), &buffer[..length]);
            }
            has_stream_frames = true;
        }
        if cluster.deadline() > now && !has_stream_frames {
            drop(cluster);
            thread::sleep(IDLE_SLEEP);
            continue;
        }
        cluster.step(now);
        for datagram in std::mem::take(&mut cluster.outbox) {
            let socket = match cluster.network.board_at(datagram.from) {
                Some(board) => &sockets[board],
                None => bulk
                    .filter(|_| datagram.from.port == BULK_PORT)
                    .expect("a board sent it"),
            };
            // A full socket buffer drops the datagram, as a network may.
            let _ = socket.send_to(&datagram.bytes, address_of(datagram.to));
        }
    }
}
