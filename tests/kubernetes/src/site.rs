//! A cluster of fake boards with pools, and the folder of its operator.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, fs};

use cluster_proto::ids::{GuestId, Span};
use cluster_proto::state::types::{Phase, ReplicaObstacle, Wanted};
use hearth_client::clock::{Clock as _, SystemClock};
use hearth_client::{Client, ClusterConfig, ConfigSource, Environment};
use test_kit::{BoardSpec, Cluster, Disk, SharedCluster};

use crate::simulation;

/// Boards have 512 MiB each, and run 16 guests at most.
const BOARDS: [&str; 4] = ["alpha", "beta", "gamma", "delta"];
const FOUNDING_TIMEOUT: Span = Span::millis(30_000);

/// A site without an operator. Its time passes only while something drives it.
#[derive(Clone)]
pub struct FakeSite {
    /// The name of the site and of its cluster.
    pub name: String,
    /// Where its configuration and key are.
    pub folder: PathBuf,
    /// Its boards.
    pub cluster: SharedCluster,
}

impl FakeSite {
    /// Founds a cluster of so many boards. `tables` are added to its configuration.
    pub fn found(name: &str, folder: &Path, boards: usize, tables: &str) -> Self {
        let (path, package) = (folder.join("cluster.toml"), folder.join("boot.cpio"));
        let mut text = format!("[cluster]\nname = '{name}'\n");
        for (number, board) in (1..).zip(&BOARDS[..boards]) {
            text += &format!("[[board]]\nname = '{board}'\naddress = '10.7.0.{number}/24'\n");
        }
        fs::create_dir_all(folder).expect("a folder");
        fs::write(&path, text + tables).expect("the configuration");
        let spec = |board: &&str| {
            let arguments = hearth_pack::Arguments {
                cluster: path.clone(),
                output: package.clone(),
                board: Some(board.to_string()),
                key: None,
            };
            let packed = hearth_pack::pack(&arguments, &(Arc::new(Quiet) as _));
            packed.map_err(hearth_client::Error::from).unwrap();
            BoardSpec::from_package(&fs::read(&package).expect("the package"))
        };
        let mut cluster = Cluster::new(BOARDS[..boards].iter().map(spec).collect());
        for board in &mut cluster.boards {
            board.disk = Some(Disk::default());
            board.replica_obstacle = Some(ReplicaObstacle::NoDisk);
        }
        cluster.run_until("all boards", FOUNDING_TIMEOUT, |it| {
            it.leader().is_some() && it.state().boards().all(|it| it.1.tenure.0 != 0)
        });
        Self {
            name: name.into(),
            folder: folder.into(),
            cluster: SharedCluster::new(cluster),
        }
    }

    /// Where its configuration is.
    pub fn source(&self) -> ConfigSource {
        ConfigSource::new(self.folder.join("cluster.toml"))
    }

    /// Reaches its boards in memory. Whenever a client waits, the cluster's time passes.
    pub fn environment(&self) -> Environment {
        simulation::environment(self.cluster.clone(), |_| SystemClock::default().unix_time())
    }

    /// A client, as somebody at the site would have.
    pub fn client(&self) -> Client {
        Client::connect(
            ClusterConfig::load(&self.source()).unwrap(),
            self.environment(),
        )
        .unwrap()
    }

    /// The slot of the guest with that name.
    pub fn guest(&self, name: &str) -> Option<GuestId> {
        let cluster = self.cluster.lock();
        let mut guests = cluster.state().guests();
        guests.find(|it| it.2.name == name).map(|it| it.0)
    }

    /// The board that executes that guest, whatever the cluster state says about it.
    pub fn host(&self, name: &str) -> Option<usize> {
        let cluster = self.cluster.lock();
        let guest = cluster.state().guests().find(|it| it.2.name == name)?.0;
        cluster
            .running()
            .find(|it| cluster.boards[*it].guests.contains_key(&guest))
    }

    /// How many guests run, and how many should.
    pub fn count_guests(&self) -> (usize, usize) {
        let cluster = self.cluster.lock();
        let guests = || cluster.state().guests().map(|it| it.2);
        (
            guests().filter(|it| it.phase == Phase::Running).count(),
            guests().filter(|it| it.wanted == Wanted::Running).count(),
        )
    }

    /// Every copy of a volume, as "NAME: ITS FIRST WORD".
    pub fn volumes(&self) -> Vec<String> {
        let cluster = self.cluster.lock();
        let volumes = cluster
            .boards
            .iter()
            .flat_map(|it| &it.disk)
            .flat_map(|it| &it.volumes);
        let describe = |(name, volume): (&String, &test_kit::Volume)| {
            let word = volume.bytes.split(|it| *it == 0).next().unwrap_or_default();
            format!("{name}: {}", String::from_utf8_lossy(word))
        };
        let mut all: Vec<_> = volumes.map(describe).collect();
        all.sort();
        all
    }

    /// Writes a word to the start of every copy of a volume, as its guest would.
    pub fn write(&self, volume: &str, word: &str) {
        let mut cluster = self.cluster.lock();
        let disks = cluster.boards.iter_mut().flat_map(|it| &mut it.disk);
        for copy in disks.filter_map(|it| it.volumes.get_mut(volume)) {
            copy.bytes[..=word.len()].copy_from_slice(&[word.as_bytes(), &[0]].concat());
        }
    }
}

struct Quiet;

impl hearth_pack::Observer for Quiet {
    fn status(&self, _: fmt::Arguments<'_>) {}
    fn note(&self, _: &str) {}
}
