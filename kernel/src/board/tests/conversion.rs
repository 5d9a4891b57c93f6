//! Boards convert their disks from extents to pools at boot, and leave alone what they cannot read.

use std::cell::RefCell;
use std::rc::Rc;

use disk_layout::slots::BootChoice;
use storage::dataset_info::IMPORT_POSITION;
use storage::label::PoolLabel;
use storage::requests::{OnFailure, Requests, Sectors};
use storage::{Kind, StoredChecksum};

use super::cluster::Cluster;
use super::growth::{SMALL_SECTORS, START, flashed_card};
use crate::agent::MemberHost as _;
use crate::conversion;
use crate::disk::{BootContext, DiskContents, DiskState};
use crate::pool::{BoardPool, CHECKSUMS, block_checksum, checksum};
use crate::testing::disk_program::{Drive, Io};
use crate::testing::package::{disk_guest, local, replicated};
use crate::testing::{FakeDisk, log};

/// Where the volume of [`FakeDisk::with_extents`] starts, and the first area of that disk's journal.
const DATA: u64 = 2048;
const JOURNAL: u64 = 16;
/// Where the second copy of a label or table starts.
const SECOND_COPY: u64 = 1024;

fn old_disk() -> FakeDisk {
    let disk = FakeDisk::with_extents(SMALL_SECTORS);
    disk.write(DATA + 8, &[5; 4096]);
    disk
}

/// Boots a board from the disk, and checks that it stays byte for byte the same.
#[track_caller]
fn assert_left_alone(disk: &FakeDisk, state: DiskState, advice: &str) {
    let before = disk.image();
    let cluster = Cluster::start_with(1, &[], || Some(disk.clone()));
    let board = &cluster.boards[0];
    board.machine.select();

    assert_eq!(board.core.media().unwrap().disk_state(), state);
    assert!(board.logged("alert Disk") > 0 && board.logged(advice) > 0);
    assert!(disk.equals(&before));
}

#[test]
fn guests_find_their_data_in_a_cluster_and_on_a_standalone_board() {
    for (boards, backing) in [(1, local("data")), (3, replicated("data"))] {
        let guest = disk_guest("db", &[backing]);
        let drive = Drive::of(&guest, 0);
        let mut cluster = Cluster::start_with(boards, &[guest], || Some(old_disk()));
        assert_eq!(cluster.boards[0].logged("converting it to a pool"), 1);
        assert_eq!(cluster.io(drive, Io::Read(8, 4096)), Ok(vec![5; 4096]));
        cluster.reboot(0);
        assert_eq!(cluster.boards[0].logged("converting it to a pool"), 0);
        assert_eq!(cluster.io(drive, Io::Read(8, 4096)), Ok(vec![5; 4096]));
    }
}

/// The checksum with which a block of the volume `data` is stored.
fn stored_checksum(disk: &FakeDisk, block: u32) -> StoredChecksum {
    let mut disk = disk.image();
    let label = PoolLabel::find(&mut disk, checksum).unwrap();
    let mut queue = Requests::new(label.open(&mut disk, CHECKSUMS).unwrap());
    let volume = queue.pool().find("data").unwrap().id;
    loop {
        match queue.with_pool(|pool, io| pool.stored_checksum(io, volume, block)) {
            Err(storage::Error::Busy) => queue.run(&mut disk),
            result => return result.unwrap(),
        }
    }
}

#[test]
fn a_converted_pool_reads_its_old_blocks_and_gives_new_ones_todays_checksum() {
    let (old, new) = (vec![5; 4096], vec![6; 4096]);
    for boards in [1, 3] {
        let disks = Vec::from_iter((0..boards).map(|_| {
            let mut disk = FakeDisk::with_pool()
                .with_volume("data", Kind::Thin, 1)
                .with_superblock_version(1);
            let label = PoolLabel::find(&mut disk, checksum).unwrap();
            let mut queue = Requests::new(label.open(&mut disk, CHECKSUMS).unwrap());
            let client = queue.open_client(OnFailure::Continue).unwrap();
            let block = Sectors::of_blocks(queue.pool().find("data").unwrap().id, 1..2);
            queue
                .write(client, 0, block, IMPORT_POSITION, &old)
                .unwrap();
            queue.flush(client, 1).unwrap();
            queue.run(&mut disk);
            disk
        }));
        // An earlier release can still read what today's tool writes to its pool.
        assert_eq!(
            stored_checksum(&disks[0], 1),
            StoredChecksum::Known(checksum(&old))
        );

        let guest = disk_guest("db", &[local("data")]);
        let (drive, unused) = (Drive::of(&guest, 0), RefCell::new(disks.iter()));
        let mut cluster =
            Cluster::start_with(boards, &[guest], || unused.borrow_mut().next().cloned());
        for request in [Io::Write(16, new.clone()), Io::Flush] {
            cluster.io(drive, request).unwrap();
        }
        assert_eq!(
            stored_checksum(&disks[0], 2),
            StoredChecksum::Known(block_checksum(&new))
        );
        cluster.reboot(0);
        for _ in 0..2 {
            assert!(cluster.io(drive, Io::Read(8, 8192)) == Ok([&old[..], &new].concat()));
        }
    }
}

