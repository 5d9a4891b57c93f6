//! How much guests wait for a board's cores, reckoned from what each of them wants.

use cluster_proto::ids::{BoardId, GuestId};

use crate::journal::frozen::state::ClusterState;

/// A core, in the unit of everything here: its thousandths.
pub const CORE: u32 = 1_000;
/// Guests that wait for each other for no more than this have cores enough, thousandths of a core.
pub const SLIGHT: u32 = 100;
/// Cores of a board that are told apart; on one with more, guests are taken to wait a little more than they do.
const CORES: usize = 32;
/// Certainty, as a fixed-point number.
const CERTAIN: u64 = 1 << 32;

/// What a guest wants of its board's cores.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Demand {
    pub vcpus: u16,
    pub cores: u32,
}

/// How much those with these demands wait for each other on a board with so many cores, thousandths of a core.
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
pub fn contention_on(
    state: &ClusterState,
    board: BoardId,
    there: impl Iterator<Item = GuestId>,
    wants: impl Fn(GuestId) -> u32,
) -> u32 {
    let cores = state.board(board).map_or(0, |it| it.capacity.cores);
    let demands = there.filter_map(|id| {
        Some(Demand {
            vcpus: state.guest(id)?.spec.vcpus,
            cores: wants(id),
        })
    });
    contention(cores, demands)
}

/// How much more guests would wait for each other on `board` with guest `id` there than without it.
pub fn contention_by(
    state: &ClusterState,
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
