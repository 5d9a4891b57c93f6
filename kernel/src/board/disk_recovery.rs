//! Tells the disk's users that it has failed, and brings them back when it has recovered.

use platform::disk::Failure;

use super::core::Core;
use super::parts::Platform;
use crate::disk::BoardDisk;
use crate::guests::DeviceAddress;
use crate::media::Media;
use crate::pool::RecoveryHost;
use crate::system::AlertKind;
use crate::warn;

/// The time of day is stored again when the stored one is this far off. Each time costs a small checkpoint.
const STORE_INTERVAL_S: u32 = 15 * 60;

impl<P: Platform> Core<P> {
    /// Gives the disk up if it does not come back, and takes the next step of its recovery.
    #[cold]
    #[inline(never)]
    pub(super) fn watch_disk(&self, disk: &'static BoardDisk<P::Disk>) {
        let pool = self.board().pool;
        if let Some(reason) = pool.check_disk(self, disk) {
            disk.lose(&reason);
            self.on_disk_lost();
        }
        pool.recover(self, disk);
        self.store_time(STORE_INTERVAL_S);
    }

    /// Handles a fault of the disk's driver.
    #[cold]
    #[inline(never)]
    pub(super) fn on_disk_fault(&self, disk: &BoardDisk<P::Disk>) {
        match disk.is_lost() {
            true => self.on_disk_lost(),
            false => self.board().pool.note_pause(),
        }
    }

    /// Fails all that waits for a disk which is lost. One that hangs may still carry its requests out, so their buffers
    /// must be left alone for as long as it is lost.
    #[cold]
    #[inline(never)]
    fn on_disk_lost(&self) {
        let board = self.board();
        if self.platform.media().and_then(Media::boot_card).is_none() {
            board.upgrade.complete(Err(Failure::Medium));
        }
        board.journal.lose_disk();
        self.lose_pool();
        board.pool.note_fault();
    }
}

impl<P: Platform> RecoveryHost for Core<P> {
    fn lose_pool(&self) {
        let board = self.board();
        // The groups must know first, or a worker could pass the pool's errors on to a guest.
        board.replication.lose_disk();
        board.pool.lose_disk();
        self.platform
            .media()
            .into_iter()
            .for_each(Media::note_fault);
        for guest in board.guests.all().map(|it| &it.guest) {
            for device in 0..guest.slots().into() {
                let address = DeviceAddress {
                    guest: guest.id,
                    device,
                };
                if !board.replication.has_requests_of(address) {
                    guest.fail_requests(self, device);
                }
            }
        }
    }

    fn is_journal_lost(&self) -> bool {
        self.board().journal.can_recover()
    }

    fn retry_journal(&self) {
        self.board().journal.retry();
    }

    fn is_journal_recovering(&self) -> bool {
        self.board().journal.is_recovering()
    }

    fn replace_failed_replicas(&self) -> bool {
        self.board().replication.replace_failed_groups()
    }

    fn is_running(&self, guest: usize) -> bool {
        self.board().guests.is_running(guest)
    }

    fn restart_guest(&self, guest: usize) {
        let board = self.board();
        let Some(slot) = board.guests.find(guest) else {
            return;
        };
        warn!(
            "guest {} is restarted: the disk has failed its requests, or lost writes that it had not flushed",
            slot.guest.name
        );
        match board.member.has_joined() {
            true => board.member.restart_guest(self, guest),
            false => board.standalone.recreate(self, slot),
        }
    }

    fn on_pool_reopened(&self) {
        self.board().member.reset_archive();
        self.board().replication.request_reconcile();
    }

    fn clear_alert(&self) {
        self.board().log.clear(AlertKind::Disk);
    }
}
