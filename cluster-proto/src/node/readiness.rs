//! Boards report which guests' volumes their disks lack, and the leader places no guest where it would fail for that.

use super::Node;
use crate::ids::{BoardId, BoardSet, GuestId, Index};
use crate::state::readiness::{Readiness, VolumeReport, volume_wait};
use crate::state::types::Operation;
use crate::wire::auth::Authenticator;
use crate::wire::codec::Writer;
use crate::wire::note::Note;

/// This board's own report, and how new a report has to be.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct OwnVolumes {
    /// The driver's last report, and the index of the cluster state that it was made for; `None` if it gives none.
    report: Option<(VolumeReport, Index)>,
    /// The newest entry that created a volume. A report from before that says nothing about this volume.
    pub created_at: Index,
}

impl OwnVolumes {
    pub const NONE: Self = Self {
        report: None,
        created_at: Index(0),
    };
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Says what this board's disk has for the guests of the present cluster state. A driver that calls this does so
    /// before every [`Node::tick`].
    pub fn report_volumes(&mut self, report: VolumeReport) {
        self.volumes.report = Some((report, self.cluster_state.index));
    }

    /// Appends the notes about this board's disk to a heartbeat.
    pub(super) fn append_disk_notes(&self, to: &mut Writer<'_>) {
        if let Some(disk) = self.disk {
            Note::Disk { disk }.append(to);
        }
        if let Some((report, _)) = &self.volumes.report {
            report
                .parts()
                .for_each(|part| Note::Volumes { part }.append(to));
        }
        for &(guest, mib) in &self.footprints {
            Note::Footprint { guest, mib }.append(to);
        }
    }

    /// The boards on which a guest cannot use its volumes yet.
    pub(super) fn unready_boards(&self, id: GuestId) -> BoardSet {
        if self.cluster_state.volumes_of(id).next().is_none() {
            return BoardSet(0);
        }
        let waits = |board: &BoardId| {
            volume_wait(&self.cluster_state, id, *board, &|it| {
                self.volume_report(it)
            })
            .is_some()
        };
        self.cluster_state
            .board_set()
            .iter()
            .filter(waits)
            .collect()
    }

    /// Whether `operation` would make a copy count that its board reports as incomplete. The cluster state does not
    /// know that, so this is checked before the operation enters the log.
    pub(super) fn chooses_incomplete_copy(&self, operation: &Operation) -> bool {
        let (Operation::Force { guest, board }
        | Operation::ForceFormer { guest, board, .. }
        | Operation::LocalizeStopped { guest, board }) = *operation
        else {
            return false;
        };
        // A report may be older than the copy's admission.
        self.volume_report(board).of(guest) == Readiness::Incomplete
            && !self.cluster_state.in_sync(guest).has(board)
    }

    /// What `board` has reported. Until it has seen the newest volume, its volumes count as missing.
    pub(crate) fn volume_report(&self, board: BoardId) -> VolumeReport {
        let said = match self.peers.get(board.at()) {
            Some(peer) if board != self.board => {
                peer.status.as_ref().map(|it| (peer.volumes, it.commit))
            }
            _ => self.volumes.report,
        };
        match said {
            Some((_, index)) if index < self.volumes.created_at => VolumeReport::MISSING,
            Some((report, _)) => report,
            None => VolumeReport::READY,
        }
    }
}
