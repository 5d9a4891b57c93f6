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
        let version = ask(client, board, report.status.speaks)?;
        versions.extend(version.map(|it| (board, it)));
    }
    Ok(versions)
}

/// Returns the version of a board or witness that speaks this protocol version, or `None` if it does not answer.
pub(crate) fn ask(client: &mut Client, board: BoardId, protocol: u8) -> Result<Option<String>> {
    // Releases before 0.2.0 cannot be asked, but each has its own protocol version.
    match protocol {
        ..VERSION_6 => Ok(Some("0.1.0".into())),
        VERSION_6 => Ok(Some("0.1.1".into())),
        SERVICES_SINCE => Ok(Some("0.1.2".into())),
        VERSION_8.. => {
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
    }
}
