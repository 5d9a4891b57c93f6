//! Accounts for the memory that guests and their images take on a board.

use core::cell::LazyCell;

use cluster_proto::ids::{BoardId, BoardSet, GuestId};

use crate::journal::frozen::limits::{
    BASE_REPLICAS, GUESTS, REPLICA_MEMORY_MIB, SERVICE_MEMORY_MIB,
};
use crate::journal::frozen::state::ClusterState;
use crate::journal::frozen::state::records::Digest;

/// A set of guests, by slot.
pub(super) type Guests = [bool; GUESTS];

/// The guests that are on `board` or migrating to it.
pub(super) fn guests_on(state: &ClusterState, board: BoardId) -> Guests {
    let mut guests = [false; GUESTS];
    for (id, _, _) in state.bound_to(board) {
        guests[id.at()] = true;
    }
    guests
}

/// A guest on `board`, or migrating to it, that is in the same anti-affinity set as guest `id`.
pub(crate) fn anti_affinity_conflict(
    state: &ClusterState,
    id: GuestId,
    board: BoardId,
) -> Option<GuestId> {
    let group = Some(state.guest(id)?.spec.apart).filter(|it| *it != 0)?;
    let mut there = state.bound_to(board);
    let other = there.find(|other| other.0 != id && other.2.spec.apart == group);
    other.map(|other| other.0)
}

/// What counts as used memory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Accounting {
    All,
    Guests,
}

/// The memory in MiB that `board` would use with these guests, including its replicas and the services' tables.
pub(super) fn used_mib(
    state: &ClusterState,
    board: BoardId,
    guests: &Guests,
    accounting: Accounting,
) -> u32 {
    let images = match accounting {
        Accounting::All => images_mib(state, board, guests),
        Accounting::Guests => 0,
    };
    let there = state.guests().filter(|(id, ..)| guests[id.at()]);
    let services = if state.has_services() {
        SERVICE_MEMORY_MIB
    } else {
        0
    };
    let extra_replicas = match state.disks.has_raised_limits {
        // There are no more than guests.
        true => state.replica_count(board).saturating_sub(BASE_REPLICAS) as u32,
        false => 0,
    };
    let own = services + extra_replicas * REPLICA_MEMORY_MIB;
    there.fold(images.saturating_add(own), |sum, (_, _, guest)| {
        sum.saturating_add(guest.spec.memory_mib)
    })
}

/// The memory in MiB that `board` would use for images with these guests.
fn images_mib(state: &ClusterState, board: BoardId, guests: &Guests) -> u32 {
    let digests = || {
        // GUESTS is a small capacity, far below 65,536.
        (0..state.guest_slots())
            .filter(|at| guests[*at])
            .flat_map(|at| state.images_of(GuestId(at as u16)))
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
