//! A pool grows with its disk.

use fastrand::Rng;
use storage::growth::Growth;
use storage::label::{MIN_DISK_BYTES, PoolLabel};
use storage::{
    Audit, BLOCK_BYTES, Checksums, DatasetId, Device, DiskError, Error, Kind, MAX_POOL_BYTES,
    ScrubScope,
};

use crate::disk::{Disk, SECTOR};
use crate::host::{Host, Value, checksum};
use crate::seeds;

const BLOCKS: u32 = 96;
const JOURNAL_BYTES: u64 = 4096;
/// Large enough for more pages in each of the three tables.
const LARGE_BYTES: u64 = 3 << 30;
const DATASETS: [&str; 2] = ["data", "monday"];

fn label_of(disk: &mut Disk) -> PoolLabel {
    PoolLabel::find(disk, checksum).unwrap()
}

/// A pool with a snapshot in its trees, and with writes and new metadata in its log.
fn used_pool(has_cache: bool, partition_offset: u64) -> Host {
    let mut disk = Disk::new(MIN_DISK_BYTES, has_cache);
    let label = PoolLabel::new(disk.bytes, partition_offset, 7).unwrap();
    label.format(&mut disk, checksum).unwrap();
    for (offset, byte) in label.journal_offsets().into_iter().zip([1, 2]) {
        disk.write(offset, &[byte; JOURNAL_BYTES as usize]).unwrap();
    }
    let mut host = Host::open(disk, 1, checksum).unwrap();
    let [data, doomed] = ["data", "doomed"].map(|it| host.create(it, Kind::Thin, BLOCKS).unwrap());
    host.fill(data, 0..64, 1).unwrap();
    host.fill(doomed, 0..16, 2).unwrap();
    host.snapshot(data, "monday").unwrap();
    host.retry(|pool, _| pool.delete(doomed)).unwrap();
    host.settle();
    host.fill(data, 3..6, 3).unwrap();
    host.fill(data, 64..80, 4).unwrap();
    host.retry(|pool, _| pool.set_pool_metadata(&[9; _]))
        .unwrap();
    host.seal();
    assert!(host.pool.applied() < host.pool.end());
    host
}

fn contents(host: &mut Host) -> [(DatasetId, Vec<Value>); 2] {
    DATASETS.map(|name| {
        let id = host.id(name);
        (id, host.read(id, 0..BLOCKS))
    })
}

fn enlarged(host: &mut Host, bytes: u64) -> Disk {
    let mut disk = host.power_cut();
    disk.bytes = bytes;
    disk
}

fn grow_on(device: &mut dyn Device, id: u64) -> storage::Result<()> {
    let label = PoolLabel::find(device, checksum).unwrap();
    let mut pool = label.open(device, Checksums::uniform(checksum))?;
    let growth = Growth::plan(&label, device.bytes()).unwrap();
    growth.execute(device, &mut pool, id, JOURNAL_BYTES)
}

/// Opens a disk as a board does, and checks that nothing is lost.
#[track_caller]
fn check(mut disk: Disk, expected: &[(DatasetId, Vec<Value>); 2]) -> Host {
    let label = label_of(&mut disk);
    for (offset, byte) in label.journal_offsets().into_iter().zip([1, 2]) {
        let mut journal = [0; JOURNAL_BYTES as usize];
        disk.read(offset, &mut journal).unwrap();
        assert_eq!(journal, [byte; _]);
    }
    let mut host = Host::open(disk, 2, checksum).unwrap();
    label.repair(&mut host.io.disk, checksum).unwrap();
    assert_eq!(&contents(&mut host), expected);
    assert_eq!(host.pool.datasets().count(), DATASETS.len());
    assert_eq!(host.pool.pool_metadata(), &[9; _]);
    host.settle();
    assert_eq!(host.audit(), Audit::default());
    host
}

/// A disk that collects what a power cut would leave during each write and flush.
struct Cutting {
    disk: Disk,
    rng: Rng,
    cuts: Vec<Disk>,
}

impl Device for Cutting {
    fn bytes(&self) -> u64 {
        self.disk.bytes
    }

    fn has_write_cache(&self) -> bool {
        self.disk.has_cache
    }

    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        self.disk.read(offset, buffer)
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        let in_flight = [(offset, data)].into_iter();
        self.cuts
            .push(self.disk.after_power_cut(in_flight, &mut self.rng));
        self.disk.write(offset, data)
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        self.cuts
            .push(self.disk.after_power_cut([].into_iter(), &mut self.rng));
        self.disk.flush()
    }
}

#[test]
fn a_grown_pool_keeps_its_contents_and_is_like_a_new_one_of_that_size() {
    for partition_offset in [0, 63 * SECTOR as u64] {
        let mut host = used_pool(true, partition_offset);
        let expected = contents(&mut host);
        for bytes in [2 * MIN_DISK_BYTES, LARGE_BYTES] {
            let mut disk = enlarged(&mut host, bytes);
            let before = label_of(&mut disk);
            let added = Growth::plan(&before, bytes).unwrap().added_bytes();
            grow_on(&mut disk, bytes).unwrap();
            assert!(Growth::plan(&label_of(&mut disk), bytes).is_none());
            host = check(disk, &expected);
            let fresh = PoolLabel::new(bytes, partition_offset, 1).unwrap();
            assert_eq!(host.pool.usage().capacity, fresh.capacity_bytes());
            assert_eq!(before.capacity_bytes() + added, fresh.capacity_bytes());
            let tables = label_of(&mut host.io.disk);
            assert!(tables.large_allocations().eq(fresh.large_allocations()));
        }
    }
}

