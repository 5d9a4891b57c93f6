//! The state of one fake board.

use std::collections::{BTreeMap, VecDeque};

use cluster_proto::agent::peers::Destination;
use cluster_proto::agent::{Provision, RestoreProgress};
use cluster_proto::encryption::Keyring;
use cluster_proto::ids::{BoardId, Epoch, GuestId, Micros, MigrationId};
use cluster_proto::node::{Halt, Local};
use cluster_proto::service::damage::DamageLog;
use cluster_proto::service::load::Totals;
use cluster_proto::state::readiness::Readiness;
use cluster_proto::state::types::{Digest, Reason, ReplicaObstacle};

use crate::containers::Containers;
use crate::disk::Disk;
use crate::export::Export;
use crate::jobs::DiskJobs;

/// A board's copy of a guest. It executes nothing, and only records what the agent did to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FakeGuest {
    /// Its ownership epoch.
    pub epoch: Epoch,
    /// True while its vCPUs would be stopped.
    pub frozen: bool,
    /// When its permit for output ends, exclusive.
    pub until: Micros,
}

/// An image in a board's memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredImage {
    /// Its contents.
    pub bytes: Vec<u8>,
    /// False while it is being received.
    pub is_complete: bool,
    /// True if it came with the boot package, and so is never dropped.
    pub is_packaged: bool,
}

/// A live migration that a board was told to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutgoingMigration {
    /// The guest's ownership epoch on the source.
    pub epoch: Epoch,
    /// The migration's id.
    pub id: MigrationId,
    /// The destination.
    pub to: BoardId,
}

/// What one board has. A test reads these fields, and sets them to provoke the agent.
#[derive(Default)]
pub struct FakeBoard {
    /// Its copies of guests.
    pub guests: BTreeMap<GuestId, FakeGuest>,
    /// Every successful start since it booted.
    pub started: Vec<(GuestId, Epoch)>,
    /// How many starts it has answered with `Busy`.
    pub busy_starts: usize,
    /// Its images.
    pub images: BTreeMap<Digest, StoredImage>,
    /// Its migrations in flight.
    pub migrations: BTreeMap<GuestId, OutgoingMigration>,
    /// The copies that migrations and restores have delivered.
    pub arrived: BTreeMap<GuestId, MigrationId>,
    /// How much a tool has uploaded of each saved guest.
    pub restores: BTreeMap<GuestId, (MigrationId, RestoreProgress)>,
    /// Events that the agent gets in the next step.
    pub events: VecDeque<Local>,
    /// Frames that go to the network in the next step.
    pub sent: Vec<(Destination, Vec<u8>)>,
    /// The bytes of all frames that its image streams have sent since it booted.
    pub streamed_bytes: usize,
    /// Set if it is off because the cluster has shut down. A test boots it again, even if it would wake by itself.
    pub halted: Option<Halt>,
    /// Its session keys.
    pub keyring: Keyring,
    /// Its CPU counters.
    pub totals: Option<Totals>,
    /// The service addresses that it was told to stop announcing.
    pub withdrawn: Vec<[u8; 4]>,
    /// What it reports about every guest's volumes; `None` means ready.
    pub readiness: Option<Readiness>,
    /// The agent's last request to provide a replica.
    pub provision: Option<Provision>,
    /// Why it cannot hold a replica. Survives a reboot.
    pub replica_obstacle: Option<ReplicaObstacle>,
    /// It reports that its journal has failed.
    pub has_lost_journal: bool,
    /// Its disk. Survives a reboot.
    pub disk: Option<Disk>,
    /// Takes the place of that disk. Survives a reboot.
    pub jobs: Option<Box<dyn DiskJobs>>,
    pub(crate) containers: Containers,
    pub(crate) export: Option<Export>,
    /// The damage that it has found on its disk. Survives a reboot.
    pub damage: DamageLog,
}

impl FakeBoard {
    /// Ends this board's copy of a guest, and reports that to the agent.
    pub fn end_guest(&mut self, guest: GuestId, reason: Reason) {
        let epoch = self.guests.remove(&guest).expect("the guest is here").epoch;
        self.migrations.remove(&guest);
        self.containers.running.remove(&guest);
        if let Some(disk) = &mut self.disk {
            disk.close(Some(guest));
        }
        self.events.push_back(Local::Gone {
            guest,
            epoch,
            reason,
        });
    }

    /// Drops what a reboot loses, and loads the images of the board's package.
    pub(crate) fn reboot(&mut self, packaged: &BTreeMap<Digest, Vec<u8>>) {
        let old = std::mem::take(self);
        self.replica_obstacle = old.replica_obstacle;
        self.damage = old.damage;
        self.disk = old.disk;
        self.jobs = old.jobs;
        if let Some(disk) = &mut self.disk {
            disk.close(None);
            disk.import = None;
        }
        for (digest, bytes) in packaged {
            let image = StoredImage {
                bytes: bytes.clone(),
                is_complete: true,
                is_packaged: true,
            };
            self.images.insert(*digest, image);
        }
    }
}
