//! What a node knows about the boot package from which its board would start next (`docs/internals/protocol.md`,
//! section 2).
//!
//! A blank board founds a cluster as its package says. So the membership follows a package only once the board can
//! start from no other.

use super::Node;
use crate::ids::{BoardId, BoardSet, Incarnation};
use crate::package::PackageOutline;
use crate::state::types::Membership;
use crate::wire::auth::Authenticator;
use crate::wire::note::Note;

/// What the driver has said about the package.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct OwnPackage {
    /// The [digest](crate::package::settings_digest) of the settings with which the board has booted; zero if unknown.
    settings: u64,
    /// False while another boot partition holds a package too, as during a trial boot.
    is_confirmed: bool,
}

impl OwnPackage {
    pub const NEW: Self = Self {
        settings: 0,
        is_confirmed: true,
    };
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Sets the [digest](crate::package::settings_digest) that tools compare with their configuration.
    pub fn report_settings(&mut self, digest: u64) {
        self.package.settings = digest;
    }

    /// Says whether this node's package is the only one from which the board can start. By default it is.
    pub fn confirm_package(&mut self, is_confirmed: bool) {
        self.package.is_confirmed = is_confirmed;
    }

    /// Takes note that the board's package was replaced while it runs. This does nothing for an older edition, or
    /// before the node has a cluster state: it could still found a cluster from the package that it has booted from.
    pub fn adopt_package(&mut self, package: &PackageOutline) {
        let mut voters = Membership::NONE;
        let fits = package.voters.iter().all(|board| voters.add(board));
        let is_valid =
            fits && package.boards.has(self.board) && package.boards.covers(package.voters);
        if is_valid && package.edition >= self.edition && self.cluster_state.index.0 > 0 {
            (self.manifest, self.edition) = (package.digest, package.edition);
            (self.configured_membership, self.configured_boards) = (voters, package.boards);
        }
    }

    /// True if `board` is heard, and can start only from a package of the same configuration as this node's.
    pub(super) fn shares_package(&self, board: BoardId) -> bool {
        #[cfg(feature = "mutations")]
        let trusts_trials = self.mutated(super::Mutation::TrialCounts);
        #[cfg(not(feature = "mutations"))]
        let trusts_trials = false;
        if board == self.board {
            return self.package.is_confirmed || trusts_trials;
        }
        self.live_status(board).is_some_and(|status| {
            status.manifest == self.manifest
                && (!self.peers[board.at()].is_on_trial || trusts_trials)
        })
    }

    /// True if this node is the only voter, and may start from a package that names no other board.
    fn could_run_alone(&self) -> bool {
        #[cfg(feature = "mutations")]
        if self.mutated(super::Mutation::LonePackageIgnored) {
            return false;
        }
        let is_lone = self.configured_boards == BoardSet::of(self.board);
        self.is_sole_voter() && (is_lone || !self.package.is_confirmed)
    }

    /// As leader, whether `board` must stay out. A guest that moved there could later start here as well, from the
    /// older copy of its volumes.
    pub(super) fn keeps_out(&self, board: BoardId) -> bool {
        let entry = self.cluster_state.board(board);
        let is_new = entry.is_some_and(|it| it.incarnation == Incarnation(0));
        board != self.board && is_new && self.could_run_alone()
    }

    /// The note for tools.
    pub(super) fn package_note(&self) -> Note {
        Note::Package {
            settings: self.package.settings,
            is_on_trial: !self.package.is_confirmed,
            runs_alone: self.could_run_alone(),
        }
    }

    /// The note for heartbeats, which need none in the usual case.
    pub(super) fn trial_note(&self) -> Option<Note> {
        (!self.package.is_confirmed).then(|| self.package_note())
    }
}
