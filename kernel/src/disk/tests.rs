use cluster_proto::service::damage::{Outcome, Subject};
use platform::disk::{Fault, Flush, Operation, Segment};

use super::*;
use crate::testing::{FakeDisk, log};

const DATA_START: Sector = Sector(2048);
static SECTOR: [u8; 512] = [7; 512];

fn write(batch: &mut DiskBatch<'_, FakeDisk>, id: u32) {
    let segment = Segment {
        address: SECTOR.as_ptr() as u64,
        bytes: 512,
    };
    let tag = Requester::Pool.tag(id);
    // SAFETY: the static outlives the request, which only reads it.
    unsafe { batch.transfer(tag, Operation::Write, DATA_START, segment) }.unwrap();
}

fn completed(disk: &BoardDisk<FakeDisk>) -> Vec<(Requester, Vec<u32>)> {
    let mut runs = Vec::new();
    disk.poll(|requester, run| runs.push((requester, run.iter().map(Completion::id).collect())))
        .unwrap();
    runs
}

fn findings(disk: &BoardDisk<FakeDisk>) -> Vec<(Subject, Outcome)> {
    disk.damage()
        .page(0)
        .findings
        .iter()
        .map(|it| (it.subject, it.outcome))
        .collect()
}

#[test]
fn a_batch_of_writes_starts_together_and_completes_as_one_run() {
    let medium = FakeDisk::default();
    let disk = medium.boot();
    let mut batch = disk.batch();
    medium.state().failures = 1;
    write(&mut batch, 4);
    write(&mut batch, 5);
    assert!(!medium.has_completions());
    drop(batch);
    assert_eq!(completed(disk), [(Requester::Pool, vec![4, 5])]);
    assert_eq!(medium.read(DATA_START.0, 1), SECTOR);
    assert_eq!(
        disk.stats(),
        DiskStats {
            writes: 2,
            bytes_written: 1024,
            errors: 1,
            ..DiskStats::default()
        }
    );
}

#[test]
fn every_requester_is_recovered_from_its_tag() {
    for requester in BoardIo::ALL
        .map(Requester::Board)
        .into_iter()
        .chain([Requester::Pool])
    {
        assert_eq!(Requester::of(requester.tag(u32::MAX)), requester);
    }
}

#[test]
fn the_pool_leaves_slots_for_the_board() {
    let disk = FakeDisk::default().boot();
    let mut batch = disk.batch();
    while batch.has_room() {
        write(&mut batch, 0);
    }
    drop(batch);
    assert_eq!(
        core::array::from_fn::<_, { BoardIo::RESERVED_SLOTS }, _>(|at| disk.flush(BoardIo::ALL[at])),
        [Ok(Flush::Underway); 4]
    );
}

#[test]
fn a_discard_destroys_its_sectors_and_its_failure_is_no_error() {
    let medium = FakeDisk::default();
    let disk = medium.boot();
    medium.write(DATA_START.0, &SECTOR.repeat(2));
    for failures in [1, 0] {
        medium.state().failures = failures;
        disk.batch().discard(7, DATA_START, 1).unwrap();
        let mut done = None;
        disk.poll(|requester, run| done = Some((requester, run[0].id(), run[0].result)))
            .unwrap();
        assert_eq!(done, Some((Requester::Pool, 7, Ok(()))));
        assert_eq!(medium.read(DATA_START.0, 1) == SECTOR, failures == 1);
    }
    assert_eq!(medium.read(DATA_START.0 + 1, 1), SECTOR);
    assert_eq!(disk.stats(), DiskStats::default());
}

#[test]
fn a_removed_disk_raises_an_alert() {
    let medium = FakeDisk::default();
    let disk = medium.boot();
    medium.state().is_gone = true;
    assert_eq!(disk.poll(|_, _| unreachable!()), Err(Fault::Gone));
    assert!(log().contains("alert Disk: the disk is not used any more"));
}

#[test]
fn a_volume_has_one_holder_at_a_time() {
    let (disk, data) = (FakeDisk::default().boot(), VolumeName::new("data").unwrap());
    assert_eq!(disk.hold(data.clone(), 0), Ok(()));
    assert_eq!(disk.hold(data.clone(), 1), Err(VolumeError::Taken));
    let mut holders = disk.holders();
    holders.transfer(Holder::Guest(0), Holder::Group(0));
    holders.transfer(Holder::Group(0), Holder::Guest(0));
    holders.add(data.clone(), Holder::PoolJob(1));
    assert!(holders.is_waiting(Holder::PoolJob(1)));
    holders.release(Holder::Guest(0));
    assert_eq!(holders.of(&data), Some(Holder::PoolJob(1)));
}

#[test]
fn a_blank_or_hung_disk_is_left_alone() {
    let hung = FakeDisk::with_pool();
    hung.state().is_hung = true;
    for (disk, state) in [
        (FakeDisk::default().boot(), DiskState::Blank),
        (hung.boot(), DiskState::Damaged),
    ] {
        assert_eq!(disk.state(), state);
        assert!(!disk.can_hold_journal() && findings(disk).is_empty());
    }
    assert!(log().contains("no volumes: it does not answer"));
}

#[test]
fn overwriting_a_damaged_block_clears_its_report() {
    let disk = FakeDisk::default().boot();
    disk.damage().block_damaged("data", 5);
    disk.damage().blocks_written("data", 0, 5);
    assert_eq!(findings(disk), [(Subject::Blocks, Outcome::Unrepaired)]);
    disk.damage().blocks_written("data", 5, 1);
    assert_eq!(findings(disk), [(Subject::Blocks, Outcome::Superseded)]);
}

#[test]
fn a_damaged_copy_of_the_label_is_repaired_durably_or_reported() {
    for (copy, is_worn) in [(0, false), (1024, false), (1024, true)] {
        let medium = FakeDisk::with_pool();
        medium.write(copy, &SECTOR);
        if is_worn {
            medium.state().worn = copy..copy + 1;
        }
        let outcome = if is_worn {
            Outcome::Unrepaired
        } else {
            Outcome::Repaired
        };
        assert_eq!(findings(medium.boot()), [(Subject::TableCopy, outcome)]);
        medium.cut_power();
        let disk = medium.boot();
        assert_eq!(disk.state(), DiskState::Pool);
        assert_eq!(findings(disk).is_empty(), !is_worn);
    }
}
