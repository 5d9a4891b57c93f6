//! fw_cfg, the clock's alarm and ACPI's power button in a whole guest.

use std::boxed::Box;
use std::rc::Rc;

use super::exits::HVC;
use super::generation::parts;
use super::{ENTRY, Scene, Step};
use crate::addr::Ipa;
use crate::arch::enter::Frame;
use crate::arch::model;
use crate::device::fw_cfg::{Builder, SELECTOR};
use crate::exit::Width;
use crate::guest::Leave;
use crate::machine::{
    CLOCK_BASE, CLOCK_SPI, FW_CFG_BASE, GICD_BASE, POWER_BUTTON_SPI, Profile, Version,
};
use crate::vgic::VcpuId;

const GICD_ISENABLER1: u64 = GICD_BASE + 0x104;
const GICD_ISPENDR1: u64 = GICD_BASE + 0x204;
const GICD_ICFGR2: u64 = GICD_BASE + 0xc08;
const RTCMR: u64 = CLOCK_BASE + 0x04;
const RTCIMSC: u64 = CLOCK_BASE + 0x10;
const RTCICR: u64 = CLOCK_BASE + 0x1c;

const ACPI: Profile = Profile {
    has_firmware: true,
    has_acpi: true,
    has_pci: false,
};

fn with_profile(mut scene: Scene, profile: Profile) -> Scene {
    Rc::get_mut(&mut scene.guest).unwrap().set_profile(profile);
    scene
}

fn read(scene: &Scene, at: u64) -> Option<u64> {
    scene
        .guest
        .mmio_read(&*scene.board, VcpuId::ANY, Ipa(at), Width::Word)
        .ok()
}

fn write(scene: &Scene, at: u64, width: Width, value: u64) {
    assert!(
        scene
            .guest
            .mmio_write(&*scene.board, VcpuId::ANY, Ipa(at), width, value)
            .is_ok()
    );
}

fn migrate(scene: &Scene) -> Scene {
    let destination = with_profile(Scene::beside(1, 1, Box::new([])), scene.guest.profile());
    destination.guest.adopt(parts(&scene.guest));
    destination
}

fn suspend(scene: &Scene) {
    const SYSTEM_SUSPEND: u64 = 0xc400_000e;
    let call: Step = Box::new(|frame: &mut Frame| {
        (frame.x[0], frame.x[1]) = (SYSTEM_SUSPEND, ENTRY);
        HVC
    });
    scene.run(0, [call]);
    assert_eq!(scene.run(0, []), Leave::Parked(None));
    assert!(scene.guest.is_asleep());
}

fn set_alarm(scene: &Scene, at: u64) {
    scene.enable_interrupts();
    write(scene, GICD_ISENABLER1, Width::Word, 1 << CLOCK_SPI);
    write(scene, RTCMR, Width::Word, at);
    write(scene, RTCIMSC, Width::Word, 1);
}

#[test]
fn a_read_from_fw_cfg_continues_after_a_migration() {
    let scene = with_profile(Scene::new(1), ACPI);
    let mut files = Builder::default();
    files.file("file", &[1, 2, 3, 4, 5, 6]);
    scene.guest.set_fw_cfg(files.finish());
    write(&scene, FW_CFG_BASE + SELECTOR, Width::Half, 0x2000);
    assert_eq!(read(&scene, FW_CFG_BASE), Some(0x0403_0201));
    assert_eq!(read(&migrate(&scene), FW_CFG_BASE), Some(0x0605));
}

#[test]
fn the_alarm_wakes_a_guest_that_migrated_while_suspended() {
    let scene = Scene::new(1);
    assert_eq!(scene.guest.poll_alarm(&*scene.board), None);
    set_alarm(&scene, 5);
    assert!(scene.board.is_watching.get());
    suspend(&scene);

    let scene = migrate(&scene);
    let (guest, board) = (&scene.guest, &*scene.board);
    let wait = guest.poll_alarm(board).unwrap() - model::now();
    assert_eq!(wait.div_ceil(model::HERTZ), 4);
    assert_eq!(scene.run(0, []), Leave::Parked(None));
    board.woken.take();
    board.time_of_day.set(5);
    assert_eq!(guest.poll_alarm(board), None);
    assert!(board.woken.borrow().contains(&0));
    scene.run(0, []);
    assert!(!guest.is_asleep());

    let scene = migrate(&scene);
    assert_eq!(read(&scene, GICD_ISPENDR1), Some(1 << CLOCK_SPI));
    write(&scene, RTCICR, Width::Word, 1);
    assert_eq!(read(&scene, GICD_ISPENDR1), Some(0));
}

#[test]
fn the_button_wakes_and_only_a_listening_guest_gets_the_press() {
    let scene = with_profile(Scene::new(1), ACPI);
    scene.enable_interrupts();
    write(
        &scene,
        GICD_ICFGR2,
        Width::Word,
        2 << (2 * POWER_BUTTON_SPI),
    );
    let can_be_asked = || scene.guest.can_be_asked_to_shut_down(&*scene.board);
    assert!(!can_be_asked());
    suspend(&scene);
    assert!(can_be_asked());
    assert!(scene.guest.press_power_button(&*scene.board));
    assert!(!scene.guest.is_asleep());
    write(&scene, GICD_ISENABLER1, Width::Word, 1 << POWER_BUTTON_SPI);
    assert!(can_be_asked());
    assert_eq!(read(&scene, GICD_ISPENDR1), Some(0));

    scene.guest.set_frozen(true);
    scene.guest.set_quiesced(true);
    assert!(scene.guest.press_power_button(&*scene.board));
    assert_eq!(
        read(&migrate(&scene), GICD_ISPENDR1),
        Some(1 << POWER_BUTTON_SPI)
    );
}

#[test]
fn machine_3_has_none_of_them() {
    let scene = Scene::new(1);
    scene.guest.set_machine(Version::V3);
    set_alarm(&scene, 5);
    assert_eq!(read(&scene, RTCIMSC), Some(0));
    assert_eq!(scene.guest.poll_alarm(&*scene.board), None);
    assert_eq!(read(&scene, FW_CFG_BASE), None);
    assert!(!scene.guest.press_power_button(&*scene.board));
}
