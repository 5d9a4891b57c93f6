//! Spreads the groups over the cores, on a board that encrypts its streams.
//!
//! Encryption makes a replicated write five times as expensive, which would leave the housekeeping core little else.
//! That core then only sorts frames and keeps the deadlines. Each group has one of the other cores as its *worker*,
//! which opens its frames and polls it, in slices between its vCPUs.
//!
//! A worker that is held up by other work does not hold its groups up for long: the housekeeping core then takes a step
//! in its place.

use core::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use el2_hyp::lock::Mutex;

use super::Replicator;
use crate::cores::{self, HOUSEKEEPING_CORE};
use crate::disk::DiskDriver;
use crate::net::datagram::FrameBuffer;
use crate::net::{MAX_REPLICATION_WORKERS as MAX_WORKERS, NetHost, Network, NicDriver};
use crate::replication::bits::each_bit;
use crate::time::{self, AtomicTicks, Ticks, now_micros, ticks_at};
use crate::wakeup::WorkSet;

/// The most frames that one step opens.
const FRAMES_PER_STEP: usize = 16;
/// How often the housekeeping core looks for workers that leave their groups waiting.
const RELIEF_INTERVAL_US: u64 = 2_000;

// Worker n is core n + 1.
const _: () = assert!(HOUSEKEEPING_CORE == 0);

pub(super) struct Workers {
    /// Zero if the housekeeping core polls all groups.
    count: AtomicU8,
    /// The cores whose groups have work, a bit each.
    waiting: WorkSet,
    /// The woken groups of each worker.
    woken: [WorkSet; MAX_WORKERS],
    /// The groups that only the housekeeping core polls for now, since their guest's devices are being changed.
    pinned: AtomicU64,
    /// When the housekeeping core looks for workers that are held up.
    check_at: AtomicTicks,
    /// Each worker's buffer. Whoever takes a step holds its lock.
    frames: [Mutex<FrameBuffer>; MAX_WORKERS],
}

impl Workers {
    pub const fn new() -> Self {
        Self {
            count: AtomicU8::new(0),
            waiting: WorkSet::new(),
            woken: [const { WorkSet::new() }; _],
            pinned: AtomicU64::new(0),
            check_at: AtomicTicks::new(Ticks::NEVER),
            frames: [const { Mutex::new(FrameBuffer::EMPTY) }; _],
        }
    }

    #[inline]
    pub fn exist(&self) -> bool {
        self.count.load(Ordering::Relaxed) != 0
    }

    /// The worker of a group, if there are any.
    #[inline]
    pub fn of(&self, group: usize) -> Option<usize> {
        group.checked_rem(self.count.load(Ordering::Relaxed).into())
    }

    pub fn check_at(&self) -> Ticks {
        self.check_at.load(Ordering::Relaxed)
    }

    pub fn set_pinned(&self, group: usize, is_pinned: bool) {
        match is_pinned {
            true => self.pinned.fetch_or(1 << group, Ordering::SeqCst),
            false => self.pinned.fetch_and(!(1 << group), Ordering::SeqCst),
        };
    }

    /// Has the workers poll these groups, and take their frames. Returns those that the caller has to poll as well.
    pub fn delegate(&self, groups: u64) -> u64 {
        for group in each_bit(groups) {
            if let Some(worker) = self.of(group) {
                self.woken[worker].add(1 << group);
                self.call(worker);
            }
        }
        if groups != 0 && self.check_at() == Ticks::NEVER {
            let at = time::after_us(RELIEF_INTERVAL_US);
            self.check_at.store(at, Ordering::Relaxed);
        }
        groups & self.pinned.load(Ordering::SeqCst)
    }

    fn call(&self, worker: usize) {
        let bit = 2 << worker;
        if self.waiting.add(bit) & bit == 0 {
            cores::reschedule(worker + 1);
        }
    }
}

