//! A board with a damaged boot package names the damage, and runs the guests that are intact.

use cluster_proto::manifest::{Guest, MemoryMib};

use super::cluster::Cluster;
use super::hardware::TestBoard;
use crate::testing::package::{SILENT_KERNEL, archive, guest};
use crate::testing::program::SILENT;

/// The length of a cpio header, which the entry's name follows.
const HEADER_BYTES: usize = 110;
/// The start of the name of the package's last image, the kernel of `db`.
const DB_KERNEL: &str = "images/7373";
const UNUSABLE: &str = "warning: the boot package is not usable: ";

fn package() -> Vec<u8> {
    archive(
        0,
        1,
        &[
            guest("web"),
            Guest {
                kernel: SILENT_KERNEL,
                ..guest("db")
            },
        ],
    )
}

fn offset_of(bytes: impl AsRef<[u8]>) -> usize {
    package()
        .windows(bytes.as_ref().len())
        .position(|window| window == bytes.as_ref())
        .unwrap()
}

fn boot(package: Vec<u8>) -> TestBoard {
    let mut lab = Cluster::boot(vec![package], || None);
    lab.run_ms(20);
    lab.boards.remove(0)
}

fn cut_at(length: usize) -> TestBoard {
    boot(package()[..length].to_vec())
}

fn flipped_at(offset: usize) -> TestBoard {
    let mut package = package();
    package[offset] ^= 0x40;
    boot(package)
}

/// Checks which guests run, and that one line of the log has all the `fragments`.
#[track_caller]
fn expect(board: TestBoard, running: &[&str], fragments: &[&str]) {
    assert_eq!(
        Vec::from_iter(["web", "db"].into_iter().filter(|name| board.runs(name))),
        running
    );
    assert!(
        board
            .machine
            .log
            .borrow()
            .lines()
            .any(|line| fragments.iter().all(|fragment| line.contains(fragment)))
    );
}

#[test]
fn a_damaged_or_missing_image_costs_only_its_guest() {
    for board in [
        flipped_at(offset_of(SILENT)),
        cut_at(offset_of(SILENT) + 3),
        cut_at(offset_of(DB_KERNEL) - HEADER_BYTES / 2),
    ] {
        expect(board, &["web"], &["warning: ", "guest db", DB_KERNEL]);
    }
}

#[test]
fn a_damaged_header_or_a_missing_trailer_costs_no_guest() {
    for board in [
        flipped_at(offset_of(DB_KERNEL) - HEADER_BYTES),
        cut_at(offset_of("TRAILER!!!") - HEADER_BYTES),
    ] {
        expect(
            board,
            &["web", "db"],
            &["warning: the boot package is damaged: "],
        );
    }
}

#[test]
fn a_damaged_or_truncated_manifest_is_named() {
    let inside = offset_of("manifest") + 40;
    for board in [flipped_at(inside), cut_at(inside)] {
        expect(board, &[], &[UNUSABLE, "manifest"]);
    }
}

#[test]
fn a_truncated_first_header_is_refused() {
    expect(cut_at(HEADER_BYTES / 2), &[], &[UNUSABLE]);
}

#[test]
fn a_guest_that_does_not_fit_costs_no_other() {
    let huge = Guest {
        memory: MemoryMib::new(4096).unwrap(),
        ..guest("web")
    };
    expect(
        boot(archive(0, 1, &[huge, guest("db")])),
        &["db"],
        &["guest web does not fit: it wants 4096 MiB"],
    );
}
