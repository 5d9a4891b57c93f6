//! The boot loader: it puts a kernel, an initrd and a device tree into a guest's RAM, and zeros everywhere else.
//! Firmware goes to flash instead, and finds the device tree at the start of RAM.
//!
//! EL2 runs with interrupts masked, so the work is split into short steps. A guest starts with its caches off, so
//! every write is cleaned to the point of coherency.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use cluster_proto::manifest;
use cluster_proto::package::{EntryName, Fault};
use el2_hyp::addr::{BLOCK_2M, Ipa};
use el2_hyp::arch::maintenance;
use el2_hyp::fdt;
use el2_hyp::image::{HEAD_BYTES, ImageError, Kernel, Layout};
use el2_hyp::machine::FIRMWARE_BASE;
use el2_hyp::memory::{GuestMemory, OutOfRange};
use el2_hyp::record::checksum;
use el2_hyp::vgic::Version;
use el2_hyp::volume::pieces::PIECE_BYTES;

use super::fw_cfg;
use super::slot::GuestSlot;
use crate::images::StoredImage;
use crate::random;

/// How much is cleared in advance at the bottom and the top of RAM, which an operating system uses first. The rest
/// is cleared on first touch.
const PRECLEAR_LOW_BYTES: u64 = if IS_BOARD { 192 << 20 } else { 16 << 20 };
const PRECLEAR_HIGH_BYTES: u64 = if IS_BOARD { 64 << 20 } else { 16 << 20 };
/// On the host, clearing takes none of the model's time, and its page faults would silence all boards for seconds.
const IS_BOARD: bool = cfg!(target_os = "none");
/// How much one step clears or copies. All other work of the core waits for that long.
const STEP_BYTES: u64 = 256 << 10;

// No step crosses from one block of RAM, or of an image, into the next.
const _: () = assert!(BLOCK_2M.is_multiple_of(STEP_BYTES) && PIECE_BYTES as u64 == BLOCK_2M);

/// The initial registers of a loaded guest.
pub(super) struct EntryPoint {
    pub pc: Ipa,
    /// Passed in x0.
    pub device_tree: Ipa,
}

