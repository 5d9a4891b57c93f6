// Connects a client to the test kit's boards. The crate's front page includes this file, so it has no inner doc
// comment.

use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use hearth_client::clock::Clock;
use hearth_client::transport::{Transport, Wire};
use hearth_client::{Client, ClusterConfig, ConfigSource, Environment, Result};
use tempfile::TempDir;
use test_kit::{Cluster, KEY, NAME, SharedCluster, Socket};

/// The time of day at which the virtual clock starts.
const START: Duration = Duration::from_secs(1_800_000_000);
const MAX_DATAGRAM: usize = 2_048;

/// A running cluster, and a folder with its configuration and key.
pub struct Fake {
    pub cluster: SharedCluster,
    pub folder: TempDir,
}

impl Fake {
    /// The boards `one`, `two` and `three`, and the running guest `web`.
    pub fn example() -> Self {
        let cluster = SharedCluster::new(Cluster::example());
        let mut configuration = format!("cluster.name = '{NAME}'\n");
        for (name, address) in ["one", "two", "three"].iter().zip(cluster.addresses()) {
            configuration += &format!(
                "[[board]]\nname = '{name}'\naddress = '{}/24'\n",
                address.ip()
            );
        }
        let key = KEY.map(|byte| format!("{byte:02x}")).concat();
        let folder = TempDir::new().unwrap();
        fs::write(folder.path().join("cluster.toml"), configuration).unwrap();
        fs::write(folder.path().join("cluster.key"), key).unwrap();
        Self { cluster, folder }
    }

    pub fn environment(&self) -> Environment {
        let world = Arc::new(Virtual(self.cluster.clone()));
        Environment {
            clock: world.clone(),
            transport: world,
            ..Environment::default()
        }
    }

    pub fn connect(&self) -> Client {
        let source = ConfigSource::new(self.folder.path().join("cluster.toml"));
        Client::connect(ClusterConfig::load(&source).unwrap(), self.environment()).unwrap()
    }
}

struct Virtual(SharedCluster);

impl Clock for Virtual {
    fn monotonic(&self) -> Duration {
        self.0.now()
    }

    fn unix_time(&self) -> Duration {
        START + self.0.now()
    }

    fn sleep(&self, duration: Duration) {
        self.0.sleep(duration);
    }
}

impl Transport for Virtual {
    fn open(&self) -> Result<Box<dyn Wire + Send>> {
        Ok(Box::new(VirtualWire(self.0.socket())))
    }
}

struct VirtualWire(Socket);

impl Wire for VirtualWire {
    fn send(&mut self, to: SocketAddrV4, bytes: &[u8]) -> io::Result<()> {
        self.0.send_to(bytes, to);
        Ok(())
    }

    fn receive(&mut self, timeout: Duration) -> io::Result<Option<(SocketAddrV4, Vec<u8>)>> {
        let mut buffer = [0; MAX_DATAGRAM];
        let received = self.0.recv_from(&mut buffer, timeout);
        Ok(received.map(|(length, from)| (from, buffer[..length].to_vec())))
    }
}
