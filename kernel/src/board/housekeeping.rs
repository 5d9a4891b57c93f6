//! What one core does for the whole board, beside its vCPUs: it polls the devices, the guests' timers and the agent.
//!
//! An interrupt handler marks its part as due, and at most keeps its own device busy. The work is done here, with no
//! lock held, so a part may call any other.

use el2_hyp::arch::{regs, timer};
use platform::disk::Failure;

use super::core::Core;
use super::parts::Platform;
use crate::cores::{self, HOUSEKEEPING_CORE};
use crate::disk::{BoardDisk, BoardIo, Completion, IoResult, Requester};
use crate::media::Media;
use crate::net::Network;
use crate::time::{self, AT_ONCE, Ticks};

impl<P: Platform> Core<P> {
    /// The earliest deadline of any part.
    pub(super) fn housekeeping_due(&self) -> Ticks {
        let board = self.board();
        board
            .network
            .get()
            .map_or(Ticks::NEVER, Network::next_due)
            .min(board.disk.get().map_or(Ticks::NEVER, BoardDisk::next_due))
            .min(board.volumes.next_due())
            .min(board.replication.next_due())
            .min(board.pool.next_due())
            .min(board.pool.plugs.next_due())
            .min(board.guests.next_due())
            .min(self.platform.next_due())
            .min(board.upgrade.next_due())
            .min(self.platform.media().map_or(Ticks::NEVER, Media::next_due))
            .min(board.member.next_due())
            .min(board.console.next_due())
    }

    /// Has the parts polled at once, even if this core is about to sleep.
    #[cold]
    pub(super) fn wake_housekeeper(&self) {
        match self.is_housekeeper() {
            true => timer::arm_el2(Some(AT_ONCE.0)),
            false => cores::reschedule(HOUSEKEEPING_CORE),
        }
    }

    #[inline(always)]
    pub(super) fn do_housekeeping(&self) {
        if self.is_housekeeper() {
            self.poll_parts();
        }
    }

    /// Devices come first, so that the agent sees their results in the same pass. The console is left to the core
    /// loop, which serves it with no vCPU loaded.
    fn poll_parts(&self) {
        let board = self.board();
        if let Some(disk) = board.disk.get()
            && disk.is_due()
        {
            self.poll_disk(disk);
        }
        let net = board.net();
        if net.is_due() {
            net.poll(self);
        }
        board.pool.batch(|| {
            if board.pool.plugs.release_if_due() {
                board.replication.expect_requests();
                self.resume_disks();
            }
            if board.volumes.is_due() {
                board.volumes.poll(self);
            }
            board.replication.poll(self);
        });
        if board.pool.is_due() {
            self.poll_pool();
        }
        let now = time::now();
        if board.guests.next_due() <= now {
            board.guests.poll(self);
        }
        if self.platform.next_due() <= now {
            self.platform.poll();
        }
        if board.upgrade.next_due() <= now {
            board.upgrade.poll();
        }
        if let Some(media) = self.platform.media()
            && media.next_due() <= now
        {
            self.poll_media(media);
        }
        if board.member.has_joined() {
            if board.member.is_due(self) {
                // A vCPU's exit takes only one interrupt. The lease must not depend on the NIC's getting its turn.
                if regs::interrupt_waits() && board.member.next_due() <= now {
                    net.interrupt();
                }
                if let Some(halt) = board.member.poll(self) {
                    self.halt(halt);
                }
            }
        } else if board.standalone.is_due(self) {
            board.standalone.poll(self);
        }
    }

    /// Delivers the disk's completions, and resumes those who wait for space in its queue.
    fn poll_disk(&self, disk: &BoardDisk<P::Disk>) {
        let board = self.board();
        if disk
            .poll(|requester, completions| self.deliver(requester, completions))
            .is_ok()
        {
            // The journal comes first: it needs only one entry of the queue, and the guests would take all.
            board.journal.poll();
            board.volumes.poll_job();
            board.replication.resume_in_pass();
            if board.pool.is_present() {
                self.poll_pool();
            }
            self.resume_disks();
        } else {
            self.on_disk_fault(disk);
        }
    }

    #[inline]
    fn resume_disks(&self) {
        for slot in self.board().guests.all() {
            slot.guest.resume_disks(self);
        }
    }

    /// Polls the pool, and resumes its clients.
    #[inline(never)]
    fn poll_pool(&self) {
        let board = self.board();
        let Some(disk) = board.disk.get() else { return };
        if board.pool.is_recovery_due() {
            self.watch_disk(disk);
        }

        if board.pool.poll(self, disk) {
            board.volumes.poll_job();
            board.replication.resume();
            board.member.note_pool_progress();
        }
        if board.pool.wants_restart() {
            self.sync_pool();
            self.platform.reboot();
        }
    }

    /// Polls the boot card, and the scan or change that a tool has asked for.
    #[cold]
    #[inline(never)]
    fn poll_media(&self, media: &Media<P::Disk>) {
        if let Some(card) = media.boot_card().filter(|it| it.is_due()) {
            let polled = card.poll(|requester, completions| match requester {
                Requester::Board(BoardIo::Upgrade) => {
                    self.board().upgrade.complete(completions[0].result)
                }
                Requester::Board(BoardIo::LogFile) => {
                    self.complete_log_file(card, completions[0].result)
                }
                _ => {}
            });
            if polled.is_err() {
                self.board().upgrade.complete(Err(Failure::Medium));
            }
        }
        // A member waits until the cluster can do without it.
        if !self.board().member.has_joined()
            && media.has_late_disk()
            && !self.board().upgrade.is_on_trial()
        {
            media.request_restart();
        }
        if media.poll() {
            self.sync_pool();
            media.switch();
            self.platform.reboot();
        }
    }

    fn complete_log_file(&self, disk: &BoardDisk<P::Disk>, result: IoResult) {
        if let Some(file) = self.platform.log_file() {
            file.complete(disk, self.board().log, result);
        }
    }

    /// Stores the time of day unless the next boot would start within `tolerance_s` of it.
    pub(super) fn store_time(&self, tolerance_s: u32) {
        let board = self.board();
        // After a failed trial, the package's earlier date would look like a correction.
        if !board.upgrade.is_on_trial() {
            board.pool.store_time(board.wall_clock, tolerance_s);
        }
    }

    /// The last thing to do before a power-off or restart.
    pub(super) fn sync_pool(&self) {
        if let Some(disk) = self.board().disk.get() {
            self.store_time(0);
            self.board().pool.sync_before_shutdown(disk);
        }
    }

    fn deliver(&self, requester: Requester, completions: &[Completion]) {
        let board = self.board();
        // Each of the board's own users has one request in flight at most.
        let result = completions[0].result;
        match requester {
            Requester::Pool => board.pool.complete(completions),
            Requester::Board(BoardIo::Journal) => board.journal.complete(result),
            Requester::Board(BoardIo::LogFile) => {
                if let Some(disk) = board.disk.get() {
                    self.complete_log_file(disk, result);
                }
            }
            Requester::Board(BoardIo::Move) => {
                if let Some(media) = self.platform.media() {
                    media.complete(result);
                }
            }
            Requester::Board(BoardIo::Recovery) => board.pool.complete_recovery_io(result),
            Requester::Board(BoardIo::Upgrade) => board.upgrade.complete(result),
        }
    }
}