/// Why a guest cannot be loaded.
#[derive(Debug)]
pub enum LoadError {
    /// An image fails its checksum.
    Damaged(EntryName, Fault),
    /// The kernel has an unsupported format, or does not fit.
    Kernel(ImageError),
    /// The device tree cannot be built.
    DeviceTree(fdt::FdtError),
    /// An image would lie outside RAM.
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

/// A container guest is also told its name, because clones and a group's members share its settings disk.
fn command_line(guest: &manifest::Guest) -> String {
    let configured = guest.command_line.as_str();
    match guest.is_container() {
        true => ["hostname=", guest.name.as_str(), " ", configured].concat(),
        false => configured.into(),
    }
}

#[derive(Clone, Copy)]
enum Phase {
    /// Clears the blocks that the previous boot has touched.
    Wipe,
    /// Clears the blocks that this boot will probably touch first.
    Preclear,
    Kernel,
    Initrd,
    /// Replaces the three phases above.
    Firmware,
    DeviceTree,
}

pub(super) struct Loader {
    /// `None` for a guest with firmware.
    layout: Option<Layout>,
    device_tree: Vec<u8>,
    phase: Phase,
    /// The bytes that the current phase has finished.
    done: u64,
    /// The running CRC-32C of the image that is being copied.
    crc: u32,
}

impl Loader {
    /// Plans the layout and builds the device tree and fw_cfg, without writing to the guest's RAM.
    pub fn new(slot: &GuestSlot, timer_errata: &[Option<&'static str>]) -> Result<Self, LoadError> {
        let (guest, source) = (&slot.guest, slot.source());
        let layout = (!guest.profile().has_firmware)
            .then(|| kernel_layout(slot))
            .transpose()?;
        let devices = Vec::from_iter(guest.bus_devices());
        if guest.profile().has_firmware {
            guest.set_fw_cfg(fw_cfg::build(slot, &devices));
        }
        let description = fdt::Description {
            machine: guest.machine(),
            memory: guest.memory.size(),
            vcpus: guest.vcpus().len() as u8,
            gic: match guest.gic_version() {
                Version::V2 => fdt::GuestGic::V2,
                Version::V3 => fdt::GuestGic::V3,
            },
            command_line: &command_line(&source.guest),
            initrd: layout.as_ref().and_then(|it| it.initrd),
            virtio: &Vec::from_iter(devices.iter().map(|device| device.slot)),
            timer_errata: &Vec::from_iter(timer_errata.iter().copied().flatten()),
            seeds: Some(fdt::Seeds {
                kaslr: u64::from_le_bytes(random::draw()),
                rng: random::draw(),
            }),
        };
        let device_tree =
            fdt::build(&description, guest.profile(), &devices).map_err(LoadError::DeviceTree)?;
        Ok(Self {
            layout,
            device_tree,
            phase: Phase::Wipe,
            done: 0,
            crc: !0,
        })
    }

    /// Clears or copies up to [`STEP_BYTES`]. Returns the entry point after the last step.
    pub fn step(&mut self, slot: &GuestSlot) -> Result<Option<EntryPoint>, LoadError> {
        let (memory, source) = (&slot.guest.memory, slot.source());
        let at = |offset: u64| Ipa(memory.base().0 + offset);
        let (pc, device_tree, initrd) = match &self.layout {
            Some(layout) => (
                at(layout.kernel.offset),
                at(layout.device_tree.offset),
                layout.initrd,
            ),
            None => (Ipa(FIRMWARE_BASE), at(0), None),
        };
        match self.phase {
            Phase::Wipe => self.wipe(memory),
            Phase::Firmware => {
                if slot
                    .prepare_flash()
                    .map_err(|fault| LoadError::Damaged(source.kernel.entry(), fault))?
                {
                    // The first access has to trap, and wait until the variables have been read.
                    slot.map_variables(false);
                    self.enter(Phase::DeviceTree);
                }
            }
            Phase::Preclear => {
                let size = memory.size();
                let (low, high) = (size.min(PRECLEAR_LOW_BYTES), size.min(PRECLEAR_HIGH_BYTES));
                if memory.prepare(at(0), low) && memory.prepare(at(size - high), high) {
                    self.enter(Phase::Kernel);
                }
            }
            Phase::Kernel => self.copy_image(memory, pc, &source.kernel, Phase::Initrd)?,
            Phase::Initrd => match (initrd, &source.initrd) {
                (Some(region), Some(initrd)) => {
                    self.copy_image(memory, at(region.offset), initrd, Phase::DeviceTree)?
                }
                _ => self.enter(Phase::DeviceTree),
            },
            Phase::DeviceTree => {
                if memory.prepare(device_tree, self.device_tree.len() as u64) {
                    write(memory, device_tree, &self.device_tree, !0)?;
                    maintenance::invalidate_instructions();
                    slot.guest.set_generation(random::draw());
                    slot.publish_generation();
                    return Ok(Some(EntryPoint { pc, device_tree }));
                }
            }
        }
        Ok(None)
    }

    fn enter(&mut self, phase: Phase) {
        (self.phase, self.done, self.crc) = (phase, 0, !0);
    }

    fn wipe(&mut self, memory: &GuestMemory) {
        while self.done < memory.size() {
            let offset = self.done % BLOCK_2M;
            // Untouched blocks are not found. They are cleared when they are first used.
            if let Some(block) = memory.blocks().find((self.done / BLOCK_2M) as usize) {
                // SAFETY: the range lies within one identity-mapped block of a guest that is not running.
                unsafe {
                    maintenance::zero_to_coherency(
                        (block.0 + offset) as *mut u8,
                        STEP_BYTES as usize,
                    )
                };
                self.done += STEP_BYTES;
                return;
            }
            self.done += BLOCK_2M - offset;
        }
        self.enter(match self.layout {
            Some(_) => Phase::Preclear,
            None => Phase::Firmware,
        });
    }

    /// Copies the next part of an image. After the last part it verifies the checksum and enters `next`.
    fn copy_image(
        &mut self,
        memory: &GuestMemory,
        start: Ipa,
        image: &StoredImage,
        next: Phase,
    ) -> Result<(), LoadError> {
        let total = image.bytes().len() as u64;
        let (target, length) = (Ipa(start.0 + self.done), STEP_BYTES.min(total - self.done));
        if !memory.prepare(target, length) {
            return Ok(());
        }
        let part = &image.bytes().rest(self.done as usize)[..length as usize];
        self.crc = write(memory, target, part, self.crc)?;
        self.done += length;
        if self.done == total {
            image
                .check(!self.crc)
                .map_err(|fault| LoadError::Damaged(image.entry(), fault))?;
            self.enter(next);
        }
        Ok(())
    }
}

fn kernel_layout(slot: &GuestSlot) -> Result<Layout, LoadError> {
    let (guest, source) = (&slot.guest, slot.source());
    let kernel = source.kernel.bytes();
    let head = kernel.rest(0);
    let initrd_size = source
        .initrd
        .as_ref()
        .map(|initrd| initrd.bytes().len() as u64);
    Kernel::new(&head[..head.len().min(HEAD_BYTES)], kernel.len() as u64)
        .and_then(|kernel| kernel.on_core(guest.id_registers().mmfr0()))
        .and_then(|kernel| kernel.layout(guest.memory.size(), initrd_size))
        .map_err(LoadError::Kernel)
}

/// Copies `bytes` into the guest, and returns `crc` updated with them.
fn write(memory: &GuestMemory, start: Ipa, bytes: &[u8], mut crc: u32) -> Result<u32, OutOfRange> {
    memory.pieces(start, bytes.len(), |target, offset, length| {
        // SAFETY: `target` points to `length` bytes of the guest's RAM, and the source is as long.
        crc = unsafe { checksum::copy(target, &bytes[offset..offset + length], crc) };
        maintenance::clean_to_coherency(target, length);
    })?;
    Ok(crc)
}
