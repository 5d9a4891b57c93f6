//! What a board says of its core's workarounds, and what a guest is told. `debian` has the guest's view of the default.

use std::time::Duration;

use system::{Board, Guest, Machine, Package};

const LIMIT: Duration = Duration::from_secs(240);

#[test]
fn a_board_without_mitigations_says_so_and_so_does_its_guest() {
    let package = Package::of([Guest::debian("web", 1, "cpus").quick()]).unmitigated();
    let mut board = Board::boot("spectre_off", Machine::virt(1), &package);
    // This core has no EL3, so the write is tried.
    board.expect("859971 is not applied, since this core ignores", LIMIT);
    board.expect(
        "Spectre: v2 vulnerable, BHB vulnerable, v4 vulnerable (spectre_mitigations = false)",
        LIMIT,
    );
    board.expect("hearth-guest: spectre_v2: Vulnerable", LIMIT);
    board.power_off();
}

#[test]
fn a_pi_without_the_stock_stub_boots_and_says_what_is_missing() {
    let package = Package::of([Guest::bare_metal("count", 1)]).mitigated();
    let mut board = Board::boot("spectre_pi", Machine::raspi4b(), &package);
    board.expect("859971 is not applied, since the firmware may trap", LIMIT);
    board.expect("Spectre: v2 mitigated, BHB mitigated, v4 vulnerable", LIMIT);
    board.expect("hearth: first guest entered", LIMIT);
}
