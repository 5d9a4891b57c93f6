//! Boards report their disks in heartbeats, and the leader records in the cluster state which have a pool.

use super::{Node, Sink};
use crate::ids::{BoardId, GuestId};
use crate::state::types::{Command, DiskSummary};
use crate::wire::auth::Authenticator;

/// The most footprints in one heartbeat.
const MAX_FOOTPRINTS: usize = 4;

/// Guests with a vacant copy, and what a new copy takes of a pool in MiB.
pub(crate) type Footprints = heapless::Vec<(GuestId, u32), MAX_FOOTPRINTS>;

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Says what disk this board has.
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

    /// The footprint of a guest if its `owner` names it now. This board needs no space for a copy that it has.
    pub(crate) fn footprint(&self, owner: BoardId, guest: GuestId) -> Option<u32> {
        if owner == self.board {
            return Some(0);
        }
        let peer = self.peers.get(owner.at())?;
        let named = peer.footprints.iter().find(|it| it.0 == guest);
        named.map(|it| it.1)
    }

    /// As leader, records which boards have a pool, if that has changed.
    pub(super) fn propose_disks(&mut self, out: &mut dyn Sink) {
        if self.disk.is_none() {
            return;
        }
        let state = &self.cluster_state;
        let disks = state.reported_disks(&|board| self.disk_of(board));
        if disks != state.disks && !self.is_log_crowded() {
            let command = Command::Disks { disks };
            if !self.is_pending(&command) {
                self.propose(command, out);
            }
        }
    }
}
