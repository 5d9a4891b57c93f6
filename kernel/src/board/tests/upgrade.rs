//! A board that boots a new image on trial, or finds the journal of another release.

use std::cell::RefCell;
use std::rc::Rc;

use cluster_proto::service::sd_card::CardStep;
use disk_layout::slots::{BootChoice, SLOTS};
use platform::tree::Loader;
use storage::label::PoolLabel;

use super::cluster::Cluster;
use super::growth::{SMALL_SECTORS, START, flashed_card};
use super::hardware::TestBoard;
use crate::pool::{CHECKSUMS, checksum};
use crate::testing::package::{archive, disk_guest, replicated};
use crate::testing::{FakeDisk, advance_us};
use crate::upgrade::tests::{CHOICE_SECTOR, DIGEST, boot_card};

const RESTART: &str = "the upgrade restarts the board";

/// Makes a board start from the second boot partition of `card`.
fn with_loader(card: FakeDisk) -> FakeDisk {
    card.state().loader = Some(Loader {
        partition: SLOTS[1].into(),
        can_try: true,
    });
    card
}

/// The first sector of a journal in another `format`, which is newer than any that a test's board writes.
fn journal_header(format: u32) -> [u8; 512] {
    let mut header = [0; 512];
    header[8..16].copy_from_slice(b"HEARTHJB");
    header[16..20].copy_from_slice(&format.to_le_bytes());
    header[20..28].copy_from_slice(&1000_u64.to_le_bytes());
    let fnv1a = |sum: u64, byte: &u8| (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    let sum = header[..504].iter().fold(0xcbf2_9ce4_8422_2325, fnv1a);
    header[504..].copy_from_slice(&sum.to_le_bytes());
    header
}

/// Where the first area of the journal starts, in sectors from the start of its partition.
fn journal_start(disk: &FakeDisk) -> u64 {
    disk.image().boot().journal_start()[0].0
}

#[test]
fn a_trial_image_that_cannot_join_its_cluster_times_out() {
    let card = with_loader(boot_card(BootChoice::Trial(0)));
    let mut board = TestBoard::boot(0, b"no package", Some(card));
    let deadline = board.parts.upgrade.next_due();
    advance_us(359_900_000);
    board.step();
    assert_eq!(board.core.next_due(), deadline);
    assert_eq!(board.logged(RESTART), 0);
    advance_us(100_000);
    board.step();
    assert!(board.logged(RESTART) > 0);
}

/// Cards of an earlier release during a trial: with extents, with a pool and a journal, and with only a pool.
fn earlier_cards_on_trial() -> [FakeDisk; 3] {
    let sectors = 2 * SMALL_SECTORS;
    let extents = flashed_card(BootChoice::Trial(0), true, sectors);
    extents.write(START, &FakeDisk::with_extents(SMALL_SECTORS).read(0, 2048));
    let pool = flashed_card(BootChoice::Trial(0), true, sectors);
    pool.boot();
    let pool = pool.with_superblock_version(1);
    let without_journal = pool.image();
    pool.write(START + journal_start(&pool), &journal_header(1));
    [extents, pool, without_journal].map(with_loader)
}

#[test]
fn a_trial_image_leaves_an_earlier_releases_disk_alone_and_restarts_once_it_is_kept() {
    for card in earlier_cards_on_trial() {
        let before = card.image();
        let mut cluster = Cluster::boot(vec![archive(0, 3, &[])], || Some(card.clone()));
        for board in 1..3 {
            cluster.add(archive(board, 3, &[]), FakeDisk::with_pool());
        }
        cluster.run_ms(30_000);
        assert!(card.equals(&before));
        assert_eq!(cluster.boards[0].logged(RESTART), 0);

        cluster.boards[0].machine.select();
        let upgrade = cluster.boards[0].parts.upgrade;
        upgrade.step(CardStep::Keep, &DIGEST, || None);
        cluster.run_until("the board restarts", |it| it.boards[0].logged(RESTART) > 0);
    }
}

#[test]
fn a_boot_that_cannot_read_whether_it_is_a_trial_converts_nothing() {
    for sector in [0, CHOICE_SECTOR - 1, CHOICE_SECTOR] {
        for card in earlier_cards_on_trial() {
            let before = card.image();
            card.state().unreadable = Some(sector);
            let mut cluster = Cluster::boot(vec![archive(0, 3, &[])], || Some(card.clone()));
            cluster.run_ms(2000);
            assert!(card.equals(&before), "sector {sector}");
            assert!(cluster.boards[0].logged("boot partitions cannot be read") > 0);
            assert!(!cluster.boards[0].parts.upgrade.is_confirmed());
        }
    }
}

fn has_earlier_version(disk: &FakeDisk) -> bool {
    let mut image = disk.image();
    let label = PoolLabel::find(&mut image, checksum).unwrap();
    let pool = label.open(&mut image, CHECKSUMS).unwrap();
    pool.has_earlier_version()
}

#[test]
fn no_power_cut_leaves_todays_journal_beside_a_pool_that_an_earlier_release_opens() {
    let disk = FakeDisk::with_pool().with_superblock_version(1);
    let start = journal_start(&disk);
    let images = Rc::new(RefCell::new(Vec::new()));
    let (same, taken) = (disk.clone(), images.clone());
    disk.state().after_flush = Some(Rc::new(move || taken.borrow_mut().push(same.image())));
    let mut cluster = Cluster::boot(vec![archive(0, 3, &[])], || Some(disk.clone()));
    for board in 1..3 {
        cluster.add(archive(board, 3, &[]), FakeDisk::with_pool());
    }
    cluster.run_ms(5000);

    let describe = |it: &FakeDisk| (has_earlier_version(it), it.read(start, 1) != [0; 512]);
    let mut stages: Vec<_> = images.take().iter().map(describe).collect();
    stages.dedup();
    assert_eq!(stages[..3], [(true, false), (false, false), (false, true)]);
    assert!(!stages.contains(&(true, true)));
}

#[test]
fn a_journal_of_an_unknown_format_is_neither_replaced_nor_taken_for_blank() {
    let guests = [disk_guest("db", &[replicated("data")])];
    let disk = FakeDisk::with_pool().with_superblock_version(1);
    let start = journal_start(&disk);
    disk.write(start, &journal_header(3));
    let journal = disk.read(start, 4096);

    let mut cluster = Cluster::boot(vec![archive(0, 3, &guests)], || Some(disk.clone()));
    for board in 1..3 {
        cluster.add(archive(board, 3, &guests), FakeDisk::with_pool());
    }
    cluster.run_ms(60_000);

    assert!(cluster.boards[0].logged("hearth flash --update") > 0);
    assert_eq!(disk.read(start, 4096), journal);
    assert!(has_earlier_version(&disk));
    for board in &cluster.boards {
        let leader = board.parts.member.inspect(|it| it.node().leader());
        assert_eq!(leader, None, "the blank boards have founded a cluster");
    }
}
