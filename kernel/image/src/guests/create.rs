//! From a description to a guest: memory, translation, devices, a place.

use alloc::boxed::Box;
use core::fmt;
use core::sync::atomic::AtomicU32;

use el2_hyp::addr::{BLOCK_2M, Ipa, PAGE_SIZE, Pa};
use el2_hyp::arch::maintenance;
use el2_hyp::guest::{Guest, Hardware};
use el2_hyp::lock::Mutex;
use el2_hyp::machine;
use el2_hyp::memory::GuestMemory;
use el2_hyp::stage2::{Attributes, Logged, Stage2};
use spin::Once;

use super::lifecycle::{LIFECYCLES, Stage};
use super::slots::{self, GenerationPage, GuestSlot, Resources};
use super::tables::{EmptyTlb, TableFrames};
use crate::assemble::{self, DeviceError, Ports};
use crate::console;
use crate::images::GuestSource;
use crate::memory;
use crate::run_queue::MAX_BOARD_GUESTS;

/// What the board has that guests are made of.
#[derive(Clone, Copy)]
struct Board {
    hardware: Hardware,
    /// What stage 2 gives GICv2 guests as their CPU interface.
    gicv: Option<Pa>,
}

static BOARD: Once<Board> = Once::new();

/// Says what the board has that guests are made of, before the first is made.
pub fn initialise(hardware: Hardware, gicv: Option<Pa>) {
    BOARD.call_once(|| Board { hardware, gicv });
}

/// Why a guest cannot be made.
pub enum CreateError {
    /// All places are taken.
    NoSlot,
    /// It wants so much memory, MiB.
    Memory(u64),
    /// No frames are left for its translation.
    Translation,
    /// Its devices.
    Devices(DeviceError),
    /// Its interrupt controller.
    Controller(el2_hyp::vgic::ConfigError),
}

impl CreateError {
    /// Whether others may have what it needs: a place, memory, a port or a volume.
    pub fn is_out_of_resources(&self) -> bool {
        !self.is_volume_missing() && !matches!(self, Self::Controller(_))
    }

    /// Whether the board's disk does not have a volume for it.
    pub fn is_volume_missing(&self) -> bool {
        matches!(self, Self::Devices(DeviceError::Volume(_, why)) if why.is_absent())
    }
}

impl fmt::Display for CreateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoSlot => write!(f, "a board runs {MAX_BOARD_GUESTS} guests at most"),
            Self::Memory(mib) => {
                let (free, _) = memory::frames();
                write!(f, "it wants {mib} MiB, and {} are free", free >> 8)
            }
            Self::Translation => write!(f, "no frames are left for its translation"),
            Self::Devices(why) => write!(f, "{why}"),
            Self::Controller(why) => write!(f, "{why:?}"),
        }
    }
}

/// Makes a guest in a free place, by whose number it is known from then on. Its gate is shut, and it does not run yet.
///
/// # Errors
/// [`CreateError`]: then nothing is left of it.
pub fn create(source: Box<GuestSource>) -> Result<usize, CreateError> {
    create_as(source, Ports::Attached)
}

/// Makes a place for a guest that comes from elsewhere: as [`create`], but what it becomes is not its images' to say,
/// and its cards are not on the network before it has [arrived](super::arrive).
///
/// # Errors
/// [`CreateError`]: then nothing is left of it.
pub fn create_for_arrival(source: Box<GuestSource>) -> Result<usize, CreateError> {
    create_as(source, Ports::Reserved)
}

fn create_as(source: Box<GuestSource>, ports: Ports) -> Result<usize, CreateError> {
    for (id, life) in LIFECYCLES.iter().enumerate() {
        let mut life = life.lock();
        if !matches!(life.stage, Stage::Free) {
            continue;
        }
        let slot = make_slot(id, source, ports)?;
        console::add_guest(id, &slot.guest.name);
        life.begin(match ports {
            Ports::Attached => Stage::Created,
            Ports::Reserved => Stage::Arriving,
        });
        slots::publish(id, slot);
        return Ok(id);
    }
    Err(CreateError::NoSlot)
}

