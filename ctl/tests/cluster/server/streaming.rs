//! Fake boards that send and take volumes as streams, which backups need.
//!
//! The port for streams is fixed, so each board needs an address of its own, and [`Boards`](crate::boards::Boards)
//! share one. These stay on the kit's network, and a gateway gives each a loopback address.

use std::collections::HashMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use hearth_client::CancelToken;
use hearth_common::wire::BULK_PORT;
use tempfile::TempDir;
use test_kit::{BoardSpec, Cluster, Disk, SharedCluster};

use super::rig::{Fleet, disks};
use crate::NAMES;
use crate::boards::{command, hearth};

const STACK_BYTES: usize = 64 << 20;
const MAX_DATAGRAM_BYTES: usize = 2_048;
const TICK: Duration = Duration::from_millis(1);

/// A socket on loopback, and the address in the kit's network that it stands for.
type Port = (UdpSocket, SocketAddrV4);

pub struct StreamingBoards {
    folder: TempDir,
    cluster: SharedCluster,
    /// The options that tell the tool where the boards are.
    options: Vec<String>,
    stop: CancelToken,
    gateway: Option<JoinHandle<()>>,
}

impl StreamingBoards {
    pub fn start(configuration: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let class = crate::data_safety::rig::write_files(folder.path());
        fs::write(folder.path().join("cluster.toml"), configuration).unwrap();
        let pack = |name| {
            let packed = hearth(
                folder.path(),
                &["pack", "cluster.toml", "--board", name, "-o", "package"],
            );
            assert!(packed.status.success(), "{packed:?}");
            let mut spec =
                BoardSpec::from_package(&fs::read(folder.path().join("package")).unwrap());
            spec.setup.capacity.class = class;
            spec
        };
        let cluster = SharedCluster::new(Cluster::new(NAMES.map(pack).into()));
        for (board, disk) in cluster.lock().boards.iter_mut().zip(disks()) {
            board.disk = Some(disk);
        }
        let (mut ports, mut options) = (Vec::new(), Vec::new());
        for (name, inner) in NAMES.iter().zip(cluster.addresses()) {
            let mut hosts = (1..=u8::MAX).map(|last| Ipv4Addr::new(127, 45, 0, last));
            let bulk = hosts
                .find_map(|it| UdpSocket::bind((it, BULK_PORT)).ok())
                .expect("a free loopback address");
            let control = UdpSocket::bind((bulk.local_addr().unwrap().ip(), 0)).unwrap();
            options.push(format!("--at={name}={}", control.local_addr().unwrap()));
            ports.extend([
                (control, inner),
                (bulk, SocketAddrV4::new(*inner.ip(), BULK_PORT)),
            ]);
        }
        let stop = CancelToken::default();
        let gateway = thread::Builder::new().stack_size(STACK_BYTES).spawn({
            let (cluster, stop) = (cluster.clone(), stop.clone());
            move || forward(&cluster, &ports, &stop)
        });
        Self {
            folder,
            cluster,
            options,
            stop,
            gateway: Some(gateway.unwrap()),
        }
    }

    pub fn disk<T>(&self, board: usize, act: impl FnOnce(&mut Disk) -> T) -> T {
        act(self.cluster.lock().boards[board].disk.as_mut().unwrap())
    }
}

impl Fleet for StreamingBoards {
    fn folder(&self) -> &Path {
        self.folder.path()
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = command(self.folder(), arguments);
        command.args(&self.options);
        command
    }
}

impl Drop for StreamingBoards {
    fn drop(&mut self) {
        self.stop.cancel();
        let has_ended_well = self.gateway.take().is_none_or(|it| it.join().is_ok());
        assert!(
            has_ended_well || thread::panicking(),
            "the boards' thread panicked"
        );
    }
}

/// Runs the cluster in real time, and passes datagrams both ways.
fn forward(cluster: &SharedCluster, ports: &[Port], stop: &CancelToken) {
    let (started, origin) = (Instant::now(), cluster.now());
    let (mut tools, mut buffer) = (HashMap::<SocketAddr, _>::new(), [0; MAX_DATAGRAM_BYTES]);
    ports
        .iter()
        .for_each(|it| it.0.set_nonblocking(true).unwrap());
    while !stop.is_cancelled() {
        for (outer, inner) in ports {
            while let Ok((length, tool)) = outer.recv_from(&mut buffer) {
                tools
                    .entry(tool)
                    .or_insert_with(|| cluster.socket())
                    .send_to(&buffer[..length], *inner);
            }
        }
        cluster.sleep((origin + started.elapsed()).saturating_sub(cluster.now()));
        for (tool, socket) in &tools {
            while let Some((length, from)) = socket.recv_from(&mut buffer, Duration::ZERO) {
                let (outer, _) = ports
                    .iter()
                    .find(|it| it.1 == from)
                    .expect("a board sent it");
                // A full socket buffer drops the datagram, as a network may.
                let _ = outer.send_to(&buffer[..length], tool);
            }
        }
        thread::sleep(TICK);
    }
}
