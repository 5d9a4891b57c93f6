//! A software model of Arm cores with a GICv3, on which this crate and the kernel are tested on any machine.
//!
//! Each thread has its own cores and its own virtual counter. One core at a time [runs](on) EL2's code. Entering a
//! guest calls a [function of the test](set_guest), which returns the exit. Mistakes that a real core would punish late
//! or never, such as a missing barrier, panic at once.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::vec::Vec;

use super::enter::{Frame, Vector};
use super::fp::FpRegisters;
use super::regs::{SCTLR_EL1_M, TCR_EL1_NO_WALKS};
use crate::vgic::list::{State, decode_v3, encode_v3, state_v3};
use crate::vgic::{Intid, Origin};

/// Cores of the board.
pub const CORES: usize = 4;
/// Ticks of the counter in a second.
pub const HERTZ: u64 = 62_500_000;
/// List registers of each core.
pub const LIST_REGISTERS: usize = 4;

/// Why a guest comes back to EL2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// A synchronous exception.
    Synchronous {
        /// ESR_EL2.
        esr: u64,
        /// FAR_EL2.
        far: u64,
        /// HPFAR_EL2.
        hpfar: u64,
    },
    /// A physical interrupt.
    Interrupt,
    /// A physical system error, with its syndrome.
    SystemError(u64),
}

/// What a guest does from an entry to its next exit.
pub type Guest = Rc<dyn Fn(&mut Frame) -> Exit>;

thread_local! {
    static BOARD: RefCell<Vec<Core>> = RefCell::new((0..CORES).map(|_| Core::new()).collect());
    static CURRENT: Cell<usize> = const { Cell::new(0) };
    static NOW: Cell<u64> = const { Cell::new(HERTZ) };
    static GUEST: RefCell<Option<Guest>> = const { RefCell::new(None) };
}

/// A core.
struct Core {
    registers: BTreeMap<&'static str, u64>,
    fp: FpRegisters,
    /// A physical interrupt waits that is not the virtual timer's.
    interrupted: bool,
    /// The virtual timer's is active, so that it does not come again.
    timer_active: bool,
    /// Walks of EL1's tables that a guest has begun may go on.
    walking: bool,
    /// Maintenance has begun, and no barrier has waited for its end.
    unfinished: bool,
    /// How often the TLB has forgotten the loaded guest's own translations.
    forgotten: usize,
    /// The syndrome of an SError that is pending.
    error: Option<u64>,
}

/// ICH_VTR_EL2: ListRegs, TDS, and five bits each of priority and preemption.
const VTR: u64 = (LIST_REGISTERS as u64 - 1) | 1 << 19 | 4 << 26 | 4 << 29;
/// ICH_LR<n>_EL2, whose names have their number in two places.
const LISTS: [&str; LIST_REGISTERS] = [
    "S3_4_C12_C12_0",
    "S3_4_C12_C12_1",
    "S3_4_C12_C12_2",
    "S3_4_C12_C12_3",
];
/// ICH_LR<n>_EL2.EOI, in one that stands for no physical interrupt.
const REPORTS_END: u64 = 1 << 41;
/// CNTV_CTL_EL0.
const ENABLE: u64 = 1 << 0;
const IMASK: u64 = 1 << 1;
const ISTATUS: u64 = 1 << 2;
/// SPSR_EL2.M\[3:2\]: the exception level.
const LEVEL: u64 = 0b11 << 2;

impl Core {
    fn new() -> Self {
        let own = [
            ("S3_4_C12_C11_1", VTR),
            // A Cortex-A72's, as far as anybody looks.
            ("midr_el1", 0x410f_d083),
            ("ctr_el0", 0x8444_c004),
            ("dczid_el0", 4),
            ("S3_0_C0_C4_0", 0x2222),
            ("id_aa64pfr0_el1", 0x2222),
            ("S3_0_C0_C5_0", 0x1030_5106),
            // As `hold_walks` leaves them.
            ("tcr_el1", TCR_EL1_NO_WALKS),
            ("sctlr_el1", SCTLR_EL1_M),
        ];
        Self {
            registers: own.into(),
            fp: FpRegisters::reset(),
            interrupted: false,
            timer_active: false,
            walking: false,
            unfinished: false,
            forgotten: 0,
            error: None,
        }
    }

    fn get(&self, name: &str) -> u64 {
        self.registers.get(name).copied().unwrap_or(0)
    }

