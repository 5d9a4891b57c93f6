//! What a page costs that migrates from one board to another.
//!
//! Three boards of one core count their instructions in a lab, and the idle guest `dirty` migrates from the first to
//! the second. A figure is all that EL2 does on both meanwhile, less what idle boards do in the same time, divided by
//! the pages that hold data.

use std::time::Duration;

use system::cluster::next;
use system::moves::moves_on;
use system::{Cluster, Guest, Package};

use crate::measure::{Value, number};
use crate::migrate::{DATA_MIB, LIMIT, MEMORY_MIB};
use crate::services::reading::Reading;

const GUEST: &str = "dirty";
const PAGES_PER_MIB: u32 = 256;
/// For how long the boards are watched while they are idle.
const IDLE: Duration = Duration::from_secs(3);
/// A busy board that counts instructions is slower than an idle one, whose time is the host's.
const FAILOVER_TIMEOUT_MS: u16 = 5_000;
const LAB: [&str; 4] = [
    "--smp=1",
    "--memory=768",
    "--qemu-arg=-icount",
    "--qemu-arg=shift=0",
];
const RETIRED: &str = "core 0 has retired ";

/// Counts a page in the clear, and an encrypted one.
///
/// # Panics
/// If a board does not do what it should.
pub fn all() -> Vec<Value> {
    let clear = page("bench-page-clear", |it| it);
    let sealed = page("bench-page-sealed", Package::encrypted);
    vec![
        ("page_clear_instructions", clear),
        ("page_sealed_instructions", sealed),
    ]
}

/// The instructions of both boards for a page, in a cluster with these `settings`.
fn page(name: &str, settings: fn(Package) -> Package) -> f64 {
    let words = format!("mib={DATA_MIB} busy_kib=0 every_ms=1000");
    let guest = Guest::bare_metal(GUEST, 1).memory(MEMORY_MIB).with(&words);
    let package = settings(Package::of([guest]).patient(FAILOVER_TIMEOUT_MS));
    let cluster = &Cluster::up(name, package, GUEST, &LAB);
    let source = cluster.owner(GUEST);
    cluster.wait_for_line(source, "DIRTY pages=");
    let ends = [source, next(source)];
    let read = || ends.map(|board| read(cluster, board));
    let start = read();
    cluster.sleep(IDLE);
    let before = read();
    moves_on(cluster, GUEST, source, |_| {});
    let after = read();
    let [sender, receiver] = [0, 1].map(|end| {
        let idle_rate = before[end].minus(start[end]).rate();
        after[end].minus(before[end]).beyond(idle_rate) / f64::from(DATA_MIB * PAGES_PER_MIB)
    });
    eprintln!("{name}: a page takes {sender:.0} instructions to send, {receiver:.0} to receive");
    sender + receiver
}

/// All of EL2's instructions on a board so far, including the cluster agent's.
fn read(cluster: &Cluster, board: &str) -> Reading {
    let known = cluster.log(board).trim_end().len();
    cluster.good(&["lab", "type", board, "\\x1ds"]);
    let mut line = None;
    cluster.until(LIMIT, || {
        let log = cluster.log(board).split_off(known);
        let found = log
            .lines()
            .find(|it| it.contains(RETIRED) && it.contains(" us"));
        line = found.map(str::to_owned);
        line.is_some()
    });
    let line = line.unwrap_or_else(|| panic!("{board} does not print its status"));
    Reading {
        instructions: number(&line, RETIRED),
        microseconds: number(&line, " instructions at EL2 by "),
    }
}
