use cluster_proto::service::damage::{Outcome, Subject};
use el2_hyp::addr::Pa;
use el2_hyp::device::virtio::block::disk::{
    self as device, BoardDisk as _, DmaSegment, Flushed, NoDisk, Refused,
};
use hearth_convert::extents::table::{COPY_START, DATA_START};
use platform::disk::{Fault, Flush, SubmitError};

use super::*;
use crate::testing::{FakeDisk, log};

const LOCAL: Requester = Requester::Guest {
    guest: 15,
    device: 2,
};
const REPLICATED_DEVICE: usize = 3;
static SECTOR: [u8; 512] = [7; 512];

struct Router(&'static BoardDisk<FakeDisk>);

impl VolumeRouter for Router {
    type Driver = FakeDisk;
    type Replicated = NoDisk;

    fn disk(&self) -> Option<&BoardDisk<FakeDisk>> {
        Some(self.0)
    }

    fn replicated(&self, _: usize, device: usize) -> Option<NoDisk> {
        (device == REPLICATED_DEVICE).then_some(NoDisk)
    }
}

fn local(disk: &'static BoardDisk<FakeDisk>) -> GuestDisk<Router> {
    GuestDisk::new(Router(disk), 15, 2)
}

fn write(guest: &mut GuestDisk<Router>, id: u32, at: Sector) -> Result<(), Refused> {
    let data = DmaSegment {
        address: Pa(SECTOR.as_ptr() as u64),
        bytes: 512,
    };
    guest.submit(device::Tag(id), device::Operation::Write, at, &[data])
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
fn a_guests_writes_start_together_and_complete_as_one_run() {
    let medium = FakeDisk::formatted();
    let disk = medium.boot();
    let mut guest = local(disk);
    medium.state().failures = 1;
    write(&mut guest, 4, DATA_START).unwrap();
    write(&mut guest, 5, DATA_START).unwrap();
    assert_eq!(completed(disk), []);
    drop(guest);
    assert_eq!(completed(disk), [(LOCAL, vec![4, 5])]);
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
fn replicated_and_held_writes_do_not_reach_the_driver() {
    let disk = FakeDisk::formatted().boot();
    let mut replicated = GuestDisk::new(Router(disk), 0, REPLICATED_DEVICE);
    assert_eq!(write(&mut replicated, 0, DATA_START), Err(Refused));
    disk.start_submitted();
    assert_eq!(completed(disk), []);
}

#[test]
fn every_requester_is_recovered_from_its_tag() {
    let replicas = [
        ReplicaIo::Protocol,
        ReplicaIo::Metadata,
        ReplicaIo::GuestRead,
    ]
    .map(|io| Requester::Replica(0, io));
    for requester in BoardIo::ALL
        .map(Requester::Board)
        .into_iter()
        .chain(replicas)
        .chain([LOCAL])
    {
        assert_eq!(Requester::of(requester.tag(u32::MAX)), requester);
    }
}

#[test]
fn guests_and_replicas_leave_slots_for_the_board() {
    let disk = FakeDisk::formatted().boot();
    let mut guest = local(disk);
    while guest.room() > 0 {
        write(&mut guest, 0, DATA_START).unwrap();
    }
    assert_eq!(
        disk.flush_replica(Requester::Replica(0, ReplicaIo::Protocol).tag(0)),
        Err(SubmitError::Full)
    );
    assert_eq!(
        core::array::from_fn::<_, { BoardIo::RESERVED_SLOTS }, _>(|at| disk.flush(BoardIo::ALL[at])),
        [Ok(Flush::Underway); 4]
    );
}

#[test]
fn a_flush_that_finds_the_queue_full_starts_later() {
    let disk = FakeDisk::formatted().boot();
    let last = FakeDisk::QUEUE_DEPTH as u32;
    for id in 0..=last {
        assert_eq!(local(disk).flush(device::Tag(id)), Ok(Flushed::Underway));
    }
    assert_eq!(completed(disk), [(LOCAL, (0..last).collect())]);
    assert_eq!(completed(disk), [(LOCAL, vec![last])]);
}

#[test]
fn a_deferred_flush_starts_even_if_the_queue_has_just_drained() {
    let medium = FakeDisk::formatted();
    let disk = medium.boot();
    medium.state().is_full_once = true;
    assert_eq!(local(disk).flush(device::Tag(1)), Ok(Flushed::Underway));
    assert_eq!(completed(disk), [(LOCAL, vec![1])]);
}

#[test]
fn a_discard_destroys_its_sectors_and_its_failure_is_no_error() {
    let medium = FakeDisk::formatted();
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
    let medium = FakeDisk::formatted();
    let disk = medium.boot();
    medium.state().is_gone = true;
    assert_eq!(disk.poll(|_, _| unreachable!()), Err(Fault::Gone));
    assert!(log().contains("alert Disk: the disk is not used any more"));
}

#[test]
fn a_volume_has_one_holder_at_a_time() {
    let (disk, data) = (
        FakeDisk::formatted().boot(),
        VolumeName::new("data").unwrap(),
    );
    assert_eq!(disk.claim("other", 0), Err(VolumeError::Unknown));
    assert_eq!(disk.claim("data", 0).unwrap().0.first(), DATA_START);
    assert_eq!(disk.claim("data", 1), Err(VolumeError::Taken));
    let mut holders = disk.holders();
    holders.transfer(Holder::Guest(0), Holder::Group(0));
    holders.transfer(Holder::Group(0), Holder::Guest(0));
    assert_eq!(log().matches("direct access to data").count(), 2);
    holders.add(data.clone(), Holder::Job);
    assert!(holders.is_waiting(Holder::Job));
    holders.release(Holder::Guest(0));
    assert_eq!(holders.of(&data), Some(Holder::Job));
}

#[test]
fn a_damaged_copy_of_the_table_is_repaired_durably() {
    for copy in COPY_START {
        let medium = FakeDisk::formatted();
        medium.write(copy.0, &SECTOR);
        assert_eq!(
            findings(medium.boot()),
            [(Subject::TableCopy, Outcome::Repaired)]
        );
        medium.cut_power();
        let disk = medium.boot();
        assert!(findings(disk).is_empty() && disk.claim("data", 0).is_ok());
    }
}

#[test]
fn a_repair_that_does_not_read_back_is_reported() {
    let medium = FakeDisk::formatted();
    medium.write(COPY_START[1].0, &SECTOR);
    medium.state().drops_writes = true;
    let disk = medium.boot();
    assert_eq!(findings(disk), [(Subject::TableCopy, Outcome::Unrepaired)]);
    assert!(disk.claim("data", 0).is_ok());
}

#[test]
fn a_blank_or_hung_disk_is_left_alone() {
    let hung = FakeDisk::formatted();
    hung.state().is_hung = true;
    for disk in [FakeDisk::default().boot(), hung.boot()] {
        assert_eq!(disk.claim("data", 0), Err(VolumeError::NoTable));
        assert!(!disk.can_hold_journal() && findings(disk).is_empty());
    }
    assert!(log().contains("no volumes: it does not answer"));
}

#[test]
fn overwriting_a_damaged_block_clears_its_report() {
    let disk = FakeDisk::formatted().boot();
    disk.damage().block_damaged("data", 5);
    disk.damage().blocks_written("data", 0, 5);
    assert_eq!(findings(disk), [(Subject::Blocks, Outcome::Unrepaired)]);
    disk.damage().blocks_written("data", 5, 1);
    assert_eq!(findings(disk), [(Subject::Blocks, Outcome::Superseded)]);
}
