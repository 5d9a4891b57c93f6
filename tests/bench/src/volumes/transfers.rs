//! How much of a gigabit line an import or export can fill, if a board retires an instruction a nanosecond.
//!
//! The board and the line work in parallel, so the slower one counts. Waiting for acks and for the disk is not seen
//! here; the client's test `transfers_fill_a_gigabit_line` models that.

use std::fs::{self, File};
use std::io::{self, Read as _};

use system::cluster::BOARDS;

use super::boards::Boards;
use crate::measure::{Value, number};
use crate::services::reading::Reading;

const IMAGE_BYTES: u32 = 32 << 20;
const NS_PER_BYTE: f64 = 8.0;
/// A frame's preamble and check sequence, and the gap after it.
const FRAME_OVERHEAD_BYTES: f64 = 24.0;

pub fn all(boards: &Boards) -> [Value; 2] {
    let [image, copy] = ["random.img", "copy.img"].map(|it| boards.cluster.folder().join(it));
    let mut random = File::open("/dev/urandom")
        .expect("random bytes")
        .take(IMAGE_BYTES.into());
    io::copy(&mut random, &mut File::create(&image).expect("a file")).expect("space for an image");
    let values = [
        (
            "import_ratio",
            ratio(
                boards,
                "uplink",
                &[
                    "volume",
                    "create",
                    "random",
                    "--from=random.img",
                    "--board=alpha",
                ],
            ),
        ),
        (
            "export_ratio",
            ratio(
                boards,
                "board",
                &[
                    "volume",
                    "export",
                    "random",
                    "copy.img",
                    "--force",
                    "--board=alpha",
                ],
            ),
        ),
    ];
    assert!(
        fs::read(image).ok() == fs::read(copy).ok(),
        "the export equals the import"
    );
    values
}

/// Runs `command`, whose data enters the board's switch by `port`.
fn ratio(boards: &Boards, port: &str, command: &[&str]) -> f64 {
    let busy_ns = || {
        boards.checkpoint();
        let status = boards.status(BOARDS[0]);
        let (_, counts) = status
            .split_once(&format!("port {port}"))
            .expect("the port's counters");
        let bytes = number(counts, "frames of ") + FRAME_OVERHEAD_BYTES * number(counts, "sent ");
        [NS_PER_BYTE * bytes, Reading::of_el2(&status).instructions]
    };
    let before = busy_ns();
    boards.cluster.good(command);
    let after = busy_ns();
    let [line, board] = [0, 1].map(|it| (after[it] - before[it]) / f64::from(IMAGE_BYTES));
    eprintln!(
        "{}: a byte takes {line:.2} ns of the line and {board:.2} instructions",
        command[..2].join(" ")
    );
    NS_PER_BYTE / line.max(board)
}
