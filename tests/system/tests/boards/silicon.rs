//! The image keeps the rules of caches, TLBs and the instruction set that QEMU does not enforce.

use system::campaign::some;
use system::saw;
use system::silicon::{self, CONTROLS, Control, RULES, Workload};

fn has_no_violation(workload: Workload) {
    let findings = workload.check();
    assert_eq!(findings.violations(), 0, "{}", findings.text);
    let checked = RULES.map(|rule| format!("{rule} {}", findings.of(rule).checked));
    saw!(
        "silicon",
        "{} checked {}",
        workload.name,
        checked.join(", ")
    );
}

fn is_caught(control: &Control) {
    let violations = control.run().unwrap_or_else(|report| panic!("{report}"));
    saw!(
        "silicon",
        "the control {} has {violations} violations",
        control.name()
    );
}

#[test]
fn a_guests_lifecycle_and_a_pool_on_an_sd_card_break_no_rule() {
    has_no_violation(silicon::LIFECYCLE);
    has_no_violation(silicon::SD_POOL);
}

#[test]
fn a_control_is_caught() {
    some(&CONTROLS, 1).for_each(is_caught);
}

#[test]
fn the_drivers_of_a_raspberry_pi_break_no_rule() {
    for workload in [silicon::RASPI4B, silicon::GENET, silicon::SD_POOL] {
        has_no_violation(workload);
    }
}

#[test]
fn a_usb_disk_breaks_no_rule() {
    has_no_violation(silicon::USB_POOL);
    has_no_violation(silicon::USB_BOUNCED);
}

#[test]
fn debian_breaks_no_rule() {
    has_no_violation(silicon::DEBIAN);
}

#[test]
fn a_uefi_boot_breaks_no_rule() {
    has_no_violation(silicon::UEFI);
}

#[test]
fn a_migration_between_boards_and_a_failover_break_no_rule() {
    has_no_violation(silicon::CLUSTER);
}
