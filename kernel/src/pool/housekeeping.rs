//! What the housekeeping core does for the pool. Guests are called with the pool unlocked.

use cluster_proto::ids::Micros;
use cluster_proto::limits::{DISK_TIMEOUT, STALLS_IN_A_ROW};
use cluster_proto::service::damage::Subject;
use storage::requests::BLOCK_SECTORS;

use super::local::Finished;
use super::{BoardPool, OpenPool, ScrubHost};
use crate::damage::listed_name;
use crate::disk::{BlockReports, BoardDisk, DiskDriver, Requester};
use crate::guests::{DeviceAddress, GuestHost};
use crate::time::{self, AT_ONCE, Ticks};
use crate::{alert, cores, warn};

/// How often one poll goes round before the core's other duties get their turn.
const POLL_ROUNDS: usize = 4;
/// How often a write to a full pool is tried again.
const RETRY_US: u64 = 100_000;
/// How long a shutdown waits for the disk. A battery may be running out.
const LAST_SYNC_TIMEOUT_US: u64 = STALLS_IN_A_ROW * DISK_TIMEOUT.0;

impl BoardPool {
    /// Does a bounded amount of work. Call it on the housekeeping core with no lock held, when it is due and after each
    /// poll of the disk. Returns true if the other clients may have completions, or room for more.
    pub fn poll(
        &self,
        host: &(impl GuestHost + ScrubHost),
        disk: &BoardDisk<impl DiskDriver>,
    ) -> bool {
        let Some(lock) = self.open.get() else {
            return false;
        };
        let (now, mut has_progressed) = (time::now(), false);
        let mut open = lock.lock();
        if open.guests_due <= now {
            drop(open);
            self.attend_to_guests(host);
            open = lock.lock();
        }
        open.queue.set_time(time::microseconds(now));
        for _ in 0..POLL_ROUNDS {
            has_progressed |= open.queue.poll();
            open.submit_commands(disk);
            // Only this core removes volumes, so the indices stay valid while the lock is released.
            for at in 0..open.volumes.len() {
                let OpenPool {
                    volumes,
                    queue,
                    guests_due,
                    ..
                } = &mut *open;
                let (volume, mut finished) = (&mut volumes[at], Finished::new());
                volume.poll(queue, &disk.block_reports(), &mut finished);
                if volume.waits_for_space() {
                    *guests_due = time::after_us(RETRY_US).min(*guests_due);
                }
                if !finished.is_empty() {
                    let address = volume.address;
                    drop(open);
                    complete(host, address, &finished);
                    open = lock.lock();
                }
            }
            if !open.queue.needs_poll() {
                break;
            }
        }
        if open.queue.has_discard() {
            open.submit_discard(disk);
        }
        if has_progressed {
            open.scrubber.resume();
        }
        if open.scrub_due() <= now {
            drop(open);
            self.scrub(host, &disk.block_reports());
            open = lock.lock();
        }
        open.watch(now, disk);
        let due = open.next_due().min(self.recovery.next_due());
        self.due.reset(due);
        has_progressed
    }

    /// Retries or fails parked writes, tells guests of new sizes, and drops detached volumes.
    #[cold]
    #[inline(never)]
    fn attend_to_guests(&self, host: &impl GuestHost) {
        let Some(lock) = self.open.get() else { return };
        let mut open = lock.lock();
        open.guests_due = Ticks::NEVER;
        for at in (0..open.volumes.len()).rev() {
            let volume = &open.volumes[at];
            if volume.is_detached && volume.is_idle() {
                let client = open.volumes.swap_remove(at).client;
                open.queue.close_client(client);
                open.seal();
                continue;
            }
            let (address, sectors, mut announced) =
                (volume.address, volume.sectors, volume.announced_sectors);
            drop(open);
            let is_running = host.guests().is_running(address.guest);
            let running = host.guests().find(address.guest).filter(|_| is_running);
            let unwanted =
                running.map_or(u32::MAX, |it| it.guest.orphaned_requests(address.device));
            // A frozen guest may be in the middle of being recorded.
            if let Some(slot) = running
                && announced != sectors
                && !slot.guest.is_frozen()
            {
                slot.guest.grow_disk(host, address.device, sectors);
                announced = sectors;
            }
            let mut finished = Finished::new();
            lock.lock().volumes[at].unpark(unwanted, &mut finished);
            if !finished.is_empty() {
                complete(host, address, &finished);
            }
            open = lock.lock();
            open.volumes[at].announced_sectors = announced;
            if announced != sectors || open.volumes[at].is_detached {
                open.guests_due = time::after_us(RETRY_US);
            }
        }
    }

