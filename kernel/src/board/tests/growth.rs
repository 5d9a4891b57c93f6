//! Boards grow their pools.

use cluster_proto::ids::GuestId;
use cluster_proto::service::jobs::{JobError, JobStatus};
use cluster_proto::state::types::{Operation, Wanted};
use disk_layout::partition::{self, GROWTH_MARK, PARTITION_TYPE};
use disk_layout::slots::BootChoice;
use storage::Kind;
use storage::label::{MIN_DISK_BYTES, PoolLabel};

use super::cluster::Cluster;
use crate::agent::grow_pool;
use crate::pool::{BoardPool, checksum};
use crate::testing::FakeDisk;
use crate::testing::disk_program::{Drive, Io};
use crate::testing::package::{disk_guest, replicated};
use crate::upgrade::tests::boot_card;

pub const SMALL_SECTORS: u64 = MIN_DISK_BYTES / 512;
const LARGE_SECTORS: u64 = 4 * SMALL_SECTORS;
/// Where a card's volume partition starts.
pub const START: u64 = 8192;

fn ask(cluster: &Cluster, board: usize) -> JobStatus {
    cluster.boards[board].machine.select();
    grow_pool(&cluster.boards[board].core)
}

fn capacity(pool: &BoardPool) -> u64 {
    pool.lock().unwrap().pool().usage().capacity
}

fn growth_bytes(cluster: &Cluster, board: usize) -> u64 {
    let disk = cluster.boards[board].parts.disk.get().unwrap();
    disk.growth().bytes
}

fn want(cluster: &mut Cluster, wanted: Wanted) {
    let guest = GuestId(0);
    cluster.submit(Operation::Want { guest, wanted });
}

/// A small image of `hearth flash` that has been written to a card of `sectors`.
pub fn flashed_card(choice: BootChoice, is_marked: bool, sectors: u64) -> FakeDisk {
    let card = boot_card(choice);
    card.state().sectors = Some(START + sectors);
    let mut first = card.read(0, 1);
    let entry = &mut first[446 + 3 * 16..][..16];
    entry[4] = PARTITION_TYPE;
    entry[8..].copy_from_slice(&(START | SMALL_SECTORS << 32).to_le_bytes());
    if is_marked {
        first[..GROWTH_MARK.len()].copy_from_slice(&GROWTH_MARK);
    }
    card.write(0, &first);
    let label = PoolLabel::blank(MIN_DISK_BYTES, START * 512).unwrap();
    for (offset, copy) in &label.copies(MIN_DISK_BYTES, checksum)[1..] {
        card.write(START + offset / 512, copy);
    }
    card
}

/// Boots from a card. Returns the sectors of its partition, and whether its pool fills the card.
fn boot(card: &FakeDisk) -> (u64, bool) {
    let pool = BoardPool::new();
    let disk = card.open(&pool);
    card.cut_power();
    let first = card.read(0, 1).try_into().unwrap();
    let stored = partition::find(&first, u64::MAX).unwrap();
    assert_eq!(disk.partition(), Some(stored));
    let label = PoolLabel::blank(stored.sectors() * 512, START * 512).unwrap();
    assert_eq!(capacity(&pool), label.capacity_bytes());
    (stored.sectors(), disk.growth().bytes == 0)
}

#[test]
fn only_a_marked_card_takes_all_of_its_space_at_its_first_boot() {
    let card = flashed_card(BootChoice::Usual(0), true, LARGE_SECTORS);
    assert_eq!(boot(&card), (LARGE_SECTORS, true));
    card.state().sectors = Some(START + 2 * LARGE_SECTORS);
    assert_eq!(boot(&card), (LARGE_SECTORS, false));

    let card = flashed_card(BootChoice::Usual(0), false, LARGE_SECTORS);
    assert_eq!(boot(&card), (SMALL_SECTORS, false));
}

#[test]
fn an_image_that_was_used_before_it_came_to_its_card_grows_there() {
    let card = flashed_card(BootChoice::Usual(0), true, SMALL_SECTORS);
    assert_eq!(boot(&card), (SMALL_SECTORS, true));
    card.state().sectors = Some(START + LARGE_SECTORS);
    assert_eq!(boot(&card), (LARGE_SECTORS, true));
}

#[test]
fn a_trial_boot_grows_nothing() {
    let card = flashed_card(BootChoice::Trial(0), true, LARGE_SECTORS);
    for _ in 0..2 {
        assert_eq!(boot(&card), (SMALL_SECTORS, false));
    }
}

#[test]
fn a_card_that_does_not_keep_its_new_partition_table_keeps_its_size() {
    let card = flashed_card(BootChoice::Usual(0), true, LARGE_SECTORS);
    card.state().worn = 0..1;
    assert_eq!(boot(&card), (SMALL_SECTORS, false));
}

#[test]
fn volumes_and_the_journal_outlive_a_growth_that_happens_only_on_request() {
    let guest = disk_guest("db", &[replicated("data")]);
    let drive = Drive::of(&guest, 0);
    let mut cluster = Cluster::start_with(3, &[guest], || {
        Some(FakeDisk::with_pool().with_volume("data", Kind::Thin, 1))
    });
    cluster.io(drive, Io::Write(7, vec![5; 1024])).unwrap();
    assert_eq!(ask(&cluster, 0), JobStatus::Done {});
    let before = capacity(cluster.boards[0].parts.pool);
    cluster.run_ms(3_000);

    for board in 0..3 {
        let disk = cluster.boards[board].disk.as_ref().unwrap();
        disk.state().sectors = Some(LARGE_SECTORS);
        cluster.reboot(board);
        assert_eq!(capacity(cluster.boards[board].parts.pool), before);
        assert_eq!(cluster.boards[board].logged("damaged"), 0);
    }
    let added = growth_bytes(&cluster, 0);
    assert_eq!(cluster.io(drive, Io::Read(7, 1024)), Ok(vec![5; 1024]));
    let owner = cluster.owner("db").unwrap();
    assert_eq!(ask(&cluster, owner), JobError::Busy.into());

    want(&mut cluster, Wanted::Stopped);
    for board in 0..3 {
        cluster.run_until("it takes the request", |it| {
            ask(it, board) == JobStatus::Running {}
        });
        assert!(cluster.boards[board].logged("restarts the board") > 0);
    }
    cluster.run_ms(100);
    for board in 0..3 {
        cluster.reboot(board);
        assert_eq!(capacity(cluster.boards[board].parts.pool), before + added);
        assert_eq!(growth_bytes(&cluster, board), 0);
    }
    // The package would have it running, so only the journals know better.
    cluster.run_ms(3_000);
    assert_eq!(cluster.owner("db"), None);
    want(&mut cluster, Wanted::Running);
    assert_eq!(cluster.io(drive, Io::Read(7, 1024)), Ok(vec![5; 1024]));

    // The request has been used up.
    let disk = cluster.boards[0].disk.as_ref().unwrap();
    disk.state().sectors = Some(2 * LARGE_SECTORS);
    cluster.reboot(0);
    assert_eq!(capacity(cluster.boards[0].parts.pool), before + added);
}
