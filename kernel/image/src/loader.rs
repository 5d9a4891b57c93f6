//! Putting a guest's images into its memory, as if it had just been powered on. That is long, so it is done in steps.

use alloc::vec::Vec;
use core::fmt;

use cluster_proto::package::Fault;
use el2_hyp::addr::{BLOCK_2M, Ipa};
use el2_hyp::arch::maintenance;
use el2_hyp::fdt;
use el2_hyp::guest::Guest;
use el2_hyp::image::{HEAD_BYTES, ImageError, Kernel, Layout};
use el2_hyp::machine::VIRTIO_SLOTS;
use el2_hyp::memory::OutOfRange;
use el2_hyp::record::checksum;
use el2_hyp::vgic::Version;
use el2_hyp::volume::pieces::PIECE_BYTES;
use platform::tree::TIMER_ERRATA;

use crate::guests::slots;
use crate::images::{GuestSource, StoredImage};
use crate::{interrupts, random};

/// Where a placed guest begins.
pub struct EntryPoint {
    /// Its first instruction.
    pub entry: Ipa,
    /// x0: its device tree.
    pub argument: u64,
}

/// Why a guest cannot be placed.
pub enum LoadError {
    /// An image has changed since it was packed.
    Damaged(cluster_proto::package::EntryName, Fault),
    /// The kernel cannot be started, or does not fit.
    Kernel(ImageError),
    /// The device tree cannot be made.
    DeviceTree(fdt::FdtError),
    /// A part lies outside RAM.
    OutOfRange,
}

impl fmt::Display for LoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Damaged(entry, fault) => write!(f, "entry {entry} of the boot package: {fault}"),
            Self::Kernel(error) => write!(f, "its kernel: {error}"),
            Self::DeviceTree(error) => write!(f, "{error}"),
            Self::OutOfRange => write!(f, "a part of it lies outside its memory"),
        }
    }
}

impl From<OutOfRange> for LoadError {
    fn from(_: OutOfRange) -> Self {
        Self::OutOfRange
    }
}

/// Of a guest's memory so much is clear before it starts, at its beginning and at its end: an operating system begins
/// there. The rest is cleared when it is touched.
const CLEAR_LOW: u64 = 192 << 20;
const CLEAR_HIGH: u64 = 64 << 20;

/// Bytes that one step zeroes or copies. Whatever else the core has to do waits as long as that takes.
const STEP: u64 = 256 << 10;
const _: () = assert!(BLOCK_2M.is_multiple_of(STEP) && PIECE_BYTES as u64 == BLOCK_2M);

/// What a step is about.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Zero where a former life has written.
    Zero,
    /// Zero where this one is likely to.
    Ahead,
    /// The kernel to its place.
    Kernel,
    /// The initrd, if there is one.
    Initrd,
    /// The device tree.
    Tree,
}

/// The filling of a guest's memory, step by step: images and device tree in their places, zero everywhere else. The
/// guest begins with its caches off, so all of it is written back at once.
pub struct Loader {
    layout: Layout,
    tree: Vec<u8>,
    phase: Phase,
    /// Bytes that the phase has done.
    done: u64,
    /// CRC-32C of what was copied of the image that is being copied.
    crc: u32,
}

impl Loader {
    /// What goes where. Nothing is written yet.
    pub fn new(guest: &Guest, source: &GuestSource) -> Result<Self, LoadError> {
        let kernel = source.kernel.bytes();
        let head = kernel.rest(0);
        let head = &head[..head.len().min(HEAD_BYTES)];
        let initrd_size = source.initrd.as_ref();
        let initrd_size = initrd_size.map(|initrd| initrd.bytes().len() as u64);
        let layout = Kernel::new(head, kernel.len() as u64)
            .and_then(|kernel| kernel.on_core(guest.id_registers().mmfr0()))
            .and_then(|kernel| kernel.layout(guest.memory.size(), initrd_size))
            .map_err(LoadError::Kernel)?;
        let slots: heapless::Vec<u8, { VIRTIO_SLOTS as usize }> = (0..guest.slots()).collect();
        let timer_errata: heapless::Vec<_, { TIMER_ERRATA.len() }> =
            interrupts::timer_errata().collect();
        let tree = fdt::build(&fdt::Description {
            machine: guest.machine(),
            memory: guest.memory.size(),
            vcpus: guest.vcpus().len() as u8,
            gic: match guest.gic_version() {
                Version::V2 => fdt::GuestGic::V2,
                Version::V3 => fdt::GuestGic::V3,
            },
            command_line: source.guest.command_line.as_str(),
            initrd: layout.initrd,
            virtio: &slots,
            timer_errata: &timer_errata,
            seeds: Some(fdt::Seeds {
                kaslr: u64::from_le_bytes(random::draw()),
                rng: random::draw(),
            }),
        })
        .map_err(LoadError::DeviceTree)?;
        Ok(Self {
            layout,
            tree,
            phase: Phase::Zero,
            done: 0,
            crc: !0,
        })
    }