fn make_slot(
    id: usize,
    source: Box<GuestSource>,
    ports: Ports,
) -> Result<Box<GuestSlot>, CreateError> {
    let generation = GenerationPage::new().ok_or(CreateError::Translation)?;
    let mut holdings = Resources::default();
    match make_guest(id, &source, ports, generation.frame(), &mut holdings) {
        Ok((guest, stage2)) => {
            let (base, blocks) = (guest.memory.base(), guest.memory.blocks().count());
            Ok(Box::new(GuestSlot {
                guest,
                starts: AtomicU32::new(0),
                source,
                stage2: Mutex::new(Logged::new(stage2, base, blocks)),
                resources: holdings,
                generation,
            }))
        }
        Err(why) => {
            holdings.give_all_back();
            Err(why)
        }
    }
}

/// A guest and its translation. What it takes of the board is added to `holdings`, also if that fails.
fn make_guest(
    id: usize,
    source: &GuestSource,
    ports: Ports,
    generation: Pa,
    holdings: &mut Resources,
) -> Result<(Guest, Stage2<TableFrames>), CreateError> {
    let board = BOARD.get().expect("guests are made after `initialise`");
    let size = u64::from(source.guest.memory.get()) << 20;
    let blocks = memory::allocate_blocks(size).ok_or(CreateError::Memory(size >> 20))?;
    holdings.memory.extend(&blocks);
    let devices = assemble::devices(id, source, ports, holdings).map_err(CreateError::Devices)?;
    let stage2 = translation(&blocks, generation, board.gicv).ok_or(CreateError::Translation)?;
    // SAFETY: the blocks were just taken for this guest, and are given back when it is gone; the identity map covers
    // them.
    let ram =
        unsafe { GuestMemory::untouched(Ipa(machine::RAM_BASE), blocks.into_boxed_slice(), clear) };
    // VMID 0 is nobody's.
    let vmid = id as u8 + 1;
    let guest = Guest::new(
        id,
        source.guest.name.as_str(),
        usize::from(source.guest.vcpus.get()),
        ram,
        board.hardware,
        (vmid, stage2.root()),
        devices,
    );
    match guest {
        Ok(guest) => Ok((guest, stage2)),
        Err(why) => {
            stage2.destroy(&mut EmptyTlb);
            Err(CreateError::Controller(why))
        }
    }
}

/// Clears a part of a guest's memory. The guest may begin with its caches off, so the zeros go to the memory itself.
///
/// # Safety
/// The range is whole pages of the guest's, which nobody uses yet.
unsafe fn clear(at: *mut u8, length: usize) {
    // SAFETY: the caller's; the identity map covers it.
    unsafe { maintenance::zero_to_coherency(at, length) };
}

/// Reserves a guest's RAM, of which nothing is mapped before it is touched, and the page of its generation ID. Maps on
/// a GICv2 the hardware's virtual CPU interface.
fn translation(blocks: &[Pa], generation: Pa, gicv: Option<Pa>) -> Option<Stage2<TableFrames>> {
    let mut stage2 = Stage2::new(TableFrames)?;
    let mut reserve =
        |(block, &pa): (u64, &Pa)| stage2.reserve(Ipa(machine::RAM_BASE + block * BLOCK_2M), pa);
    let mut mapped = (0..).zip(blocks).try_for_each(&mut reserve);
    mapped = mapped.and(stage2.reserve_read_only(Ipa(machine::GENERATION_BASE), generation));
    if let Some(gicv) = gicv {
        mapped = mapped.and(stage2.map(
            Ipa(machine::GICC_BASE),
            gicv,
            PAGE_SIZE,
            Attributes::Device,
            &mut EmptyTlb,
        ));
    }
    if mapped.is_err() {
        stage2.destroy(&mut EmptyTlb);
        return None;
    }
    Some(stage2)
}
