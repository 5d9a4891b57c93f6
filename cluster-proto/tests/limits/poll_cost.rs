//! Bounds the instructions that the leader of a full cluster spends on one input, which includes its poll.
//!
//! A leader that stalls lets leases lapse. Valgrind's callgrind counts the instructions, so the host's speed does not
//! matter. The test runs its own program under it.

use std::process::Command;
use std::{env, fs};

use super::*;

/// Set for the run under callgrind.
const IS_COUNTED: &str = "HEARTH_UNDER_CALLGRIND";
const MARKED_FUNCTION: &str = "test_kit::rack::marked_leader_input";
/// It takes 10.7 million on x86-64 in the tests' profile, which has debug assertions. The margin is for other hosts and
/// compilers. A poll that searched boards for all waiting guests would take seven times as many.
const MAX_INSTRUCTIONS: u64 = 15_000_000;

const SURVIVORS: usize = 12;
/// A board has memory for 15 such guests, so that the cluster is full.
const GUEST_MIB: u32 = 260;

/// The leader's hardest moments: a quarter of the boards fail, their guests find no room, and a drain is ordered.
fn overload_the_leader() {
    let mut rack = Rack::new(&[POOL; BOARDS]);
    for number in 0..GUESTS {
        // Guests of a higher priority preempt others.
        let priority = 100 + u8::from(number % 16 == 0);
        rack.submit(create(guest(number, GUEST_MIB, priority)))
            .unwrap();
    }
    let running = |state: &FullState| {
        let guests = state.guests();
        guests
            .filter(|it| it.2.phase == Phase::Running && !state.awaits_board(it.0))
            .count()
    };
    rack.run_until(|state| running(state) == GUESTS);

    rack.marks_leader_inputs = true;
    rack.run_for(HEARTBEAT);
    rack.machines.truncate(SURVIVORS);
    rack.run_until(|state| running(state) == GUESTS / BOARDS * SURVIVORS);
    rack.submit(Operation::Drain {
        board: BoardId(5),
        on: true,
        downtime: None,
    })
    .unwrap();
    rack.run_for(Span::millis(200));
}

#[test]
fn one_poll_of_a_leader_with_240_guests_takes_bounded_work() {
    if env::var_os(IS_COUNTED).is_some() {
        return overload_the_leader();
    }
    let profile = format!("{}/poll-cost.callgrind", env!("CARGO_TARGET_TMPDIR"));
    let thread = std::thread::current();
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--combine-dumps=yes"])
        .arg(format!("--callgrind-out-file={profile}"))
        .arg(format!("--toggle-collect={MARKED_FUNCTION}"))
        .arg(format!("--dump-after={MARKED_FUNCTION}"))
        .arg(env::current_exe().unwrap())
        .args([
            "--exact",
            thread.name().expect("a test's thread has its name"),
        ])
        .env(IS_COUNTED, "1")
        .output()
        .expect("valgrind does not start. Run `scripts/setup valgrind`");
    assert!(output.status.success(), "{output:?}");

    let dumps = fs::read_to_string(&profile).unwrap();
    let count = |line: &str| line.strip_prefix("summary: ")?.parse::<u64>().ok();
    let inputs: Vec<_> = dumps.lines().filter_map(count).collect();
    assert!(
        inputs.len() > 100,
        "only {} inputs were counted",
        inputs.len()
    );
    let most = inputs.iter().max().unwrap();
    println!(
        "the dearest of {} inputs took {most} instructions",
        inputs.len()
    );
    assert!(
        *most <= MAX_INSTRUCTIONS,
        "{profile} shows what they are for"
    );
    fs::remove_file(profile).unwrap();
}
