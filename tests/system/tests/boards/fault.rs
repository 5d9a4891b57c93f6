//! A fault of EL2 itself: the board tells what is needed to find it, and stops, or restarts where it can.
//!
//! The image has no way to fail on request. The test reaches in with a debugger, waits until a core is in the midst of
//! EL2's code, and sends it to an address that nothing is mapped at.

use std::fs;
use std::process::Command;
use std::time::Duration;

use system::board::ESCAPE;
use system::gdb::{self, Debugger, Registers};
use system::loader::with_reset_status;
use system::monitor::Monitor;
use system::saw;
use system::{Board, Guest, Machine, Package, paths};

const LIMIT: Duration = Duration::from_secs(120);
/// How long the board runs between two looks at its cores.
const LOOK: Duration = Duration::from_millis(3);
/// So many looks find a core in EL2; a few do.
const LOOKS: u32 = 10_000;
/// The largest stack of EL2: a frame pointer in a stack is no further above its stack pointer.
const STACK: u64 = 64 << 10;
/// No board has anything there.
const NOWHERE: u64 = 0x7f_dead_0000;
/// Cores of the board.
const CORES: u8 = 2;

/// Whether a core runs EL2's Rust, with frame records on its stack. At EL2's edges the frame pointer is still the
/// guest's.
fn is_deep_in_el2(registers: &Registers) -> bool {
    registers.is_el2() && registers.x(29).wrapping_sub(registers.sp()) < STACK
}

/// Stops the board where a core is deep in EL2; gives the core. One that waits for an interrupt would not notice that
/// it is sent elsewhere.
fn catch_in_el2(debugger: &mut Debugger, cores: u8) -> u8 {
    for _ in 0..LOOKS {
        for core in 0..cores {
            let registers = debugger.registers(core);
            if is_deep_in_el2(&registers) && !debugger.is_at_wfi(core, &registers) {
                return core;
            }
        }
        debugger.run();
        std::thread::sleep(LOOK);
        debugger.stop();
    }
    panic!("no core was ever seen in EL2")
}

#[test]
fn a_fault_in_el2_tells_where_and_stops_the_board() {
    const NAME: &str = "a_fault_in_el2_tells_where_and_stops_the_board";
    let (arguments, socket) = gdb::arguments(NAME);
    // It traps all the time, so that EL2 is found at work for it.
    let package = Package::of([Guest::bare_metal("bench", 2).with("rounds=1000000000")]).pack(NAME);
    let mut board = Board::boot_with(NAME, Machine::virt(CORES), Some(&package), &arguments)
        .tolerate("hearth: FAULT");
    board.expect("first guest entered", LIMIT);
    let mut debugger = Debugger::connect(&socket);
    let core = catch_in_el2(&mut debugger, CORES);
    debugger.jump(core, NOWHERE);
    debugger.run();

    let line = board.expect("hearth: FAULT at EL2 on core ", LIMIT);
    assert!(line.contains(&format!("on core {core}:")), "{line}");
    assert!(line.contains(&format!("FAR {NOWHERE:#x}")), "{line}");
    board.expect("hearth: x28 ", LIMIT);
    board.expect("hearth: sp ", LIMIT);
    let guest = board.expect("loaded", LIMIT);
    board.expect("hearth: backtrace, image at 0x", LIMIT);
    board.expect("hearth:   #1 image+0x", LIMIT);
    board.expect("hearth: the board has stopped", LIMIT);

    let output = Command::new(paths::tool())
        .arg("symbolize")
        .arg(paths::image_elf())
        .arg(paths::results().join(NAME).with_extension("log"))
        .output()
        .expect("hearth symbolize started");
    let named = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{named}");
    // The core's own main is under every stack, whatever the compiler has put into one function above it.
    assert!(
        named.contains("_main at ") && named.contains("kernel/image/src/main.rs:"),
        "no names in {named}"
    );
    saw!(NAME, "{line}\n{NAME}: {guest}");
}

/// QEMU's power manager resets and halts as the board's does, but at once.
#[test]
fn a_pi_restarts_by_itself_and_turns_itself_off() {
    const NAME: &str = "a_pi_restarts_by_itself_and_turns_itself_off";
    const BOOTED: &str = "first guest entered";
    let package = Package::of([Guest::bare_metal("bench", 1).with("rounds=1000000000")]);
    let mut board = Board::boot(NAME, Machine::raspi4b(), &package);
    board.expect(BOOTED, LIMIT);
    board.send(&[ESCAPE, b'b']);
    board.expect("hearth: the board restarts", LIMIT);
    board.expect("hearth: this board restarted as ordered", LIMIT);
    board.expect(BOOTED, LIMIT);

    // What puts the watchdog off: the cores pass, again and again, with a guest on one of them and nothing on the
    // others.
    let limit = board.time() + LIMIT;
    loop {
        board.send(&[ESCAPE, b's']);
        let line = board.expect("status: watchdog off, all cores were well ", LIMIT);
        let mut words = line.rsplit(' ');
        let times: u32 = words
            .nth(1)
            .and_then(|it| it.parse().ok())
            .expect("a number");
        if times >= 3 {
            break;
        }
        assert!(board.time() < limit, "{line}");
        board.sleep(Duration::from_millis(500));
    }
    board.power_off();
}

