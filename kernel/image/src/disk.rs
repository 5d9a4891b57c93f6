//! The board's own disk: whose volumes guests have, and whose requests come and go.
//!
//! Requests are submitted by whatever core serves a guest's device. Completions are taken by core 0, which has the
//! disk's interrupt. A request's name is its device's (guest and slot) and the device's own for it.
//!
//! **Locks.** A guest's device, then the disk. Completions are first taken from the disk, and then, without its lock,
//! to their devices.

mod boot;
mod buffer;
mod guest;
mod holders;

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cluster_proto::manifest::MAX_DISKS;
use cluster_proto::replication;
use el2_hyp::arch::timer;
use el2_hyp::device::virtio::block::IN_FLIGHT;
use el2_hyp::device::virtio::block::disk::{
    self as requests, DmaSegment, Limits, MAX_DMA_SEGMENTS,
};
use el2_hyp::host::Host;
use el2_hyp::lock::{Mutex, MutexGuard};
use el2_hyp::volume::metadata::{self, MetadataTable, PAYLOAD_BYTES};
use el2_hyp::volume::partition::FirstSector;
use el2_hyp::volume::table::Table;
use el2_hyp::volume::{Extent, Label, Sector};
use platform::disk::any::{AnyDisk, MOST_REQUESTS};
use platform::disk::{Disk, Flush, Operation, Segment, SubmitError, Tag};
use spin::Once;

use crate::devices::Opened;
use crate::run_queue::MAX_BOARD_GUESTS;
use crate::volumes::snapshot;
use crate::{alert, guests, info, smp, warn};
use boot::{read_marks, read_now, read_sector, read_table, wait};
pub use buffer::DmaBuffer;
pub use guest::GuestDisk;
pub use holders::{Holder, Holders};

/// The journal's requests, and those at boot: no guest has such a number, so an answer that comes too late is nobody's.
const JOURNAL: Tag = Tag(u64::MAX);
/// Those of an upgrade, which is no guest either.
pub const UPGRADE: Tag = Tag(u64::MAX - (1 << 32));
/// Those of volumes that are made or removed.
pub const VOLUMES: Tag = Tag(u64::MAX - (2 << 32));
/// Those of the checksums.
pub const CHECKSUMS: Tag = Tag(u64::MAX - (3 << 32));
/// All requests that guests can have at a time.
const MOST_LATE: usize = MAX_BOARD_GUESTS * MAX_DISKS * IN_FLIGHT;
/// Where a guest's number stands, a replica's from here on.
const REPLICAS: usize = 1 << 16;

/// The disk. Its volumes' sectors count from the place that it has for them.
pub struct BoardDisk {
    device: Mutex<AnyDisk>,
    start: Sector,
    /// It was made ready for volumes, so the place of the journal is nobody else's.
    is_ours: bool,
    /// Its interrupt has come, and core 0 has not looked yet.
    called: AtomicBool,
    /// When core 0 is to look even if it does not come, by the counter.
    look_at: AtomicU64,
    table: Mutex<Option<Table>>,
    holders: Mutex<Holders>,
    /// It has failed to write a replica or a new volume since the board started.
    has_failed: AtomicBool,
    /// What the disk says of its replicated volumes.
    metadata: Mutex<MetadataTable>,
    /// Flushes of guests for which there was no place: a device without a driver that flushes asks for one behind each
    /// write, whether there is room or not.
    late: Mutex<heapless::Deque<Tag, MOST_LATE>>,
    limits: Limits,
    /// Requests of guests, and their bytes: reads, then writes.
    passed: [[AtomicU64; 2]; 2],
    errors: AtomicU64,
}

/// What guests had the disk do.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskStats {
    /// Reads.
    pub reads: u64,
    /// Their bytes.
    pub bytes_read: u64,
    /// Writes.
    pub writes: u64,
    /// Their bytes.
    pub bytes_written: u64,
    /// What it failed to do.
    pub errors: u64,
}

static DISK: Once<BoardDisk> = Once::new();

/// The disk, if the board has one.
pub fn disk() -> Option<&'static BoardDisk> {
    DISK.get()
}

/// Why a guest cannot have a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeError {
    /// There is no disk, or no table on it.
    NoTable,
    /// The table has none of that name.
    Unknown,
    /// Another guest has it.
    Taken,
    /// It can only be read.
    ReadOnly,
    /// There is no memory for what is under way to another board.
    Memory,
    /// The board has as many replicas as it can.
    TooManyReplicas,
}

