//! Whether guests fit their boards' memory.

use cluster_proto::guest_from_manifest::replica_rules;
use cluster_proto::limits::{REPLICA_MEMORY_MIB, RESERVED_REPLICAS, SERVICE_MEMORY_MIB};
use cluster_proto::manifest::MemoryMib;
use hearth_common::source::Problem;

use crate::config::boards::ReadBoard;
use crate::config::guest::ReadGuest;
use crate::config::images::Images;
use crate::config::syntax::keys::Located;

/// What a board keeps of its memory for itself, MiB; the project's own bound on it.
pub const BOARD_OWN_MIB: u64 = 16;
/// What the pool of an SD card of 32 GB takes, MiB. The configuration does not say how large the disks are.
const POOL_MIB: u64 = 16;

/// What each of so many boards takes for its pool and an even share of the replicas, MiB. It is zero if the guests can
/// do without pools.
fn storage_mib(guests: &[&ReadGuest], boards: usize) -> u64 {
    let replicas = guests.iter().filter_map(|it| {
        Some(it.copies * u64::from(replica_rules(&it.planned.as_ref().ok()?.guest)?.copies))
    });
    let extra_replicas = replicas
        .sum::<u64>()
        .div_ceil(boards.max(1) as u64)
        .saturating_sub(RESERVED_REPLICAS as u64);
    let mut volumes = guests
        .iter()
        .flat_map(|it| &it.planned)
        .flat_map(|it| &it.new_volumes);
    match extra_replicas > 0 || volumes.any(|it| it.thin || it.template().is_some()) {
        true => POOL_MIB + extra_replicas * u64::from(REPLICA_MEMORY_MIB),
        false => 0,
    }
}

/// Notes where guests need more memory than their boards have, as far as both are known. A group counts with its
/// least size.
pub fn check_memory(
    boards: &[ReadBoard],
    guests: &[&ReadGuest],
    has_services: bool,
    images: &Images,
    problems: &mut Vec<Problem>,
) {
    let memories: Option<Vec<_>> = boards.iter().map(|board| board.memory.as_ref()).collect();
    let Some(memories) = memories else { return };
    let package = images.total_bytes().div_ceil(1 << 20);
    let (services, for_services) = match has_services {
        true => (
            SERVICE_MEMORY_MIB.into(),
            format!(", {SERVICE_MEMORY_MIB} MiB for services"),
        ),
        false => (0, String::new()),
    };
    let storage = storage_mib(guests, boards.len());
    let for_storage = match storage {
        0 => String::new(),
        _ => format!(", {storage} MiB for its pool and replicas"),
    };
    let keeps = format!(
        "each board keeps {BOARD_OWN_MIB} MiB for itself{for_services}{for_storage} and {package} MiB for the package"
    );
    let room = |board: &Located<MemoryMib>| {
        u64::from(board.value.get()).saturating_sub(BOARD_OWN_MIB + services + storage + package)
    };
    let largest = memories.iter().map(|board| room(board)).max().unwrap_or(0);

    let help = format!("give the guest less memory, or its disks smaller overlays; {keeps}");
    let alone: Vec<_> = guests
        .iter()
        .filter_map(|guest| guest.memory.as_ref().zip(guest.needs_mib()))
        .filter(|(_, needs)| *needs > largest)
        .map(|(memory, needs)| {
            let message =
                format!("{needs} MiB fit on no board: at most {largest} MiB are free on one");
            Problem::at(memory.span.clone(), message, help.clone())
        })
        .collect();
    if !alone.is_empty() {
        problems.extend(alone);
        return;
    }

    // Those that must be on a board, board by board, and then all of them together.
    let help = format!("give the guests less memory, or their disks smaller overlays; {keeps}");
    let sum = |on: Option<usize>| -> u64 {
        let those = guests
            .iter()
            .filter(|guest| on.is_none() || guest.board == on);
        those
            .filter_map(|it| Some(it.needs_mib()? * it.copies))
            .sum()
    };
    let crowded = memories.iter().zip(boards).filter_map(|(memory, board)| {
        let (needs, room) = (sum(Some(board.number.into())), room(memory));
        (needs > room).then(|| {
            let message = format!("the guests of this board need {needs} MiB of memory, and {room} MiB are there for them");
            Problem::at(memory.span.clone(), message, help.clone())
        })
    });
    let crowded: Vec<_> = crowded.collect();
    let (needs, total) = (
        sum(None),
        memories.iter().map(|board| room(board)).sum::<u64>(),
    );
    if let (Some(first), true) = (memories.first(), needs > total && crowded.is_empty()) {
        let message = format!(
            "the guests need {needs} MiB of memory in all, and {total} MiB are there for them"
        );
        problems.push(Problem::at(first.span.clone(), message, help.clone()));
    }
    problems.extend(crowded);
}
