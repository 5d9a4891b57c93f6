//! Creating a guest from its configuration: a slot, RAM, devices and a stage 2 translation.

use alloc::boxed::Box;
use core::fmt;
use core::sync::atomic::AtomicU32;

use cluster_proto::state::types::{BootMethod, MachineOptions};
use el2_hyp::addr::Ipa;
use el2_hyp::arch::maintenance::zero_to_coherency;
use el2_hyp::guest::Guest;
use el2_hyp::lock::Mutex;
use el2_hyp::machine::{Profile, RAM_BASE};
use el2_hyp::memory::GuestMemory;
use el2_hyp::stage2::Logged;
use el2_hyp::vgic::ConfigError;

use super::devices::{self, DeviceError};
use super::flash::{FlashError, FlashMemory, VariablesDisk};
use super::host::GuestHost;
use super::lifecycle::{Lifecycle, Stage};
use super::slot::{GuestSlot, Resources};
use super::stage2::{self, EmptyTlb, GenerationPage};
use super::table::Guests;
use crate::images::GuestSource;
use crate::limits::MAX_BOARD_GUESTS;
use crate::memory;

/// Why a guest cannot be created.
#[derive(Debug)]
pub enum CreateError {
    /// All slots are taken.
    NoSlot,
    /// There is not enough memory for this many MiB of RAM.
    Memory(u64),
    /// No frames are left for its page tables.
    Translation,
    /// A virtio device cannot be created.
    Devices(DeviceError),
    /// Its firmware or its variables cannot be set up.
    Flash(FlashError),
    /// The interrupt controller does not support its configuration.
    Controller(ConfigError),
}

impl CreateError {
    /// Whether it might work once another guest has released its slot, memory, ports and volumes.
    pub fn is_out_of_resources(&self) -> bool {
        !self.is_volume_missing()
            && !matches!(
                self,
                Self::Controller(_)
                    | Self::Flash(FlashError::FirmwareSize | FlashError::VariablesDisk)
            )
    }

    /// Whether one of the guest's volumes does not exist on this board.
    pub fn is_volume_missing(&self) -> bool {
        matches!(self, Self::Devices(DeviceError::Volume(_, error)) if error.is_missing)
    }
}

impl fmt::Display for CreateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoSlot => write!(f, "a board runs {MAX_BOARD_GUESTS} guests at most"),
            Self::Memory(mib) => {
                write!(f, "it wants {mib} MiB, and {} are free", memory::free_mib())
            }
            Self::Translation => write!(f, "no frames are left for its translation"),
            Self::Devices(error) => write!(f, "{error}"),
            Self::Flash(error) => write!(f, "{error}"),
            Self::Controller(error) => write!(f, "{error:?}"),
        }
    }
}

fn profile(options: &MachineOptions) -> Profile {
    Profile {
        has_firmware: options.has_firmware(),
        has_acpi: options.boot == BootMethod::UefiAcpi,
        has_pci: options.bus.is_pci(),
    }
}

impl Guests {
    /// Creates a guest, not yet started and with its gate closed, and returns its slot. A failure leaks nothing.
    pub fn create(
        &self,
        host: &impl GuestHost,
        source: Box<GuestSource>,
    ) -> Result<usize, CreateError> {
        self.create_in(host, source, Stage::Created)
    }

    /// Creates the destination of a migration, or a standby. The slot is pinned, and its NICs stay off the network,
    /// until [`arrive`](Self::arrive) or [`arrival_failed`](Self::arrival_failed).
    pub fn create_for_arrival(
        &self,
        host: &impl GuestHost,
        source: Box<GuestSource>,
    ) -> Result<usize, CreateError> {
        self.create_in(host, source, Stage::Arriving)
    }

    fn create_in(
        &self,
        host: &impl GuestHost,
        source: Box<GuestSource>,
        stage: Stage,
    ) -> Result<usize, CreateError> {
        let mut lifecycles = self.lifecycles.iter().map(Mutex::lock).enumerate();
        let free = lifecycles.find(|(_, lifecycle)| lifecycle.is_available());
        let (id, mut lifecycle) = free.ok_or(CreateError::NoSlot)?;
        let mut resources = Resources::default();
        let built = self.build(host, id, source, &stage, &mut resources);
        let slot = built.inspect_err(|_| resources.release_all(host, id))?;
        host.add_console(id, &slot.guest.name);
        *lifecycle = Lifecycle::new(stage);
        self.publish(slot);
        Ok(id)
    }

    /// After a failure, `resources` lists what the caller has to release.
    // A guest is assembled on the stack, which its callers must not pay for on their other paths.
    #[inline(never)]
    fn build(
        &self,
        host: &impl GuestHost,
        id: usize,
        source: Box<GuestSource>,
        stage: &Stage,
        resources: &mut Resources,
    ) -> Result<Box<GuestSlot>, CreateError> {
        let (config, hardware) = (&source.guest, self.hardware());
        let generation = GenerationPage::new().ok_or(CreateError::Translation)?;
        let mib = u64::from(config.memory.get());
        let blocks = memory::allocate_blocks(mib << 20).ok_or(CreateError::Memory(mib))?;
        resources.memory.extend(&blocks);
        let devices = devices::build(host, id, &source, resources).map_err(CreateError::Devices)?;
        let variables = VariablesDisk::find(config, &devices).map_err(CreateError::Flash)?;
        if let Some(variables) = &variables {
            variables.reserve_request_slot(&devices);
        }
        let flash = FlashMemory::allocate(&source).map_err(CreateError::Flash)?;
        if let Some(flash) = &flash {
            resources.memory.extend(&flash.blocks);
        }
        if !matches!(stage, Stage::Arriving) {
            resources
                .connect_ports(host, &source)
                .map_err(CreateError::Devices)?;
        }
        let stage2 = stage2::build(&blocks, &generation, flash.as_ref(), hardware.gicv)
            .ok_or(CreateError::Translation)?;
        let block_count = blocks.len();
        // SAFETY: the blocks are identity mapped, were just allocated for this guest, and are freed only after it.
        // They are zeroed to the point of coherency because the guest may run with its caches off.
        let ram = unsafe {
            GuestMemory::untouched(Ipa(RAM_BASE), blocks.into_boxed_slice(), zero_to_coherency)
        };
        // VMID 0 stays unused.
        let vmid = id as u8 + 1;
        let vcpus = usize::from(config.vcpus.get());
        match Guest::new(
            id,
            config.name.as_str(),
            vcpus,
            ram,
            hardware.cores,
            (vmid, stage2.root()),
            devices,
        ) {
            Ok(mut guest) => {
                guest.set_profile(profile(&config.machine));
                guest.skip_pci_numbers(config.machine.bus.vacant());
                if let Some(flash) = &flash {
                    flash.attach(&mut guest, variables);
                }
                Ok(Box::new(GuestSlot {
                    guest,
                    starts: AtomicU32::new(0),
                    source,
                    resources: core::mem::take(resources),
                    stage2: Mutex::new(Logged::new(stage2, Ipa(RAM_BASE), block_count)),
                    generation,
                    unfilled_flash: Mutex::new(flash),
                }))
            }
            Err(error) => {
                stage2.destroy(&mut EmptyTlb);
                Err(CreateError::Controller(error))
            }
        }
    }
}
