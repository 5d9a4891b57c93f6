//! vCPUs run, wait, wake one another and are preempted in any order, on several cores at once: each finds its
//! registers, and nobody misses an interrupt.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::vec::Vec;

use proptest::collection::vec;
use proptest::prelude::*;

use super::exits::{WFI, load, system};
use super::{Scene, TIMER, register, set_register};
use crate::arch::enter::Frame;
use crate::arch::model::{self, Exit};
use crate::guest::Leave;
use crate::machine::{UART_BASE, UART_SPI};
use crate::vgic::Intid;

const VCPUS: usize = 3;
/// The core that takes what is typed, and runs no vCPU.
const CONSOLES: usize = model::CORES - 1;
/// Turns after which nobody should have anything to do.
const SETTLED: usize = 1000;
/// ICC_SGI1R_EL1.
const SGI1R: (u64, u64, u64, u64, u64) = (3, 0, 12, 11, 5);
/// UARTFR, and RXFE in it.
const FLAGS: u64 = UART_BASE + 0x18;
const EMPTY: u64 = 1 << 4;

/// What a vCPU does between two looks at its interrupts.
#[derive(Clone, Copy, Debug)]
enum Act {
    /// Waits for an interrupt.
    Wait,
    /// Wants one from its timer after so many ticks.
    SetTimer(u64),
    /// Sends one to that vCPU.
    Send(usize),
    /// Meanwhile somebody types at the console.
    Type,
    /// Meanwhile another vCPU has a turn on another core.
    Meanwhile(usize, usize),
}

fn act() -> impl Strategy<Value = Act> {
    prop_oneof![
        Just(Act::Wait),
        (0..5000u64).prop_map(Act::SetTimer),
        (0..VCPUS).prop_map(Act::Send),
        Just(Act::Type),
        (0..VCPUS, 0..CONSOLES).prop_map(|(vcpu, core)| Act::Meanwhile(vcpu, core)),
    ]
}

/// Whether a vCPU may have a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Ready,
    Runs,
    Parked(Option<u64>),
}

/// What a vCPU does about the console's interrupt.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Console {
    Idle,
    /// It has asked whether there is a byte.
    Looks,
    /// It has read one.
    Reads,
}

struct Life {
    scene: Scene,
    states: [Cell<State>; VCPUS],
    acts: [RefCell<VecDeque<Act>>; VCPUS],
    /// What each has left in its registers.
    marks: [Cell<u64>; VCPUS],
    console: [Cell<Console>; VCPUS],
    /// SGIs that were sent to each and that it has not taken.
    sent: [RefCell<BTreeSet<usize>>; VCPUS],
    timers: [Cell<bool>; VCPUS],
    /// Bytes that were typed and not read.
    typed: Cell<usize>,
    busy: [Cell<bool>; model::CORES],
}

impl Life {
    fn new() -> Rc<Self> {
        let scene = Scene::new(VCPUS);
        scene.enable_interrupts();
        (1..VCPUS).for_each(|vcpu| scene.turn_on(vcpu));
        let life = Rc::new(Self {
            scene,
            states: [const { Cell::new(State::Ready) }; VCPUS],
            acts: Default::default(),
            marks: Default::default(),
            console: [const { Cell::new(Console::Idle) }; VCPUS],
            sent: Default::default(),
            timers: Default::default(),
            typed: Cell::new(0),
            busy: Default::default(),
        });
        let guest = life.clone();
        model::set_guest(move |frame| guest.step(frame));
        life
    }

    /// From an entry to the next exit.
    fn step(&self, frame: &mut Frame) -> Exit {
        // Its affinity.
        let me = (register("vmpidr_el2") & 0xff) as usize;
        let mark = self.marks[me].get();
        assert_eq!([frame.x[20], register("tpidr_el1")], [mark; 2]);
        self.marks[me].set(mark + 1);
        frame.x[20] = mark + 1;
        set_register("tpidr_el1", mark + 1);
        model::pass(10);
        self.serve(me, frame).unwrap_or_else(|| self.act(me, frame))
    }

    /// Takes what interrupts there are; an exit, if that needs one.
    fn serve(&self, me: usize, frame: &Frame) -> Option<Exit> {
        let uart = Intid::shared(UART_SPI);
        match self.console[me].get() {
            Console::Looks if frame.x[5] & EMPTY == 0 => {
                self.console[me].set(Console::Reads);
                return Some(load(UART_BASE, 6));
            }
            Console::Looks => {
                self.console[me].set(Console::Idle);
                model::end(uart);
            }
            Console::Reads => {
                self.typed.update(|typed| typed - 1);
                self.console[me].set(Console::Looks);
                return Some(load(FLAGS, 5));
            }
            Console::Idle => {}
        }
        while let Some(intid) = model::acknowledge() {
            match intid.number() {
                TIMER => {
                    self.timers[me].set(false);
                    set_register("cntv_ctl_el0", 0);
                }
                sgi @ 0..16 => {
                    self.sent[me].borrow_mut().remove(&(sgi as usize));
                }
                _ => {
                    assert_eq!(intid, uart);
                    self.console[me].set(Console::Looks);
                    return Some(load(FLAGS, 5));
                }
            }
            model::end(intid);
        }
        None
    }