#[test]
fn the_old_metadata_area_and_the_new_space_can_be_filled() {
    let mut host = used_pool(false, 0);
    let expected = contents(&mut host);
    let mut disk = enlarged(&mut host, MIN_DISK_BYTES + (28 << 20));
    grow_on(&mut disk, 8).unwrap();
    let mut host = check(disk, &expected);
    let blocks = (56 << 20) / BLOCK_BYTES as u32;
    let large = host.create("large", Kind::Reserved, blocks).unwrap();
    host.fill(large, 0..blocks, 5).unwrap();
    host.settle();
    host.restart();
    assert_eq!(contents(&mut host), expected);
    assert_eq!(host.scrub_all(ScrubScope::Everything), []);
    assert_eq!(host.audit(), Audit::default());
}

#[test]
fn a_power_cut_at_any_step_of_a_growth_loses_nothing() {
    for seed in seeds(4) {
        let mut host = used_pool(seed % 2 == 0, 0);
        let expected = contents(&mut host);
        let mut cutting = Cutting {
            disk: enlarged(&mut host, 2 * MIN_DISK_BYTES),
            rng: Rng::with_seed(seed),
            cuts: Vec::new(),
        };
        grow_on(&mut cutting, 8).unwrap();
        // The last write decides, so only a cut behind it is sure to find the larger pool.
        let last = cutting
            .disk
            .after_power_cut([].into_iter(), &mut cutting.rng);
        cutting.cuts.push(last);
        let (cuts, mut repeated) = (cutting.cuts.len(), 0);
        for cut in cutting.cuts {
            let mut disk = check(cut, &expected).power_cut();
            if Growth::plan(&label_of(&mut disk), disk.bytes).is_some() {
                grow_on(&mut disk, 9).unwrap();
                check(disk, &expected);
                repeated += 1;
            }
        }
        assert!((1..cuts).contains(&repeated), "{repeated} of {cuts}");
    }
}

/// A disk that ignores writes at one offset.
struct Worn(Disk, u64);

impl Device for Worn {
    fn bytes(&self) -> u64 {
        self.0.bytes
    }

    fn has_write_cache(&self) -> bool {
        self.0.has_cache
    }

    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        self.0.read(offset, buffer)
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        match offset == self.1 {
            true => Ok(()),
            false => self.0.write(offset, data),
        }
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        self.0.flush()
    }
}

#[test]
fn a_worn_copy_of_the_label_leaves_the_old_pool_usable() {
    let mut host = used_pool(true, 0);
    let expected = contents(&mut host);
    for copy in 1..3 {
        let mut disk = enlarged(&mut host, 2 * MIN_DISK_BYTES);
        let old = label_of(&mut disk);
        let offset = old.copies(disk.bytes, checksum)[copy].0;
        let mut worn = Worn(disk, offset);
        assert_eq!(grow_on(&mut worn, 8), Err(Error::DiskFailed));
        assert_eq!(label_of(&mut worn.0).capacity_bytes(), old.capacity_bytes());
        old.repair(&mut worn, checksum).unwrap();
        assert!(!old.has_rival(&mut worn, checksum));
        check(worn.0, &expected);
    }
}

#[test]
fn a_disk_that_fails_at_any_step_of_a_growth_loses_nothing() {
    let mut host = used_pool(true, 0);
    let expected = contents(&mut host);
    for writes in 0.. {
        let mut disk = enlarged(&mut host, 2 * MIN_DISK_BYTES);
        disk.writes_left = Some(writes);
        let result = grow_on(&mut disk, 8);
        disk.writes_left = None;
        check(disk, &expected);
        match result {
            Ok(()) => return assert!(writes > 20),
            Err(error) => assert_eq!(error, Error::DiskFailed),
        }
    }
}

#[test]
fn a_grown_pool_opens_by_its_last_label_alone() {
    let mut host = used_pool(false, 0);
    let expected = contents(&mut host);
    let mut disk = enlarged(&mut host, 2 * MIN_DISK_BYTES);
    grow_on(&mut disk, 8).unwrap();
    disk.corrupt(0, &vec![0xff; 1 << 20]);
    assert!(check(disk, &expected).pool.usage().capacity > MIN_DISK_BYTES);
}

#[test]
fn an_earlier_growth_of_the_same_pool_does_not_show_through() {
    let mut small = used_pool(false, 0);
    let expected = contents(&mut small);
    let mut disk = enlarged(&mut small, 2 * MIN_DISK_BYTES);
    grow_on(&mut disk, 8).unwrap();
    let mut large = check(disk, &expected);
    for value in 10..13 {
        large.fill(expected[0].0, 0..8, value).unwrap();
        large.settle();
    }

    // The small card is copied over the large one again.
    let mut disk = large.power_cut();
    let mut copy = vec![0; MIN_DISK_BYTES as usize];
    small.io.disk.read(0, &mut copy).unwrap();
    disk.corrupt(0, &copy);
    grow_on(&mut disk, 9).unwrap();
    check(disk, &expected);
}

#[test]
fn a_pool_does_not_grow_by_less_than_its_metadata_or_beyond_its_limit() {
    let plan = |from, to| Growth::plan(&PoolLabel::new(from, 0, 1).unwrap(), to);
    for bytes in [0, MIN_DISK_BYTES, MIN_DISK_BYTES + (16 << 20)] {
        assert!(plan(MIN_DISK_BYTES, bytes).is_none());
    }
    assert!(plan(2 * MAX_POOL_BYTES, 4 * MAX_POOL_BYTES).is_none());
    let largest = plan(MIN_DISK_BYTES, 2 * MAX_POOL_BYTES).unwrap();
    assert!(largest.added_bytes() > MAX_POOL_BYTES / 100 * 98);
}
