//! A disk in memory, with a volatile write cache and faults to inject. Clones share their state.

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::rc::Rc;
use std::task::Poll;

use disk_layout::slots::SLOTS;
use platform::disk::sd::SdError;
use platform::disk::{
    Disk, Failure, Fault, Flush, Interrupts, MAX_SEGMENTS, Operation, Sector, Segment, SubmitError,
    Tag,
};
use platform::tree::Loader;
use storage::DiskError;
use storage::label::{MIN_DISK_BYTES, PoolLabel};

use super::card::Card;
use super::heap;
use super::machine::advance_us;
use crate::disk::{
    BlockingIo, BoardDisk, BootContext, BootSource, DiskContents, DiskDriver, DiskHooks, IoResult,
    Reconnection,
};
use crate::pool::{BoardPool, checksum};
use crate::time::{self, Ticks};

const SECTOR: usize = 512;
/// What discarded sectors are filled with.
const GARBAGE: u8 = 0xd5;
const SECTORS: u64 = (16 << 20) / SECTOR as u64;

#[derive(Clone, Default)]
pub struct FakeDisk(
    Rc<RefCell<DiskState>>,
    #[allow(dead_code, reason = "it is only counted")] Rc<()>,
);

#[derive(Default)]
pub struct DiskState {
    /// The size, unless it is [`SECTORS`].
    pub sectors: Option<u64>,
    /// The writes since the last flush, and what survives a power cut. Absent sectors are zeros.
    cached: BTreeMap<u64, [u8; SECTOR]>,
    durable: BTreeMap<u64, [u8; SECTOR]>,
    /// Every discard so far. Absent sectors in these ranges are garbage, even after a power cut without a flush.
    pub discarded: Vec<Range<u64>>,
    pub cannot_discard: bool,
    /// Its requests outlast a fault, as on USB or an SD card. It has to be set before the boot.
    pub is_resumable: bool,
    /// The next poll reports a reset, which empties the cache if this is `Some(true)`.
    pub reset: Option<bool>,
    /// Requests before and after the doorbell.
    queued: VecDeque<(Tag, Request)>,
    started: VecDeque<(Tag, Request)>,
    /// So many of the next requests fail. A failed flush loses the cache.
    pub failures: usize,
    /// All writes fail.
    pub refuses_writes: bool,
    /// Writes succeed and change nothing.
    pub drops_writes: bool,
    /// The same for these sectors only.
    pub worn: Range<u64>,
    /// Nothing completes.
    pub is_hung: bool,
    /// While this is set, one request does not complete, and the others pass it.
    pub holds_request: bool,
    held: Option<(Tag, Request)>,
    /// The next commands each stall for so many microseconds, and all others wait behind them.
    pub stalls: VecDeque<u64>,
    /// When the first started command's stall ends, if it has one.
    stalled_until: Option<Ticks>,
    /// Makes it an SD card, if it is set before the boot.
    pub card: Option<Card>,
    /// The loader that starts a board from this disk.
    pub loader: Option<Loader>,
    pub is_gone: bool,
    has_reported_absence: bool,
    /// The most segments of a request, if that is less than usual.
    pub segment_limit: Option<usize>,
    /// The next flush is carried out, but reported as failed.
    pub denies_flush: bool,
    /// Reads of this sector fail.
    pub unreadable: Option<u64>,
    /// Called after each flush.
    pub after_flush: Option<Rc<dyn Fn()>>,
    /// Once this is set, it has the data and the faults.
    backend: Option<Box<dyn DiskBackend>>,
}

/// A request, whose segments are lent until it completes or the disk reports a fault.
pub enum Request {
    Transfer(Operation, Sector, Vec<Segment>),
    Flush,
    Discard(Range<u64>),
}

/// A real driver on a model of its hardware, which carries out a [`FakeDisk`]'s requests.
pub trait DiskBackend {
    fn start(&mut self, tag: Tag, request: Request);
    /// How many of the started requests have not completed.
    fn in_flight(&self) -> usize;
    /// Returns true if the driver has an interrupt, or its deadline has come.
    fn is_due(&mut self) -> bool;
    fn completions(&mut self, done: &mut dyn FnMut(Tag, IoResult)) -> Result<usize, Fault>;
    fn reconnect(&mut self) -> Poll<bool>;
    /// Loses the cache, and connects as a booting board does.
    fn cut_power(&mut self);
}

impl FakeDisk {
    pub const QUEUE_DEPTH: usize = 12;
    pub const RETAINED_BYTES: u32 = 2 << 20;

