//! What a Raspberry Pi shows on its monitor. [`super::fault`] has the report of a fault.

use std::fs;
use std::time::Duration;

use system::loader::with_framebuffer;
use system::monitor::Monitor;
use system::{Board, Guest, Machine, Package, paths, saw};

const LIMIT: Duration = Duration::from_secs(120);

#[test]
fn a_pi_shows_its_state_and_its_log_but_no_guest_output() {
    const NAME: &str = "a_pi_shows_its_state_and_its_log_but_no_guest_output";
    let package = Package::of([Guest::bare_metal("say", 1).with("lines=2")]).pack(NAME);
    let monitor = Monitor::new(NAME);
    let mut board = Board::boot_with(
        NAME,
        Machine::raspi4b(),
        Some(&package),
        &monitor.arguments(),
    );
    board.expect("PASS say", LIMIT);
    let shown = [
        "of cluster tests",
        "Role:    standalone",
        "Network: NO LINK",
        "Guests:  say (not running)",
        "on Raspberry Pi 4",
        "screen: 1024 x 768 pixels",
        "first guest entered",
    ];
    let text = monitor.expect(&mut board, &shown, LIMIT);
    assert!(!text.contains("SAY"), "{text}");
    saw!(NAME, "{}", text.trim_end());
}

/// QEMU shows 640 x 480 pixels from this address until the firmware is asked for something else.
#[test]
fn a_pi_draws_on_the_framebuffer_that_its_device_tree_names() {
    const NAME: &str = "a_pi_draws_on_the_framebuffer_that_its_device_tree_names";
    let tree = fs::read(paths::material("bcm2711-rpi-4-b.dtb")).expect("a device tree");
    let path = paths::results().join(NAME).with_extension("dtb");
    fs::write(&path, with_framebuffer(&tree, 0x3c10_0000, [640, 480])).expect("a device tree");
    let monitor = Monitor::new(NAME);
    let mut arguments = monitor.arguments().to_vec();
    arguments.extend(["-dtb".into(), path.display().to_string()]);
    let mut board =
        Board::boot_with(NAME, Machine::raspi4b(), None, &arguments).tolerate("no boot package");
    board.expect("4 cores", LIMIT);
    let shown = [
        "Role:    none; the log says why",
        "screen: 640 x 480 pixels",
        "warning: there is no boot package",
    ];
    monitor.expect(&mut board, &shown, LIMIT);
}
