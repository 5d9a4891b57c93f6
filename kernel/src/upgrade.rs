//! A/B upgrades of a board that boots from an SD card.
//!
//! The tool uploads an encrypted image. The board writes it to the boot partition that it is not running from, verifies
//! it, and boots it once on trial. Until the tool confirms the new image, any restart returns to the old one. A
//! partition that differs only in its package can also be installed without a restart.
//!
//! Afterwards the other partition is made unbootable. A loader may fall back to it, and its package could found a
//! cluster beside the one that has grown since.
//!
//! Only the spare partition and the sector with the loader's [`BootChoice`] are ever written. The housekeeping core
//! does all the work, one disk request at a time and without blocking.
//!
//! **Lock order.** The agent, the upgrade, the disk.

#[cfg(test)]
pub(crate) mod tests;

use core::sync::atomic::{AtomicBool, Ordering};

use cluster_proto::node::FrameKey;
use cluster_proto::service::sd_card::{CardState, CardStep, Trouble};
use cluster_proto::service::seal::Seal;
use cluster_proto::state::types::Digest;
use disk_layout::slots::BootChoice;
use el2_hyp::lock::Mutex;
use el2_hyp::volume::pieces::PIECE_BYTES;
use el2_hyp::volume::{Extent, SECTOR_BYTES, Sector};
use platform::disk::{Flush, Operation};

use crate::disk::{BoardDisk, BoardIo, BootPartition, BootSource, DiskDriver, DmaBuffer, IoResult};
use crate::images::StoredImage;
use crate::time::{self, AtomicTicks, Ticks};
use crate::{info, warn};

/// The bytes of one request. Decrypting more at once would keep the core from its other work for too long.
const CHUNK_BYTES: u32 = 16 << 10;
/// A board on trial restarts after this time unless it is confirmed. It is longer than any tool waits.
const TRIAL_US: u64 = 360_000_000;

/// How an upgrade restarts the board.
pub trait BootControl {
    /// Asks the loader to use the trial partition at the next boot. Returns false if the firmware refuses.
    fn request_trial_boot(&self) -> bool;
    /// Restarts the board. On hardware it does not return.
    fn restart(&self);
}

/// A fully uploaded boot partition. It is encrypted because it contains the cluster's key.
pub struct SealedImage {
    stored: StoredImage,
    key: FrameKey,
    seal: Seal,
}

impl SealedImage {
    /// Pairs an image with the key and the nonce that decrypt it.
    pub fn new(stored: StoredImage, key: FrameKey, seal: Seal) -> Self {
        Self { stored, key, seal }
    }

    fn length(&self) -> u32 {
        self.stored.image.length
    }

    /// The ciphertext of the chunk at `offset`.
    fn chunk(&self, offset: u32) -> &[u8] {
        const { assert!(PIECE_BYTES.is_multiple_of(CHUNK_BYTES as usize)) };
        &self.stored.bytes().rest(offset as usize)
            [..CHUNK_BYTES.min(self.length() - offset) as usize]
    }

    fn next_offset(&self, offset: u32) -> Option<u32> {
        Some(offset + CHUNK_BYTES).filter(|next| *next < self.length())
    }

    /// Decrypts or encrypts the chunk at `offset` in place.
    fn apply_cipher(&self, offset: u32, bytes: &mut [u8]) {
        self.seal.apply_cipher(&self.key, offset, bytes);
    }
}

/// The board's upgrade state. It does nothing unless [`initialise`](Self::initialise) finds an A/B card.
pub struct Upgrade<D: 'static, B> {
    card: Mutex<Option<BootCard<D>>>,
    /// A copy of the trial's deadline that can be read without the lock.
    due: AtomicTicks,
    /// The same for [`is_confirmed`](Self::is_confirmed).
    is_confirmed: AtomicBool,
    boot: B,
}

/// The next disk request, or the one in flight.
#[derive(Clone, Copy)]
enum Job {
    /// Tells the loader to boot the running partition, before the spare one is overwritten. A choice whose request has
    /// failed may have reached the card all the same.
    ResetChoice,
    /// Writes the chunk at this byte offset.
    Write(u32),
    /// Reads that chunk back.
    Verify(u32),
    /// Tells the loader what to boot.
    Choose(BootChoice),
    /// Makes the earlier writes durable.
    Flush(Then),
    /// Overwrites the start of the spare partition's file system.
    Erase,
}

/// What follows a flush.
#[derive(Clone, Copy)]
enum Then {
    /// The spare partition is written.
    Write,
    /// The loader is told to boot what was written there.
    Choose(BootChoice),
    /// The board restarts on trial.
    Try,
    /// The spare partition is erased.
    Erase,
    /// It counts as blank.
    Confirm,
}