    /// The smallest disk with a pool, which is empty.
    pub fn with_pool() -> Self {
        Self::with_pool_of(MIN_DISK_BYTES)
    }

    /// The same with another size.
    pub fn with_pool_of(bytes: u64) -> Self {
        let mut disk = Self::default();
        disk.state().sectors = Some(bytes / SECTOR as u64);
        let label = PoolLabel::new(bytes, 0, 1).unwrap();
        label.format(&mut disk, checksum).unwrap();
        disk
    }

    /// Makes it a disk that [is resumable](DiskState::is_resumable).
    pub fn resumable(self) -> Self {
        self.state().is_resumable = true;
        self
    }

    /// Hands the disk's sectors to a backend.
    pub fn with_backend<B: DiskBackend + 'static>(
        self,
        create: impl FnOnce(BTreeMap<u64, [u8; SECTOR]>) -> B,
    ) -> Self {
        let backend = create(std::mem::take(&mut self.state().durable));
        self.state().backend = Some(Box::new(backend));
        self.state().cannot_discard = true;
        self.resumable()
    }

    /// Opens the disk as a booting board does.
    pub fn boot(&self) -> &'static BoardDisk<Self> {
        Box::leak(Box::new(self.open(&BoardPool::new())))
    }

    /// The same disk as a driver, which holds `claim` until it is dropped.
    pub(super) fn claimed(&self, claim: Rc<()>) -> Self {
        Self(self.0.clone(), claim)
    }

    pub fn hooks() -> DiskHooks {
        DiskHooks {
            damage: Box::leak(Box::default()),
            while_blocked: || advance_us(100),
        }
    }

    pub fn open(&self, pool: &BoardPool) -> BoardDisk<Self> {
        let hooks = Self::hooks();
        let mut contents = DiskContents::load(&mut self.clone(), hooks, &BootContext::default());
        pool.install_from(&mut contents);
        BoardDisk::new(self.clone(), contents, hooks)
    }

    /// What a board finds that a loader has started from this disk's boot partition `slot`.
    pub fn boot_source(&self, slot: usize) -> BootSource {
        let loader = Loader {
            partition: SLOTS[slot].into(),
            can_try: true,
        };
        BootSource::read(
            &mut BlockingIo::new(&mut self.clone(), Self::hooks()),
            loader,
        )
    }

    pub fn state(&self) -> RefMut<'_, DiskState> {
        self.0.borrow_mut()
    }

    /// Drops the requests in flight and keeps the cache, as a warm restart does.
    pub fn reset_controller(&self) {
        self.state().started.clear();
    }

    pub fn cut_power(&self) {
        let DiskState {
            durable,
            discarded,
            cannot_discard,
            is_resumable,
            segment_limit,
            sectors,
            mut backend,
            ..
        } = self.0.take();
        backend.iter_mut().for_each(|it| it.cut_power());
        *self.state() = DiskState {
            backend,
            durable,
            discarded,
            cannot_discard,
            is_resumable,
            segment_limit,
            sectors,
            ..DiskState::default()
        };
    }

    /// Another disk with what is durable on this one.
    pub fn image(&self) -> Self {
        let image = Self::default();
        image.state().sectors = self.state().sectors;
        image.state().is_resumable = self.state().is_resumable;
        image.state().durable.clone_from(&self.state().durable);
        image.state().discarded.clone_from(&self.state().discarded);
        image
    }

    /// Puts what is durable on `other` in this disk's place.
    pub fn replace_with(&self, other: &Self) {
        let image = other.image();
        *self.state() = image.0.take();
    }

    /// Returns true if both have the same bytes, flushed or not.
    pub fn equals(&self, other: &Self) -> bool {
        let (one, other) = (self.state(), other.state());
        one.durable == other.durable
            && one.cached == other.cached
            && one.discarded == other.discarded
    }

    pub fn read(&self, first: u64, sectors: u64) -> Vec<u8> {
        (first..first + sectors)
            .flat_map(|at| self.state().sector(at))
            .collect()
    }

    /// Changes whole sectors on the medium, behind the kernel's back.
    pub fn write(&self, first: u64, bytes: &[u8]) {
        for (at, sector) in (first..).zip(bytes.as_chunks().0) {
            self.state().cached.remove(&at);
            self.state().durable.insert(at, *sector);
        }
    }

    /// The sectors that begin with these bytes.
    pub fn find(&self, bytes: &[u8]) -> Vec<u64> {
        let state = self.state();
        let written = state.cached.keys().chain(state.durable.keys()).copied();
        written
            .filter(|at| state.sector(*at).starts_with(bytes))
            .collect()
    }

    pub fn has_completions(&self) -> bool {
        let mut state = self.state();
        if let Some(backend) = &mut state.backend {
            return backend.is_due();
        }
        !state.is_gone && (state.reset.is_some() || state.can_complete())
    }

    /// Returns true if the disk has gone, and has not been polled since then or since its last request.
    pub fn has_unreported_absence(&self) -> bool {
        let state = &mut *self.state();
        state.has_reported_absence &= state.is_gone;
        state.is_gone && !state.has_reported_absence
    }

    fn queue(&self, tag: Tag, request: Request) -> Result<(), SubmitError> {
        self.state().has_reported_absence = false;
        if self.room() == 0 {
            return Err(SubmitError::Full);
        }
        self.state().queued.push_back((tag, request));
        Ok(())
    }
}

