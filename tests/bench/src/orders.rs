//! A Debian on the first board of a lab that takes the orders of `scripts/lib/root-init`, with or without Hearth.

use std::path::Path;
use std::time::Duration;

use system::cluster::BOARDS;
use system::{Cluster, json, paths};

/// Whatever is waited for comes within this of the lab's time. Boards that count are slow.
pub const LIMIT: Duration = Duration::from_secs(900);

/// Has Debian carry out an order; returns what the board has said meanwhile.
///
/// # Panics
/// If that does not end.
pub fn give(cluster: &Cluster, order: &str) -> String {
    type_line(cluster, order, &format!("{order} ended"))
}

/// Runs a command in Debian's shell, which the order `shell` starts.
///
/// # Panics
/// If it fails.
pub fn run_in_shell(cluster: &Cluster, command: &str) {
    // The quotes keep the line's echo from matching.
    let said = type_line(
        cluster,
        &format!("{command}; echo status $? ''ended"),
        " ended",
    );
    assert!(
        said.contains("status 0 ended"),
        "{command} has failed\n{said}"
    );
}

/// Types a line, and returns what the board says until `end`.
fn type_line(cluster: &Cluster, line: &str, end: &str) -> String {
    let board = BOARDS[0];
    let lab = |words: &[&str]| cluster.good(&[&["lab"], words].concat());
    let known = cluster.log(board).trim_end().len();
    let boards = lab(&["list", "--json"]);
    let after = format!(
        "--after={}",
        json::field::<u64>(boards, "/labs/0/boards/0/said")
    );
    lab(&["type", board, &format!("{line}\\n")]);
    let end = format!("--for={end}");
    let limit = format!("--timeout={}s", LIMIT.as_secs());
    lab(&["wait", board, &end, &after, &limit]);
    cluster.log(board).split_off(known)
}

/// Checks what Debian has said to an order for so many operations.
///
/// # Panics
/// If not all of them are done.
pub fn assert_done(order: &str, operations: u32, said: &str) {
    let done = format!("has done {operations}");
    let is_done = said.lines().any(|line| line.trim_end().ends_with(&done));
    assert!(is_done, "{order} has failed\n{said}");
}

/// The lines of a lab's file by which a board boots Debian's kernel itself, with this initramfs of `.guests`.
pub fn plain_board(initramfs: &str, words: &str) -> String {
    let [kernel, initrd] = ["Image", initramfs].map(paths::material);
    let append = format!("console=ttyAMA0 quiet {words}");
    format!("kernel = {kernel:?}\ninitrd = {initrd:?}\nappend = {append:?}\n")
}

/// QEMU's arguments for a disk whose file stays as it is. Linux finds it first if QEMU is given it last.
pub fn first_disk(file: &Path) -> [String; 4] {
    let file = file.display();
    let drive = format!("if=none,id=root,format=raw,snapshot=on,file={file}");
    ["-drive", &drive, "-device", "virtio-blk-device,drive=root"].map(String::from)
}
