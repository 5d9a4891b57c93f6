//! Sockets and a clock for a blocking client. Whenever the client waits, the cluster runs in virtual time.

use std::net::SocketAddrV4;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use cluster_proto::agent::peers::{Destination, Endpoint};
use cluster_proto::ids::Span;

use crate::cluster::Cluster;
use crate::network::{address_of, endpoint_of};
use crate::operator::Operator;

const FIRST_EPHEMERAL_PORT: u16 = 49_152;

/// Rounds up, so that a wait for a deadline always reaches it.
fn span_of(duration: Duration) -> Span {
    Span(
        duration
            .as_nanos()
            .div_ceil(1_000)
            .try_into()
            .unwrap_or(u64::MAX),
    )
}

/// A handle to a [`Cluster`] that a test shares with the client under test.
#[derive(Clone)]
pub struct SharedCluster {
    cluster: Arc<Mutex<Cluster>>,
    next_port: Arc<AtomicU16>,
}

impl SharedCluster {
    /// Shares `cluster`.
    #[must_use]
    pub fn new(cluster: Cluster) -> Self {
        Self {
            cluster: Arc::new(Mutex::new(cluster)),
            next_port: Arc::new(FIRST_EPHEMERAL_PORT.into()),
        }
    }

    /// The cluster. The guard must be dropped before the client is called again.
    pub fn lock(&self) -> MutexGuard<'_, Cluster> {
        self.cluster.lock().expect("the cluster has not panicked")
    }

    /// The virtual time.
    #[must_use]
    pub fn now(&self) -> Duration {
        Duration::from_micros(self.lock().now.0)
    }

    /// Lets virtual time pass.
    pub fn sleep(&self, duration: Duration) {
        self.lock().run(span_of(duration));
    }

    /// The boards' addresses, by number.
    #[must_use]
    pub fn addresses(&self) -> Vec<SocketAddrV4> {
        self.lock()
            .network
            .endpoints()
            .iter()
            .copied()
            .map(address_of)
            .collect()
    }

    /// Opens a socket with a port of its own.
    #[must_use]
    pub fn socket(&self) -> Socket {
        let port = self.next_port.fetch_add(1, Ordering::Relaxed);
        Socket {
            cluster: self.clone(),
            endpoint: Endpoint {
                port,
                ..Operator::ENDPOINT
            },
        }
    }
}

/// A datagram socket on the in-memory network.
pub struct Socket {
    cluster: SharedCluster,
    endpoint: Endpoint,
}

impl Socket {
    /// Sends a datagram. One for a multicast or broadcast address reaches all boards.
    pub fn send_to(&self, bytes: &[u8], to: SocketAddrV4) {
        let to = match to.ip().is_multicast() || to.ip().is_broadcast() {
            true => Destination::Everyone,
            false => Destination::One(endpoint_of(to)),
        };
        let cluster = &mut *self.cluster.lock();
        cluster.network.send(cluster.now, self.endpoint, to, bytes);
    }

    /// Runs the cluster until a datagram arrives, and returns it with its sender; `None` after `timeout`.
    pub fn receive(&self, timeout: Duration) -> Option<(SocketAddrV4, Vec<u8>)> {
        let position =
            |cluster: &Cluster| cluster.outbox.iter().position(|it| it.to == self.endpoint);
        let mut cluster = self.cluster.lock();
        cluster.wait(span_of(timeout), &mut |it| position(it).is_some());
        let index = position(&cluster)?;
        let datagram = cluster.outbox.remove(index);
        Some((address_of(datagram.from), datagram.bytes))
    }
}
