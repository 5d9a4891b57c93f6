//! Uploads a guest's images to one board. The other boards fetch them from there.

use std::time::Duration;

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::manifest::Image;
use cluster_proto::placement::free_mib;
use cluster_proto::state::types::{self, Digest, Guest, NewGuest};
use hearth_pack::{FoundImage, FullClusterState};

use crate::cluster::upload::upload;
use crate::cluster::wait::POLL_INTERVAL;
use crate::{Client, ClusterView, Code, Result};

/// How long it may take until the cluster state records an upload.
const RECORD_TIMEOUT: Duration = crate::cluster::wait::DISK_WAIT;

/// The guest for which images are uploaded.
#[derive(Clone, Copy)]
pub struct Recipient<'a> {
    /// Its name.
    pub name: &'a str,
    /// The boards that may run it; empty for all.
    pub allowed: BoardSet,
}

impl<'a> Recipient<'a> {
    /// One that any board may run.
    pub fn anywhere(name: &'a str) -> Self {
        Self {
            name,
            allowed: BoardSet(0),
        }
    }
}

impl<'a> From<&'a Guest> for Recipient<'a> {
    fn from(guest: &'a Guest) -> Self {
        Self {
            name: &guest.name,
            allowed: guest.settings.allowed,
        }
    }
}

impl<'a> From<&'a NewGuest> for Recipient<'a> {
    fn from(guest: &'a NewGuest) -> Self {
        Self {
            name: &guest.name,
            allowed: guest.settings.allowed,
        }
    }
}

/// Uploads images of a guest to a board that may run it, and waits until the cluster state records them.
pub fn upload_images(
    client: &mut Client,
    view: &ClusterView,
    guest: Recipient<'_>,
    images: &[&FoundImage],
) -> Result<()> {
    // Boards fetch from each other what the cluster has.
    let images = &Vec::from_iter(images.iter().copied().filter(|it| !it.is_held()));
    let board = upload_target(view, guest, images)?;
    for found in images {
        // A board that already has the image says so at once, and keeps it for the coming guest.
        let was_sent = upload(client, board, found)?;
        if was_sent || !is_recorded(view, &found.image, board) {
            wait_recorded(client, &found.image, board)?;
        }
        (client.unconfirmed_images).insert(found.image.digest.0, (*found).clone());
    }
    Ok(())
}

/// Uploads an image that the cluster has lost, if that is still needed.
pub fn upload_again(client: &mut Client, found: &FoundImage) -> Result<()> {
    let (view, digest) = (client.view()?, &found.image.digest.0);
    if !view.state.names_image(digest) {
        return Ok(());
    }
    let mut definitions = view.state.all_definitions();
    let user = definitions.find(|it| it.1.images().any(|it| it == digest));
    let name = user.map(|it| view.guest_name(it.0)).unwrap_or_default();
    // Other guests may need it while this one's boards are down. Boards fetch it from each other.
    upload_images(client, &view, Recipient::anywhere(&name), &[found])
}

/// Chooses the board for the upload: of those that answer and may run the guest, the one with the most memory left
/// afterwards.
pub fn upload_target(
    view: &ClusterView,
    guest: Recipient<'_>,
    images: &[&FoundImage],
) -> Result<BoardId> {
    let answers = |board: BoardId| view.report(board).is_some();
    let allowed = |board| guest.allowed.is_empty() || guest.allowed.has(board);
    // Images that a board already has are accounted for in its free memory, or are in its package.
    let needs = |board: BoardId| {
        let missing = images.iter().map(|found| {
            let (digest, size) = (found.image.digest.0, found.image.length.into());
            let has = is_recorded(view, &found.image, board);
            let held = BoardSet(0);
            let image = types::Image { digest, size, held };
            if has { 0 } else { image.memory_mib(board) }
        });
        missing.sum::<u32>()
    };
    let boards = view.state.boards();
    let boards = boards.filter(|(id, board)| {
        !board.witness && board.tenure.0 != 0 && answers(*id) && allowed(*id)
    });
    let candidates = boards.map(|(id, _)| (id, free_mib(&view.state, id), needs(id)));
    let best = candidates.max_by_key(|(_, left, needs)| i64::from(*left) - i64::from(*needs));
    let Some((board, left, needs)) = best else {
        return Err(Code::Unreachable.error(text!(
            "no board that may run the guest is in the cluster and answers: `hearth status`"
        )));
    };
    if needs > left {
        return Err(Code::NoSpace.error(text!(
            "no board has enough memory for the images of guest {}: they take {needs} \
             MiB, and {} has the most left, {left} MiB. Stop a guest that is not needed \
             (`hearth guest list`), or make the images smaller",
            guest.name,
            view.board_name(board)
        )));
    }
    Ok(board)
}

/// Whether any board holds an image.
pub(crate) fn is_held(state: &FullClusterState, digest: &Digest) -> bool {
    state
        .images
        .iter()
        .any(|it| it.digest == *digest && !it.holders().is_empty())
}

fn is_recorded(view: &ClusterView, image: &Image, board: BoardId) -> bool {
    let mut images = view.state.images.iter();
    images.any(|it| it.digest == image.digest.0 && it.held.has(board))
}

/// Waits until the cluster knows that `board` has `image`.
fn wait_recorded(client: &mut Client, image: &Image, board: BoardId) -> Result<()> {
    let started = client.stopwatch();
    while started.elapsed() < RECORD_TIMEOUT {
        if is_recorded(&client.view()?, image, board) {
            return Ok(());
        }
        client.sleep(POLL_INTERVAL);
    }
    Err(Code::Timeout.error(text!(
        "{} has the image, and the cluster has not recorded it: `hearth status` says \
         whether there is a leader",
        client.board_name(board)
    )))
}