#[test]
fn a_power_cut_at_any_flush_loses_neither_the_volume_nor_the_journal() {
    let (disk, images) = (old_disk(), Rc::new(RefCell::new(Vec::new())));
    disk.write(JOURNAL, &[7; 512]);
    // The table has to be repaired first.
    disk.write(SECOND_COPY, &[0; 512]);
    let (same, taken) = (disk.clone(), images.clone());
    disk.state().after_flush = Some(Rc::new(move || taken.borrow_mut().push(same.image())));
    disk.boot();
    let images = images.take();
    assert!(images.len() >= 6);
    for image in images {
        let pool = BoardPool::new();
        let opened = image.open(&pool);
        assert_eq!(opened.state(), DiskState::Pool);
        assert!(pool.lock().unwrap().pool().find("data").is_some());
        assert_eq!(image.read(opened.journal_start()[0].0, 1), [7; 512]);
        assert_eq!(image.read(DATA + 8, 8), [5; 4096]);
    }
}

#[test]
fn a_trial_boot_writes_nothing() {
    let card = flashed_card(BootChoice::Trial(0), true, 2 * SMALL_SECTORS);
    card.write(START, &old_disk().read(0, DATA));
    let before = card.image();
    let boot_from = |slot: usize| {
        let boot = BootContext {
            source: card.boot_source(slot),
            must_grow: false,
        };
        DiskContents::load(&mut card.clone(), FakeDisk::hooks(), &boot).state()
    };
    assert_eq!(boot_from(1), DiskState::Extents);
    assert!(card.equals(&before));
    assert_eq!(boot_from(0), DiskState::Pool);
}

#[test]
fn an_unreadable_partition_table_sends_no_write_to_the_boot_partitions() {
    let card = flashed_card(BootChoice::Usual(0), false, SMALL_SECTORS);
    card.boot();
    let (card, pool) = (card.with_superblock_version(1), BoardPool::new());
    let disk = card.open(&pool);
    let boot_partitions = card.read(0, START);

    card.state().unreadable = Some(0);
    assert_eq!(disk.blocking(|io| io.with_volumes(|_, it| it)), None);
    assert!(conversion::raise_version(&pool, &disk));
    card.state().unreadable = None;

    assert!(card.read(0, START) == boot_partitions);
    let reopened = BoardPool::new();
    card.image().open(&reopened);
    assert!(!reopened.lock().unwrap().pool().has_earlier_version());
}

#[test]
fn a_pool_without_partitions_is_found_despite_an_unreadable_first_sector() {
    let fake = FakeDisk::with_pool();
    let disk = fake.boot();
    fake.state().unreadable = Some(0);
    let found = disk.blocking(|io| io.with_volumes(|_, it| it));
    assert_eq!(found, Some(disk.partition().unwrap()));
}

#[test]
fn extents_that_do_not_fit_in_place_are_left_alone() {
    let small = FakeDisk::with_extents(SMALL_SECTORS / 4);
    assert_left_alone(&small, DiskState::Extents, "hearth volume convert");
}

#[test]
fn extents_are_left_alone_while_a_volume_fails_its_checksums() {
    let with_checksum_of = |byte: u8| {
        // The first page of checksums: the volume's stamp, and the checksum of its second block.
        let (mut page, mut stamp) = ([0; 4096], [0; 8 + storage::VolumeName::MAX_BYTES]);
        stamp[..8].copy_from_slice(&DATA.to_le_bytes());
        stamp[8..12].copy_from_slice(b"data");
        page[4..8].copy_from_slice(b"HCS1");
        for (block, sum) in [
            (0, checksum(&stamp)),
            (DATA / 8 + 1, checksum(&[byte; 4096])),
        ] {
            page[16 + 4 * block as usize..][..4].copy_from_slice(&sum.to_le_bytes());
        }
        let sum = checksum(&page[4..]);
        page[..4].copy_from_slice(&sum.to_le_bytes());
        let (disk, blocks) = (old_disk(), SMALL_SECTORS / 8);
        disk.write((blocks - blocks.div_ceil(1020)) * 8, &page);
        disk
    };
    assert_eq!(with_checksum_of(5).boot().state(), DiskState::Pool);
    let advice = "volume data fails its checksums in 1 of its blocks";
    assert_left_alone(&with_checksum_of(6), DiskState::Extents, advice);
}

#[test]
fn a_failed_conversion_leaves_the_extents_for_the_next_boot() {
    let disk = old_disk();
    disk.write(JOURNAL, &[7; 512]);
    disk.state().worn = 8192..65536;
    assert_eq!(disk.boot().state(), DiskState::Extents);
    assert!(log().contains("hearth volume convert"));
    disk.cut_power();
    assert_eq!(disk.boot().state(), DiskState::Pool);
}

#[test]
fn a_label_or_superblock_of_a_newer_release_is_left_alone() {
    let mut disks = vec![FakeDisk::with_pool().with_newer_superblocks()];
    for copy in 0..2 {
        let card = FakeDisk::with_pool();
        let blank = PoolLabel::blank(SMALL_SECTORS * 512, 0).unwrap();
        for (offset, bytes) in &blank.copies(SMALL_SECTORS * 512, checksum)[1..] {
            card.write(offset / 512, bytes);
        }
        disks.extend([FakeDisk::with_pool(), old_disk(), card].map(|it| it.with_newer_label(copy)));
    }
    for disk in disks {
        assert_left_alone(&disk, DiskState::UnknownFormat, "newer release");
    }
}

#[test]
fn a_damaged_table_does_not_count_as_blank() {
    let disk = old_disk();
    disk.write(1, &[0xff; 512]);
    disk.write(SECOND_COPY + 1, &[0xff; 512]);
    assert_left_alone(&disk, DiskState::Damaged, "hearth volume check");
}

#[test]
fn a_blank_disk_that_is_too_small_for_a_pool_raises_an_alert() {
    assert_eq!(FakeDisk::default().boot().state(), DiskState::Blank);
    assert!(log().contains("alert Disk: disk: it has 16 MiB for volumes, and a pool needs 64"));
}
