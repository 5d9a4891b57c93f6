//! Boards report their disks in heartbeats, and the leader records the formats in the cluster state.
//!
//! That entry locks earlier releases out, so a board on trial could no longer fall back to its former image. The leader
//! therefore waits until every board has a pool, or version 7 or the higher limits are needed.

use super::{Node, Sink};
use crate::ids::{BoardId, GuestId};
use crate::state::types::{BoardDisks, Command, DiskSummary, Operation};
use crate::wire::auth::Authenticator;
use crate::wire::frame::{SERVICES_SINCE, VERSION_8};

/// The most footprints in one heartbeat.
const MAX_FOOTPRINTS: usize = 4;

/// Guests with a vacant copy, and what a new copy takes of a pool in MiB.
pub(crate) type Footprints = heapless::Vec<(GuestId, u32), MAX_FOOTPRINTS>;

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Says what disk this board has. A cluster keeps its base limits until all drivers have called this.
    pub fn report_disk(&mut self, disk: DiskSummary) {
        self.disk = Some(disk);
    }

    /// What `board` has last reported about its disk.
    #[must_use]
    pub fn disk_of(&self, board: BoardId) -> Option<DiskSummary> {
        match board == self.board {
            true => self.disk,
            false => self.peers.get(board.at())?.disk,
        }
    }

    /// Sets the footprints that this board's heartbeats carry.
    pub(crate) fn report_footprints(&mut self, footprints: Footprints) {
        self.footprints = footprints;
    }

    /// The footprint of a guest if its `owner` names it now. An owner of an earlier release never does, and counts as
    /// naming zero.
    pub(crate) fn footprint(&self, owner: BoardId, guest: GuestId) -> Option<u32> {
        let peer = self.peers.get(owner.at())?;
        let named = peer.footprints.iter().find(|it| it.0 == guest);
        named
            .map(|it| it.1)
            .or((peer.version() < VERSION_8).then_some(0))
    }

    /// As leader, records the disks' formats if they have changed. `next` is an operation that is about to follow.
    pub(super) fn propose_disks(&mut self, next: Option<&Operation>, out: &mut dyn Sink) {
        if self.disk.is_none() {
            return;
        }
        let state = &self.cluster_state;
        let disks = state.reported_disks(&|board| self.disk_of(board));
        let is_allowed = || {
            let has_only_pools = state
                .boards()
                .all(|it| it.1.witness || disks.pools.has(it.0));
            state.is_version_7()
                || has_only_pools
                || next.is_some_and(|it| self.needs_disks(it, disks))
        };
        if disks != state.disks
            && is_allowed()
            && self.all_understand(SERVICES_SINCE)
            && !self.is_log_crowded()
        {
            let command = Command::Disks { disks };
            if !self.is_pending(&command) {
                self.propose(command, out);
            }
        }
    }

    /// True if the outcome of `operation` may depend on whether `disks` are recorded.
    fn needs_disks(&self, operation: &Operation, disks: BoardDisks) -> bool {
        let takes_a_slot = matches!(
            operation,
            Operation::CreateGuest { .. }
                | Operation::CreateVolume { .. }
                | Operation::SetRules { .. }
                | Operation::Relocate { .. }
                | Operation::Replicate { .. }
        );
        operation.version() >= SERVICES_SINCE
            || (takes_a_slot && disks.has_raised_limits && self.cluster_state.is_at_a_limit())
    }
}
