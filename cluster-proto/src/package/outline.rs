//! What boards and tools compare of boot packages, without having them.

use super::{MAX_SETTINGS_BYTES, Settings};
use crate::checksum::fnv1a;
use crate::ids::BoardSet;
use crate::manifest::{Board, ConsoleMode};
use crate::state::ClusterState;
use crate::wire::codec::record;

record! {
    /// What the membership depends on. A board can take this over from a new package while it runs.
    #[derive(Copy)]
    PackageOutline {
        /// The [checksum](ClusterState::checksum) of its initial state.
        digest: u64,
        /// The configuration's number.
        edition: u32,
        /// Its boards and witnesses.
        boards: BoardSet,
        /// Those of them that vote.
        voters: BoardSet,
    }
}

impl PackageOutline {
    /// The outline of a package with this `initial` state.
    #[must_use]
    pub fn of<const B: usize, const G: usize, const D: usize>(
        initial: &ClusterState<B, G, D>,
        edition: u32,
    ) -> Self {
        Self {
            digest: initial.checksum(),
            edition,
            boards: initial.board_set(),
            voters: initial.membership.boards(),
        }
    }
}

/// A digest of all that `board` takes from its package at boot, apart from the initial state and the key. It is never
/// zero.
///
/// Other boards' addresses are left out: of any two boards, the one that was packed last can find the other.
#[must_use]
pub fn settings_digest(board: &Board, console: ConsoleMode, settings: &Settings) -> u64 {
    let mut encoded = [0; MAX_SETTINGS_BYTES];
    let length = settings.without_history().encode(&mut encoded);
    let network = board.address;
    let gateway = network.and_then(|it| it.gateway());
    let parts: [&[u8]; 6] = [
        &encoded[..length],
        &network.map_or([0; 4], |it| it.address().octets()),
        &[network.map_or(0, |it| it.prefix())],
        &gateway.map_or([0; 4], |it| it.octets()),
        &board.mac.map_or([0; 6], |it| it.octets()),
        &[u8::from(console == ConsoleMode::All)],
    ];
    let digest = parts
        .iter()
        .fold(0, |all: u64, part| fnv1a(part) ^ all.rotate_left(17));
    digest.max(1)
}
