//! What guests have of their board's cores when all of them want as much as they may have.

use cluster_proto::ids::{BoardId, GuestId, GuestSet};

use crate::journal::frozen::state::ClusterState;
use crate::journal::frozen::state::records::{Guest, Share};

/// What a guest may want of its board's cores.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Claim {
    pub vcpus: u16,
    pub share: Share,
}

impl Claim {
    /// Percent of one core that it can use, all its vCPUs together.
    fn max_percent(self) -> u64 {
        let all = u64::from(self.vcpus) * 100;
        match self.share.cap {
            0 => all,
            cap => all.min(cap.into()),
        }
    }

    /// What its vCPUs count together.
    fn weight(self) -> u64 {
        u64::from(self.vcpus) * u64::from(self.share.weight)
    }

    /// Whether it has so many percent of one core on a board of so many `cores`; `all` are the claims there, its own
    /// among them.
    fn has(self, percent: u64, cores: u16, all: impl Iterator<Item = Self>) -> bool {
        // All of it times its own weight, so that nothing is lost by a division.
        let taken =
            all.map(|other| (other.max_percent() * self.weight()).min(percent * other.weight()));
        taken.sum::<u64>() <= u64::from(cores) * 100 * self.weight()
    }
}

impl From<&Guest> for Claim {
    fn from(guest: &Guest) -> Self {
        Self {
            vcpus: guest.spec.vcpus,
            share: guest.share,
        }
    }
}

/// Whether each guest on `board` that has a cap would be sure of as much with guest `id` among them.
pub fn keeps_caps(state: &ClusterState, id: GuestId, board: BoardId) -> bool {
    let share = share_of(state, id);
    let others = neighbours(state, id, board);
    let there = || claims(state, (id, share), others).map(|it| it.1);
    let cores = cores(state, board);
    let mut capped = there().filter(|claim| claim.share.cap != 0);
    capped.all(|claim| claim.has(claim.max_percent(), cores, there()))
}

/// What a guest may have of its board now.
pub fn share_of(state: &ClusterState, id: GuestId) -> Share {
    let share = state.guest(id).map(|guest| guest.share);
    share.unwrap_or(Share::DEFAULT)
}

fn cores(state: &ClusterState, board: BoardId) -> u16 {
    state.board(board).map_or(0, |it| it.capacity.cores)
}

/// The guests other than `id` that are on `board` or migrating to it.
fn neighbours(state: &ClusterState, id: GuestId, board: BoardId) -> GuestSet {
    let there = state.bound_to(board).map(|it| it.0);
    there.filter(|other| *other != id).collect()
}

/// The claims of `others`, and that of guest `id` if it had this share.
fn claims(
    state: &ClusterState,
    (id, share): (GuestId, Share),
    others: GuestSet,
) -> impl Iterator<Item = (GuestId, Claim)> {
    let own = state.guest(id).map(|guest| Claim {
        share,
        ..Claim::from(guest)
    });
    let others = others
        .iter()
        .filter_map(|other| Some((other, Claim::from(state.guest(other)?))));
    others.chain(own.map(|own| (id, own)))
}