    fn read(&self, name: &str) -> u64 {
        match name {
            "cntv_ctl_el0" => {
                let control = self.get(name);
                let count = now().wrapping_sub(self.get("cntvoff_el2"));
                let is_due = control & ENABLE != 0 && count >= self.get("cntv_cval_el0");
                control & !ISTATUS | if is_due { ISTATUS } else { 0 }
            }
            // ISR_EL1.I and A.
            "isr_el1" => {
                u64::from(self.is_interrupted()) << 7 | u64::from(self.error.is_some()) << 8
            }
            // ICH_ELRSR_EL2.
            "S3_4_C12_C11_5" => (0..LIST_REGISTERS)
                .filter(|&slot| {
                    let raw = self.get(LISTS[slot]);
                    state_v3(raw) == State::Invalid && raw & REPORTS_END == 0
                })
                .fold(0, |all, slot| all | 1 << slot),
            _ => self.get(name),
        }
    }

    /// Takes a pending SError. Returns true if there was one.
    fn take_error(&mut self) -> bool {
        let error = self.error.take();
        self.registers.extend(error.map(|esr| ("esr_el2", esr)));
        error.is_some()
    }

    /// Whether the virtual timer's interrupt waits.
    fn is_timer_due(&self) -> bool {
        let control = self.read("cntv_ctl_el0");
        !self.timer_active && control & (ENABLE | IMASK | ISTATUS) == ENABLE | ISTATUS
    }

    fn is_interrupted(&self) -> bool {
        self.interrupted || self.is_timer_due()
    }

    /// # Panics
    /// If the stage 2 changes while EL1's tables may be walked: translations of one guest would be remembered as
    /// another's.
    fn write(&mut self, name: &'static str, value: u64) {
        if name == "vttbr_el2" {
            let held = self.get("tcr_el1") & TCR_EL1_NO_WALKS == TCR_EL1_NO_WALKS
                && self.get("sctlr_el1") & SCTLR_EL1_M != 0;
            assert!(held, "walks may begin while the stage 2 changes");
            assert!(
                !self.walking,
                "a guest's walks may go on while the stage 2 changes"
            );
        }
        self.registers.insert(name, value);
    }

    fn execute(&mut self, instruction: &str, operand: u64) {
        // This runs for every cache line and every reading of the clock, so it avoids a search for the first word.
        match instruction.as_bytes() {
            [b'd', b's', b'b', b' ', ..] => (self.walking, self.unfinished) = (false, false),
            b"isb" => {}
            [b'd' | b'i', b'c', b' ', ..] => self.unfinished = true,
            [b't', b'l', b'b', b'i', b' ', ..] => {
                self.unfinished = true;
                self.forgotten += usize::from(instruction == "tlbi vmalle1");
            }
            // Guests' own translation leads from each address to itself.
            [b'a', b't', b' ', ..] => {
                self.registers.insert("par_el1", operand & !0xfff);
            }
            _ => panic!("nobody has said what `{instruction}` does"),
        }
    }

    /// # Panics
    /// If EL2 is not done with what it began, or the guest would not be confined.
    fn enter(&mut self, frame: &Frame) {
        assert!(!self.unfinished, "no barrier waits for the maintenance");
        assert_eq!(frame.pstate & LEVEL & !(1 << 2), 0, "a guest at EL2");
        assert_eq!(self.get("hcr_el2") & 1, 1, "a guest without stage 2");
        self.walking = true;
    }
}

fn with<R>(body: impl FnOnce(&mut Core) -> R) -> R {
    BOARD.with_borrow_mut(|board| body(&mut board[current()]))
}

/// The thread's board is as new, whatever became of the last one.
pub fn reset() {
    BOARD.replace((0..CORES).map(|_| Core::new()).collect());
    CURRENT.set(0);
}

/// The core on which EL2 does what it does now.
pub fn current() -> usize {
    CURRENT.get()
}

/// EL2 does this on that core. A guest's [doings](set_guest) may hold some of it: cores run at once, and that is how
/// one test has them meet.
pub fn on<R>(core: usize, body: impl FnOnce() -> R) -> R {
    let before = CURRENT.replace(core);
    let result = body();
    CURRENT.set(before);
    result
}

/// Says what guests do, on whatever core.
pub fn set_guest(guest: impl Fn(&mut Frame) -> Exit + 'static) {
    GUEST.set(Some(Rc::new(guest)));
}

/// The physical counter.
pub fn now() -> u64 {
    NOW.get()
}

/// Time goes on.
pub fn pass(ticks: u64) {
    NOW.set(now() + ticks);
}

/// Whether a physical interrupt waits at a core.
pub fn set_interrupted(core: usize, interrupted: bool) {
    BOARD.with_borrow_mut(|board| board[core].interrupted = interrupted);
}

