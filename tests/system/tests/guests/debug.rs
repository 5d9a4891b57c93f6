//! Debuggers in guests: the processor's debug registers as the architecture has them, and what `gdb` makes of them.

use std::fs;
use std::process::Command;
use std::time::Duration;

use system::board::ESCAPE;
use system::campaign::some;
use system::{Board, Guest, Machine, Package, paths, seconds};

/// A quiet machine needs some ten seconds for two Debian guests with debuggers that have begun.
const BOOT: Duration = Duration::from_secs(240);
const ANSWER: Duration = Duration::from_secs(120);
/// Rounds of every debug exception. Guests that share a core take turns meanwhile.
const ROUNDS: &str = "rounds=400";

/// Boards whose only core is shared by whoever debugs.
const KINDS: [(u8, &str); 3] = [(3, "cortex-a72"), (2, "cortex-a72"), (3, "max")];

#[test]
fn debug_exceptions_are_the_architectures() {
    for &(gic, cpu) in some(&KINDS, 1) {
        let name = format!("debug_exceptions_on_gicv{gic}_{cpu}");
        let guests = ["one", "two"].map(|name| {
            let guest = Guest::bare_metal("debug", 1).named(name);
            guest.memory(32).with(ROUNDS)
        });
        let machine = Machine::virt(1).gic(gic).cpu(cpu);
        let mut board = Board::boot(&name, machine, &Package::of(guests));
        board.expect_all(&["[one] PASS debug\r\n", "[two] PASS debug\r\n"], ANSWER);
        assert!(!board.text().contains("] FAIL "));
        board.power_off();
    }
}

/// What `gdb` says of the program `tests/guests-material/debuggee.rs`, as `scripts/lib/root-init` has it debugged.
const SAID: [&str; 5] = [
    "Breakpoint 1, debuggee::add (step=1)",
    "$1 = 1",
    "Breakpoint 2, debuggee::add (step=5)",
    "New value = 15",
    "New value = 55",
];

/// Then the debugger goes on for ever: a watchpoint, a new breakpoint, two steps, a value. So it does where the guest
/// goes on after a move. The other guest's files are packed.
#[test]
fn gdb_debugs_two_guests_one_of_which_moves() {
    for &(gic, cpu) in some(&KINDS, 1) {
        let name = format!("gdb_on_gicv{gic}_{cpu}");
        let guests = [
            Guest::debian_on("gdb.ext4", "one", "date,gdb"),
            from_packed_files(&name, "two"),
        ];
        let machine = Machine::virt(1).gic(gic).cpu(cpu).memory(2048);
        let began = seconds();
        let mut board = Board::boot(&name, machine, &Package::of(guests));
        let date = board.expect("[one] hearth-guest: it is ", BOOT);
        let date = date
            .rsplit(' ')
            .next()
            .and_then(|it| it.trim().parse().ok());
        assert!(
            date.is_some_and(|date| (began..=seconds()).contains(&date)),
            "{date:?}"
        );
        board.expect_all(
            &["[one] gdb: New value = 55", "[two] gdb: New value = 55"],
            BOOT,
        );
        for guest in ["one", "two"] {
            for said in SAID {
                let is_said =
                    |line: &str| line.contains(&format!("[{guest}] gdb: ")) && line.contains(said);
                assert!(
                    board.text().lines().any(is_said),
                    "{guest} did not say {said}"
                );
            }
        }
        board.send(&[ESCAPE, b'm']);
        board.expect("has moved: ", ANSWER);
        let moved = board.text().len();
        for _ in 0..3 {
            board.expect("[one] gdb: New value = ", ANSWER);
            board.expect("[two] gdb: New value = ", ANSWER);
        }
        for guest in ["one", "two"] {
            let before = format!("[{guest}] gdb: ");
            let lines = board.text()[moved..].lines();
            let said = lines.filter_map(|line| line.strip_prefix(&before));
            // What stands before the first value may have begun before the move.
            let said: Vec<_> = said.skip_while(|it| !it.starts_with("New")).collect();
            let stops = said.iter().any(|it| it.contains("add (step=10)"));
            let counts = said
                .iter()
                .any(|it| it.starts_with('$') && it.trim_end().ends_with(" = 10"));
            assert!(stops && counts, "{said:?}");
            let totals = totals(&board, guest);
            assert!(
                totals.windows(2).all(|pair| pair[1] == pair[0] + 10),
                "{totals:?}"
            );
        }
        board.power_off();
    }
}

/// What `total` became each time that a guest's debugger saw it change, from 45 on.
fn totals(board: &Board, guest: &str) -> Vec<u64> {
    let before = format!("[{guest}] gdb: New value = ");
    let lines = board.text().lines();
    let values = lines.filter_map(|line| line.split_once(&before)?.1.trim().parse().ok());
    values.skip_while(|value| *value < 45).collect()
}

/// A qcow2 file (version 2) with that disk.
fn qcow2(disk: &[u8]) -> Vec<u8> {
    const CLUSTER: usize = 64 << 10;
    let clusters = disk.chunks(CLUSTER);
    // A table of the second level is a cluster of 8-byte entries.
    let tables = clusters.len().div_ceil(CLUSTER / 8);
    let first = 2 + tables;
    let mut file = vec![0; first * CLUSTER];
    let mut put = |at: usize, value: u64| file[at..at + 8].copy_from_slice(&value.to_be_bytes());
    put(0, 0x5146_49fb_0000_0002);
    // The size of clusters, as a power of two, and the disk's.
    put(20, 16 << 32);
    put(24, disk.len() as u64);
    put(32, tables as u64);
    put(40, CLUSTER as u64);
    for table in 0..tables {
        put(
            CLUSTER + table * 8,
            ((2 + table) * CLUSTER) as u64 | 1 << 63,
        );
    }
    for number in 0..clusters.len() {
        let at = ((first + number) * CLUSTER) as u64;
        put(2 * CLUSTER + number * 8, at | 1 << 63);
    }
    file.extend_from_slice(disk);
    file.resize(file.len().next_multiple_of(CLUSTER), 0);
    file
}

/// Debian with that name and its debugger, from files as distributions offer them: a compressed kernel, and a qcow2
/// disk.
fn from_packed_files(test: &str, name: &str) -> Guest {
    let stem = paths::results().join(test);
    let (kernel, disk) = (stem.with_extension("gz"), stem.with_extension("qcow2"));
    let image = fs::File::open(paths::material("Image")).expect("Debian's kernel");
    let packed = fs::File::create(&kernel).expect("a file");
    let mut gzip = Command::new("gzip");
    let status = gzip.arg("-1").stdin(image).stdout(packed).status();
    assert!(status.expect("gzip").success());
    let raw = fs::read(paths::material("gdb.ext4")).expect("a disk");
    fs::write(&disk, qcow2(&raw)).expect("a file");
    Guest::debian_from(&disk, name, "date,gdb").kernel(kernel)
}
