// Gives a client the clock and the sockets of a simulated cluster. Whenever the client waits, that cluster runs. This
// file is included by `fake.rs` and by the tests of Kubernetes, so it has no inner doc comment.

use std::io;
use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;

use hearth_client::clock::Clock;
use hearth_client::transport::{Transport, Wire};
use hearth_client::{Environment, Result};
use test_kit::{SharedCluster, Socket};

/// A handle to boards that run in virtual time.
pub trait Simulation: Clone + Send + Sync + 'static {
    type Socket: Send;

    fn now(&self) -> Duration;
    fn sleep(&self, duration: Duration);
    fn socket(&self) -> Self::Socket;
    fn send(&self, socket: &Self::Socket, to: SocketAddrV4, bytes: &[u8]);
    fn receive(&self, socket: &Self::Socket, timeout: Duration) -> Option<(SocketAddrV4, Vec<u8>)>;
}

impl Simulation for SharedCluster {
    type Socket = Socket;

    fn now(&self) -> Duration {
        SharedCluster::now(self)
    }

    fn sleep(&self, duration: Duration) {
        SharedCluster::sleep(self, duration);
    }

    fn socket(&self) -> Socket {
        SharedCluster::socket(self)
    }

    fn send(&self, socket: &Socket, to: SocketAddrV4, bytes: &[u8]) {
        socket.send_to(bytes, to);
    }

    fn receive(&self, socket: &Socket, timeout: Duration) -> Option<(SocketAddrV4, Vec<u8>)> {
        socket.receive(timeout)
    }
}

/// The environment of a client of `boards`. `unix_time` turns their virtual time into the time of day.
pub fn environment(boards: impl Simulation, unix_time: fn(Duration) -> Duration) -> Environment {
    let world = Arc::new(Virtual { boards, unix_time });
    Environment {
        clock: world.clone(),
        transport: world,
        ..Environment::default()
    }
}

struct Virtual<S> {
    boards: S,
    unix_time: fn(Duration) -> Duration,
}

impl<S: Simulation> Clock for Virtual<S> {
    fn monotonic(&self) -> Duration {
        self.boards.now()
    }

    fn unix_time(&self) -> Duration {
        (self.unix_time)(self.boards.now())
    }

    fn sleep(&self, duration: Duration) {
        self.boards.sleep(duration);
    }
}

impl<S: Simulation> Transport for Virtual<S> {
    fn open(&self) -> Result<Box<dyn Wire + Send>> {
        Ok(Box::new(VirtualWire(
            self.boards.clone(),
            self.boards.socket(),
        )))
    }
}

struct VirtualWire<S: Simulation>(S, S::Socket);

impl<S: Simulation> Wire for VirtualWire<S> {
    fn send(&mut self, to: SocketAddrV4, bytes: &[u8]) -> io::Result<()> {
        self.0.send(&self.1, to, bytes);
        Ok(())
    }

    fn receive(&mut self, timeout: Duration) -> io::Result<Option<(SocketAddrV4, Vec<u8>)>> {
        Ok(self.0.receive(&self.1, timeout))
    }
}
