//! The statics and the host traits of streams, migration and protection.

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::ids::MigrationId;
use el2_hyp::balancer::Balancer;
use el2_hyp::gate::Cleared;
use el2_hyp::host::Host;
use el2_hyp::switch::{PortId, Stations};
use kernel::migration::{MigrationHost, Migrations};
use kernel::protection::{ProtectionHost, Protections};
use kernel::rehearsal::RehearsalHost;
use kernel::stream::{Attachments, StreamHost, Streams};
use kernel::tasks::{StreamTasks, TaskHost};

use crate::console::CONSOLE;
use crate::host::CoreHost;
use crate::volumes::snapshot;
use crate::{net, replication};

pub static STREAMS: Streams = Streams::new();
pub static MIGRATIONS: Migrations = Migrations::new();
pub static PROTECTIONS: Protections = Protections::new();
pub static TASKS: StreamTasks = StreamTasks::new();

struct BoardAttachments;

impl Attachments for BoardAttachments {
    fn stations_behind(&self, port: PortId) -> Stations {
        net::network().map_or(Stations::new(), |network| network.learned_stations(port))
    }
    fn balancer(&self) -> Option<&Balancer> {
        net::network().map(net::Network::balancer)
    }
    fn read_console(&self, slot: usize, from: u64, to: &mut [u8]) -> Option<(u64, usize)> {
        CONSOLE.read_with_withheld(slot, from, to)
    }
    fn restore_console(&self, slot: usize, from: u64, output: &[u8]) {
        CONSOLE.restore(slot, from, output);
    }
}

impl StreamHost for CoreHost {
    type Batch<'a> = kernel::net::Batch<'a, Self>;

    fn streams(&self) -> &'static Streams {
        &STREAMS
    }
    fn begin_batch(&self) -> Self::Batch<'_> {
        Host::network(self)
    }
    fn attachments(&self) -> &'static dyn Attachments {
        &BoardAttachments
    }
}

impl MigrationHost for CoreHost {
    fn migrations(&self) -> &'static Migrations {
        &MIGRATIONS
    }
    fn is_snapshot_prepared(&self, save: MigrationId) -> bool {
        snapshot::awaits(save)
    }
    fn take_snapshot(&self, save: MigrationId) {
        snapshot::begin(save);
    }
}

impl ProtectionHost for CoreHost {
    #[inline]
    fn protections(&self) -> &'static Protections {
        &PROTECTIONS
    }
    fn withhold_console(&self, slot: usize, byte: u8) {
        CONSOLE.withhold(slot, byte);
    }
    fn release_console(&self, slot: usize, end: u64, cleared: &Cleared) {
        CONSOLE.release(slot, end, cleared);
    }
    fn release_final_console(&self, slot: usize) {
        CONSOLE.release_all(slot);
    }
    fn release_volume_writes(&self) {
        replication::request_poll();
    }
}

impl TaskHost for CoreHost {
    fn tasks(&self) -> &'static StreamTasks {
        &TASKS
    }
}

impl RehearsalHost for CoreHost {
    fn loopback(&self) -> Endpoint {
        net::network()
            .expect("a board has a switch")
            .loopback_endpoint()
    }
    fn move_console(&self, from: usize, to: usize) {
        CONSOLE.move_guest(from, to);
    }
}