    /// Goes on by at most [`STEP`]. Where the guest begins, once all is done.
    pub fn step(
        &mut self,
        guest: &Guest,
        source: &GuestSource,
    ) -> Result<Option<EntryPoint>, LoadError> {
        let base = guest.memory.base().0;
        match self.phase {
            Phase::Zero => match self.next_touched(guest) {
                Some(at) => {
                    // SAFETY: a part of a block of this guest's, which does not run; the identity map covers it.
                    unsafe { maintenance::zero_to_coherency(at as *mut u8, STEP as usize) };
                    self.done += STEP;
                }
                None => self.enter_phase(Phase::Ahead),
            },
            Phase::Ahead => {
                let size = guest.memory.size();
                let (low, high) = (size.min(CLEAR_LOW), size.min(CLEAR_HIGH));
                let is_clear = guest.memory.prepare(Ipa(base), low)
                    && guest.memory.prepare(Ipa(base + size - high), high);
                if is_clear {
                    self.enter_phase(Phase::Kernel);
                }
            }
            Phase::Kernel => {
                let to = base + self.layout.kernel.offset;
                self.copy(guest, to, &source.kernel, Phase::Initrd)?;
            }
            Phase::Initrd => match (self.layout.initrd, &source.initrd) {
                (Some(place), Some(initrd)) => {
                    self.copy(guest, base + place.offset, initrd, Phase::Tree)?;
                }
                _ => self.phase = Phase::Tree,
            },
            Phase::Tree => {
                let (tree, to) = (&self.tree, Ipa(base + self.layout.device_tree.offset));
                if guest.memory.prepare(to, tree.len() as u64) {
                    guest
                        .memory
                        .pieces(to, tree.len(), |target, done, length| {
                            let part = &tree[done..done + length];
                            // SAFETY: `pieces` yields the guest's own memory, as many bytes as the part has.
                            unsafe {
                                core::ptr::copy_nonoverlapping(part.as_ptr(), target, length)
                            };
                            maintenance::clean_to_coherency(target, length);
                        })?;
                    maintenance::invalidate_instructions();
                    slots::draw_generation(guest.id);
                    return Ok(Some(EntryPoint {
                        entry: Ipa(base + self.layout.kernel.offset),
                        argument: to.0,
                    }));
                }
            }
        }
        Ok(None)
    }

    /// Where in the board's memory the phase goes on, if it does: nothing is to be done for blocks that nobody has
    /// touched.
    fn next_touched(&mut self, guest: &Guest) -> Option<u64> {
        let blocks = guest.memory.blocks();
        while self.done < guest.memory.size() {
            let within = self.done % BLOCK_2M;
            if let Some(block) = blocks.find((self.done / BLOCK_2M) as usize) {
                return Some(block.0 + within);
            }
            self.done += BLOCK_2M - within;
        }
        None
    }

    fn enter_phase(&mut self, next: Phase) {
        (self.done, self.crc, self.phase) = (0, !0, next);
    }

    /// Copies the next part of an image, and checks by the way that it is what was packed.
    fn copy(
        &mut self,
        guest: &Guest,
        to: u64,
        image: &StoredImage,
        next: Phase,
    ) -> Result<(), LoadError> {
        let all = image.bytes().len() as u64;
        let length = STEP.min(all - self.done);
        if !guest.memory.prepare(Ipa(to + self.done), length) {
            return Ok(());
        }
        // Steps begin where pieces do, or within them.
        let part = &image.bytes().rest(self.done as usize)[..length as usize];
        let mut crc = self.crc;
        let to = Ipa(to + self.done);
        guest
            .memory
            .pieces(to, part.len(), |target, done, length| {
                let source = &part[done..done + length];
                // SAFETY: `pieces` yields the guest's own memory, `length` bytes; the source is as long.
                crc = unsafe { checksum::copy(target, source, crc) };
                maintenance::clean_to_coherency(target, length);
            })?;
        self.crc = crc;
        if self.done + length == all {
            let damaged = |fault| LoadError::Damaged(image.entry(), fault);
            image.check(!crc).map_err(damaged)?;
        }
        self.done += length;
        if self.done >= all {
            self.enter_phase(next);
        }
        Ok(())
    }
}
