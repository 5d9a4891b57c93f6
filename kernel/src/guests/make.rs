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

use super::life::{LIVES, Stage};
use super::places::{self, GenerationPage, Holdings, Slot};
use super::tables::{Frames, Fresh};
use crate::assemble::{self, Ports, Unmade};
use crate::console;
use crate::images::Source;
use crate::memory;
use crate::queue::MAX_BOARD_GUESTS;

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
pub enum MakeError {
    /// All places are taken.
    NoPlace,
    /// It wants so much memory, MiB.
    Memory(u64),
    /// No frames are left for its translation.
    Translation,
    /// Its devices.
    Devices(Unmade),
    /// Its interrupt controller.
    Controller(el2_hyp::vgic::ConfigError),
}

impl MakeError {
    /// Whether others may have what it needs: a place, memory, a port or a volume.
    pub fn lacks_room(&self) -> bool {
        !self.lacks_volume() && !matches!(self, Self::Controller(_))
    }

    /// Whether the board's disk does not have a volume for it.
    pub fn lacks_volume(&self) -> bool {
        matches!(self, Self::Devices(Unmade::Volume(_, why)) if why.is_absent())
    }
}

impl fmt::Display for MakeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoPlace => write!(f, "a board runs {MAX_BOARD_GUESTS} guests at most"),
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
/// [`MakeError`]: then nothing is left of it.
pub fn create(source: Box<Source>) -> Result<usize, MakeError> {
    create_as(source, Ports::Attached)
}

/// Makes a place for a guest that comes from elsewhere: as [`create`], but what it becomes is not its images' to say, and its cards are not on the network before it has
/// [arrived](super::arrive).
///
/// # Errors
/// [`MakeError`]: then nothing is left of it.
pub fn create_for_arrival(source: Box<Source>) -> Result<usize, MakeError> {
    create_as(source, Ports::Reserved)
}

fn create_as(source: Box<Source>, ports: Ports) -> Result<usize, MakeError> {
    for (id, life) in LIVES.iter().enumerate() {
        let mut life = life.lock();
        if !matches!(life.stage, Stage::Free) {
            continue;
        }
        let slot = make_slot(id, source, ports)?;
        console::add_guest(id, &slot.guest.name);
        life.begin(match ports {
            Ports::Attached => Stage::Made,
            Ports::Reserved => Stage::Arriving,
        });
        places::publish(id, slot);
        return Ok(id);
    }
    Err(MakeError::NoPlace)
}

fn make_slot(id: usize, source: Box<Source>, ports: Ports) -> Result<Box<Slot>, MakeError> {
    let generation = GenerationPage::new().ok_or(MakeError::Translation)?;
    let mut holdings = Holdings::default();
    match make_guest(id, &source, ports, generation.frame(), &mut holdings) {
        Ok((guest, stage2)) => {
            let (base, blocks) = (guest.memory.base(), guest.memory.blocks().count());
            Ok(Box::new(Slot {
                guest,
                starts: AtomicU32::new(0),
                source,
                stage2: Mutex::new(Logged::new(stage2, base, blocks)),
                holdings,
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
    source: &Source,
    ports: Ports,
    generation: Pa,
    holdings: &mut Holdings,
) -> Result<(Guest, Stage2<Frames>), MakeError> {
    let board = BOARD.get().expect("guests are made after `initialise`");
    let size = u64::from(source.guest.memory.get()) << 20;
    let blocks = memory::allocate_blocks(size).ok_or(MakeError::Memory(size >> 20))?;
    holdings.memory.extend(&blocks);
    let devices = assemble::devices(id, source, ports, holdings).map_err(MakeError::Devices)?;
    let stage2 = translation(&blocks, generation, board.gicv).ok_or(MakeError::Translation)?;
    // SAFETY: the blocks were just taken for this guest, and are given back when it is gone; the identity map covers them.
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
            stage2.destroy(&mut Fresh);
            Err(MakeError::Controller(why))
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

/// Reserves a guest's RAM, of which nothing is mapped before it is touched, and the page of its generation ID. Maps on a GICv2 the hardware's virtual CPU interface.
fn translation(blocks: &[Pa], generation: Pa, gicv: Option<Pa>) -> Option<Stage2<Frames>> {
    let mut stage2 = Stage2::new(Frames)?;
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
            &mut Fresh,
        ));
    }
    if mapped.is_err() {
        stage2.destroy(&mut Fresh);
        return None;
    }
    Some(stage2)
}