    /// Starts to make all completed writes durable. People pull a board's plug right after they stop its guest.
    #[cold]
    pub fn seal(&self) {
        if let Some(mut guard) = self.lock() {
            guard.open.seal();
        }
    }

    /// Waits until all completed writes are durable and sealed. The completions of the disk's other users are dropped,
    /// so the board must power off or restart next. Call it on the housekeeping core, outside a poll of the disk.
    #[cold]
    #[inline(never)]
    pub fn sync_before_shutdown(&self, disk: &BoardDisk<impl DiskDriver>) {
        let Some(lock) = self.open.get() else { return };
        let (end, deadline) = (
            lock.lock().queue.pool().end(),
            time::after_us(LAST_SYNC_TIMEOUT_US),
        );
        let mut deliver = |requester, completions: &[_]| {
            if requester == Requester::Pool {
                self.complete(completions);
            }
        };
        while time::now() < deadline && disk.poll(&mut deliver).is_ok() {
            let mut open = lock.lock();
            open.queue.with_pool(|pool, _| pool.seal(end));
            open.queue.poll();
            if open.queue.pool().sealed() >= end || open.queue.pool().health().failure.is_some() {
                return;
            }
            open.submit_commands(disk);
            drop(open);
            disk.feed_watchdog();
            cores::relax();
        }
        warn!("disk: it does not answer, so writes that were not flushed may be lost");
    }
}

#[inline(never)]
fn complete(host: &impl GuestHost, address: DeviceAddress, finished: &Finished) {
    if let Some(slot) = host.guests().find(address.guest) {
        slot.guest
            .complete(host, address.device, finished.iter().copied());
        // Discards and reads of holes end without an interrupt from the disk, which would resume a stalled device.
        slot.guest.resume_disks(host);
    }
}

impl OpenPool {
    fn seal(&mut self) {
        self.queue.with_pool(|pool, _| pool.seal(pool.end()));
    }

    fn scrub_due(&self) -> Ticks {
        self.bad_range
            .as_ref()
            .map_or(self.scrubber.next_due(), |it| it.due)
    }

    fn next_due(&self) -> Ticks {
        match self.queue.needs_poll() {
            true => AT_ONCE,
            false => {
                let rested = self
                    .queue
                    .next_due_us()
                    .map_or(Ticks::NEVER, |it| time::ticks_at(Micros(it)));
                rested
                    .min(self.guests_due)
                    .min(self.idle.due)
                    .min(self.scrub_due())
            }
        }
    }

    /// Reacts to what has changed in the pool, or has stopped changing.
    fn watch(&mut self, now: Ticks, disk: &BoardDisk<impl DiskDriver>) {
        self.scrubber
            .note_damage(&mut self.queue, disk.damage().has_damaged_blocks());
        self.idle.poll(&mut self.queue, now);
        if self.queue.changes() != self.seen_changes {
            self.follow_catalog(&disk.block_reports());
        }
        if self.queue.pool().health() != self.seen_health {
            self.report_health(disk);
        }
    }

    #[cold]
    fn follow_catalog(&mut self, reports: &BlockReports<'_>) {
        self.seen_changes = self.queue.changes();
        let pool = self.queue.pool();
        let is_gone = |name: &str| {
            !pool
                .datasets()
                .any(|it| listed_name(&it.properties.name) == name)
        };
        if reports.clear_volumes(&is_gone) {
            // Other datasets may share those blocks.
            self.scrubber.search_again();
        }
        for volume in &mut self.volumes {
            if let Ok(dataset) = pool.get(volume.dataset) {
                volume.sectors = u64::from(dataset.properties.blocks) * BLOCK_SECTORS;
            }
            if volume.sectors != volume.announced_sectors {
                self.guests_due = AT_ONCE;
            }
        }
    }

    #[cold]
    fn report_health(&mut self, disk: &BoardDisk<impl DiskDriver>) {
        let health = self.queue.pool().health();
        let seen = core::mem::replace(&mut self.seen_health, health);
        if let (None, Some(error)) = (seen.failure, health.failure) {
            disk.note_failure();
            alert!(Disk, "the pool is read-only: {error}");
        }
        if health.dropped_sync && !seen.dropped_sync {
            alert!(
                DroppedWrites,
                "disk: the last flush before this boot is torn or damaged, and its writes were dropped. \
                 A power cut during a flush does that; otherwise the disk has lost them: check its guests' data"
            );
        }
        if seen.damaged_nodes == 0 && health.damaged_nodes > 0 {
            alert!(
                DiskErrors,
                "disk: some of the pool's metadata is damaged in both copies (`hearth volume check DISK`)"
            );
        }
        if health.repaired > seen.repaired {
            warn!("disk: one copy of some of the pool's metadata was damaged, and is repaired");
            disk.damage().metadata_repaired(Subject::TableCopy);
        }
    }
}
