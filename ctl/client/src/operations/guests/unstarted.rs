//! The boards' own explanations of why they could not start a guest.

use cluster_proto::ids::GuestId;
use cluster_proto::service::ServiceMessage;
use cluster_proto::state::types::Phase;

use crate::{Client, ClusterView, Result};

/// For a guest that has failed and does not run, returns the name of each board that could not start it, with the
/// reason.
pub(crate) fn ask(
    client: &mut Client,
    view: &ClusterView,
    id: GuestId,
) -> Result<Vec<(String, String)>> {
    let mut all = Vec::new();
    let guest = view.state.guest(id);
    if guest.is_none_or(|guest| guest.failures == 0 || guest.phase == Phase::Running) {
        return Ok(all);
    }
    for (board, _) in view.state.boards() {
        if !view.answers(board) {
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
