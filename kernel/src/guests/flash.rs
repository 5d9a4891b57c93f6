//! The memory behind the flash banks of a guest with firmware.
//!
//! Each guest has its own copy of the firmware: an image in the boot package is not page aligned, and its neighbours
//! there must stay hidden. The copy is made once for each slot, in short steps, before the guest boots or arrives.

use cluster_proto::manifest::{Guest as GuestConfig, MAX_DISKS};
use cluster_proto::state::types::{FLASH_MEMORY_MIB, VARIABLES_SERIAL};
use el2_hyp::addr::{BLOCK_2M, Ipa, Pa};
use el2_hyp::arch::maintenance;
use el2_hyp::device::flash::{Bank, Flash, Volume};
use el2_hyp::guest::{Device, Guest};
use el2_hyp::machine::{FIRMWARE_BASE, FIRMWARE_BYTES, FLASH_MEMORY_BYTES, VARIABLES_BASE};
use el2_hyp::record::checksum;
use el2_hyp::stage2::{Attributes, MapError, Stage2, Tables};

use crate::images::{GuestSource, StoredImage};
use crate::memory;

/// How much one step copies or clears.
const STEP_BYTES: u64 = 256 << 10;
/// The firmware's blocks, and then one for the variables.
const BLOCKS: usize = (FLASH_MEMORY_BYTES / BLOCK_2M) as usize;

const _: () = assert!(
    FLASH_MEMORY_BYTES == (FLASH_MEMORY_MIB as u64) << 20,
    "placement counts this much"
);

/// Why a guest cannot have its flash.
#[derive(Debug, PartialEq, Eq)]
pub enum FlashError {
    /// The board is out of memory.
    Memory,
    /// The firmware is larger than its bank.
    FirmwareSize,
    /// The disk for the variables is ephemeral, read-only or too small.
    VariablesDisk,
}

impl core::fmt::Display for FlashError {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Memory => f.write_str("no memory is left for its firmware"),
            Self::FirmwareSize => write!(
                f,
                "its firmware is larger than {} MiB",
                FIRMWARE_BYTES >> 20
            ),
            Self::VariablesDisk => f.write_str("its UEFI variables need a writable volume"),
        }
    }
}

/// Both banks. The blocks are freed with the guest's other memory.
pub(super) struct FlashMemory {
    pub blocks: [Pa; BLOCKS],
    /// The bytes of `blocks` that are initialised.
    filled: u64,
    /// The running CRC-32C of the firmware.
    crc: u32,
}

/// The disk behind a guest's variables.
pub(super) struct VariablesDisk {
    slot: u8,
    volume: Volume,
}

impl VariablesDisk {
    /// Looks for it among the new `devices` of a guest, which begin with its disks.
    pub fn find(config: &GuestConfig, devices: &[Device]) -> Result<Option<Self>, FlashError> {
        let slot = config
            .disks
            .iter()
            .position(|it| it.serial.as_str() == VARIABLES_SERIAL);
        let Some(slot) = slot.filter(|_| config.machine.has_firmware()) else {
            return Ok(None);
        };
        let Device::Block(_, block) = &devices[slot] else {
            unreachable!("disks come first")
        };
        let block = block.lock();
        let volume = block
            .extent()
            .filter(|_| !block.is_read_only())
            .and_then(Volume::new);
        Ok(Some(Self {
            slot: slot as u8,
            volume: volume.ok_or(FlashError::VariablesDisk)?,
        }))
    }

    /// A replica group has request slots for [`MAX_DISKS`] disks. If the guest has that many other volumes, the last
    /// leaves one slot to the flash.
    pub fn reserve_request_slot(&self, devices: &[Device]) {
        let mut others = (0_u8..)
            .zip(devices)
            .filter_map(|(slot, device)| match device {
                Device::Block(_, block) if self.slot != slot && block.lock().extent().is_some() => {
                    Some(block)
                }
                _ => None,
            });
        if let Some(block) = others.nth(MAX_DISKS - 1) {
            block.lock().give_up_slot();
        }
    }
}

impl FlashMemory {
    /// Allocates the banks, if the guest has firmware.
    pub fn allocate(source: &GuestSource) -> Result<Option<Self>, FlashError> {
        if !source.guest.machine.has_firmware() {
            return Ok(None);
        }
        if source.kernel.bytes().len() as u64 > FIRMWARE_BYTES {
            return Err(FlashError::FirmwareSize);
        }
        let blocks = memory::allocate_blocks(FLASH_MEMORY_BYTES).ok_or(FlashError::Memory)?;
        Ok(Some(Self {
            blocks: core::array::from_fn(|at| blocks[at]),
            filled: 0,
            crc: !0,
        }))
    }

    /// Where the guest finds the blocks of its firmware.
    pub fn firmware_addresses() -> impl Iterator<Item = Ipa> {
        (0..FIRMWARE_BYTES / BLOCK_2M).map(|index| Ipa(FIRMWARE_BASE + index * BLOCK_2M))
    }

    /// Enters the banks in a new translation, still unmapped.
    pub fn reserve(&self, stage2: &mut Stage2<impl Tables>) -> Result<(), MapError> {
        for (ipa, block) in Self::firmware_addresses().zip(self.blocks) {
            stage2.reserve_block(ipa, block, Attributes::Code)?;
        }
        stage2.reserve_block(
            Ipa(VARIABLES_BASE),
            self.blocks[BLOCKS - 1],
            Attributes::ReadOnly,
        )
    }

    /// Gives the guest its variable bank.
    pub fn attach(&self, guest: &mut Guest, disk: Option<VariablesDisk>) {
        // SAFETY: the block is identity mapped, is freed only after the guest, and is read-only for it. `fill` is done
        // with it before the guest runs or receives anything.
        let bank = unsafe { Bank::new(self.blocks[BLOCKS - 1]) };
        let (slot, volume) = disk.map(|it| (it.slot, it.volume)).unzip();
        guest.attach_flash(Flash::new(bank, volume), slot);
    }

    /// Takes one step of copying the firmware and clearing all that follows it. Returns the copy's CRC-32C once nothing
    /// is left to do.
    pub fn fill(&mut self, firmware: &StoredImage) -> Option<u32> {
        let Some(block) = self.blocks.get((self.filled / BLOCK_2M) as usize) else {
            return Some(!self.crc);
        };
        let target = (block.0 + self.filled % BLOCK_2M) as *mut u8;
        let rest = firmware.bytes().rest(self.filled as usize);
        let part = &rest[..rest.len().min(STEP_BYTES as usize)];
        // SAFETY: the step lies within one block, which nobody else uses yet.
        unsafe {
            if part.len() < STEP_BYTES as usize {
                maintenance::zero_to_coherency(target, STEP_BYTES as usize);
            }
            self.crc = checksum::copy(target, part, self.crc);
        }
        // Firmware starts with its caches off.
        maintenance::clean_to_coherency(target, part.len());
        self.filled += STEP_BYTES;
        None
    }
}
