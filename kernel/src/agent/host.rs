//! What the agent needs from the board, besides guests, network and streams.
//!
//! The [agent](cluster_proto::agent::Agent) makes the board's decisions as a member of its cluster, and does no I/O.

use cluster_proto::service::health::BoardHealth;

use crate::board::CoreState;
use crate::console::{Console, RemoteLog, Uart};
use crate::damage::DamageReports;
use crate::disk::{BoardDisk, DiskDriver};
use crate::journal::DiskJournal;
use crate::led::StatusLed;
use crate::media::Media;
use crate::net::NetHost;
use crate::pool::BoardPool;
use crate::replication::Replicator;
use crate::tasks::TaskHost;
use crate::time::Ticks;
use crate::upgrade::{BootControl, Upgrade};
use crate::volumes::Volumes;

/// Facts about the hardware and the running image.
pub trait BoardInfo {
    /// The first bytes of the running image's digest.
    fn image_id(&self) -> u64;
    /// When the image executed its first instruction.
    fn started_at(&self) -> Ticks;
    /// Whether the random number generator was seeded from more than the clock.
    fn has_entropy(&self) -> bool;
    /// The temperature and throttling, if the firmware reports them.
    fn health(&self) -> Option<BoardHealth>;
    /// The instructions that this core has retired at EL2, modulo 2^32, if it counts them.
    fn instructions(&self) -> Option<u32>;
    /// The flattened device tree. It must be empty unless its random seeds have been erased.
    fn device_tree(&self) -> &[u8] {
        &[]
    }
    /// The kernel of the self-test's guest, which leaves its [results](crate::self_test::GUEST_RESULTS) in its RAM.
    fn test_guest(&self) -> &'static [u8] {
        &[]
    }
}

/// The board, as the agent sees it from the housekeeping core (core 0).
pub trait MemberHost: NetHost + TaskHost {
    /// The driver of the board's disk.
    type Driver: DiskDriver;

    /// Facts about the hardware.
    fn info(&self) -> &impl BoardInfo;
    /// How long the cores have been idle up to `now`, summed over all of them.
    fn idle_time(&self, now: Ticks) -> Ticks;
    /// The state of each core. The self-test skips a core that is missing here.
    fn core_states(&self) -> &'static [CoreState] {
        &[]
    }
    /// The guests' consoles.
    fn consoles(&self) -> &Console<impl Uart>;
    /// The board's own messages and alerts.
    fn remote_log(&self) -> &RemoteLog;
    /// The LED that shows the board's role.
    fn led(&self) -> &StatusLed;
    /// The board's disk, if it has one.
    fn board_disk(&self) -> Option<&'static BoardDisk<Self::Driver>>;
    /// The attached disks, if the board can choose among them.
    fn media(&self) -> Option<&Media<Self::Driver>> {
        None
    }
    /// Where votes and the log are made durable.
    fn journal(&self) -> &DiskJournal<Self::Driver>;
    /// Installs a new image on the boot medium.
    fn upgrade(&self) -> &Upgrade<Self::Driver, impl BootControl>;
    /// The damage that was found on the disk.
    fn damage(&self) -> &DamageReports;
    /// The pool, if the disk has one.
    fn pool(&self) -> &BoardPool;
    /// The volumes on the disk.
    fn volumes(&self) -> &'static Volumes<Self::Driver>;
    /// Keeps volumes in sync with their replicas on other boards.
    fn replication(&self) -> &'static Replicator<Self::Driver>;
}
