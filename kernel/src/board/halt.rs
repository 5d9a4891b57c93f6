//! The last steps of a board whose cluster shuts down.

use cluster_proto::node::Halt;

use super::core::Core;
use super::parts::Platform;
use crate::disk::BoardDisk;
use crate::{info, time};

impl<P: Platform> Core<P> {
    /// Makes the disk's writes durable, and then turns the board off, or lets it idle and reboots it. The board has no
    /// guests, and this core does all other I/O, so nothing touches the disk or the network in between.
    #[cold]
    #[inline(never)]
    pub(super) fn halt(&self, halt: Halt) {
        let board = self.board();
        self.sync_pool();
        board.disk.get().into_iter().for_each(BoardDisk::park);
        let Some(span) = halt.wake_after else {
            info!("cluster: it has shut down");
            return self.platform.power_off();
        };
        info!(
            "cluster: it has shut down; the power may be cut now, or else this board restarts in {} s",
            span.0 / 1_000_000
        );
        self.platform.idle_until(time::after_us(span.0));
        self.platform.reboot();
    }
}
