//! Boards report which guests' volumes their disks lack, and the leader places no guest where it would fail for that.

use super::Node;
use crate::ids::{BoardId, BoardSet, GuestId, Index};
use crate::state::readiness::{VolumeReport, volume_wait};
use crate::wire::auth::Authenticator;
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

    /// The report as a note, unless there is nothing to say.
    pub(super) fn volumes_note(&self) -> Option<Note> {
        let (report, _) = self.volumes.report?;
        (report != VolumeReport::READY).then_some(Note::Volumes { report })
    }

    /// The boards on which a guest cannot use its volumes yet.
    pub(super) fn unready_boards(&self, id: GuestId) -> BoardSet {
        let mut volumes = self.cluster_state.volumes.iter().flatten();
        if !volumes.any(|volume| volume.guest == id) {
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

    /// What `board` has reported. Until it has seen the newest volume, its volumes count as missing.
    fn volume_report(&self, board: BoardId) -> VolumeReport {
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
