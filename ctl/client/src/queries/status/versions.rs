//! The version of Hearth that each board and witness runs.

use cluster_proto::ids::{BoardId, Incarnation};
use cluster_proto::service::diagnostics::{Reply, Request};
use cluster_proto::wire::frame::{SERVICES_SINCE, VERSION_6, VERSION_8};

use crate::operations::boards::diagnostics;
use crate::{Client, ClusterView, Result};

/// Returns the versions of the boards and witnesses that answer at once.
pub(super) fn ask_all(client: &mut Client, view: &ClusterView) -> Result<Vec<(BoardId, String)>> {
    let mut versions = Vec::new();
    for (board, _) in view.state.boards() {
        let Some(report) = view.report(board) else {
            continue;
        };
        let version = match old_release(report.status.speaks) {
            None => diagnostics::query(client, board, &Request::Version {}, parse_version)?,
            version => version,
        };
        versions.extend(version.map(|it| (board, it)));
    }
    Ok(versions)
}

/// Returns the version of one board or witness, or `None` if it stays silent through the retries.
pub(crate) fn ask(client: &mut Client, board: BoardId, protocol: u8) -> Result<Option<String>> {
    match old_release(protocol) {
        None => diagnostics::ask(client, board, &Request::Version {}, parse_version),
        version => Ok(version),
    }
}

/// Releases before 0.2.0 cannot be asked, but each has its own protocol version.
fn old_release(protocol: u8) -> Option<String> {
    match protocol {
        ..VERSION_6 => Some("0.1.0".into()),
        VERSION_6 => Some("0.1.1".into()),
        SERVICES_SINCE => Some("0.1.2".into()),
        VERSION_8.. => None,
    }
}

fn parse_version(_: Incarnation, reply: Reply) -> Option<String> {
    match reply {
        Reply::Version { version } => Some(version.escape_default().collect()),
        _ => None,
    }
}