struct BootCard<D: 'static> {
    disk: &'static BoardDisk<D>,
    /// The index in `partitions` of the running image's partition, or of the one that was installed in its place.
    running: usize,
    /// Both boot partitions, in absolute sectors.
    partitions: [Extent; 2],
    /// False if a loader could boot the spare partition.
    is_spare_blank: bool,
    /// The image that was last installed, so that a repeated request succeeds too.
    installed: Option<Digest>,
    choice_sector: Sector,
    can_try: bool,
    buffer: DmaBuffer,
    job: Option<Job>,
    is_in_flight: bool,
    /// The disk was lost, and with it any request and whatever had not been flushed.
    was_lost: bool,
    /// The image that is being written to the spare partition, or was last.
    image: Option<SealedImage>,
    verified_bytes: u32,
    error: Trouble,
    /// Set while the running image is on trial.
    trial_ends_at: Option<Ticks>,
}

impl<D: DiskDriver, B: BootControl> Upgrade<D, B> {
    /// Creates the state of a board that cannot be upgraded.
    pub const fn new(boot: B) -> Self {
        Self {
            card: Mutex::new(None),
            due: AtomicTicks::new(Ticks::NEVER),
            is_confirmed: AtomicBool::new(true),
            boot,
        }
    }

    /// Takes charge of the boot disk's two partitions, if the image came from one. It blocks, so call it at boot.
    pub fn initialise(&self, disk: &'static BoardDisk<D>, source: BootSource) {
        match source {
            BootSource::Fixed => {}
            BootSource::Partition(partition) => {
                *self.card.lock() =
                    BootCard::open(disk, partition).inspect(|card| self.publish(card));
            }
            BootSource::Unknown => self.is_confirmed.store(false, Ordering::Relaxed),
        }
    }

    fn submit(&self, card: &mut BootCard<D>) {
        card.submit(&self.boot);
        self.publish(card);
    }

    fn publish(&self, card: &BootCard<D>) {
        self.due.store(
            card.trial_ends_at.unwrap_or(Ticks::NEVER),
            Ordering::Relaxed,
        );
        let is_confirmed = card.is_spare_blank && card.trial_ends_at.is_none();
        self.is_confirmed.store(is_confirmed, Ordering::Relaxed);
    }

    /// Returns true if there is only one package from which the board could start.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.is_confirmed.load(Ordering::Relaxed)
    }

    /// When a trial times out. [`poll`](Self::poll) must be called then, even if the agent has never started.
    #[inline]
    pub fn next_due(&self) -> Ticks {
        self.due.load(Ordering::Relaxed)
    }

    /// Returns true if a restart would bring back the previous image.
    pub fn is_on_trial(&self) -> bool {
        self.next_due() != Ticks::NEVER
    }

    /// Restarts the board from its usual image.
    pub fn restart(&self) {
        self.boot.restart();
    }

    /// Starts the step that the tool asks for, unless one is running, and returns the progress. `find` looks up the
    /// uploaded image with that digest.
    pub fn step(
        &self,
        step: CardStep,
        digest: &Digest,
        find: impl FnOnce() -> Option<SealedImage>,
    ) -> CardState {
        let Some(card) = &mut *self.card.lock() else {
            return CardState::NONE;
        };
        if card.job.is_none() {
            card.begin(step, digest, find, &self.boot);
            self.submit(card);
        }
        card.state()
    }

    /// Retries a request that the disk refused, and ends a trial that has timed out. Call it with every heartbeat.
    pub fn poll(&self) {
        let Some(card) = &mut *self.card.lock() else {
            return;
        };
        if card.trial_ends_at.is_some_and(|end| end <= time::now()) {
            warn!("this image was not kept");
            return self.boot.restart();
        }
        self.submit(card);
    }

    /// Takes the completion of a [`BoardIo::Upgrade`] request.
    pub fn complete(&self, result: IoResult) {
        if let Some(card) = &mut *self.card.lock() {
            card.complete(result, &self.boot);
            self.submit(card);
        }
    }
}

