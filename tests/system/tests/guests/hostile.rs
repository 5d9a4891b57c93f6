//! A guest that attacks its board, beside one that notices every disturbance.

use std::fs;
use std::time::Duration;

use system::campaign::some;
use system::{Board, Guest, Machine, Package, campaign, paths, saw, seed};

/// Acts of a sample.
const SAMPLE: u64 = 20_000;
/// The same for firmware, whose acts take dozens of exits each.
const FIRMWARE_SAMPLE: u64 = 5_000;
/// The attacker reports its progress about once a minute or more often. The whole campaign has no time limit, since its
/// length depends on the host's speed.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(600);
/// The neighbour's tick is 100 ms of the board's time, which is the host's as long as instructions are not counted.
const TICK: Duration = Duration::from_millis(100);
/// Wall time between two of the neighbour's ticks that fails the test: it is far more than a loaded machine's own
/// stalls.
const GAP: Duration = Duration::from_secs(10);
/// Ticks that the neighbour must make after the attack.
const AFTER: usize = 20;
/// Ticks that may be late or on their way when the neighbour's are compared with the clock.
const SLACK: u64 = 20;

/// The number of the neighbour's last tick.
fn ticks(board: &Board) -> u64 {
    board
        .text()
        .lines()
        .rev()
        .find_map(|line| line.strip_prefix("[count] COUNT ")?.trim().parse().ok())
        .unwrap_or(0)
}

/// `attacker` is named `attack`, and runs `program`.
fn survives(name: &str, machine: Machine, attacker: Guest, program: &str) {
    let passed = format!("[attack] PASS {program} ");
    let neighbour = Guest::bare_metal("count", 2);
    let package = Package::of([attacker, neighbour]).mitigated();
    let mut board = Board::boot(name, machine, &package).allow(Duration::MAX);
    board.expect("[count] COUNT 1\r", GAP);
    let (start, before) = (board.time(), ticks(&board));
    let mut worst = Duration::ZERO;
    let (mut last_tick, mut last_progress) = (start, start);
    let verdict = loop {
        let (which, line) = board.expect_any(&["[count] COUNT ", "[attack] ATTACK ", &passed], GAP);
        let now = board.time();
        worst = worst.max(now - last_tick);
        match which {
            0 => last_tick = now,
            1 => last_progress = now,
            _ => break line,
        }
        assert!(now - last_tick < GAP, "the neighbour hangs");
        assert!(now - last_progress < PROGRESS_TIMEOUT, "the attacker hangs");
    };
    board.expect(
        "hearth: guest attack has stopped: it turned itself off",
        GAP,
    );
    let due = ((board.time() - start).as_millis() / TICK.as_millis()) as u64;
    let made = ticks(&board) - before;
    assert!(made + SLACK >= due, "{made} of {due} ticks");
    for _ in 0..AFTER {
        board.expect("[count] COUNT ", GAP);
    }
    let classes = board.text().matches("[attack] CLASS ").count();
    saw!(name, "{verdict}");
    saw!(
        name,
        "{classes} classes; the neighbour ticked {made} of {due} times, at most {worst:?} apart"
    );
    board.power_off();
}

#[test]
fn attacks_disturb_nobody() {
    let kinds = [
        ("attacks_gicv3", Machine::virt(2), 1_000_000),
        ("attacks_gicv2", Machine::virt(2).gic(2), 1_000_000),
        ("attacks_raspi4b", Machine::raspi4b(), 200_000),
        (
            "attacks_newer_features",
            Machine::virt(2).cpu("max"),
            200_000,
        ),
        (
            "attacks_1_core",
            Machine::virt(1).cpu("cortex-a76"),
            200_000,
        ),
    ];
    for (name, machine, whole) in some(&kinds, 2) {
        let words = format!("count={} seed={}", campaign(SAMPLE, *whole), seed());
        survives(
            name,
            *machine,
            Guest::bare_metal("attack", 3).with(&words),
            "attack",
        );
    }
}

#[test]
fn firmware_that_attacks_flash_fw_cfg_pci_and_the_agent_port_disturbs_nobody() {
    let kinds = [
        ("firmware_attacks_gicv3", Machine::virt(2), "acpi = true"),
        (
            "firmware_attacks_gicv2",
            Machine::virt(2).gic(2),
            "acpi = false",
        ),
    ];
    for (name, machine, acpi) in some(&kinds, 1) {
        let mut program =
            fs::read(paths::bare_metal("virtio_attack").with_extension("flat")).unwrap();
        // Firmware has no command line, so the program finds these in reserved words of its header.
        let parameters = [campaign(FIRMWARE_SAMPLE, 200_000), seed()].map(u64::to_le_bytes);
        program[32..48].copy_from_slice(parameters.as_flattened());
        let [firmware, disk] =
            ["fd", "img"].map(|it| paths::results().join(name).with_extension(it));
        fs::write(&firmware, program).unwrap();
        fs::write(&disk, vec![1; 1 << 20]).unwrap();
        let attacker = Guest::with_firmware("attack", &firmware)
            .key(acpi)
            .image(&disk)
            .nic();
        survives(name, *machine, attacker, "virtio_attack");
    }
}
