//! Another image for a board that boots from a card: a tool brings it (`agent`), it is written to the partition that
//! the board did not boot from, read back, and tried once. The loader boots the other partition again after any
//! restart, until this one is kept.
//!
//! Nothing but that partition and the sector with the choice is ever written. Core 0 alone does all of it, one request
//! of the disk at a time, and nobody waits.
//!
//! **Locks.** The agent's, this one, the disk's.

use cluster_proto::node::FrameKey;
use cluster_proto::service::sd_card::{CardState, CardStep, Trouble};
use cluster_proto::service::seal::Seal;
use cluster_proto::state::types::Digest;
use el2_hyp::arch::timer;
use el2_hyp::lock::Mutex;
use el2_hyp::volume::pieces::PIECE_BYTES;
use el2_hyp::volume::slots::{BootChoice, BootSlots, SLOTS};
use el2_hyp::volume::{Extent, SECTOR_BYTES, Sector};
use platform::disk::Operation;
use platform::tree::Loader;

use crate::disk::{DmaBuffer, UPGRADE, disk};
use crate::images::StoredImage;
use crate::{health, info, power, warn};

/// What is written or read at once, bytes: to open so many takes less than any step of EL2's may.
const CHUNK: u32 = 16 << 10;
/// A board on trial that is not kept restarts after so long: longer than any tool waits.
const TRIAL_US: u64 = 360_000_000;

/// An image that is here whole, as a cipher.
pub struct SealedImage {
    image: StoredImage,
    seal: (FrameKey, Seal),
}

impl SealedImage {
    /// That image, with its key.
    pub fn new(image: StoredImage, seal: (FrameKey, Seal)) -> Self {
        Self { image, seal }
    }

    /// How many bytes it has.
    fn length(&self) -> u32 {
        self.image.image.length
    }

    /// The `length` bytes from `from` on, as they came; no more than [`CHUNK`].
    fn part(&self, from: u32, length: usize) -> &[u8] {
        const { assert!(PIECE_BYTES.is_multiple_of(CHUNK as usize)) };
        &self.image.bytes().rest(from as usize)[..length]
    }

    /// Opens or closes what stands at `from`.
    fn turn(&self, from: u32, bytes: &mut [u8]) {
        let (key, seal) = &self.seal;
        seal.apply_cipher(key, from, bytes);
    }
}

static CARD: Mutex<Option<Upgrade>> = Mutex::new(None);

/// What is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Job {
    /// Writes the image from this byte on.
    Write(u32),
    /// Reads it back.
    Check(u32),
    /// Tells the loader what to boot.
    Choose(BootChoice),
}

struct Upgrade {
    slots: BootSlots,
    /// Which of them this board has booted from.
    own: usize,
    choice: Sector,
    loader: Loader,
    /// Room for what is read, and for the choice.
    buffer: DmaBuffer,
    job: Option<Job>,
    /// Whether the disk has the job's request.
    waits: bool,
    /// What is written, or was.
    image: Option<SealedImage>,
    /// How much of it is known to be there.
    checked: u32,
    trouble: Trouble,
    /// When a trial ends, by the counter.
    until: Option<u64>,
}

/// Takes note of a card with room for another image, if the loader has said from which partition it booted. There are
/// no guests yet.
pub fn initialise(loader: Option<Loader>) {
    let found = loader.zip(disk()).and_then(|(loader, disk)| {
        let slots = BootSlots::find(&disk.read_sector_at_boot(Sector(0))?, disk.sectors())?;
        let own = SLOTS
            .iter()
            .position(|it| u32::from(*it) == loader.partition)?;
        let choice = slots.choice(&disk.read_sector_at_boot(slots.start.first())?)?;
        let said = BootChoice::read(&disk.read_sector_at_boot(choice)?)?;
        Some((loader, slots, own, choice, said))
    });
    let Some((loader, slots, own, choice, said)) = found else {
        return;
    };
    let Some(buffer) = DmaBuffer::new(CHUNK) else {
        return;
    };
    let on_trial = said.usual() != own;
    if on_trial {
        info!("this image is on trial: the board restarts from its old one unless it is kept");
    }
    // What was tried and not kept is over: older loaders would not understand it.
    let over = !on_trial && said != BootChoice::Usual(own);
    *CARD.lock() = Some(Upgrade {
        slots,
        own,
        choice,
        loader,
        buffer,
        job: over.then_some(Job::Choose(BootChoice::Usual(own))),
        waits: false,
        image: None,
        checked: 0,
        trouble: Trouble::None,
        until: on_trial.then(|| timer::now() + timer::ticks(TRIAL_US)),
    });
}

/// Whether a tool's step can be taken, and how far the last one is. `find` gives the image.
pub fn step(
    step: CardStep,
    digest: &Digest,
    find: impl FnOnce() -> Option<SealedImage>,
) -> CardState {
    let mut card = CARD.lock();
    let Some(card) = &mut *card else {
        return CardState::NONE;
    };
    if card.job.is_none() {
        card.begin(step, digest, find);
    }
    card.state()
}

/// Goes on with what is under way, and ends a trial that nobody has kept.
pub fn poll() {
    if let Some(card) = &mut *CARD.lock() {
        if card.until.is_some_and(|until| until <= timer::now()) {
            warn!("this image was not kept");
            power::restart();
        }
        card.poll();
    }
}

