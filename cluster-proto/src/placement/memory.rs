//! Accounts for the memory that guests and their images take on a board.
//!
//! The images in a board's package lie outside its guest memory. Other images are fetched into it, and stay while a
//! guest there needs them. A spare copy of an image can be evicted, so it counts only if it is the cluster's last.

use core::cell::LazyCell;

use crate::ids::{BoardId, BoardSet, GuestId};
use crate::limits::{REPLICA_MEMORY_MIB, RESERVED_REPLICAS, SERVICE_MEMORY_MIB};
use crate::state::ClusterState;
use crate::state::records::Digest;

/// A set of guests, by slot.
pub(super) type Guests<const G: usize> = [bool; G];

/// The guests that are on `board` or migrating to it.
pub(super) fn guests_on<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    board: BoardId,
) -> Guests<G> {
    let mut guests = [false; G];
    for (id, _, _) in state.bound_to(board) {
        guests[id.at()] = true;
    }
    guests
}

/// A guest on `board`, or migrating to it, that is in the same anti-affinity set as guest `id`.
pub(crate) fn anti_affinity_conflict<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> Option<GuestId> {
    let group = Some(state.guest(id)?.settings.apart).filter(|it| *it != 0)?;
    let mut there = state.bound_to(board);
    let other = there.find(|other| other.0 != id && other.2.settings.apart == group);
    other.map(|other| other.0)
}

/// The memory in MiB that `board` would use with these guests, including its replicas and the services' tables.
pub(super) fn used_mib<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    board: BoardId,
    guests: &Guests<G>,
) -> u32 {
    let images = images_mib(state, board, guests);
    let there = state.guests().filter(|(id, ..)| guests[id.at()]);
    let services = if state.has_services() {
        SERVICE_MEMORY_MIB
    } else {
        0
    };
    // There are no more than guests.
    let extra_replicas = state.replica_count(board).saturating_sub(RESERVED_REPLICAS) as u32;
    let own = services + extra_replicas * REPLICA_MEMORY_MIB;
    there.fold(images.saturating_add(own), |sum, (id, ..)| {
        sum.saturating_add(state.definition_on(id, board).memory_mib)
    })
}

/// The memory in MiB that `board` would use for images with these guests.
fn images_mib<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    board: BoardId,
    guests: &Guests<G>,
) -> u32 {
    let digests = || {
        // G is a small capacity, far below 65,536.
        (0..state.guest_slots())
            .filter(|at| guests[*at])
            .flat_map(|at| state.definition_on(GuestId(at as u16), board).images())
    };
    // Most of a large cluster's images are not needed here. A digest's first byte shows that without a search.
    let first_bytes = LazyCell::new(|| {
        let mut is_used = [false; 1 << u8::BITS];
        digests().for_each(|digest| is_used[usize::from(digest[0])] = true);
        is_used
    });
    let needed =
        |digest: &Digest| first_bytes[usize::from(digest[0])] && digests().any(|it| it == digest);
    let is_last = |digest: &Digest| {
        state.copies(digest) == BoardSet(board.bit()) && state.names_image(digest)
    };
    let all = state
        .images
        .iter()
        .map(|image| (image, image.memory_mib(board)));
    let taken =
        all.filter(|(image, mib)| *mib > 0 && (needed(&image.digest) || is_last(&image.digest)));
    taken.fold(0, |sum, (_, mib)| sum.saturating_add(mib))
}

/// The free guest memory of `board`, in MiB.
#[must_use]
pub fn free_mib<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    board: BoardId,
) -> u32 {
    let all = state.board(board).map_or(0, |it| it.capacity.memory_mib);
    all.saturating_sub(used_mib(state, board, &guests_on(state, board)))
}
