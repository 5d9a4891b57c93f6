//! PSCI and the interrupt controller, as guests find them from inside: with a core for each vCPU, and with fewer. And
//! what EL2 has in assembly, run as plain code.

use std::time::Duration;

use system::campaign::some;
use system::saw;
use system::{Board, Guest, Machine, Package};

/// A quiet machine needs six seconds.
const LIMIT: Duration = Duration::from_secs(120);

fn conforms(name: &str, machine: Machine, program: &str) {
    let guest = Guest::bare_metal(program, 4);
    let mut board = Board::boot(name, machine, &Package::of([guest]).mitigated());
    // The last line; each case has its own before.
    board.expect(&format!("[{program}] PASS {program}\r\n"), LIMIT);
    board.expect("has stopped: it turned itself off", LIMIT);
    let cases = board.text().matches("] PASS ").count() - 1;
    let skipped = board.text().matches("] SKIP ").count();
    saw!(name, "{cases} cases passed, {skipped} skipped");
    assert!(cases > 10, "{cases} cases only");
    board.power_off();
}

/// Cores of a board for four vCPUs.
const CORES: [u8; 3] = [4, 2, 1];
/// So many of them are a sample.
const SAMPLE: usize = 1;

fn conforms_on(gic: u8, program: &str) {
    for &cores in some(&CORES, SAMPLE) {
        let name = format!("{program}_on_gicv{gic}_{cores}_cores");
        conforms(&name, Machine::virt(cores).gic(gic), program);
    }
}

#[test]
fn psci_on_gicv3() {
    conforms_on(3, "psci");
}

#[test]
fn psci_on_gicv2() {
    conforms_on(2, "psci");
}

#[test]
fn psci_on_raspi4b() {
    conforms("psci_on_raspi4b", Machine::raspi4b(), "psci");
}

#[test]
fn gic_on_gicv3() {
    conforms_on(3, "gic");
}

#[test]
fn gic_on_gicv2() {
    conforms_on(2, "gic");
}

#[test]
fn gic_on_raspi4b() {
    conforms("gic_on_raspi4b", Machine::raspi4b(), "gic");
}

#[test]
fn copies_are_whole_and_touch_nothing_beside_them() {
    let name = "copies_are_whole_and_touch_nothing_beside_them";
    let rings = Guest::bare_metal("rings", 1);
    let mut board = Board::boot(name, Machine::virt(1), &Package::of([rings]));
    board.expect("PASS rings\r\n", LIMIT);
    board.power_off();
}

#[test]
fn passes_over_pages_match_their_definitions_and_keep_the_registers() {
    let name = "passes_over_pages_match_their_definitions_and_keep_the_registers";
    let vectors = Guest::bare_metal("vectors", 1);
    let mut board = Board::boot(name, Machine::virt(1), &Package::of([vectors]));
    board.expect("PASS vectors\r\n", LIMIT);
    board.power_off();
}

#[test]
fn the_cipher_matches_the_rfc_and_the_library() {
    let name = "the_cipher_matches_the_rfc_and_the_library";
    let cipher = Guest::bare_metal("cipher", 1);
    let mut board = Board::boot(name, Machine::virt(1), &Package::of([cipher]));
    board.expect("PASS cipher\r\n", LIMIT);
    board.power_off();
}