/// The disk has done what this asked for.
pub fn completed(good: bool) {
    if let Some(card) = &mut *CARD.lock() {
        card.waits = false;
        card.completed(good);
        card.poll();
    }
}

impl Upgrade {
    /// The partition for the next image.
    fn other(&self) -> Extent {
        self.slots.boot[1 - self.own]
    }

    fn begin(
        &mut self,
        step: CardStep,
        digest: &Digest,
        find: impl FnOnce() -> Option<SealedImage>,
    ) {
        let is_here = self
            .image
            .as_ref()
            .is_some_and(|it| it.image.image.digest.0 == *digest);
        match step {
            CardStep::Look => {}
            // Whatever lies there is not touched while it may be all that boots.
            CardStep::Write if self.until.is_some() => self.trouble = Trouble::OnTrial,
            CardStep::Write if is_here && self.trouble == Trouble::None => {}
            CardStep::Write => {
                self.image = find();
                self.checked = 0;
                let room = self.other().sectors() * SECTOR_BYTES;
                let fits = |length: u64| {
                    (1..=room).contains(&length) && length.is_multiple_of(SECTOR_BYTES)
                };
                self.trouble = match &self.image {
                    None => Trouble::NotHere,
                    Some(image) if !fits(image.length().into()) => Trouble::Unfit,
                    Some(_) => {
                        self.job = Some(Job::Write(0));
                        Trouble::None
                    }
                };
            }
            CardStep::Try if !self.loader.can_try => self.trouble = Trouble::OldLoader,
            CardStep::Try if is_here && self.is_written() => {
                self.job = Some(Job::Choose(BootChoice::Trial(self.own)));
            }
            CardStep::Try => self.trouble = Trouble::NotHere,
            CardStep::Keep if self.until.is_some() => {
                self.job = Some(Job::Choose(BootChoice::Usual(self.own)));
            }
            CardStep::GoBack if self.until.is_some() => power::restart(),
            CardStep::Keep | CardStep::GoBack => {}
        }
        self.poll();
    }

    fn length(&self) -> u32 {
        self.image.as_ref().map_or(0, SealedImage::length)
    }

    fn is_written(&self) -> bool {
        self.checked > 0 && self.checked == self.length()
    }

    fn state(&self) -> CardState {
        CardState {
            // A card has fewer than 2^32.
            sectors: self.other().sectors() as u32,
            can_try: self.loader.can_try,
            on_trial: self.until.is_some(),
            busy: self.job.is_some(),
            checked: self.checked,
            trouble: self.trouble,
        }
    }

    /// Gives the disk the next request, if it can take it.
    fn poll(&mut self) {
        let (Some(job), false) = (self.job, self.waits) else {
            return;
        };
        let Some(disk) = disk() else { return };
        let first = self.other().first().0;
        let at = |from: u32| Sector(first + u64::from(from) / SECTOR_BYTES);
        let (operation, sector, length) = match job {
            Job::Write(from) => {
                let length = self.part(from);
                let part = self.buffer.bytes(length);
                if let Some(image) = &self.image {
                    part.copy_from_slice(image.part(from, length));
                    image.turn(from, part);
                }
                (Operation::Write, at(from), length)
            }
            Job::Check(from) => (Operation::Read, at(from), self.part(from)),
            Job::Choose(choice) => {
                let sector = choice.sector();
                self.buffer.bytes(sector.len()).copy_from_slice(&sector);
                (Operation::Write, self.choice, sector.len())
            }
        };
        // A disk that takes nothing now is asked again with the next heartbeat.
        let taken = disk.transfer(UPGRADE, operation, sector, &mut self.buffer, length);
        self.waits = taken.is_ok();
    }

    /// How many bytes are written or read from there on at once.
    fn part(&self, from: u32) -> usize {
        CHUNK.min(self.length() - from) as usize
    }

    /// The request of the job went well, or not.
    fn completed(&mut self, good: bool) {
        let Some(job) = self.job.take() else { return };
        if !good {
            warn!("the disk refuses the next image");
            self.trouble = Trouble::Disk;
            return;
        }
        let length = self.length();
        let next = |from: u32| Some(from + CHUNK).filter(|next| *next < length);
        match job {
            Job::Write(from) => {
                self.job = Some(next(from).map_or(Job::Check(0), Job::Write));
            }
            Job::Check(from) => {
                let length = self.part(from);
                let read = self.buffer.bytes(length);
                let is_same = self.image.as_ref().is_some_and(|image| {
                    image.turn(from, read);
                    *read == *image.part(from, length)
                });
                if !is_same {
                    warn!("the disk gives back another image than it was given");
                    self.trouble = Trouble::Disk;
                    return;
                }
                self.checked = from + length as u32;
                self.job = next(from).map(Job::Check);
            }
            Job::Choose(BootChoice::Trial(_)) => {
                info!("the next image is tried");
                if !health::request_trial_boot() {
                    warn!("the firmware does not agree: the board comes back with its old image");
                }
                power::restart();
            }
            Job::Choose(BootChoice::Usual(_)) if self.until.take().is_some() => {
                info!("this image is kept");
            }
            Job::Choose(BootChoice::Usual(_)) => {}
        }
    }
}
