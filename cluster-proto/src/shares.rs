//! What guests have of their board's cores when all of them want as much as they may have.
//!
//! A board's scheduler serves the vCPU next that has had the least for its weight. So when a guest has some percent of
//! a core, each other one has as much for its weight, or all that it can use. That says what each is sure of, whatever
//! the others do, and whether a cap can be kept: it is the most that a guest has, and what it is promised.

use crate::ids::{BoardId, GuestId, GuestSet};
use crate::state::ClusterState;
use crate::state::records::Share;

/// What a guest may want of its board's cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// Its vCPUs.
    pub vcpus: u16,
    /// What it may have.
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

    /// How many percent of one core it is sure of on a board of so many `cores`; `all` are the claims there, its own
    /// among them.
    #[must_use]
    pub fn guaranteed_percent(self, cores: u16, all: &[Self]) -> u64 {
        let has = |percent: &u64| self.has(*percent, cores, all.iter().copied());
        (1..=self.max_percent()).rev().find(has).unwrap_or(0)
    }
}

/// What a guest claims of its board's cores.
#[must_use]
pub fn claim_of<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
) -> Option<Claim> {
    Some(Claim {
        share: state.guest(id)?.share,
        vcpus: state.definition(id).vcpus,
    })
}

/// Whether each guest on `board` that has a cap would be sure of as much with guest `id` among them.
#[must_use]
pub fn keeps_caps<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> bool {
    let share = share_of(state, id);
    let others = neighbours(state, id, board);
    let there = || claims(state, (id, share), others).map(|it| it.1);
    let cores = cores(state, board);
    let mut capped = there().filter(|claim| claim.share.cap != 0);
    capped.all(|claim| claim.has(claim.max_percent(), cores, there()))
}

/// Whether each guest on `board` would be sure of what it was promised with guest `id` there, if that had this share:
/// of the cap that an operator gave it, or of the least between which its cap follows its need. Where it is already, it
/// can only gain itself.
#[must_use]
pub fn keeps_promises<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    share: Share,
    board: BoardId,
) -> bool {
    let others = neighbours(state, id, board);
    let there = || claims(state, (id, share), others);
    let is_there = state.guest(id).is_some_and(|it| it.owner == board);
    let cores = cores(state, board);
    there().all(|(guest, claim)| {
        let least = state.limits(guest).map(|it| it.least.into());
        let promised = match claim.share.cap {
            0 => 0,
            _ => least.unwrap_or(u64::MAX).min(claim.max_percent()),
        };
        guest == id && is_there || claim.has(promised, cores, there().map(|it| it.1))
    })
}

/// Whether guest `id` would be sure of all that it may have on `board`, if it had that share.
#[must_use]
pub fn is_guaranteed<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    share: Share,
    board: BoardId,
) -> bool {
    let others = neighbours(state, id, board);
    let there = || claims(state, (id, share), others);
    let own = there().find(|it| it.0 == id);
    own.is_some_and(|(_, own)| {
        let all = there().map(|it| it.1);
        own.has(own.max_percent(), cores(state, board), all)
    })
}

/// What a guest may have of its board now.
#[must_use]
pub fn share_of<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
) -> Share {
    let share = state.guest(id).map(|guest| guest.share);
    share.unwrap_or(Share::DEFAULT)
}

fn cores<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    board: BoardId,
) -> u16 {
    state.board(board).map_or(0, |it| it.capacity.cores)
}

/// The guests other than `id` that are on `board` or migrating to it.
fn neighbours<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
) -> GuestSet {
    let there = state.bound_to(board).map(|it| it.0);
    there.filter(|other| *other != id).collect()
}

/// The claims of `others`, and that of guest `id` if it had this share.
fn claims<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    (id, share): (GuestId, Share),
    others: GuestSet,
) -> impl Iterator<Item = (GuestId, Claim)> {
    let own = claim_of(state, id).map(|own| Claim { share, ..own });
    let others = others
        .iter()
        .filter_map(|other| Some((other, claim_of(state, other)?)));
    others.chain(own.map(|own| (id, own)))
}
