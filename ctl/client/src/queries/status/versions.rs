//! The version of Hearth that each board and witness runs.

use cluster_proto::ids::{BoardId, Incarnation};
use cluster_proto::service::diagnostics::{Reply, Request};

use crate::operations::boards::diagnostics;
use crate::{Client, ClusterView, Result};

/// Returns the versions of the boards and witnesses that answer at once.
pub(super) fn ask_all(client: &mut Client, view: &ClusterView) -> Result<Vec<(BoardId, String)>> {
    let mut versions = Vec::new();
    for (board, _) in view.state.boards().filter(|it| view.answers(it.0)) {
        let version = diagnostics::query(client, board, &Request::Version {}, parse_version)?;
        versions.extend(version.map(|it| (board, it)));
    }
    Ok(versions)
}

/// Returns the version of one board or witness, or `None` if it stays silent through the retries.
pub(crate) fn ask(client: &mut Client, board: BoardId) -> Result<Option<String>> {
    diagnostics::ask(client, board, &Request::Version {}, parse_version)
}

fn parse_version(_: Incarnation, reply: Reply) -> Option<String> {
    match reply {
        Reply::Version { version } => Some(version.escape_default().collect()),
        _ => None,
    }
}
