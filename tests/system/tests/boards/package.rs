//! Boards with bad boot packages name the problem and run the intact guests. More kinds of damage are tested on the
//! host, in `kernel/src/board/tests/packages.rs`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use system::{Board, Guest, Machine, Package, paths};

const LIMIT: Duration = Duration::from_secs(120);

/// Two guests of their own images each: `count` counts to 3, `spin` spins for a second; in the package in this order.
fn two_guests() -> Package {
    Package::of([
        Guest::bare_metal("count", 1).with("ticks=3"),
        Guest::bare_metal("spin", 1).with("secs=1"),
    ])
}

fn changed(name: &str, change: impl FnOnce(&mut Vec<u8>)) -> PathBuf {
    let path = two_guests().pack(name);
    let mut bytes = fs::read(&path).expect("the package");
    change(&mut bytes);
    fs::write(&path, bytes).expect("the changed package");
    path
}

fn boot(name: &str, package: Option<&Path>) -> Board {
    Board::boot_with(name, Machine::virt(2), package, &[]).tolerate("hearth: warning:")
}

/// Where an entry's bytes begin: behind its header and name, to the next multiple of 4.
fn contents(package: &[u8], name: &str) -> usize {
    let name = format!("{name}\0");
    let at = package
        .windows(name.len())
        .position(|window| window == name.as_bytes())
        .expect("the entry");
    (at + name.len()).next_multiple_of(4)
}

/// The name of the n-th image's entry.
fn image(package: &[u8], n: usize) -> String {
    let text = String::from_utf8_lossy(package);
    let (_, rest) = text
        .match_indices("images/")
        .nth(n)
        .map(|(at, _)| text.split_at(at))
        .expect("an image's entry");
    rest[.."images/".len() + 64].to_owned()
}

#[test]
fn without_a_package_a_board_says_so_and_answers() {
    let mut board = boot("without_a_package_a_board_says_so_and_answers", None);
    board.expect(
        "hearth: warning: there is no boot package: give one as the initrd",
        LIMIT,
    );
    assert_eq!(board.status().guests, []);
    board.power_off();
}

#[test]
fn a_flipped_bit_stops_its_guest_alone() {
    const NAME: &str = "a_flipped_bit_stops_its_guest_alone";
    let mut damaged = String::new();
    let package = changed(NAME, |bytes| {
        damaged = image(bytes, 1);
        let at = contents(bytes, &damaged);
        bytes[at + 20_000] ^= 4;
    });
    let mut board = boot(NAME, Some(&package));
    let line = format!(
        "hearth: warning: guest spin does not start: entry {damaged} of the boot package: "
    );
    board.expect_all(&[&line, "[count] PASS count"], LIMIT);
    assert!(!board.text().contains("[spin]"), "a damaged guest runs");
    board.power_off();
}

#[test]
fn a_package_of_noise_is_refused() {
    const NAME: &str = "a_package_of_noise_is_refused";
    let path = paths::results().join(NAME).with_extension("cpio");
    let noise: Vec<u8> = (0u32..100_000)
        .map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8)
        .collect();
    fs::write(&path, noise).expect("the noise");
    let mut board = boot(NAME, Some(&path));
    board.expect("hearth: warning: the boot package is not usable: ", LIMIT);
    assert_eq!(board.status().guests, []);
    board.power_off();
}
