//! A cluster for host tests: the real [`Agent`] of every board, with fake guests, disks and network.
//!
//! The kit knows only Hearth's protocols, so the tests of any crate can use it. It is not generic:
//! the agent is compiled here once, with the capacities of a real board.
//!
//! In reading order:
//!
//! - [`Network`] delays and drops datagrams in memory. It can be used without the rest.
//! - [`BoardSpec`] is what a board boots from.
//! - [`FakeBoard`] holds one board's guests, images and [`Disk`], and [`Script`] says how all boards behave.
//! - [`FakeInit`] plays the init of container guests.
//! - [`Cluster`] runs the agents on a virtual clock, and checks that no guest ever has two copies with a permit.
//! - [`SharedCluster`] gives a blocking client sockets and a clock, still in memory and in virtual time.
//! - [`UdpCluster`] puts the cluster on loopback sockets in real time, for tests that run the `hearth` program.
//! - [`Rack`] stands apart: bare nodes without agents, for clusters at their limits.
//!
//! Boards are named by their number. Functions panic where a test should fail.
#![forbid(unsafe_code)]

mod board;
mod cluster;
mod compose;
mod containers;
mod disk;
mod drafts;
mod export;
mod host;
mod images;
mod import;
mod init;
mod jobs;
mod network;
mod operator;
mod pool;
mod rack;
mod replicas;
mod restic;
mod script;
mod shared;
mod spec;
mod udp;

use cluster_proto::agent::Agent;
use cluster_proto::limits::{BOARDS, GUESTS, LOG, VOLUMES};
use cluster_proto::state::ClusterState;
use cluster_proto::wire::auth::ClusterKey;

pub use board::{FakeBoard, FakeGuest, OutgoingMigration, StoredImage};
pub use cluster::Cluster;
pub use compose::FakeCompose;
pub use disk::{Disk, Pool, Snapshot, Volume};
pub use drafts::{add_volume, change_of, commit, create, keep, redefine, revise, volume};
pub use images::truncated_qcow2;
pub use import::imported_id;
pub use init::{CommandResult, FakeCommand, FakeContainer, FakeInit};
pub use jobs::DiskJobs;
pub use network::{Datagram, Network, board_endpoint};
pub use rack::{FullNode, Machine, Rack, longest_name, rack_key};
pub use restic::{REPOSITORY_PASSWORD, create_repository};
pub use script::{
    CONSOLE_OUTPUT, Consoles, Migrations, PowerButton, Resync, Script, Standbys, Switches,
};
pub use shared::{SharedCluster, Socket};
pub use spec::{BoardSpec, KEY, NAME, example_kernel, image_of, new_guest};
pub use udp::UdpCluster;

/// An agent with the capacities of a real board.
pub type FullAgent = Agent<ClusterKey, BOARDS, GUESTS, VOLUMES, LOG>;
/// A cluster state with the capacities of a real board.
pub type FullState = ClusterState<BOARDS, GUESTS, VOLUMES>;