    fn act(&self, me: usize, frame: &mut Frame) -> Exit {
        let act = self.acts[me].borrow_mut().pop_front();
        let vcpu = &self.scene.guest.vcpus()[me];
        // Its own exits ask it, too, and they need no interrupt.
        let was_asked = vcpu.has_attention();
        match act {
            Some(Act::Wait) => return WFI,
            // One that has its core for itself would wait there for good.
            None if self.scene.board.shared.get() => return WFI,
            None => {}
            Some(Act::SetTimer(ticks)) => {
                self.timers[me].set(true);
                let count = model::now() - register("cntvoff_el2");
                set_register("cntv_cval_el0", count + ticks);
                set_register("cntv_ctl_el0", 1);
            }
            Some(Act::Send(to)) => {
                self.sent[to].borrow_mut().insert(me);
                frame.x[7] = 1 << to | (me as u64) << 24;
                return system(SGI1R, false, 7);
            }
            Some(Act::Type) => {
                self.typed.update(|typed| typed + 1);
                let typed = model::on(CONSOLES, || {
                    self.scene.guest.receive(&*self.scene.board, b'x')
                });
                typed.expect("there is room");
            }
            Some(Act::Meanwhile(vcpu, core)) => self.turn(vcpu, core, &[]),
        }
        // Whoever has something for a vCPU that is loaded interrupts its core.
        let is_told = was_asked || !vcpu.has_attention() || register("isr_el1") != 0;
        assert!(is_told, "it would go on and know nothing");
        // It goes on until something comes.
        self.scene.board.preempt(model::current());
        Exit::Interrupt
    }

    /// That vCPU's turn on that core, if it may have one there.
    fn turn(&self, vcpu: usize, core: usize, acts: &[Act]) {
        let scene = &self.scene;
        let is_ready = match self.states[vcpu].get() {
            State::Ready => true,
            State::Runs => false,
            State::Parked(due) => {
                scene.board.woken.borrow().contains(&vcpu)
                    || due.is_some_and(|due| due <= model::now())
            }
        };
        if !is_ready || self.busy[core].get() {
            return;
        }
        scene.board.woken.borrow_mut().remove(&vcpu);
        self.acts[vcpu].borrow_mut().extend(acts);
        self.states[vcpu].set(State::Runs);
        self.busy[core].set(true);
        let leave = model::on(core, || scene.guest.run(&*scene.board, vcpu));
        self.busy[core].set(false);
        self.states[vcpu].set(match leave {
            Leave::Preempted | Leave::GivesWay => State::Ready,
            // Somebody may have asked before it was known to be parked.
            Leave::Parked(_) if scene.guest.vcpus()[vcpu].has_attention() => State::Ready,
            Leave::Parked(due) => State::Parked(due),
            Leave::Off | Leave::Stopped => panic!("{leave:?}"),
        });
    }

    /// Runs whoever has something to do until nobody has.
    fn settle(&self) {
        self.scene.board.shared.set(true);
        for _ in 0..SETTLED {
            let before: Vec<_> = self.marks.iter().map(Cell::get).collect();
            (0..VCPUS).for_each(|vcpu| self.turn(vcpu, vcpu, &[]));
            if self.marks.iter().map(Cell::get).eq(before) {
                let dues = self.states.iter().filter_map(|state| match state.get() {
                    State::Parked(due) => due,
                    _ => None,
                });
                let Some(due) = dues.min() else { return };
                model::pass(due.saturating_sub(model::now()));
            }
        }
        panic!("it never ends: {:?}", self.states);
    }
}

proptest! {
    #[test]
    fn nobody_misses_an_interrupt(
        turns in vec((0..VCPUS, 0..CONSOLES, any::<bool>(), vec(act(), 0..6)), 1..20)
    ) {
        let life = Life::new();
        for (vcpu, core, shared, acts) in &turns {
            life.scene.board.shared.set(*shared);
            life.turn(*vcpu, *core, acts);
        }
        life.settle();
        for vcpu in 0..VCPUS {
            prop_assert!(life.sent[vcpu].borrow().is_empty(), "vCPU {} has not heard of {:?}", vcpu, life.sent[vcpu]);
            prop_assert!(!life.timers[vcpu].get(), "vCPU {}'s timer never came", vcpu);
        }
        prop_assert_eq!(life.typed.get(), 0, "bytes that nobody has read");
    }
}