impl VolumeError {
    /// Whether the disk has no such volume.
    pub fn is_absent(self) -> bool {
        matches!(self, Self::NoTable | Self::Unknown)
    }
}

impl core::fmt::Display for VolumeError {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(match self {
            Self::NoTable => "this board has no disk with volumes",
            Self::Unknown => "this board's disk has no such volume",
            Self::Taken => "another guest has it",
            Self::ReadOnly => "it can only be read, and is to be replicated",
            Self::Memory => "there is no memory for what is under way to the other board",
            Self::TooManyReplicas => "this board has as many replicated volumes as it can",
        })
    }
}

/// What a set of replicas has the disk do something for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ReplicaIo {
    /// For what is under way in both replicas.
    Log = 0,
    /// For what it says of its own.
    Metadata = 1,
    /// For a guest that reads.
    GuestRead = 2,
}

/// The name of a request that a set of replicas makes.
pub fn replica_tag(set: usize, purpose: ReplicaIo, tag: u32) -> Tag {
    Tag(((REPLICAS + set) as u64) << 40 | (purpose as u64) << 32 | u64::from(tag))
}

/// Takes the disk and reads its table.
pub fn initialise(opened: Option<Opened<AnyDisk>>) {
    let Some(Opened { device, .. }) = opened else {
        return;
    };
    let limits = Limits {
        pieces: device.most_segments(),
        flush: true,
    };
    let mut device = device;
    let sectors = device.sectors().0;
    let mut marks = MetadataTable::NONE;
    let found = read_table(&mut device);
    let is_ours = found.is_ok();
    let (start, table) = match found {
        Ok((start, None)) => {
            warn!(
                "disk: no volumes: its table is damaged, and the other copy may be outdated (hearth volume repair-table)"
            );
            (start, None)
        }
        Ok((start, Some(table))) => {
            info!(
                "disk: {} MiB, {} volumes",
                sectors >> 11,
                table.volumes().len()
            );
            match read_marks(&mut device, start) {
                Ok(found) => marks = found,
                Err(why) => alert!(
                    DiskErrors,
                    "disk: what it says of replicated volumes: {why}"
                ),
            }
            (start, Some(table))
        }
        Err(why) => {
            info!("disk: {} MiB, no volumes: {why}", sectors >> 11);
            (Sector(0), None)
        }
    };
    DISK.call_once(|| BoardDisk {
        device: Mutex::new(device),
        start,
        is_ours,
        called: AtomicBool::new(false),
        look_at: AtomicU64::new(u64::MAX),
        table: Mutex::new(table),
        holders: Mutex::new(Holders::NONE),
        has_failed: AtomicBool::new(false),
        metadata: Mutex::new(marks),
        late: Mutex::new(heapless::Deque::new()),
        limits,
        passed: [const { [const { AtomicU64::new(0) }; 2] }; 2],
        errors: AtomicU64::new(0),
    });
}

impl BoardDisk {
    /// A volume's extent, and whether it is only for reading.
    pub fn find(&self, name: &Label) -> Result<(Extent, bool), VolumeError> {
        let table = self.table.lock();
        let table = table.as_ref().ok_or(VolumeError::NoTable)?;
        let volume = table.find(name).ok_or(VolumeError::Unknown)?;
        Ok((
            volume.extent(),
            volume.is_read_only() || self.is_read_only(),
        ))
    }

    /// The same, for the guest of a place, which has it from now on.
    pub fn claim(&self, name: &str, place: usize) -> Result<(Extent, bool), VolumeError> {
        let name = Label::new(name).ok_or(VolumeError::Unknown)?;
        let (found, mut holders) = (self.find(&name)?, self.holders());
        if holders.of(&name).is_some() {
            return Err(VolumeError::Taken);
        }
        holders.add(name, Holder::Guest(place));
        Ok(found)
    }

