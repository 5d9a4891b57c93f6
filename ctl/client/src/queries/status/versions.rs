//! The version of Hearth that each board and witness runs.

use cluster_proto::ids::BoardId;
use cluster_proto::service::diagnostics::{Reply, Request};
use cluster_proto::wire::frame::{SERVICES_SINCE, VERSION_6, VERSION_8};

use crate::operations::boards::diagnostics;
use crate::{Client, ClusterView, Result};

/// Returns the versions of the boards and witnesses that answer.
pub(super) fn ask_all(client: &mut Client, view: &ClusterView) -> Result<Vec<(BoardId, String)>> {
    let mut versions = Vec::new();
    for (board, _) in view.state.boards() {
        let Some(report) = view.report(board) else {
            continue;
        };
        // Releases before 0.2.0 cannot be asked, but each has its own protocol version.
        let version = match report.status.speaks {
            ..VERSION_6 => Some("0.1.0".into()),
            VERSION_6 => Some("0.1.1".into()),
            SERVICES_SINCE => Some("0.1.2".into()),
            VERSION_8.. => ask(client, board)?,
        };
        versions.extend(version.map(|it| (board, it)));
    }
    Ok(versions)
}

fn ask(client: &mut Client, board: BoardId) -> Result<Option<String>> {
    diagnostics::query(
        client,
        board,
        &Request::Version {},
        |_, reply| match reply {
            Reply::Version { version } => Some(version.escape_default().collect()),
            _ => None,
        },
    )
}
