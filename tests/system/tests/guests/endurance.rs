//! What must hold for long: restarts, storms of calls, timers under load.

use std::time::Duration;

use system::campaign::some;
use system::{Board, Guest, Machine, Package, campaign, saw, seed};

const LIMIT: Duration = Duration::from_secs(240);

#[test]
fn restarts_lose_no_page() {
    const NAME: &str = "restarts_lose_no_page";
    let restarts = campaign(5, 50);
    let guest = Guest::bare_metal("reboot", 4);
    let mut board = Board::boot(NAME, Machine::virt(2), &Package::of([guest]));
    board.expect("[reboot] BOOT", LIMIT);
    let before = board.status();
    while board.status().guest("reboot").starts < before.guest("reboot").starts + restarts {
        board.expect("[reboot] BOOT", LIMIT);
    }
    // Right after a start nothing is under way: the heap holds what lasts.
    board.expect("[reboot] BOOT", LIMIT);
    let after = board.status();
    saw!(
        NAME,
        "{} and {} frames free",
        before.free_frames,
        after.free_frames
    );
    assert_eq!(before.free_frames, after.free_frames);
    board.power_off();
}

/// Cross-calls between eight vCPUs, for so many seconds of the board's time in a whole campaign.
fn storm(name: &str, machine: Machine, whole: u64) {
    let seconds = campaign(3, whole);
    let words = format!("secs={seconds} seed={}", seed());
    let guest = Guest::bare_metal("storm", 8).with(&words);
    let limit = LIMIT + Duration::from_secs(10 * seconds);
    let mut board = Board::boot(name, machine, &Package::of([guest])).allow(limit);
    let verdict = board.expect("[storm] PASS storm", limit);
    saw!(name, "{verdict}");
    board.power_off();
}

#[test]
fn a_storm_has_no_stall() {
    let kinds = [
        ("storm_gicv3", Machine::virt(2), 60),
        ("storm_gicv2", Machine::virt(2).gic(2), 10),
        ("storm_raspi4b", Machine::raspi4b(), 5),
    ];
    for (name, machine, whole) in some(&kinds, 1) {
        storm(name, *machine, *whole);
    }
}

#[test]
fn a_storm_of_debian_s_own_calls_has_no_stall() {
    const NAME: &str = "a_storm_of_debian_s_own_calls_has_no_stall";
    let guest = Guest::debian("web", 8, "crosscall").with("hearth.seconds=5");
    let mut board = Board::boot(NAME, Machine::virt(2), &Package::of([guest]));
    board.expect("init reached, 8 CPUs online", LIMIT);
    board.expect("hearth-guest: crosscall ended", LIMIT);
    board.expect("hearth: guest web has stopped: it turned itself off", LIMIT);
    board.power_off();
}

/// Timers of parked vCPUs beside a guest that keeps every core busy. The machine is counted, so the lateness is the
/// board's alone.
fn timers(name: &str, machine: Machine) {
    /// The lead of one vCPU over another is 2.5 ms: so late may be who has run as much as the others. Twice that, for
    /// two timers at once.
    const LATE_US: u64 = 10_000;
    let (rounds, seed) = (campaign(20, 100), seed());
    let words = format!("rounds={rounds} max_us={LATE_US} seed={seed}");
    let timers = Guest::bare_metal("timers", 4).with(&words);
    let busy = Guest::bare_metal("spin", 4);
    let mut board = Board::boot(name, machine.counted(), &Package::of([timers, busy]));
    let verdict = board.expect("[timers] PASS timers", LIMIT);
    for line in board.text().lines().filter(|line| line.contains("TIMERS")) {
        saw!(name, "{}", line.trim());
    }
    saw!(name, "{verdict}");
    board.power_off();
}

#[test]
fn parked_timers_fire_while_every_core_is_busy() {
    let kinds = [
        ("timers_gicv3", Machine::virt(2)),
        ("timers_gicv2", Machine::virt(2).gic(2)),
    ];
    for (name, machine) in some(&kinds, 1) {
        timers(name, *machine);
    }
}

/// A lock that goes round among vCPUs of one core: each handover is a turn, and who waits for it spins. The machine is
/// counted, so the time is the board's alone.
#[test]
fn a_lock_costs_vcpus_of_one_core_no_whole_turns() {
    const NAME: &str = "a_lock_costs_vcpus_of_one_core_no_whole_turns";
    /// A whole turn is at least 2,500.
    const MOST_US: u64 = 250;
    let locks = Guest::bare_metal("locks", 3);
    let mut board = Board::boot(NAME, Machine::virt(1).counted(), &Package::of([locks]));
    let line = board.expect("LOCKS ", LIMIT);
    board.expect("PASS locks", LIMIT);
    let mut numbers = line
        .split_whitespace()
        .rev()
        .map_while(|word| word.parse::<u64>().ok());
    let (took, handovers) = (numbers.next(), numbers.next());
    let each = took.expect("a time") / handovers.expect("a count");
    saw!(NAME, "{each} us for each time that the lock changes hands");
    assert!(each <= MOST_US, "{line}");
    board.power_off();
}