impl<D: DiskDriver> BootCard<D> {
    fn open(disk: &'static BoardDisk<D>, partition: BootPartition) -> Option<Self> {
        let BootPartition {
            slots,
            running,
            choice,
            choice_sector,
            can_try,
        } = partition;
        let buffer = DmaBuffer::new(CHUNK_BYTES)?;
        let is_on_trial = partition.is_on_trial();
        if is_on_trial {
            info!("this image is on trial: the board restarts from its old one unless it is kept");
        }
        // A failed trial leaves its section in the file. It must go, because older loaders would misread it.
        let has_stale_trial = choice != BootChoice::Usual(running);
        let spare_start = disk.blocking(|io| io.read_sector(slots.boot[1 - running].first()));
        let is_spare_blank = spare_start.is_some_and(|it| it == [0; _]);
        let job = match (is_on_trial, has_stale_trial) {
            (true, _) => None,
            (false, true) => Some(Job::Choose(BootChoice::Usual(running))),
            (false, false) => (!is_spare_blank).then_some(Job::Erase),
        };
        Some(Self {
            disk,
            running,
            partitions: slots.boot,
            is_spare_blank,
            installed: None,
            choice_sector,
            can_try,
            buffer,
            job,
            is_in_flight: false,
            was_lost: false,
            image: None,
            verified_bytes: 0,
            error: Trouble::None,
            trial_ends_at: is_on_trial.then(|| time::after_us(TRIAL_US)),
        })
    }

    fn spare(&self) -> Extent {
        self.partitions[1 - self.running]
    }

    fn begin(
        &mut self,
        step: CardStep,
        digest: &Digest,
        find: impl FnOnce() -> Option<SealedImage>,
        boot: &impl BootControl,
    ) {
        let image = self
            .image
            .as_ref()
            .filter(|image| image.stored.image.digest.0 == *digest);
        let is_verified = self.verified_bytes > 0
            && image.is_some_and(|image| image.length() == self.verified_bytes);
        let is_on_trial = self.trial_ends_at.is_some();
        match step {
            // During a trial the spare partition holds the only image that is known to work.
            CardStep::Write if is_on_trial => self.error = Trouble::OnTrial,
            CardStep::Write if image.is_some() && self.error == Trouble::None => {}
            CardStep::Write => self.begin_write(find()),
            CardStep::Try if !self.can_try => self.error = Trouble::OldLoader,
            CardStep::Try if is_verified => {
                self.job = Some(Job::Flush(Then::Choose(BootChoice::Trial(self.running))))
            }
            CardStep::Try => self.error = Trouble::NotHere,
            CardStep::Keep if is_on_trial => {
                self.job = Some(Job::Choose(BootChoice::Usual(self.running)))
            }
            CardStep::GoBack if is_on_trial => boot.restart(),
            CardStep::GoBack if !self.is_spare_blank => self.abandon_image(),
            CardStep::Install if is_verified => {
                self.installed = Some(*digest);
                self.job = Some(Job::Flush(Then::Choose(BootChoice::Usual(
                    1 - self.running,
                ))));
            }
            CardStep::Install if self.installed != Some(*digest) => self.error = Trouble::NotHere,
            CardStep::Look | CardStep::Keep | CardStep::GoBack | CardStep::Install => {}
        }
    }

    /// Gives up what was written to the spare partition. After a failed request the loader's choice is uncertain, so
    /// that is written first.
    fn abandon_image(&mut self) {
        (self.image, self.verified_bytes, self.installed) = (None, 0, None);
        self.job = Some(Job::Choose(BootChoice::Usual(self.running)));
    }

    fn begin_write(&mut self, image: Option<SealedImage>) {
        let capacity = self.spare().sectors() * SECTOR_BYTES;
        let fits =
            |length: u64| (1..=capacity).contains(&length) && length.is_multiple_of(SECTOR_BYTES);
        self.error = match &image {
            None => Trouble::NotHere,
            Some(image) if !fits(image.length().into()) => Trouble::Unfit,
            Some(_) => Trouble::None,
        };
        let first = match self.is_spare_blank {
            true => Job::Write(0),
            false => Job::ResetChoice,
        };
        self.job = (self.error == Trouble::None).then_some(first);
        self.is_spare_blank &= self.job.is_none();
        (self.image, self.verified_bytes, self.installed) = (image, 0, None);
    }

    fn state(&self) -> CardState {
        CardState {
            // An MBR partition has fewer than 2^32 sectors.
            sectors: self.spare().sectors() as u32,
            can_try: self.can_try,
            on_trial: self.trial_ends_at.is_some(),
            busy: self.job.is_some(),
            checked: self.verified_bytes,
            trouble: self.error,
        }
    }

    /// Fails the step in progress. A hung disk may yet write the buffer to the sector of a failed request.
    fn note_loss(&mut self) {
        if self.image.take().is_some() {
            (self.verified_bytes, self.installed, self.error) = (0, None, Trouble::Disk);
        }
        if self.job.take().is_some() {
            self.error = Trouble::Disk;
        }
        self.was_lost = true;
    }

