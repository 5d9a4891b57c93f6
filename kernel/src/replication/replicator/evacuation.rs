//! Keeps a guest running when this board's disk fails, by migrating it to another in-sync copy.
//!
//! The guest never sees the failure. Its unfinished requests go back to their devices, whose record lists them, and the
//! destination submits them again. See `docs/internals/disk-failures.md`.
//!
//! A disk that is only overdue may return. Its copy is therefore given up only once a destination has accepted the
//! guest, and until then the guest can always go on waiting.

use cluster_proto::ids::{BoardSet, Epoch, GuestId, Micros, Span};
use cluster_proto::limits::{DISK_TIMEOUT, JOURNAL_GRACE};
use cluster_proto::placement::{choose_live, pinned_by_volume};
use cluster_proto::replication::PEERS;
use cluster_proto::state::types::{Reason, Replicas};

use super::{Conversion, Replica, Replicator};
use crate::disk::DiskDriver;
use crate::guests::DeviceAddress;
use crate::limits::BoardAgent;
use crate::time::now_micros;
use crate::warn;

/// The time between two requests for a migration.
const REQUEST_INTERVAL: Span = Span::millis(2_000);
/// The same while the disk is only overdue. Each that the destination refuses is an event.
const OVERDUE_REQUEST_INTERVAL: Span = DISK_TIMEOUT;
/// After this many requests the guest is restarted instead. They outlast the wait for this board's own journal.
const MAX_REQUESTS: u64 = (JOURNAL_GRACE.0 + DISK_TIMEOUT.0) / REQUEST_INTERVAL.0;
/// So it is after this many aborted migrations, which is two for each other copy.
const MAX_ABORTS: u8 = 2 * PEERS as u8;

/// The attempts to migrate a guest away from its failed replica.
pub(super) struct Evacuation {
    requests: u64,
    next_request_at: Micros,
    /// The guest's count of aborted migrations at the first request.
    earlier_aborts: Option<u8>,
}

impl Evacuation {
    pub const NEW: Self = Self {
        requests: 0,
        next_request_at: Micros(0),
        earlier_aborts: None,
    };

    /// Returns true if a request is due. The error says why the guest has to be restarted instead.
    fn poll(&mut self, agent: &BoardAgent, id: GuestId) -> Result<bool, &'static str> {
        let (node, state, now) = (agent.node(), agent.node().cluster_state(), now_micros());
        // Without a lease the network may be down, which must not use the attempts up.
        let is_due = now >= self.next_request_at && node.lease().holds(now);
        let guest = state.guest(id).filter(|it| it.owner == node.board());
        let Some(guest) = guest.filter(|it| is_due && it.moving.is_none()) else {
            return Ok(false);
        };
        if pinned_by_volume(state, id).is_some() {
            return Err("it has a local volume");
        }

        // A member whose board is out may be back in a moment, and is the only place with the unflushed writes.
        let members = state.replicas(id).map_or(BoardSet(0), Replicas::members);
        let is_member_away = members.iter().any(|it| state.tenure(it).0 == 0);
        if choose_live(state, id).is_none() && !is_member_away {
            return Err("no board with an in-sync copy can take it");
        }
        let aborts = (guest.stays).saturating_sub(*self.earlier_aborts.get_or_insert(guest.stays));
        if self.requests == MAX_REQUESTS || aborts >= MAX_ABORTS {
            return Err("all attempts have failed");
        }
        self.requests += 1;
        self.next_request_at = now.after(REQUEST_INTERVAL);
        Ok(true)
    }

    /// Returns true if a request is due for a guest that waits for an overdue disk.
    fn poll_overdue(&mut self, agent: &BoardAgent, id: GuestId) -> bool {
        let (node, state, now) = (agent.node(), agent.node().cluster_state(), now_micros());
        let is_settled = state
            .guest(id)
            .is_some_and(|it| it.owner == node.board() && it.moving.is_none());
        let is_due = now >= self.next_request_at
            && is_settled
            && node.lease().holds(now)
            && pinned_by_volume(state, id).is_none()
            && choose_live(state, id).is_some();
        if is_due {
            self.next_request_at = now.after(OVERDUE_REQUEST_INTERVAL);
        }
        is_due
    }
}

