//! Fetches the end of the console of a container guest that has ended.

use cluster_proto::ids::{BoardId, Epoch, GuestId};
use cluster_proto::service::{CONSOLE_BYTES, LAST_OUTPUT_BYTES, ServiceMessage};

use crate::{Client, ClusterView, Result};

/// What a container guest printed before it ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastOutput {
    /// The ownership epoch in which it ended.
    pub epoch: Epoch,
    /// Up to [`LAST_OUTPUT_BYTES`] of its console, unchecked. The first line may be incomplete.
    pub bytes: Vec<u8>,
}

/// The output from when the guest last ended by itself, even if it runs again. A board keeps that until it reboots,
/// or the guest is renamed or deleted.
///
/// # Errors
/// Only those of the transport. A board that does not answer is left out.
pub fn last_output(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
) -> Result<Option<LastOutput>> {
    let mut outputs = Vec::new();
    for (id, board) in view.state.boards() {
        if !board.witness && view.answers(id) {
            outputs.extend(read(client, id, guest)?);
        }
    }
    Ok(outputs.into_iter().max_by_key(|it| it.epoch))
}

fn read(client: &mut Client, board: BoardId, guest: GuestId) -> Result<Option<LastOutput>> {
    let (mut bytes, mut first_epoch) = (Vec::new(), None);
    loop {
        let offset = bytes.len() as u16;
        let question = ServiceMessage::AskLastOutput { guest, offset };
        let answer = client.query_reliably(board, &question, |message| match message {
            ServiceMessage::LastOutput {
                guest: of,
                offset: from,
                epoch,
                bytes,
            } if (of, from) == (guest, offset) => Some((epoch, bytes.to_vec())),
            _ => None,
        })?;
        let Some((Some(epoch), page)) = answer else {
            return Ok(None);
        };
        if *first_epoch.get_or_insert(epoch) != epoch {
            // The guest has ended once more meanwhile.
            (bytes, first_epoch) = (Vec::new(), None);
            continue;
        }
        bytes.extend(&page);
        if page.len() < CONSOLE_BYTES || bytes.len() >= LAST_OUTPUT_BYTES {
            return Ok(Some(LastOutput { epoch, bytes }));
        }
    }
}
