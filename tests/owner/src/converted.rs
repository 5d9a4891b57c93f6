//! Begins a history with the cluster that release 0.3.0 has left in `tests/releases`.
//!
//! Its three boards convert their disks when they boot. The owner then gives two of its guests the rig's kernel, and
//! deletes the others. Their volumes stay, as does one that 0.3.0 had kept.

use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;

use test_boards::{FakeDisk, sparse_parts};

use crate::facts::Facts;
use crate::folder::{self, REPLACE_AFTER_S};
use crate::oracle::SECTOR_BYTES;
use crate::owner::{Outcome, Owner, START_TIMEOUT};
use crate::rack::{self, BOARD_NAMES};

const RELEASE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../releases/384702d");
const BOARDS: usize = 3;
/// How long the boards take to convert their disks, and to start their guests.
const RETURN: Duration = Duration::from_secs(30);

/// Fills the working directory with the release's folder, and returns the boards' cards. The configuration keeps the
/// `[backup]` table that it has.
pub fn unpack() -> Vec<FakeDisk> {
    let mut tar = Command::new("tar");
    tar.args(["-xf", &format!("{RELEASE}/site.tar.xz")]).args([
        "--exclude=backups",
        "--exclude=backup.key",
        "--exclude=*.ssd.img",
    ]);
    assert!(tar.status().expect("tar is installed").success());
    let released =
        fs::read_to_string(format!("{RELEASE}/cluster.toml")).expect("it is in the repository");
    folder::take_over(&released);
    Vec::from_iter(
        BOARD_NAMES[..BOARDS]
            .iter()
            .map(|it| card(&format!("{it}.img"))),
    )
}

fn card(image: &str) -> FakeDisk {
    let (file, card) = (
        File::open(image).expect("it was unpacked"),
        FakeDisk::default(),
    );
    let bytes = file.metadata().expect("it is open").len();
    card.state().sectors = Some(bytes / SECTOR_BYTES as u64);
    for (first, bytes) in sparse_parts(&file) {
        card.write(first, &bytes);
    }
    card.resumable()
}

/// The tables of the two guests that stay.
fn guest_tables() -> String {
    let machine = "kernel = \"disks\"\nmemory = 16\n[[guest.nic]]";
    format!(
        "\n[[guest]]\nname = \"count\"\n{machine}\n\
         [[guest.disk]]\nvolume = \"data\"\ncopies = 2\nreplace_after = {REPLACE_AFTER_S}\n\
         [[guest.disk]]\nname = \"extra\"\nvolume = \"count-extra\"\nthin = true\ncopies = 2\n\
         \n[[guest]]\nname = \"local\"\nboard = \"gamma\"\n{machine}\n\
         [[guest.disk]]\nvolume = \"logs\"\ncopies = 1\n"
    )
}

/// Turns the converted cluster into one that the steps can work with.
pub fn move_in(owner: &mut Owner) -> Outcome {
    rack::sleep(RETURN);
    owner.is_settled = true;
    owner.request("guest delete twin", true)?;
    let edit = || {
        folder::remove_all(&["guest", "group", "service"]);
        folder::append(&guest_tables());
    };
    owner.edit_and_apply(
        "only count and local, with the rig's kernel",
        edit,
        true,
        true,
    )?;
    // The steps add another template of that name.
    owner.request("image delete base", true)?;
    for guest in Facts::read().guests {
        owner.request(&format!("guest start {} {START_TIMEOUT}", guest.name), true)?;
    }
    for guest in Facts::read().guests {
        owner.oracle.inherit(&guest)?;
    }
    Ok(())
}
