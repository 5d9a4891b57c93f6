//! Why boards could not start a guest, in their own words.

use cluster_proto::ids::GuestId;
use cluster_proto::service::ServiceMessage;
use cluster_proto::state::types::Phase;
use hearth_common::report::Failure;

use super::clock::QUERIES_SINCE;
use super::session::{ClusterView, Session};

/// Of a guest that failed and does not run: which boards could not start it when they last tried, and why. Boards of
/// older releases do not tell.
///
/// # Errors
/// The way there is broken.
pub fn ask(
    client: &mut Session,
    view: &ClusterView,
    id: GuestId,
) -> Result<Vec<(String, String)>, Failure> {
    let mut all = Vec::new();
    let guest = view.state.guest(id);
    if guest.is_none_or(|guest| guest.failures == 0 || guest.phase == Phase::Running) {
        return Ok(all);
    }
    for (board, _) in view.state.boards() {
        if !view.supports(board, QUERIES_SINCE) {
            continue;
        }
        let question = ServiceMessage::AskUnstarted { guest: id };
        let reported = client.query(board, &question, |message| match message {
            ServiceMessage::Unstarted { guest, why } if guest == id => {
                Some(String::from_utf8_lossy(why).into_owned())
            }
            _ => None,
        })?;
        let why = reported.filter(|why| !why.is_empty());
        all.extend(why.map(|why| (view.board_name(board), why)));
    }
    Ok(all)
}
