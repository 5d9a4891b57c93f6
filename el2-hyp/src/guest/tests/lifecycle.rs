//! A guest is frozen, ends, and begins anew.

use std::boxed::Box;
use std::vec;

use super::exits::{WFI, load, store};
use super::{ENTRY, Scene, Step, does};
use crate::addr::Ipa;
use crate::arch::enter::Frame;
use crate::device::virtio::entropy::Generator;
use crate::device::virtio::testing::{Driver, Register, bring_up};
use crate::exit::Width;
use crate::guest::{Device, Leave, Stop};
use crate::machine::{RAM_BASE, UART_BASE, VIRTIO_BASE};

/// QueueNotify (virtio 1.2, section 4.2.2).
const NOTIFY: u64 = 0x50;

/// A guest with a source of random bytes whose driver is up.
fn with_device() -> (Scene, Driver) {
    let devices = Box::new([Device::entropy(Generator::new([7; 32]))]);
    let scene = Scene::with(1, devices);
    let driver = Driver::new(Ipa(RAM_BASE), 16, 0);
    bring_up(0, &[driver.layout()], |access| match access {
        Register::Read(offset) => scene.guest.slot_read(0, offset, Width::Word),
        Register::Write(offset, value) => {
            let write = (offset, Width::Word, value.into());
            scene.guest.slot_write(&*scene.board, 0, write);
            0
        }
    });
    (scene, driver)
}

#[test]
fn what_a_frozen_guest_has_asked_for_is_done_when_it_goes_on() {
    let (scene, mut driver) = with_device();
    let memory = &scene.guest.memory;
    driver.add(memory, &[], &[(Ipa(RAM_BASE + 0x10_0000), 8)]);
    let (guest, board) = (scene.guest.clone(), scene.board.clone());
    // The board freezes it, and keeps its vCPUs off the cores, while one is on its way to the device.
    let notifies = Box::new(move |_: &mut Frame| {
        guest.set_frozen(true);
        board.preempt(0);
        store(VIRTIO_BASE + NOTIFY, 31)
    });
    scene.run(0, [notifies as Step]);
    assert_eq!(driver.take(memory), None);
    scene.guest.set_frozen(false);
    scene.run(0, []);
    assert!(driver.take(memory).is_some());
}

#[test]
fn the_first_reason_to_end_stands_and_nobody_is_entered_again() {
    let scene = Scene::new(1);
    let (guest, board) = (scene.guest.clone(), scene.board.clone());
    let ends = Box::new(move |_: &mut Frame| {
        guest.end(&*board, Stop::Ended);
        guest.end(&*board, Stop::Watchdog);
        WFI
    });
    let never: Step = Box::new(|_| panic!("it was entered"));
    assert_eq!(scene.run(0, vec![ends as Step, never]), Leave::Stopped);
    assert_eq!(scene.guest.stop_reason(), Some(Stop::Ended));
}

#[test]
fn a_guest_that_begins_anew_finds_nothing_of_its_former_life() {
    let scene = Scene::new(2);
    // UARTIMSC.
    scene.run(
        0,
        [does(store(UART_BASE + 0x38, 30)), does(super::exits::HVC)],
    );
    scene.guest.end(&*scene.board, Stop::Reset);
    assert_eq!(scene.run(0, []), Leave::Stopped);
    scene.guest.reset(Ipa(ENTRY + 64), 5);
    assert_eq!(scene.guest.stop_reason(), None);
    scene.run(
        0,
        [
            Box::new(|frame: &mut Frame| {
                assert_eq!((frame.pc, frame.x[0]), (ENTRY + 64, 5));
                assert_eq!(frame.x[1..], [0; 30]);
                load(UART_BASE + 0x38, 1)
            }) as Step,
            Box::new(|frame| {
                assert_eq!(frame.x[1], 0);
                WFI
            }),
        ],
    );
}