#[test]
fn a_pi_shows_a_fault_on_its_screen_and_remembers_it() {
    const NAME: &str = "a_pi_shows_a_fault_on_its_screen_and_remembers_it";
    const BOOTED: &str = "first guest entered";
    let (mut arguments, socket) = gdb::arguments(NAME);
    let monitor = Monitor::new(NAME);
    arguments.extend(monitor.arguments());
    let package = Package::of([Guest::bare_metal("bench", 1).with("rounds=1000000000")]).pack(NAME);
    let mut board = Board::boot_with(NAME, Machine::raspi4b(), Some(&package), &arguments)
        .tolerate("FAULT at EL2");
    board.expect(BOOTED, LIMIT);

    let mut debugger = Debugger::connect(&socket);
    let core = catch_in_el2(&mut debugger, Machine::raspi4b().cores());
    debugger.jump(core, NOWHERE);
    debugger.run();
    board.expect("hearth: x28 ", LIMIT);
    let frame = board.expect("hearth:   #1 image+0x", LIMIT);
    let fault = format!("hearth: FAULT at EL2 on core {core}");
    let shown = [&fault, &frame, "hearth: the board restarts"];
    let screen = monitor.expect(&mut board, &shown, LIMIT);
    // Registers may hold parts of the key, and users pass photos of the screen on.
    assert!(!screen.contains("hearth: x"), "{screen}");
    let reason = format!("restarted after a bug in Hearth: FAULT at EL2 on core {core}");
    board.expect(&reason, LIMIT);
    board.expect(BOOTED, LIMIT);
    monitor.expect(&mut board, &[&format!("Boot:    {reason}")], LIMIT);
}

/// An image that cannot do its work, whyever, does not stay: the loader may have another one.
#[test]
fn a_pi_that_cannot_run_guests_restarts_by_itself() {
    const NAME: &str = "a_pi_that_cannot_run_guests_restarts_by_itself";
    let mut tree = fs::read(paths::material("bcm2711-rpi-4-b.dtb")).expect("a device tree");
    // Without the mailbox there is no screen, and so no pause for reading it.
    for device in [&b"arm,gic-400\0"[..], b"brcm,bcm2835-mbox\0"] {
        let place = tree.windows(device.len()).position(|it| it == device);
        tree[place.expect("the device")..][..3].copy_from_slice(b"no,");
    }
    let path = paths::results().join(NAME).with_extension("dtb");
    fs::write(&path, tree).expect("a device tree written");
    let tree = ["-dtb".to_owned(), path.display().to_string()];
    let mut board = Board::boot_with(NAME, Machine::raspi4b(), None, &tree)
        .tolerate("this board cannot run guests");
    for _ in 0..2 {
        board.expect("warning: this board cannot run guests", LIMIT);
        board.expect("hearth: the board restarts", LIMIT);
        board.expect("restarted because it could not run guests", LIMIT);
    }
}

/// QEMU's watchdog cannot wait, so the test resets the board, and its device tree says that the watchdog did.
#[test]
fn a_reset_by_the_watchdog_is_a_hang_only_if_the_log_says_that_the_board_ran() {
    const NAME: &str = "a_reset_by_the_watchdog_is_a_hang";
    let tree = fs::read(paths::material("bcm2711-rpi-4-b.dtb")).expect("a device tree");
    let path = paths::results().join(NAME).with_extension("dtb");
    fs::write(&path, with_reset_status(&tree, 0x1020)).expect("a device tree written");
    let monitor = Monitor::new(NAME);
    let mut arguments = monitor.arguments().to_vec();
    arguments.extend(["-dtb".into(), path.display().to_string()]);
    let mut board =
        Board::boot_with(NAME, Machine::raspi4b(), None, &arguments).tolerate("no boot package");
    board.expect("without losing power; the cause is unknown", LIMIT);
    board.expect("4 cores", LIMIT);
    monitor.execute("system_reset", &serde_json::json!({}));
    board.expect("this board hung, and its watchdog restarted it", LIMIT);
}

#[test]
fn a_board_restarts_by_its_firmware() {
    const NAME: &str = "a_board_restarts_by_its_firmware";
    const BOOTED: &str = "first guest entered";
    let package = Package::of([Guest::bare_metal("bench", 1).with("rounds=1000000000")]);
    let mut board = Board::boot(NAME, Machine::virt(1), &package);
    board.expect(BOOTED, LIMIT);
    board.send(&[ESCAPE, b'b']);
    board.expect("hearth: the board restarts", LIMIT);
    board.expect("hearth: this board restarted as ordered", LIMIT);
    board.expect(BOOTED, LIMIT);
    board.power_off();
}

#[test]
fn the_log_survives_a_restart_although_the_package_covers_its_usual_place() {
    const NAME: &str = "the_log_survives_beside_a_large_package";
    let package = Package::of([Guest::bare_metal("bench", 1).with("rounds=1000000000")]).pack(NAME);
    let file = fs::File::options().write(true).open(&package);
    file.and_then(|it| it.set_len(200 << 20))
        .expect("the package padded");
    let mut board = Board::boot_with(NAME, Machine::raspi4b(), Some(&package), &[]);
    board.expect("first guest entered", LIMIT);
    board.send(&[ESCAPE, b'b']);
    board.expect("hearth: this board restarted as ordered", LIMIT);
}