impl DiskState {
    /// Returns true until the last of the [`stalls`](Self::stalls) is over.
    pub fn is_stalling(&self) -> bool {
        self.stalled_until.is_some() || !self.stalls.is_empty()
    }

    fn can_complete(&mut self) -> bool {
        if !self.holds_request {
            self.started.extend(self.held.take());
        } else if self.held.is_none() {
            self.held = self.started.pop_front();
        }
        if self.started.is_empty() || self.is_hung {
            return false;
        }
        if self.stalled_until.is_none() {
            self.stalled_until = self
                .stalls
                .pop_front()
                .map(time::after_us)
                .or_else(|| self.start_on_card());
        }
        self.stalled_until.is_none_or(|it| it <= time::now())
    }

    /// When the card, if it is one, ends the first started command.
    fn start_on_card(&mut self) -> Option<Ticks> {
        let (card, (_, Request::Transfer(operation, first, data))) =
            (self.card.as_mut()?, self.started.front()?)
        else {
            return None;
        };
        let bytes = data.iter().map(|it| u64::from(it.bytes)).sum();
        Some(match operation {
            Operation::Read => card.read(bytes),
            Operation::Write => {
                // SAFETY: the submitter has lent this memory, at least a sector, until the completion.
                let start = unsafe { *(data[0].address as *const [u8; 8]) };
                card.write(first.0 * SECTOR as u64, bytes, start == [Card::TRACED; 8])
            }
        })
    }

    fn sector(&self, at: u64) -> [u8; SECTOR] {
        self.cached
            .get(&at)
            .or_else(|| self.durable.get(&at))
            .copied()
            .unwrap_or_else(|| match self.discarded.iter().any(|it| it.contains(&at)) {
                true => [GARBAGE; SECTOR],
                false => [0; SECTOR],
            })
    }

    fn execute(&mut self, request: Request) -> IoResult {
        let fails = self.failures > 0;
        self.failures -= usize::from(fails);
        let is_write = matches!(request, Request::Transfer(Operation::Write, ..));
        let mut fails = fails || is_write && self.refuses_writes;
        match request {
            Request::Flush if fails => self.cached.clear(),
            Request::Flush => {
                self.durable.extend(std::mem::take(&mut self.cached));
                fails = std::mem::take(&mut self.denies_flush);
            }
            Request::Transfer(..) | Request::Discard(_) if fails => {}
            Request::Discard(range) => {
                for sectors in [&mut self.cached, &mut self.durable] {
                    sectors
                        .extract_if(range.clone(), |_, _| true)
                        .for_each(drop);
                }
                self.discarded.push(range);
            }
            Request::Transfer(operation, first, data) => {
                let memory = data.iter().flat_map(|segment| {
                    let (start, sectors) = (
                        segment.address as *mut [u8; SECTOR],
                        segment.bytes as usize / SECTOR,
                    );
                    // SAFETY: the submitter has lent this memory until the completion.
                    unsafe { std::slice::from_raw_parts_mut(start, sectors) }
                });
                for (at, sector) in (first.0..).zip(memory) {
                    match operation {
                        Operation::Read if self.unreadable == Some(at) => fails = true,
                        Operation::Read => *sector = self.sector(at),
                        Operation::Write if self.drops_writes || self.worn.contains(&at) => {}
                        // This keeps the copy of a whole pool small.
                        Operation::Write
                            if *sector == [0; SECTOR] && self.sector(at) == *sector => {}
                        Operation::Write if self.card.is_some() => {
                            _ = self.durable.insert(at, *sector)
                        }
                        Operation::Write => _ = self.cached.insert(at, *sector),
                    }
                }
            }
        }
        if fails { Err(Failure::Medium) } else { Ok(()) }
    }
}

impl Disk for FakeDisk {
    fn sectors(&self) -> Sector {
        Sector(self.state().sectors.unwrap_or(SECTORS))
    }