    /// Who has which volume. Only core 0 changes that, and the table.
    pub fn holders(&self) -> MutexGuard<'_, Holders> {
        self.holders.lock()
    }

    /// The table as it is now, if there is one.
    pub fn table(&self) -> Option<Table> {
        self.table.lock().clone()
    }

    /// The disk has another table.
    pub fn set_table(&self, table: Table) {
        *self.table.lock() = Some(table);
    }

    /// It has failed to write a replica or a new volume, and is given no more of them.
    pub fn note_failure(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
    }

    /// Whether it [has](Self::note_failure).
    pub fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Whether nothing can be written to it.
    pub fn is_read_only(&self) -> bool {
        self.device.lock().is_read_only()
    }

    /// What it can do for guests.
    pub fn limits(&self) -> Limits {
        self.limits
    }

    /// Has it say that of a volume: the sector that is to be written. None if there is no place for that.
    pub fn update_metadata(
        &self,
        name: &Label,
        says: &[u8; PAYLOAD_BYTES],
    ) -> Option<(Sector, metadata::Bytes)> {
        let table = self.table.lock();
        let has = |name: &Label| table.as_ref().is_some_and(|it| it.find(name).is_some());
        let (holders, mut marks) = (self.holders(), self.metadata());
        // At last a volume that is no replica any more loses its mark. That makes a guest wait after a reform, at the
        // worst.
        let is_replica = |name: &Label| matches!(holders.of(name), Some(Holder::Group(_)));
        let written = marks.write(name, says, has);
        written.or_else(|| marks.write(name, says, is_replica))
    }

    /// What it says of its replicated volumes.
    pub fn metadata(&self) -> MutexGuard<'_, MetadataTable> {
        self.metadata.lock()
    }

    /// The device, if it takes more than what is kept free.
    fn with_room(&self) -> Result<MutexGuard<'_, AnyDisk>, SubmitError> {
        let device = self.device.lock();
        match room(&device) {
            0 => Err(SubmitError::Full),
            _ => Ok(device),
        }
    }

    /// Has it read or write a piece of a set's own memory at a sector of the volumes' place. It begins with
    /// [`start_submitted`](Self::start_submitted).
    pub fn submit_segment(
        &self,
        tag: Tag,
        operation: replication::Operation,
        first: Sector,
        piece: Segment,
    ) -> Result<(), SubmitError> {
        let operation = match operation {
            replication::Operation::Read => Operation::Read,
            replication::Operation::Write => Operation::Write,
        };
        if operation == Operation::Write && !snapshot::allows(first, piece.bytes.into()) {
            return Err(SubmitError::Full);
        }
        let first = platform::disk::Sector(self.absolute(first).0);
        let mut device = self.with_room()?;
        // SAFETY: the set's own frames, whose piece nobody changes until the disk has answered, or reads while the disk
        // writes there.
        unsafe { device.submit(tag, operation, first, &[piece]) }?;
        drop(device);
        self.count(operation, &[piece]);
        Ok(())
    }

    /// Takes a guest's write that had to wait.
    pub fn write_held(&self, tag: Tag, first: Sector, data: &[Segment]) -> Result<(), SubmitError> {
        let first = platform::disk::Sector(self.absolute(first).0);
        let mut device = self.with_room()?;
        // SAFETY: as for the guests' other requests: the device counts it as under way since it was made.
        let taken = unsafe { device.submit(tag, Operation::Write, first, data) };
        self.kick(&mut device);
        taken
    }

    /// Has it read to a guest's memory, whether it answers well or not; false if it has no room now.
    pub fn read_for_guest(&self, tag: Tag, first: Sector, pieces: &[DmaSegment]) -> bool {
        let mut data: heapless::Vec<Segment, MAX_DMA_SEGMENTS> = heapless::Vec::new();
        data.extend(pieces.iter().map(segment));
        let first = platform::disk::Sector(self.absolute(first).0);
        let taken = self.with_room().and_then(|mut device| {
            // SAFETY: the pieces are a guest's memory, to which EL2 has no references, and which is not used otherwise
            // until the request has completed: `guests` waits for that before it starts a guest anew.
            unsafe { device.submit(tag, Operation::Read, first, &data) }
        });
        if taken.is_ok() {
            self.count(Operation::Read, &data);
        }
        taken.is_ok()
    }

    /// Has it make durable what it has written.
    pub fn flush_replica(&self, tag: Tag) -> Result<Flush, SubmitError> {
        self.with_room()?.flush(tag)
    }

    /// The same for the board itself, at once.
    pub fn flush_for(&self, tag: Tag) -> Result<Flush, SubmitError> {
        let mut device = self.device.lock();
        let flush = device.flush(tag)?;
        self.kick(&mut device);
        Ok(flush)
    }

    /// Begins what was submitted.
    pub fn start_submitted(&self) {
        self.kick(&mut self.device.lock());
    }

    /// Starts the device on what was submitted, and notes its timeout: a request that stalls raises no interrupt, and
    /// is retried only if core 0 looks.
    fn kick(&self, device: &mut AnyDisk) {
        device.kick();
        self.note_next_look(device);
    }

    /// Counts what a guest has it do.
    fn count(&self, operation: Operation, data: &[Segment]) {
        let bytes = data.iter().map(|piece| u64::from(piece.bytes)).sum();
        let [requests, all_bytes] = &self.passed[usize::from(operation == Operation::Write)];
        requests.fetch_add(1, Ordering::Relaxed);
        all_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// It has read other bytes than it had written. How many errors that makes.
    pub fn count_error(&self) -> u64 {
        self.errors.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// What guests had it do until now.
    pub fn stats(&self) -> DiskStats {
        let [[reads, bytes_read], [writes, bytes_written]] = &self.passed;
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        DiskStats {
            reads: load(reads),
            bytes_read: load(bytes_read),
            writes: load(writes),
            bytes_written: load(bytes_written),
            errors: load(&self.errors),
        }
    }

    /// Whether the cluster's journal may be written here. A disk without a table is somebody else's.
    pub fn can_hold_journal(&self) -> bool {
        self.is_ours && !self.is_read_only()
    }

    /// Reads into memory that was taken for it and that nobody refers to, and waits: only while there are no guests.
    /// Returns whether it can be read.
    pub fn read_at_boot(&self, first: Sector, to: Segment) -> Result<bool, &'static str> {
        read_now(&mut self.device.lock(), self.absolute(first), to)
    }

    /// How many sectors the whole disk has.
    pub fn sectors(&self) -> u64 {
        self.device.lock().sectors().0
    }

    /// Reads a sector of the whole disk, and waits: only while there are no guests.
    pub fn read_sector_at_boot(&self, at: Sector) -> Option<FirstSector> {
        read_sector(&mut self.device.lock(), at)
    }

    /// Makes durable what was ever written, and waits: only while there are no guests.
    pub fn flush_at_boot(&self) -> Result<(), &'static str> {
        let mut device = self.device.lock();
        let flush = device.flush(JOURNAL).map_err(|_| "it cannot be flushed")?;
        match flush {
            Flush::Needless => Ok(()),
            Flush::Underway if wait(&mut device)? => Ok(()),
            Flush::Underway => Err("it cannot be flushed"),
        }
    }

    /// Where on the disk a sector of the volumes' place is.
    #[inline]
    pub fn absolute(&self, sector: Sector) -> Sector {
        Sector(self.start.0 + sector.0)
    }

    /// Begins to write a piece of the journal, which stays as it is until `journal::completed`.
    pub fn write_journal(&self, first: Sector, from: Segment) -> Result<(), SubmitError> {
        let first = platform::disk::Sector(self.absolute(first).0);
        let mut device = self.device.lock();
        // SAFETY: the journal's memory, to which nobody refers until the disk has written it.
        unsafe { device.submit(JOURNAL, Operation::Write, first, &[from]) }?;
        self.kick(&mut device);
        Ok(())
    }

    /// Begins to flush what was written of the journal.
    pub fn flush_journal(&self) -> Result<Flush, SubmitError> {
        let mut device = self.device.lock();
        let flush = device.flush(JOURNAL)?;
        self.kick(&mut device);
        Ok(flush)
    }

    /// Begins to read or write so many bytes of a buffer at a sector of the whole disk. It is left alone until
    /// [`Served`] says under that tag that it is done.
    ///
    /// # Errors
    /// It does not take that, or not now.
    pub fn transfer(
        &self,
        tag: Tag,
        operation: Operation,
        first: Sector,
        buffer: &mut DmaBuffer,
        length: usize,
    ) -> Result<(), SubmitError> {
        let piece = buffer.segment(0, length);
        let first = platform::disk::Sector(first.0);
        let mut device = self.device.lock();
        // SAFETY: the buffer's own frames, to which nobody refers until the disk is done.
        let taken = unsafe { device.submit(tag, operation, first, &[piece]) };
        self.kick(&mut device);
        taken
    }

    /// The disk's interrupt: core 0 will look.
    pub fn interrupt(&self) {
        self.device.lock().acknowledge_interrupt();
        self.called.store(true, Ordering::Release);
    }

    /// Whether core 0 has something to do here.
    pub fn is_due(&self) -> bool {
        let look_at = self.look_at.load(Ordering::Relaxed);
        // Most disks never need a look, and the time is not asked for.
        self.called.load(Ordering::Acquire) || look_at != u64::MAX && look_at <= timer::now()
    }

    /// When core 0 has something to do here, by the counter.
    pub fn next_event(&self) -> u64 {
        match self.called.load(Ordering::Acquire) {
            true => 0,
            false => self.look_at.load(Ordering::Relaxed),
        }
    }

    fn note_next_look(&self, device: &AnyDisk) {
        let next = match device.poll_deadline() {
            u64::MAX => u64::MAX,
            at => timer::ticks(at),
        };
        self.look_at.store(next, Ordering::Relaxed);
    }

    /// Has it flush for which there was no place before.
    fn go_on_flushing(&self) {
        let mut late = self.late.lock();
        while let Some(tag) = late.front()
            && self.flush_for(*tag) != Err(SubmitError::Full)
        {
            late.pop_front();
        }
    }

    /// Takes completions to guests' devices, and gives those that are the board's own. No lock is held.
    pub fn serve(&self, host: &impl Host) -> Served {
        self.called.store(false, Ordering::Release);
        let mut done: heapless::Vec<(u64, bool), MOST_REQUESTS> = heapless::Vec::new();
        let mut device = self.device.lock();
        device.suppress();
        let taken = device.completions(MOST_REQUESTS, |tag, result| {
            done.push((tag.0, result.is_ok()))
                .expect("as many as asked for");
        });
        let more = taken.is_ok() && device.listen().unwrap_or(false);
        let trouble = device.take_error();
        self.note_next_look(&device);
        drop(device);
        self.go_on_flushing();
        if let Some(trouble) = trouble {
            alert!(DiskErrors, "the SD card: {trouble}");
        }
        if more {
            self.called.store(true, Ordering::Release);
        }
        let mut served = Served::default();
        for batch in done.chunk_by(|a, b| owner(a.0) == owner(b.0)) {
            match Tag(batch[0].0) {
                JOURNAL => served.journal = Some(batch[0].1),
                UPGRADE => served.upgrade = Some(batch[0].1),
                VOLUMES => served.volumes = Some(batch[0].1),
                CHECKSUMS => crate::replication::checksums::completed(batch[0].1),
                _ => self.complete(host, batch),
            }
        }
        if let Err(fault) = taken {
            alert!(Disk, "the disk is not used any more: {fault}");
            served.is_broken = true;
        }
        served
    }

    /// Takes completions to the device that they are for.
    fn complete(&self, host: &impl Host, batch: &[(u64, bool)]) {
        let failed = batch.iter().filter(|(_, ok)| !ok).count();
        self.errors.fetch_add(failed as u64, Ordering::Relaxed);
        let (guest, slot) = owner(batch[0].0);
        if let Some(set) = guest.checked_sub(REPLICAS) {
            let purposes = [ReplicaIo::Log, ReplicaIo::Metadata, ReplicaIo::GuestRead];
            for &(tag, well) in batch {
                crate::replication::completed(set, purposes[slot], tag as u32, well);
            }
            return;
        }
        if let Some(found) = guests::find(guest) {
            let tags = batch
                .iter()
                .map(|&(tag, ok)| (requests::Tag(tag as u32), ok));
            found.guest.complete(host, slot, tags);
        }
    }

    /// Tells all guests that there is room again, or that the disk `is_broken`.
    pub fn tell_guests(&self, host: &impl Host, is_broken: bool) {
        for slot in guests::all() {
            match is_broken {
                true => slot.guest.lose_disk(host),
                false => slot.guest.resume_disks(host),
            }
        }
    }
}

/// What the disk has done for the board itself: whether it went well.
#[derive(Clone, Copy, Debug, Default)]
pub struct Served {
    /// For the journal.
    pub journal: Option<bool>,
    /// For the next image.
    pub upgrade: Option<bool>,
    /// For a volume that is made or removed.
    pub volumes: Option<bool>,
    /// It does nothing any more.
    pub is_broken: bool,
}

/// How many requests the disk takes of guests and for them. Each core asks for that before it gives the disk a guest's
/// request, and others may do so in between. So there is a place left for each core, and for what the board does for
/// itself.
#[inline]
fn room(device: &AnyDisk) -> usize {
    /// The journal, an upgrade, volumes that are made, and checksums.
    const OWN: usize = 4;
    device.room().saturating_sub(smp::running() + OWN)
}

/// Whose request it is: guest and slot.
fn owner(tag: u64) -> (usize, usize) {
    ((tag >> 40) as usize, (tag >> 32 & 0xff) as usize)
}

fn segment(piece: &DmaSegment) -> Segment {
    Segment {
        address: piece.address.0,
        bytes: piece.bytes,
    }
}
