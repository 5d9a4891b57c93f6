//! Chooses what a request for a new guest leaves open, so that it suits the cluster.

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::placement::free_mib;
use cluster_proto::state::types::Board;

use crate::operations::disk_pins::unusable_boards;
use crate::operations::volumes::board_choice::{Candidate, rank};
use crate::operations::volumes::disks::{
    Disk, expected_boards, hosts, optional_board, unused_name,
};
use crate::workflows::clone::addresses::random_mac;
use crate::{Client, ClusterView, Code, Result};

/// The cluster that gets the guest.
pub struct Defaults<'a> {
    pub client: &'a Client,
    pub view: &'a ClusterView,
    pub disks: &'a [(BoardId, Disk)],
}

impl Defaults<'_> {
    /// The boards that can get new volumes.
    pub fn usable(&self) -> impl Iterator<Item = &(BoardId, Disk)> {
        let is_usable = |it: &Board| !it.drained && it.tenure.0 != 0;
        let all = self.disks.iter();
        all.filter(move |it| self.view.state.board(it.0).is_some_and(is_usable))
    }

    /// The `copies` for a new guest's table. A single one is stated only if it is `requested`, since that chooses it.
    pub fn copies(&self, requested: Option<u8>) -> Option<i64> {
        let usable = hosts(self.view).len() - unusable_boards(self.view, self.disks).len();
        let default = Some(hearth_pack::default_copies(usable)).filter(|it| *it > 1);
        requested.or(default).map(i64::from)
    }

    /// The board for a guest whose volumes have `volume_mib`. It takes `needed` MiB of memory with its images, which
    /// must be free if it `starts`.
    pub fn home(
        &self,
        named: Option<&str>,
        volume_mib: u32,
        needed: u32,
        starts: bool,
    ) -> Result<BoardId> {
        let named = optional_board(self.client, named)?;
        let free = |board| free_mib(&self.view.state, board);
        let allowed = || {
            self.usable()
                .filter(|it| named.is_none_or(|named| named == it.0))
        };
        let most_memory = allowed().map(|it| free(it.0)).max().unwrap_or(0);
        let least_busy = allowed()
            .map(|it| it.0)
            .filter(|it| free(*it) == most_memory);
        let candidates = allowed()
            .filter(|it| free(it.0) >= needed.min(most_memory))
            .map(|(board, disk)| Candidate::new(*board, disk, u64::from(volume_mib) << 20));
        let Some(&home) = rank(self.view, candidates, BoardSet::from_iter(least_busy)).first()
        else {
            return Err(Code::NoSpace.error(
                text!(
                    "the guest needs a board that has joined, is not drained, and has a disk: see `hearth volume \
                     list`. In a lab, `disk_size = \"32G\"` under [lab] gives each board one at the next `hearth up`"),
            ));
        };
        if free(home) < needed && starts {
            return Err(Code::NoSpace.error(format!(
                "the guest needs {needed} MiB of memory with what it boots, and {} has {} MiB left: give it less \
                 --memory, stop another guest, or in a lab raise `memory` under [lab]",
                self.view.board_name(home),
                free(home)
            )));
        }
        Ok(home)
    }

    /// A random MAC address, if the one that would be derived from this name may belong to a guest that was renamed.
    pub fn mac(&self, guest: &str) -> Result<Option<String>> {
        let mut renamed = self.client.outline.lock.names.iter();
        let is_taken = renamed.any(|(now, first)| now == guest || first == guest);
        is_taken.then(|| Ok(random_mac()?.to_string())).transpose()
    }

    /// The name for a new volume. A guest that was renamed may still have the `wanted` one.
    pub fn volume(&self, wanted: &str) -> String {
        unused_name(wanted, |it| {
            !expected_boards(&self.view.state, it).is_empty()
        })
    }
}