    fn is_read_only(&self) -> bool {
        false
    }

    fn most_segments(&self) -> usize {
        self.state().segment_limit.unwrap_or(MAX_SEGMENTS)
    }

    fn room(&self) -> usize {
        let state = self.state();
        Self::QUEUE_DEPTH
            - state.queued.len()
            - state.started.len()
            - usize::from(state.held.is_some())
            - state.backend.as_ref().map_or(0, |it| it.in_flight())
    }

    unsafe fn submit(
        &mut self,
        tag: Tag,
        operation: Operation,
        first: Sector,
        data: &[Segment],
    ) -> Result<(), SubmitError> {
        self.queue(tag, Request::Transfer(operation, first, data.to_vec()))
    }

    fn flush(&mut self, tag: Tag) -> Result<Flush, SubmitError> {
        if self.state().card.is_some() {
            return Ok(Flush::Needless);
        }
        self.queue(tag, Request::Flush).map(|()| Flush::Underway)
    }

    fn can_discard(&self) -> bool {
        !self.state().cannot_discard
    }

    fn discard(&mut self, tag: Tag, first: Sector, count: u32) -> Result<(), SubmitError> {
        let end = first.0 + u64::from(count);
        assert!(end <= self.sectors().0, "the discard ends beyond the disk");
        match self.can_discard() {
            true => self.queue(tag, Request::Discard(first.0..end)),
            false => Err(SubmitError::Shape),
        }
    }

    fn kick(&mut self) {
        let state = &mut *self.state();
        if let Some(backend) = &mut state.backend {
            let requests = state.queued.drain(..);
            requests.for_each(|(tag, request)| backend.start(tag, request));
        }
        if state.started.is_empty() {
            state.card.iter_mut().for_each(Card::wake);
        }
        state.started.append(&mut state.queued);
    }

    fn completions(
        &mut self,
        budget: usize,
        mut done: impl FnMut(Tag, IoResult),
    ) -> Result<usize, Fault> {
        let mut state = self.state();
        if let Some(backend) = &mut state.backend {
            let polled = backend.completions(&mut done);
            return polled.inspect_err(|_| state.queued.clear());
        }
        if let Some(loses_cache) = state.reset.take().or(state.is_gone.then_some(true)) {
            if loses_cache {
                state.cached.clear();
            }
            state.queued.clear();
            state.started.clear();
            (state.stalled_until, state.has_reported_absence) = (None, state.is_gone);
            return Err(if state.is_gone {
                Fault::Gone
            } else {
                Fault::Reset
            });
        }
        let mut count = 0;
        while count < budget && state.can_complete() {
            let (tag, request) = state.started.pop_front().unwrap();
            (state.stalled_until, count) = (None, count + 1);
            let hook = state
                .after_flush
                .clone()
                .filter(|_| matches!(request, Request::Flush));
            done(tag, heap::on_host(|| state.execute(request)));
            if let Some(hook) = hook {
                drop(state);
                hook();
                state = self.state();
            }
        }
        Ok(count)
    }

    fn listen(&mut self) -> Result<bool, Fault> {
        Ok(false)
    }

    fn reconnect(&mut self) -> Poll<bool> {
        let state = &mut *self.state();
        let backend = state.backend.as_mut();
        backend.map_or(Poll::Ready(!state.is_gone), |it| it.reconnect())
    }

    fn suppress(&mut self) {}

    fn acknowledge_interrupt(&self) -> Interrupts {
        Interrupts {
            queues: true,
            configuration: false,
        }
    }
}

impl DiskDriver for FakeDisk {
    fn timeout_at(&self) -> Ticks {
        Ticks::NEVER
    }

    fn take_sd_error(&mut self) -> Option<SdError> {
        None
    }

    fn reconnection(&self) -> Reconnection {
        let state = self.state();
        match (state.is_resumable, &state.card) {
            (false, _) => Reconnection::Impossible,
            (true, Some(_)) => Reconnection::Lossless,
            (true, None) => Reconnection::LosesCache(Self::RETAINED_BYTES),
        }
    }
}

/// The medium itself, as the tool has it while the board is off.
impl storage::Device for FakeDisk {
    fn bytes(&self) -> u64 {
        self.sectors().0 * SECTOR as u64
    }

    fn has_write_cache(&self) -> bool {
        false
    }

    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        buffer.copy_from_slice(&Self::read(
            self,
            offset / SECTOR as u64,
            (buffer.len() / SECTOR) as u64,
        ));
        Ok(())
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        Self::write(self, offset / SECTOR as u64, data);
        Ok(())
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        Ok(())
    }
}
