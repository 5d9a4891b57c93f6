// Connects a client to the test kit's boards. The crate's front page includes this file, so it has no inner doc
// comment.

pub mod simulation {
    include!("simulation.rs");
}

use std::fs;
use std::time::Duration;

use hearth_client::{Client, ClusterConfig, ConfigSource, Environment};
use tempfile::TempDir;
use test_kit::{Cluster, KEY, NAME, SharedCluster};

/// The time of day at which the virtual clock starts.
pub const START: Duration = Duration::from_secs(1_800_000_000);

/// A running cluster, and a folder with its configuration and key.
pub struct Fake {
    pub cluster: SharedCluster,
    pub folder: TempDir,
}

impl Fake {
    /// The boards `one`, `two` and `three`, and the running guest `web`.
    pub fn example() -> Self {
        let cluster = SharedCluster::new(Cluster::example());
        let mut configuration = format!("cluster.name = '{NAME}'\ncluster.encrypt = false\n");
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
        simulation::environment(self.cluster.clone(), |now| START + now)
    }

    pub fn connect(&self) -> Client {
        let source = ConfigSource::new(self.folder.path().join("cluster.toml"));
        Client::connect(ClusterConfig::load(&source).unwrap(), self.environment()).unwrap()
    }
}
