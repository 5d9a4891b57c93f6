//! Features that depend on the boards' release.

use cluster_proto::ids::BoardId;

use crate::cluster::words::listed;
use crate::{ClusterView, Code, Result};

/// The first protocol version in which boards know the time of day, and answer queries about load, NICs and guests.
pub const QUERIES_SINCE: u8 = 6;

impl ClusterView {
    pub(crate) fn can_use(&self, version: u8) -> bool {
        self.state.terms.version >= version || self.require_version(version, "").is_ok()
    }

    /// Whether `board` has answered, and supports that protocol version.
    pub fn supports(&self, board: BoardId, version: u8) -> bool {
        self.report(board)
            .is_some_and(|it| it.status.speaks >= version)
    }

    /// Checks that every board supports that protocol version.
    pub(crate) fn require_version(&self, version: u8, what: &str) -> Result<()> {
        let (mut earlier, mut silent) = (Vec::new(), Vec::new());
        for (id, board) in self.state.boards() {
            match self.report(id) {
                Some(report) if report.status.speaks < version => {
                    earlier.push(board.name.to_string())
                }
                None if self.state.terms.version < version => silent.push(board.name.to_string()),
                _ => {}
            }
        }
        if !earlier.is_empty() {
            let runs = if earlier.len() == 1 { "runs" } else { "run" };
            return Err(Code::Unsupported.error(format!(
            "{} {runs} an earlier release, which does not support {what}: run `hearth upgrade` first",
            listed(&earlier, "and")
        )));
        }
        if !silent.is_empty() {
            return Err(Code::Unreachable.error(format!(
            "no answer from {}: every board and witness must answer when {what} are first used, because one with an \
             earlier release could not rejoin afterwards",
            listed(&silent, "and")
        )));
        }
        Ok(())
    }
}
