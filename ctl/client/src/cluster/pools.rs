//! Waits until uploaded images are in the boards' pools. Until then they are only in RAM, and a power cut loses them.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::limits::IMAGE_COPIES;
use cluster_proto::placement::free_mib;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::datasets::DiskReport;
use cluster_proto::state::types::{Digest, Image};
use cluster_proto::wire::codec::whole;

use super::wait::DISK_WAIT;
use crate::cluster::images::upload_again;
use crate::{Client, ClusterView, Code, Result};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A wait that takes longer is shown as a step.
const QUIET_WAIT: Duration = Duration::from_secs(1);
/// The slowest rate at which a board is expected to fetch and store images.
const MIN_BYTES_PER_SECOND: u64 = 256 << 10;

/// Asks for the state of a board's disk. Returns `None` if the board is silent.
pub fn disk_report(
    client: &mut Client,
    view: &ClusterView,
    board: BoardId,
) -> Result<Option<DiskReport>> {
    if !view.answers(board) {
        return Ok(None);
    }
    client.query_reliably(board, &ServiceMessage::AskDisk {}, |reply| match reply {
        ServiceMessage::Disk { report } => whole(report).ok(),
        _ => None,
    })
}

/// Waits for the client's uploads that guests have come to use. Those guests exist, so a failed wait is only a note.
///
/// # Errors
/// An upload is lost, and cannot be repeated.
pub fn wait_for_uploads(client: &mut Client) -> Result<()> {
    let uploads = Vec::from_iter(client.unconfirmed_images.keys().copied());
    if uploads.is_empty() {
        return Ok(());
    }
    let Err(error) = try_wait_for_uploads(client) else {
        return Ok(());
    };
    let has_lost_any = |view: ClusterView| uploads.iter().any(|it| is_out_of_reach(&view, it));
    if client.view().is_ok_and(has_lost_any) {
        return Err(error.map_message(|why| {
            text!("the boards have lost an uploaded image: {why}. `hearth status` says what helps")
        }));
    }
    client.note(text!(
        "a power cut could still lose the uploaded images: {error}"
    ));
    Ok(())
}

/// Returns the first view that `is_ready` accepts, or the last one if that takes too long.
fn view_when(
    client: &mut Client,
    is_ready: impl Fn(&mut Client, &ClusterView) -> Result<bool>,
) -> Result<ClusterView> {
    let deadline = client.deadline(DISK_WAIT);
    loop {
        let view = client.view()?;
        if is_ready(client, &view)? || deadline.has_passed() || client.pause(POLL_INTERVAL) {
            return Ok(view);
        }
    }
}

/// In an older state, no guest may need an upload.
fn current_view(client: &mut Client) -> Result<ClusterView> {
    view_when(client, |_, view| Ok(view.is_current()))
}

fn try_wait_for_uploads(client: &mut Client) -> Result<()> {
    let view = current_view(client)?;
    let uploads = &mut client.unconfirmed_images;
    // A later step of the same operation may yet use one that a board still has.
    uploads.retain(|it, _| view.state.names_image(it) || find(&view, it).is_some());
    let used = uploads.keys().filter(|it| view.state.names_image(it));
    let used = Vec::from_iter(used.copied());
    wait_from(client, view, &used)
}

/// Waits until these images are in [`IMAGE_COPIES`] pools, or in as many as can take them and confirm that. It repeats
/// an upload of this client that is lost meanwhile.
///
/// # Errors
/// An image is in no pool, because the pools are full, the time has run out, or the wait was cancelled.
pub fn wait_until_stored(client: &mut Client, digests: &[Digest]) -> Result<()> {
    let view = current_view(client)?;
    wait_from(client, view, digests)
}

fn wait_from(client: &mut Client, view: ClusterView, digests: &[Digest]) -> Result<()> {
    let result = poll_pools(client, view, digests);
    (client.unconfirmed_images).retain(|it, _| !digests.contains(it));
    result
}

fn poll_pools(client: &mut Client, mut view: ClusterView, digests: &[Digest]) -> Result<()> {
    let (started, mut is_shown) = (client.stopwatch(), false);
    // A board stores one image at a time, so any other may come first.
    let bytes: u64 = view.state.images.iter().map(|it| it.size).sum();
    let timeout = DISK_WAIT + Duration::from_secs(bytes / MIN_BYTES_PER_SECOND);
    for digest in digests {
        loop {
            if started.elapsed() < timeout && repeat_lost_uploads(client, &view)? {
                view = current_view(client)?;
            }
            let Copies {
                stored,
                pending,
                full,
            } = count_copies(client, &view, digest)?;
            let error = if stored >= IMAGE_COPIES || pending + full == 0 {
                break;
            } else if pending == 0 && (stored > 0 || started.elapsed() >= DISK_WAIT) {
                Code::NoSpace.error("the boards' pools are full: delete a snapshot or a volume")
            } else if started.elapsed() >= timeout {
                Code::Timeout.error(text!(
                    "no board has finished writing to its pool: see `hearth status`"
                ))
            } else if client.pause(POLL_INTERVAL) {
                Code::Cancelled.error("cancelled while the boards were writing to their pools")
            } else {
                if started.elapsed() >= QUIET_WAIT && !std::mem::replace(&mut is_shown, true) {
                    client.step("waiting for the boards to write the uploads to their pools");
                }
                view = current_view(client)?;
                continue;
            };
            if stored == 0 {
                return Err(error);
            }
            break;
        }
    }
    Ok(())
}