impl<D: DiskDriver> Replicator<D> {
    /// Makes the other cores workers. Call it before there is a group.
    pub fn spread_over_cores(&self) {
        let count = (cores::online() - 1).min(MAX_WORKERS);
        self.workers.count.store(count as u8, Ordering::Relaxed);
    }

    /// Whether this core has to call [`work`](Self::work).
    #[inline]
    pub fn has_work_for(&self, core: u8) -> bool {
        self.workers.waiting.peek() >> core & 1 != 0
    }

    /// Takes one step for the groups of the calling core, which must [have work](Self::has_work_for). Returns true if
    /// there is more. Call it with no lock held.
    pub fn work(&self, host: &impl NetHost) -> bool {
        let worker = usize::from(host.core()) - 1;
        self.take_step(host, worker, &mut self.workers.frames[worker].lock());
        self.has_work_for(host.core())
    }

    /// Puts a datagram into a worker's inbox. The windows of its groups together can be larger than that, and a lost
    /// frame costs more than one that is opened here, so the oldest ones make room.
    #[inline(never)]
    pub(super) fn queue_for(&self, worker: usize, net: &Network<impl NicDriver>, datagram: &[u8]) {
        let inbox = &net.queues().replication_inboxes[worker];
        if inbox.is_full() {
            inbox.drain(1, &mut |oldest| {
                self.wake_in_pass(self.deliver(net.keyring(), oldest));
            });
        }
        inbox.push(datagram);
    }

    /// On the housekeeping core: takes a step for each worker that has not begun its own.
    #[inline(never)]
    pub(super) fn relieve_workers(&self, host: &impl NetHost) {
        let workers = &self.workers;
        for worker in each_bit(workers.waiting.peek() >> 1) {
            if let Some(mut frame) = workers.frames[worker].try_lock() {
                self.take_step(host, worker, &mut frame);
            }
        }
        // A worker in the middle of a step does not count as waiting, but it may leave frames behind.
        let inboxes = &host.net().queues().replication_inboxes;
        let is_done = workers.waiting.peek() == 0 && inboxes.iter().all(|inbox| inbox.is_empty());
        let next = match is_done {
            true => Ticks::NEVER,
            false => time::after_us(RELIEF_INTERVAL_US),
        };
        workers.check_at.store(next, Ordering::Relaxed);
    }

    #[inline(never)]
    fn take_step(&self, host: &impl NetHost, worker: usize, frame: &mut FrameBuffer) {
        let (workers, net) = (&self.workers, host.net());
        workers.waiting.take(2 << worker);
        let woken = workers.woken[worker].take_all();
        let mut delivered = 0;
        let inbox = &net.queues().replication_inboxes[worker];
        if inbox.drain(FRAMES_PER_STEP, &mut |datagram| {
            delivered |= self.deliver(net.keyring(), datagram);
        }) {
            workers.call(worker);
        }
        // A guest's group may have been created anew, with another worker, while its frame waited.
        let not_mine = each_bit(delivered)
            .filter(|group| workers.of(*group) != Some(worker))
            .fold(workers.pinned.load(Ordering::SeqCst), |set, group| {
                set | 1 << group
            });
        if delivered & not_mine != 0 {
            self.wake(delivered & not_mine);
        }
        let now = now_micros();
        for group in each_bit((woken | delivered) & !not_mine) {
            // The pool may complete a request before this poll has ended, and then resumes only the busy groups.
            self.busy.fetch_or(1 << group, Ordering::SeqCst);
            let polled = self.poll_group(group, now, host, frame);
            let mut poller = self.poller.lock();
            poller.schedule(group, polled.deadline);
            let due = ticks_at(poller.earliest);
            let is_earlier = self.due.fetch_min(due, Ordering::SeqCst) > due;
            drop(poller);
            if polled.changes_devices() {
                workers.set_pinned(group, true);
                self.wake(1 << group);
            } else if is_earlier {
                cores::reschedule(HOUSEKEEPING_CORE);
            }
        }
    }
}