impl<D: DiskDriver> Replica<D> {
    /// Whether failed requests go back to their devices. The guest then either migrates or is stopped.
    pub(super) fn requeues_failures(&self) -> bool {
        self.conversion.is_none() && self.group.is_out_of_service()
    }

    /// Whether the guest has requests that only the disk's return or a migration can end.
    fn waits_for_disk(&self) -> bool {
        let is_working = self.stop_reason.is_none() && !self.group.has_disk_failed();
        is_working && self.conversion.is_none() && self.group.pending_requests() > 0
    }

    /// Treats this copy as failed, so that the guest's requests go back to its devices. Returns false if it cannot.
    fn abandon_overdue_disk(&mut self) -> bool {
        let has_disowned = self.group.store_mut().disown_requests();
        if has_disowned {
            self.group.abandon_disk();
        }
        has_disowned
    }
}

impl<D: DiskDriver> Replicator<D> {
    /// Whether a group has all of the device's requests in flight, and so ends them itself if the disk is lost.
    #[cold]
    pub(crate) fn has_requests_of(&self, device: DeviceAddress) -> bool {
        let has_all = |it: &mut Replica<D>| it.conversion != Some(Conversion::ToReplicated);
        (self.route_of(device)).is_some_and(|to| self.with(to.group, has_all) == Some(true))
    }

    /// Whether this board's copy of a guest's volumes has failed, or its disk does not answer. The in-sync set may not
    /// show that yet.
    #[cold]
    pub(crate) fn has_failed(&self, guest: GuestId) -> bool {
        let has_failed = |index| self.with(index, |it| it.group.has_disk_failed());
        let is_faltering = self.parts.get().is_some_and(|it| it.disk.is_faltering());
        (self.index_of(guest).and_then(has_failed)).is_some_and(|it| it || is_faltering)
    }

    /// Gives up the copies on an overdue disk whose guests `is_leaving` says that another board has accepted. Returns
    /// a guest for which the agent has to request a migration now.
    #[inline]
    pub(crate) fn next_overdue_evacuation(
        &self,
        agent: &BoardAgent,
        is_leaving: &dyn Fn(GuestId) -> bool,
    ) -> Option<(GuestId, Epoch)> {
        let disk = self.parts.get()?.disk;
        let poll = |index: usize, replica: &mut Replica<D>| {
            let guest = replica.waits_for_disk().then(|| replica.group.guest())?;
            if is_leaving(guest) && replica.abandon_overdue_disk() {
                disk.note_failure();
                self.wake(1 << index);
            }
            let is_due = replica.evacuation.poll_overdue(agent, guest);
            is_due.then(|| (guest, replica.group.epoch()))
        };
        let mut groups = disk.is_overdue().then(|| self.attached())?;
        groups.find_map(|index| self.with(index, |it| poll(index, it))?)
    }

    /// Returns a guest for which the agent has to request a migration now. One that cannot migrate is left to
    /// [`take_failed_guest`](Self::take_failed_guest).
    pub(crate) fn next_evacuation(&self, agent: &BoardAgent) -> Option<(GuestId, Epoch)> {
        let poll = |replica: &mut Replica<D>| {
            replica.stop_reason.filter(|it| *it == Reason::DiskFailed)?;
            let guest = replica.group.guest();
            let is_due = match replica.conversion {
                Some(_) => Err("its volumes are being converted"),
                None if replica.group.began_failed() => Err("the disk had failed before it came"),
                None => replica.evacuation.poll(agent, guest),
            };
            if let Err(reason) = is_due {
                warn!(
                    "guest {guest} is stopped, since it cannot migrate to another copy: {reason}"
                );
                replica.stop_reason = Some(Reason::OldVolumes);
            }
            is_due.ok()?.then(|| (guest, replica.group.epoch()))
        };
        self.attached().find_map(|index| self.with(index, poll)?)
    }
}
