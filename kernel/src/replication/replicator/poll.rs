//! Polls the groups that are woken or due, and completes their guests' requests.

use core::sync::atomic::Ordering;

use cluster_proto::ids::Micros;
use el2_hyp::guest::Guest;
use el2_hyp::host::Network as _;

use super::conversion::{self, Conversion};
use super::group_host::{BoardHost, Completions};
use super::{NO_GROUP, RESCHEDULED, Replicator};
use crate::disk::DiskDriver;
use crate::net::NetHost;
use crate::net::datagram::FrameBuffer;
use crate::replication::bits::each_bit;
use crate::replication::parts::MAX_GROUPS;
use crate::time::{self, Ticks, now_micros, ticks_at};

/// What one poll of a group has found.
pub(super) struct Polled {
    pub deadline: Micros,
    guest: Option<&'static Guest>,
    must_announce_sizes: bool,
    is_converting: bool,
}

impl Polled {
    /// Whether the housekeeping core has to change the guest's devices.
    pub fn changes_devices(&self) -> bool {
        self.is_converting || self.must_announce_sizes && self.guest.is_some()
    }
}

/// The groups' deadlines, and the buffer for the housekeeping core's polls.
pub(super) struct Poller {
    /// The groups that have a deadline.
    scheduled: u64,
    deadlines: [Micros; MAX_GROUPS],
    /// No deadline is before this. It may be too early, since only a scan of the deadlines moves it forward.
    pub earliest: Micros,
    frame: FrameBuffer,
}

impl<D: DiskDriver> Replicator<D> {
    /// Does the work that is due, if any, and completes the guests' finished requests. Call it with no lock held.
    #[inline]
    pub fn poll(&self, host: &impl NetHost) {
        if self.next_due() <= time::now() {
            self.poll_groups(host);
        }
    }

    #[inline(never)]
    fn poll_groups(&self, host: &impl NetHost) {
        let mut woken = self.woken.take_all() & !RESCHEDULED;
        if !self.parts.is_completed() {
            return self.due.store(Ticks::NEVER, Ordering::Relaxed);
        }
        if woken & NO_GROUP != 0 {
            woken = woken & !NO_GROUP | self.busy.load(Ordering::Relaxed);
        }
        let has_workers = self.workers.exist();
        if has_workers && self.workers.check_at() <= time::now() {
            self.relieve_workers(host);
        }
        let (poller, now) = (&mut *self.poller.lock(), now_micros());
        woken |= poller.take_expired(now);
        if has_workers {
            woken = self.workers.delegate(woken);
        }
        for index in each_bit(woken) {
            let polled = self.poll_group(index, now, host, &mut poller.frame);
            let deadline = match polled.changes_devices() {
                true => self.change_devices(index, now, &polled, host),
                false => polled.deadline,
            };
            poller.schedule(index, deadline);
            if has_workers && !polled.changes_devices() {
                self.workers.set_pinned(index, false);
            }
        }
        let due = ticks_at(poller.earliest).min(self.workers.check_at());
        self.due.store(due, Ordering::Relaxed);
    }

    pub(super) fn poll_group(
        &self,
        index: usize,
        now: Micros,
        host: &impl NetHost,
        frame: &mut FrameBuffer,
    ) -> Polled {
        let mut locked = self.replicas[index].lock();
        let (Some(replica), Some(parts)) = (locked.as_deref_mut(), self.parts.get()) else {
            self.busy.fetch_and(!(1 << index), Ordering::SeqCst);
            return Polled {
                deadline: Micros(u64::MAX),
                guest: None,
                must_announce_sizes: false,
                is_converting: false,
            };
        };
        let guest = replica
            .guest_slot
            .and_then(|slot| parts.guests.find(slot))
            .map(|it| &it.guest);
        let (batch, mut completions) = (host.net().batch(host), Completions::new());
        let (conversion, epoch) = (replica.conversion, replica.group.epoch());
        let mut deadline = Micros(u64::MAX);
        if conversion != Some(Conversion::ToReplicated) {
            let mut group_host = BoardHost {
                id: replica.group.guest(),
                guest,
                volumes: &replica.volumes,
                parts,
                endpoints: &replica.endpoints,
                batch: &batch,
                route: None,
                frame,
                last_stream_number: &self.last_stream_number,
                completions: &mut completions,
                stop_reason: &mut replica.stop_reason,
            };
            deadline = replica.group.poll(now, &mut group_host);
        }
        // A guest that has arrived has the sizes of its record.
        let has_arrived = replica.group.epoch() != epoch;
        replica.must_announce_sizes |= replica.group.store_mut().take_growth() || has_arrived;
        if replica.must_seal && replica.group.is_idle() {
            replica.must_seal = false;
            parts.pool.seal();
        }
        let must_announce_sizes = replica.must_announce_sizes;
        let requeues_failures = replica.requeues_failures();
        match replica.group.is_idle() {
            true => self.busy.fetch_and(!(1 << index), Ordering::SeqCst),
            false => self.busy.fetch_or(1 << index, Ordering::SeqCst),
        };
        drop(locked);
        batch.finish();
        if let Some(guest) = guest.filter(|_| !completions.is_empty()) {
            if requeues_failures {
                for failed in completions.iter().filter(|it| !it.succeeded) {
                    guest.requeue(host, failed.request.device, failed.request.tag);
                }
                completions.retain(|it| it.succeeded);
            }
            for run in completions.chunk_by(|one, other| one.request.device == other.request.device)
            {
                guest.complete(
                    host,
                    run[0].request.device,
                    run.iter().map(|it| (it.request.tag, it.succeeded)),
                );
            }
            guest.resume_disks(host);
        }
        Polled {
            deadline,
            guest,
            must_announce_sizes,
            is_converting: conversion.is_some(),
        }
    }

    /// Does the housekeeping core's part of a poll, and returns the group's next deadline.
    #[cold]
    fn change_devices(
        &self,
        index: usize,
        now: Micros,
        polled: &Polled,
        host: &impl NetHost,
    ) -> Micros {
        if let Some(guest) = polled.guest.filter(|_| polled.must_announce_sizes) {
            self.announce_sizes(index, guest, host);
        }
        if !polled.is_converting {
            return polled.deadline;
        }
        self.poll_conversion(index, polled.guest, host);
        polled.deadline.min(now.after(conversion::POLL_INTERVAL))
    }
}

impl Poller {
    pub const NEW: Self = Self {
        scheduled: 0,
        deadlines: [Micros(0); _],
        earliest: Micros(0),
        frame: FrameBuffer::EMPTY,
    };

    pub fn schedule(&mut self, index: usize, deadline: Micros) {
        let others = self.scheduled & !(1 << index);
        self.deadlines[index] = deadline;
        self.scheduled = others | u64::from(deadline != Micros(u64::MAX)) << index;
        self.earliest = if others == 0 {
            deadline
        } else {
            self.earliest.min(deadline)
        };
    }

    /// Returns the groups whose deadline has come. They have to be [scheduled](Self::schedule) again.
    fn take_expired(&mut self, now: Micros) -> u64 {
        let mut expired = 0;
        if self.earliest <= now {
            self.earliest = Micros(u64::MAX);
            for index in each_bit(self.scheduled) {
                match self.deadlines[index] {
                    deadline if deadline <= now => expired |= 1 << index,
                    deadline => self.earliest = self.earliest.min(deadline),
                }
            }
        }
        expired
    }
}