    fn submit(&mut self, boot: &impl BootControl) {
        if self.disk.is_lost() {
            return self.note_loss();
        }
        // The disk is back, so the clean-up that a boot would do is due.
        if core::mem::take(&mut self.was_lost)
            && self.job.is_none()
            && self.trial_ends_at.is_none()
            && !self.is_spare_blank
        {
            self.job = Some(Job::Choose(BootChoice::Usual(self.running)));
        }
        let Some(job) = self.job.filter(|_| !self.is_in_flight) else {
            return;
        };
        let spare = self.spare().first();
        let sector_at = |offset: u32| Sector(spare.0 + u64::from(offset) / SECTOR_BYTES);
        let (operation, sector, length) = match (job, &self.image) {
            (Job::Write(offset), Some(image)) => {
                let chunk = image.chunk(offset);
                let plain = self.buffer.bytes(chunk.len());
                plain.copy_from_slice(chunk);
                image.apply_cipher(offset, plain);
                (Operation::Write, sector_at(offset), chunk.len())
            }
            (Job::Verify(offset), Some(image)) => (
                Operation::Read,
                sector_at(offset),
                image.chunk(offset).len(),
            ),
            (Job::Write(_) | Job::Verify(_), None) => return,
            (Job::Choose(choice), _) => self.prepare_choice(choice),
            (Job::ResetChoice, _) => self.prepare_choice(BootChoice::Usual(self.running)),
            (Job::Erase, _) => {
                // This covers FAT32's backup of the boot sector too.
                self.buffer.bytes(CHUNK_BYTES as usize).fill(0);
                (Operation::Write, spare, CHUNK_BYTES as usize)
            }
            (Job::Flush(_), _) => return self.flush(boot),
        };
        let submitted = self.disk.transfer(
            BoardIo::Upgrade,
            operation,
            sector,
            &mut self.buffer,
            length,
        );
        self.is_in_flight = submitted.is_ok();
    }

    fn prepare_choice(&mut self, choice: BootChoice) -> (Operation, Sector, usize) {
        let bytes = choice.sector();
        self.buffer.bytes(bytes.len()).copy_from_slice(&bytes);
        (Operation::Write, self.choice_sector, bytes.len())
    }

    fn flush(&mut self, boot: &impl BootControl) {
        match self.disk.flush(BoardIo::Upgrade) {
            Ok(Flush::Underway) => self.is_in_flight = true,
            Ok(Flush::Needless) => {
                self.complete(Ok(()), boot);
                self.submit(boot);
            }
            Err(_) => {}
        }
    }

    fn complete(&mut self, result: IoResult, boot: &impl BootControl) {
        self.is_in_flight = false;
        let Some(job) = self.job.take() else { return };
        if result.is_err() {
            warn!("the disk refuses the next image");
            self.error = Trouble::Disk;
            return;
        }
        match (job, &self.image) {
            (Job::Write(offset), Some(image)) => {
                self.job = Some(image.next_offset(offset).map_or(Job::Verify(0), Job::Write));
            }
            (Job::Verify(offset), Some(image)) => {
                let expected = image.chunk(offset);
                let read = self.buffer.bytes(expected.len());
                image.apply_cipher(offset, read);
                if read == expected {
                    self.verified_bytes = offset + expected.len() as u32;
                    self.job = image.next_offset(offset).map(Job::Verify);
                } else {
                    warn!("the next image reads back from the disk with other contents");
                    self.error = Trouble::Disk;
                }
            }
            (Job::Write(_) | Job::Verify(_), None) => {}
            (Job::Choose(BootChoice::Trial(_)), _) => self.job = Some(Job::Flush(Then::Try)),
            (Job::Flush(Then::Try), _) => {
                info!("the next image is tried");
                if !boot.request_trial_boot() {
                    warn!("the firmware does not agree: the board comes back with its old image");
                }
                boot.restart();
            }
            (Job::Choose(BootChoice::Usual(usual)), _) => {
                if self.trial_ends_at.take().is_some() {
                    info!("this image is kept");
                } else if usual != self.running {
                    info!("the next boot package is installed");
                }
                (self.running, self.image, self.verified_bytes) = (usual, None, 0);
                self.job = Some(Job::Flush(Then::Erase));
            }
            (Job::ResetChoice, _) => self.job = Some(Job::Flush(Then::Write)),
            (Job::Flush(Then::Write), _) => self.job = Some(Job::Write(0)),
            (Job::Flush(Then::Choose(choice)), _) => self.job = Some(Job::Choose(choice)),
            (Job::Flush(Then::Erase), _) => self.job = Some(Job::Erase),
            (Job::Erase, _) => self.job = Some(Job::Flush(Then::Confirm)),
            (Job::Flush(Then::Confirm), _) => self.is_spare_blank = true,
        }
    }
}