/// Whether an image is needed, and no board that is in the cluster holds it.
fn is_out_of_reach(view: &ClusterView, digest: &Digest) -> bool {
    let holders = find(view, digest).map(Image::holders).unwrap_or_default();
    view.state.names_image(digest) && (holders & view.state.joined_boards()).is_empty()
}

/// A board may lose an upload before it is in a pool, as in a power cut. Returns whether any was lost.
fn repeat_lost_uploads(client: &mut Client, view: &ClusterView) -> Result<bool> {
    let uploads = client.unconfirmed_images.iter();
    let lost = uploads.filter(|it| is_out_of_reach(view, it.0));
    let lost = Vec::from_iter(lost.map(|it| it.1.clone()));
    lost.iter().try_for_each(|it| upload_again(client, it))?;
    Ok(!lost.is_empty())
}

/// Returns a view once the boards have read those of the guests' images that only their pools have, as after a power
/// cut. Until then these would seem to be lost.
pub fn view_after_loading(client: &mut Client) -> Result<ClusterView> {
    view_when(client, |client, view| Ok(!is_loading(client, view)?))
}

fn is_loading(client: &mut Client, view: &ClusterView) -> Result<bool> {
    let needed = view.state.all_definitions().flat_map(|it| it.1.images());
    let unheld = needed.filter(|it| find(view, it).is_none_or(|image| image.holders().is_empty()));
    for digest in BTreeSet::from_iter(unheld) {
        for board in view.state.disks.pools.iter() {
            if view.answers(board) && is_stored_on(client, board, digest)? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Whether a board says that its pool has the whole image.
pub fn is_stored_on(client: &mut Client, board: BoardId, digest: &Digest) -> Result<bool> {
    let question = ServiceMessage::AskArchived { digest: *digest };
    let is_stored = client.query(board, &question, |reply| match reply {
        ServiceMessage::Archived {
            digest: of,
            is_stored,
        } if of == *digest => Some(is_stored),
        _ => None,
    })?;
    Ok(is_stored == Some(true))
}

/// How many pools have an image, have yet to store it, and lack the space for some image. The last may still take a
/// small one.
#[derive(Default)]
struct Copies {
    stored: usize,
    pending: usize,
    full: usize,
}

fn count_copies(client: &mut Client, view: &ClusterView, digest: &Digest) -> Result<Copies> {
    let mut copies = Copies::default();
    if !view.state.names_image(digest) {
        return Ok(copies);
    }
    let image = find(view, digest).filter(|it| !it.holders().is_empty());
    let image = image.ok_or_else(|| {
        Code::Unreachable.error("the board that took the upload has left the cluster")
    })?;
    let mut silent = 0;
    for board in expected_pools(view, image).iter() {
        if !view.answers(board) {
            silent += 1;
            // It will answer again or be fenced, unless it is disarmed.
            copies.pending += usize::from(!view.is_disarmed(board));
        } else if is_stored_on(client, board, digest)? {
            copies.stored += 1;
        } else if disk_report(client, view, board)?.is_some_and(|it| it.unkept_image_bytes > 0) {
            copies.full += 1;
        } else {
            copies.pending += 1;
        }
    }
    // If no other pool can store the image, even a disarmed board has to be waited for.
    if copies.stored + copies.pending + copies.full == 0 {
        copies.pending = silent;
    }
    Ok(copies)
}

/// The boards that are going to store an image. None has to if it is in a boot package.
fn expected_pools(view: &ClusterView, image: &Image) -> BoardSet {
    let (state, holders) = (&view.state, image.holders());
    if holders.iter().any(|it| image.memory_mib(it) == 0) {
        return BoardSet(0);
    }
    let is_wanted_by_all =
        state.configuration() == Some(&image.digest) || (holders & state.disks.pools).is_empty();
    let fetches = |board| match is_wanted_by_all {
        true => state.tenure(board).0 != 0 && free_mib(state, board) >= image.memory_mib(board),
        false => state.next_holder(&image.digest) == Some(board),
    };
    let pools = state.disks.pools.iter();
    pools
        .filter(|it| holders.has(*it) || fetches(*it))
        .collect()
}

fn find<'a>(view: &'a ClusterView, digest: &Digest) -> Option<&'a Image> {
    view.state.images.iter().find(|it| it.digest == *digest)
}
