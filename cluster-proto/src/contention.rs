//! How much guests wait for a board's cores, reckoned from what each of them wants.
//!
//! A vCPU that wants a third of a core wants a whole one for a third of the time. So guests wait for each other long
//! before a board has no time left, and that is what this reckons: each vCPU wants a core or none at any moment,
//! whatever the others do, and whoever is one too many waits.

use crate::ids::{BoardId, GuestId};
use crate::state::ClusterState;

/// A core, in the unit of everything here: its thousandths.
pub const CORE: u32 = 1_000;
/// Guests that wait for each other for no more than this have cores enough, thousandths of a core.
pub const SLIGHT: u32 = 100;
/// Cores of a board that are told apart; on one with more, guests are taken to wait a little more than they do.
const CORES: usize = 32;
/// Certainty, as a fixed-point number.
const CERTAIN: u64 = 1 << 32;

/// What a guest wants of its board's cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demand {
    /// Its vCPUs.
    pub vcpus: u16,
    /// Thousandths of a core, all its vCPUs together.
    pub cores: u32,
}

/// How much those with these demands wait for each other on a board with so many cores, thousandths of a core.
#[must_use]
pub fn contention(cores: u16, demands: impl Iterator<Item = Demand>) -> u32 {
    let cores = usize::from(cores).min(CORES);
    // How likely it is that so many vCPUs want a core, for each number that leaves a core free.
    let mut wanted = [0; CORES];
    wanted[0] = CERTAIN;
    let mut all = 0;
    for demand in demands {
        let vcpus = u64::from(demand.vcpus.max(1));
        let wants = (u64::from(demand.cores) * CERTAIN / (vcpus * u64::from(CORE))).min(CERTAIN);
        all += vcpus * wants;
        for _ in 0..vcpus {
            let mut fewer = 0;
            for chance in &mut wanted[..cores] {
                let now = *chance;
                *chance = scale(now, CERTAIN - wants) + scale(fewer, wants);
                fewer = now;
            }
        }
    }
    let free = |(busy, chance): (usize, &u64)| (cores - busy) as u64 * chance;
    let free: u64 = wanted[..cores].iter().enumerate().map(free).sum();
    // Who wants a core and has none: all that are wanted, without those that are there, but for what of those is free.
    let waits = (all + free).saturating_sub(cores as u64 * CERTAIN);
    u32::try_from(waits.saturating_mul(CORE.into()) / CERTAIN).unwrap_or(u32::MAX)
}

/// How much the guests `there` would wait for each other on a board, each of which wants so many thousandths of a core.
#[must_use]
pub fn contention_on<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    board: BoardId,
    there: impl Iterator<Item = GuestId>,
    wants: impl Fn(GuestId) -> u32,
) -> u32 {
    let cores = state.board(board).map_or(0, |it| it.capacity.cores);
    let demands = there.map(|id| Demand {
        vcpus: state.definition(id).vcpus,
        cores: wants(id),
    });
    contention(cores, demands)
}

/// How much more guests would wait for each other on `board` with guest `id` there than without it.
#[must_use]
pub fn contention_by<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    board: BoardId,
    wants: impl Fn(GuestId) -> u32,
) -> u32 {
    let others = || state.bound_to(board).map(|it| it.0).filter(|it| *it != id);
    let with = contention_on(state, board, others().chain([id]), &wants);
    with.saturating_sub(contention_on(state, board, others(), &wants))
}

fn scale(chance: u64, by: u64) -> u64 {
    // Both are at most SURE, so the product fits but for one of certainty with itself.
    ((u128::from(chance) * u128::from(by)) >> 32) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waits(cores: u16, demands: &[(u16, u32)]) -> u32 {
        let demands = demands
            .iter()
            .map(|&(vcpus, cores)| Demand { vcpus, cores });
        contention(cores, demands)
    }

    #[test]
    fn who_is_alone_waits_for_nobody() {
        assert_eq!(waits(4, &[]), 0);
        assert_eq!(waits(1, &[(1, 1_000)]), 0);
        assert_eq!(waits(4, &[(4, 4_000)]), 0);
        assert_eq!(waits(4, &[(2, 1_500), (1, 1_000), (1, 20)]), 0);
    }

    #[test]
    fn busy_guests_share_what_there_is() {
        assert_eq!(waits(1, &[(1, 1_000), (1, 1_000)]), 1_000);
        assert_eq!(waits(2, &[(1, 1_000), (1, 1_000), (2, 2_000)]), 2_000);
        assert_eq!(waits(0, &[(1, 1_000)]), 1_000);
    }

    #[test]
    fn half_busy_guests_meet_for_a_quarter_of_the_time() {
        assert_eq!(waits(1, &[(1, 500), (1, 500)]), 250);
        // Three of three want one of two cores for an eighth of the time.
        assert_eq!(waits(2, &[(1, 500), (2, 1_000)]), 125);
    }

    #[test]
    fn nonsense_is_no_more_than_everything() {
        assert_eq!(waits(1, &[(1, u32::MAX), (0, 0)]), 0);
        assert!(waits(64, &[(u16::MAX, u32::MAX)]) > 60_000_000);
    }
}