/// Makes an SError with this syndrome pending at the current core. EL2 masks it, and a guest does not.
pub fn raise_error(esr: u64) {
    with(|core| core.error = Some(esr));
}

/// Takes the virtual timer's interrupt, if it waits at the current core: it is active then.
pub fn take_timer() -> bool {
    with(|core| {
        let is_due = core.is_timer_due();
        core.timer_active |= is_due;
        is_due
    })
}

/// Whether the virtual timer's interrupt is active at the current core.
pub fn is_timer_active() -> bool {
    with(|core| core.timer_active)
}

/// Makes it so.
pub fn set_timer_active(active: bool) {
    with(|core| core.timer_active = active);
}

/// How often the current core has forgotten a loaded guest's own translations.
pub fn forgotten() -> usize {
    with(|core| core.forgotten)
}

/// The guest on this core acknowledges the most urgent of the interrupts that are offered.
pub fn acknowledge() -> Option<Intid> {
    with(|core| {
        let listed = LISTS.iter().filter_map(|&name| {
            let entry = decode_v3(core.get(name))?;
            (entry.state == State::Pending).then_some((name, entry))
        });
        let (name, mut entry) = listed.min_by_key(|(_, entry)| entry.priority)?;
        entry.state = State::Active;
        core.registers.insert(name, encode_v3(entry));
        Some(entry.intid)
    })
}

/// The guest on this core ends an interrupt, and with it the physical one behind it.
pub fn end(intid: Intid) {
    with(|core| {
        for name in LISTS {
            let Some(mut entry) = decode_v3(core.get(name)) else {
                continue;
            };
            if entry.intid == intid && entry.state.is_active() {
                entry.state = State::of(entry.state.is_pending(), false);
                core.registers.insert(name, encode_v3(entry));
                // The virtual timer's is the only one.
                if matches!(entry.origin, Origin::Hardware { .. }) {
                    assert!(core.timer_active, "deactivates what is not active");
                    core.timer_active = false;
                }
                return;
            }
        }
        panic!("no list register has {intid:?} active")
    })
}

/// The current core's FP and SIMD registers.
pub fn fp<R>(body: impl FnOnce(&mut FpRegisters) -> R) -> R {
    with(|core| body(&mut core.fp))
}

/// A system register of the current core, by its name in assembly.
///
/// # Safety
/// None is needed: the real one needs an argument.
pub unsafe fn read(name: &str) -> u64 {
    match name.as_bytes() {
        b"cntpct_el0" => now(),
        b"cntfrq_el0" => HERTZ,
        _ => with(|core| core.read(name)),
    }
}

/// As [`read`].
///
/// # Safety
/// As for [`read`].
pub unsafe fn write(name: &'static str, value: u64) {
    with(|core| core.write(name, value));
}

/// An instruction that has no effect on registers, but for PAR_EL1.
///
/// # Safety
/// As for [`read`].
pub unsafe fn execute(instruction: &str, operand: u64) {
    with(|core| core.execute(instruction, operand));
}

/// In place of `enter.S`.
///
/// # Safety
/// As for [`read`].
pub(super) unsafe fn hearth_enter(frame: &mut Frame) -> Vector {
    with(|core| core.enter(frame));
    if with(Core::take_error) {
        return Vector::SystemError;
    }
    if with(|core| core.is_interrupted()) {
        return Vector::Interrupt;
    }
    let guest = GUEST
        .with_borrow(|it| it.clone())
        .expect("somebody has said what guests do");
    match guest(frame) {
        Exit::Synchronous { esr, far, hpfar } => with(|core| {
            core.registers
                .extend([("esr_el2", esr), ("far_el2", far), ("hpfar_el2", hpfar)]);
            Vector::Synchronous
        }),
        Exit::Interrupt => Vector::Interrupt,
        Exit::SystemError(esr) => with(|core| {
            core.registers.insert("esr_el2", esr);
            Vector::SystemError
        }),
    }
}

/// In place of `enter.S`.
///
/// # Safety
/// As for [`read`].
pub(super) unsafe fn hearth_take_error() {
    with(Core::take_error);
}

/// In place of `fp.S`.
///
/// # Safety
/// As for [`read`].
pub(super) unsafe fn hearth_fp_save(to: &mut FpRegisters) {
    *to = fp(|fp| fp.clone());
}

/// In place of `fp.S`.
///
/// # Safety
/// As for [`read`].
pub(super) unsafe fn hearth_fp_restore(from: &FpRegisters) {
    fp(|fp| *fp = from.clone());
}
