//! What each exit leads to.

use std::boxed::Box;
use std::rc::Rc;
use std::vec;

use super::exits::{HVC, UNKNOWN, WFE, WFI, load, store, system};
use super::{ENTRY, Scene, Step, does, register, set_register};
use crate::addr::Ipa;
use crate::arch::enter::Frame;
use crate::arch::model::{self, Exit};
use crate::guest::{Leave, Stop};
use crate::machine::{RAM_BASE, UART_BASE};

/// PSCI_VERSION and CPU_OFF (Arm DEN 0022).
const VERSION: u64 = 0x8400_0000;
const OFF: u64 = 0x8400_0002;

/// The guest calls its firmware.
fn calls(function: u64) -> Step {
    Box::new(move |frame| {
        frame.x[0] = function;
        HVC
    })
}

#[test]
fn firmware_answers() {
    let scene = Scene::new(1);
    let hears = Box::new(|frame: &mut Frame| {
        assert_eq!(frame.x[0], 0x1_0001);
        WFI
    });
    scene.run(0, [calls(VERSION), hears]);
}

#[test]
fn a_vcpu_turns_another_on_and_itself_off() {
    let scene = Scene::new(2);
    scene.turn_on(1);
    assert!(scene.board.begun.borrow().contains(&1));
    let begins = Box::new(|frame: &mut Frame| {
        assert_eq!(frame.pc, ENTRY);
        WFI
    });
    assert_eq!(scene.run(1, [begins as Step]), Leave::Preempted);
    assert_eq!(scene.run(0, [calls(OFF)]), Leave::Off);
}

#[test]
fn a_device_is_written_and_read() {
    let scene = Scene::new(1);
    scene.run(
        0,
        [
            Box::new(|frame: &mut Frame| {
                assert_eq!(frame.pc, ENTRY);
                frame.x[3] = b'!'.into();
                store(UART_BASE, 3)
            }) as Step,
            // UARTFR.
            does(load(UART_BASE + 0x18, 4)),
            Box::new(|frame| {
                assert_eq!(frame.pc, ENTRY + 8);
                // Both FIFOs are empty.
                assert_eq!(frame.x[4], 0x90);
                WFI
            }),
        ],
    );
    assert_eq!(*scene.board.output.borrow(), b"!");
}

#[test]
fn what_is_not_there_is_an_exception_of_the_guest() {
    const VECTORS: u64 = 0xffff_0000_0008_0000;
    /// From EL1 with its own stack pointer, a synchronous exception.
    const CURRENT: u64 = VECTORS + 0x200;
    // A place where no device is; a register that no guest has (ICH_HCR_EL2).
    for (exit, class) in [
        (load(0x1000, 0), 0x25),
        (system((3, 4, 12, 11, 0), true, 0), 0x00),
    ] {
        let scene = Scene::new(1);
        scene.run(
            0,
            [
                Box::new(move |_: &mut Frame| {
                    set_register("vbar_el1", VECTORS);
                    exit
                }) as Step,
                Box::new(move |frame| {
                    assert_eq!(frame.pc, CURRENT);
                    assert_eq!(register("elr_el1"), ENTRY);
                    assert_eq!(register("esr_el1") >> 26, class);
                    WFI
                }),
            ],
        );
    }
}

#[test]
fn what_nobody_knows_ends_the_guest_and_no_other() {
    for (exit, reason) in [
        (
            UNKNOWN,
            Stop::Unexpected {
                vcpu: 0,
                esr: 0x3f << 26 | 1 << 25,
                pc: ENTRY,
            },
        ),
        (
            Exit::SystemError(0xbe00_0000),
            Stop::SystemError {
                vcpu: 0,
                esr: 0xbe00_0000,
            },
        ),
    ] {
        let scene = Scene::new(2);
        assert_eq!(scene.run(0, [does(exit)]), Leave::Stopped);
        assert_eq!(scene.guest.stop_reason(), Some(reason));
        assert!(scene.board.woken.borrow().contains(&1));
        assert_eq!(scene.run(1, []), Leave::Stopped);
    }
}

#[test]
fn a_pending_serror_stops_the_guest_that_caused_it_and_not_the_next() {
    const ESR: u64 = 0xbf00_0002;
    // The vCPU yields its core, is asked to leave it, or is entered again.
    for (exit, is_preempted) in [(WFE, false), (Exit::Interrupt, true), (HVC, false)] {
        let (culprit, next) = (Scene::new(1), Scene::beside(1, 1, Box::new([])));
        next.guest.reset(Ipa(ENTRY), 0);
        let board = culprit.board.clone();
        let fails: Step = Box::new(move |_| {
            model::raise_error(ESR);
            if is_preempted {
                board.preempt(model::current());
            }
            exit
        });
        assert_eq!(culprit.run(0, [fails]), Leave::Stopped);
        let reason = Stop::SystemError { vcpu: 0, esr: ESR };
        assert_eq!(culprit.guest.stop_reason(), Some(reason));
        assert_eq!(next.run(0, []), Leave::Preempted);
        assert_eq!(next.guest.stop_reason(), None);
    }
}

#[test]
fn an_access_to_ram_is_made_again_once_it_was_seen_to() {
    let scene = Scene::new(1);
    let at = RAM_BASE + 0x1234;
    scene.run(
        0,
        [
            does(store(at, 1)),
            Box::new(|frame: &mut Frame| {
                assert_eq!(frame.pc, ENTRY);
                WFI
            }),
        ],
    );
    let faults = scene.board.faults.borrow();
    assert_eq!(faults.len(), 1);
    assert_eq!((faults[0].ipa, faults[0].va), (Ipa(at), Some(at)));
}

#[test]
fn a_vcpu_that_waits_keeps_a_core_that_nobody_wants() {
    let scene = Scene::new(1);
    assert_eq!(scene.run(0, vec![does(WFI), does(WFI)]), Leave::Preempted);
    assert_eq!(scene.board.cores[0].rests.get(), 2);
    scene.board.shared.set(true);
    assert_eq!(scene.run(0, [does(WFI)]), Leave::Parked(None));
}

#[test]
fn a_vcpu_that_waits_for_its_timer_says_until_when() {
    let scene = Scene::new(1);
    scene.board.shared.set(true);
    let due = model::now() + 1000;
    let leave = scene.run(
        0,
        [Box::new(move |_: &mut Frame| {
            set_register("cntv_cval_el0", due - register("cntvoff_el2"));
            set_register("cntv_ctl_el0", 1);
            WFI
        }) as Step],
    );
    assert_eq!(leave, Leave::Parked(Some(due)));
    // It is off in the core that the guest has left.
    assert_eq!(register("cntv_ctl_el0"), 0);
}

#[test]
fn maintenance_by_set_and_way_flushes_all_memory_and_then_nothing() {
    /// DC CISW.
    const CISW: (u64, u64, u64, u64, u64) = (1, 0, 7, 14, 2);
    let scene = Scene::new(1);
    let again = Rc::new(std::cell::Cell::new(0));
    let steps = (0..64).map(|_| {
        let again = again.clone();
        Box::new(move |frame: &mut Frame| {
            // It stands at the instruction until all is done.
            again.set(again.get() + usize::from(frame.pc == ENTRY));
            system(CISW, false, 0)
        }) as Step
    });
    scene.run(0, steps);
    let memory = scene.guest.memory.size();
    assert_eq!(again.get() as u64, memory / (256 << 10));
}
