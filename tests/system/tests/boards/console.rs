//! A slow line: guests wait for it, and nothing of what they say is lost.
//!
//! The boards' lines are as fast as 115,200 baud (`hearth.line`, docs/internals/testing.md), by the board's time.

use std::time::Duration;

use system::campaign::campaign;
use system::saw;
use system::{Board, Guest, Machine, Package};

const BAUD: u32 = 115_200;
/// A guest's boot, on a slow line.
const BOOT: Duration = Duration::from_secs(180);
/// Lines of 64 bytes: a half of them more than the board keeps; eight times what it keeps.
const LINES: [u32; 2] = [768, 4096];
const TEXT: &str = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMN";

fn lines() -> u32 {
    campaign(LINES[0], LINES[1])
}

/// Boots a board with a slow line.
fn boot(name: &str, package: &Package) -> Board {
    let more = ["-append".into(), format!("hearth.line={BAUD}")];
    let package = package.pack(name);
    let life = BOOT + time_for(4 * lines());
    Board::boot_with(name, Machine::virt(2), Some(&package), &more).allow(life)
}

/// Longer than so many lines ever take: guests stop for each other, and one that a busy machine emulates slowly does
/// not keep up with the line.
fn time_for(lines: u32) -> Duration {
    Duration::from_secs(u64::from(lines) * 640 / u64::from(BAUD) * 20) + BOOT
}

/// Each line that begins with `before` is there once, whole, and in its place.
#[track_caller]
fn check(board: &Board, before: &str) {
    let text = board.text();
    let begin = format!("{before}SAY ");
    let mut said = text.split('\n').filter(|line| line.starts_with(&begin));
    for number in 1..=lines() {
        let line = said.next().map(|line| line.trim_end_matches('\r'));
        let wanted = format!("{begin}{number:07} {TEXT}");
        if line != Some(&wanted) {
            board.fail(&format!("{line:?} came instead of {wanted:?}"));
        }
    }
    assert_eq!(said.next(), None);
}

fn bare_metal(late: u32) -> Guest {
    Guest::bare_metal("say", 1).with(&format!("lines={} late={late}", lines()))
}

fn debian() -> Guest {
    Guest::debian("debian", 1, "say").with(&format!("hearth.lines={}", lines()))
}

/// The last line. That of a guest that turns itself off comes behind the board's word that it has.
fn last(before: &str) -> String {
    format!("{before}SAY {:07} {TEXT}", lines())
}

/// On its virtio console.
fn virtio() -> Guest {
    let guest = Guest::debian_on("root.ext4", "virtio", "say").virtio_console();
    guest.with(&format!("hearth.lines={}", lines()))
}

#[test]
fn a_guest_with_the_focus_waits_for_a_slow_line() {
    let guests = [
        ("slow_bare", bare_metal(3_000)),
        ("slow_debian", debian()),
        ("slow_virtio", virtio()),
    ];
    for (name, guest) in guests {
        let mut board = boot(name, &Package::of([guest]).focused());
        board.expect("SAY 0000001 ", BOOT);
        let begun = board.time();
        board.expect(&last(""), time_for(lines()));
        let took = board.time() - begun;
        check(&board, "");
        saw!(name, "{} lines in {took:?}", lines());
        board.power_off();
    }
}

#[test]
fn guests_that_share_a_slow_line_wait_for_each_other() {
    let name = "slow_all";
    let mut board = boot(name, &Package::of([bare_metal(0), debian()]));
    let names = ["[say] ", "[debian] "];
    let ends = names.map(last);
    board.expect_all(&ends.each_ref().map(String::as_str), time_for(3 * lines()));
    names.iter().for_each(|before| check(&board, before));
    board.power_off();
}
