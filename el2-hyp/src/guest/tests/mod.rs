//! A whole guest on cores that are made up.
//!
//! - `board`: what the guest's vCPUs need of a board. - `exits`: what a guest does that brings it back to EL2.
//! - `traps`: what each exit leads to. - `turns`: a vCPU comes to a core and goes. - `lifecycle`: a guest is frozen,
//!   ends and begins anew.
//! - `order`: all of it in any order, on several cores at once. - `generation`: its VM generation ID.

pub(crate) mod board;
mod exits;
mod flash;
mod generation;
mod lifecycle;
mod management;
mod order;
mod pci;
mod platform;
mod traps;
mod turns;

use std::alloc::{Layout, alloc_zeroed};
use std::boxed::Box;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use crate::addr::{BLOCK_2M, Ipa, Pa};
use crate::arch::enter::Frame;
use crate::arch::lists::Interface;
use crate::arch::model::{self, Exit};
use crate::errata::spectre::{Mitigation, Mitigations};
use crate::exit::Width;
use crate::guest::{Device, Guest, Hardware, Leave};
use crate::machine::{GICD_BASE, GICR_BASE, GICR_BYTES, RAM_BASE, UART_BASE, UART_SPI};
use crate::memory::GuestMemory;
use crate::vgic::VcpuId;
use board::Board;

/// The physical interrupt of the virtual timer.
const TIMER: u32 = 27;
/// Where the guest begins.
const ENTRY: u64 = RAM_BASE + 0x8_0000;

/// What a guest does from one entry to its next exit.
pub(crate) type Step = Box<dyn FnOnce(&mut Frame) -> Exit>;

/// That it exits so, and nothing else.
fn does(exit: Exit) -> Step {
    Box::new(move |_| exit)
}

/// Bytes of the guest's RAM.
const MEMORY: usize = 2 * BLOCK_2M as usize;

thread_local! {
    /// The memory of a thread's guests, of which it has two at a time.
    static RAM: *mut u8 = {
        let layout = Layout::from_size_align(2 * MEMORY, BLOCK_2M as usize).unwrap();
        // SAFETY: the layout is not empty.
        unsafe { alloc_zeroed(layout) }
    };
}

/// Clear memory for the guest of that number.
fn memory(id: usize) -> GuestMemory {
    let start = RAM.with(|start| start.wrapping_add(id * MEMORY));
    // SAFETY: so many bytes were allocated for each, and the scene before this one is over.
    unsafe { start.write_bytes(0, MEMORY) };
    let blocks = [1, 0].map(|n| Pa(start as u64 + n * BLOCK_2M));
    // SAFETY: as above; the memory is never freed.
    unsafe { GuestMemory::new(Ipa(RAM_BASE), Box::new(blocks)) }
}

pub(crate) struct Scene {
    pub board: Rc<Board>,
    pub guest: Rc<Guest>,
}

impl Scene {
    /// A guest whose vCPU 0 is about to begin.
    pub fn new(vcpus: usize) -> Self {
        Self::with(vcpus, Box::new([]))
    }

    pub fn with(vcpus: usize, devices: Box<[Device]>) -> Self {
        model::reset();
        let scene = Self::beside(0, vcpus, devices);
        scene.guest.reset(Ipa(ENTRY), 0);
        scene
    }

    /// Guest number `id`, which has never run.
    pub fn beside(id: usize, vcpus: usize, devices: Box<[Device]>) -> Self {
        let hardware = Hardware {
            interface: Interface::V3,
            list_registers: model::LIST_REGISTERS,
            virtual_timer: TIMER,
            spectre: Mitigations {
                branch_target: Mitigation::Free,
                store_bypass: Mitigation::Free,
                branch_history: Mitigation::Free,
            },
        };
        let guest = Guest::new(
            id,
            "web",
            vcpus,
            memory(id),
            hardware,
            (1, Pa(0x1000)),
            devices,
        );
        let guest = guest.expect("so many vCPUs are possible");
        Self {
            board: Rc::default(),
            guest: Rc::new(guest),
        }
    }

    /// The guest's interrupt controller delivers its timers' interrupts and its console's, the latter to vCPU 0.
    fn enable_interrupts(&self) {
        let write = |at, value| {
            let written =
                self.guest
                    .mmio_write(&*self.board, VcpuId::ANY, Ipa(at), Width::Word, value);
            assert!(written.is_ok());
        };
        // GICD_CTLR with both groups, GICD_ISENABLER1, GICR_ISENABLER0 of each, UARTIMSC for what is received.
        write(GICD_BASE, 0x13);
        write(GICD_BASE + 0x104, 1 << UART_SPI);
        for vcpu in 0..self.guest.vcpus().len() as u64 {
            write(GICR_BASE + vcpu * GICR_BYTES + 0x1_0100, 1 << TIMER);
        }
        write(UART_BASE + 0x38, 0x50);
    }

    /// vCPU 0 turns another on (PSCI's CPU_ON).
    fn turn_on(&self, vcpu: usize) {
        let call = Box::new(move |frame: &mut Frame| {
            (frame.x[0], frame.x[1], frame.x[2]) = (0xc400_0003, vcpu as u64, ENTRY);
            exits::HVC
        });
        self.run(0, [call as Step]);
    }

    /// Runs a vCPU on the current core. The guest takes these steps; after the last it is preempted.
    pub fn run(&self, vcpu: usize, steps: impl IntoIterator<Item = Step>) -> Leave {
        let steps = RefCell::new(steps.into_iter().collect::<VecDeque<_>>());
        let board = self.board.clone();
        model::set_guest(move |frame| {
            let step = steps.borrow_mut().pop_front();
            step.map_or_else(
                || {
                    board.preempt(model::current());
                    Exit::Interrupt
                },
                |step| step(frame),
            )
        });
        self.guest.run(&*self.board, vcpu)
    }
}

/// A system register of the current core, as the guest there has it.
pub(crate) fn register(name: &'static str) -> u64 {
    // SAFETY: it is made up.
    unsafe { model::read(name) }
}

/// See [`register`].
pub(crate) fn set_register(name: &'static str, value: u64) {
    // SAFETY: it is made up.
    unsafe { model::write(name, value) }
}
