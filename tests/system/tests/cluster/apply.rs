//! A cluster whose description changes under its guests.

use std::fs::{self, File};
use std::io::{BufWriter, Write as _};
use std::path::Path;
use std::time::{Duration, Instant};

use system::cluster::BOARDS;
use system::{Cluster, Guest, Package, saw};

const NAME: &str = "apply";
/// What a board has, MiB. Of that no more than 64 MiB are in one piece of a power of two.
const MEMORY: &str = "128";
/// The disk's size, MiB: more than half of that.
const DISK: u64 = 36;
const BLOCK: u64 = 4 << 10;
/// For the guest to have read its disk.
const READ: Duration = Duration::from_secs(60);

/// A disk by which `pages` knows it.
fn write_disk(path: &Path, disk: u64, mib: u64) {
    let mut file = BufWriter::new(File::create(path).expect("an image"));
    for block in 0..(mib << 20) / BLOCK {
        let mut bytes = [disk as u8; BLOCK as usize];
        bytes[..8].copy_from_slice(&block.to_le_bytes());
        bytes[8..16].copy_from_slice(&disk.to_le_bytes());
        file.write_all(&bytes).expect("an image written");
    }
    file.flush().expect("an image written");
}

#[test]
fn a_large_disk_is_changed_again_and_again() {
    let guest = Guest::bare_metal("pages", 1).memory(16);
    // Relative, so that the description is the same while the file changes.
    let guest = guest
        .image(Path::new("disk.img"))
        .key_of_device("overlay = 2");
    let cluster = Cluster::new(NAME, &Package::of([guest]).on(&BOARDS));
    let image = cluster.folder().join("disk.img");
    write_disk(&image, 1, 1);
    let up = ["up", "--smp", "1", "--memory", MEMORY, "--folder", "lab"];
    cluster.good(&up);
    cluster.settles("pages");

    let begun = Instant::now();
    for disk in 2..=4 {
        write_disk(&image, disk, DISK);
        cluster.good(&["apply", "--yes", "--restart"]);
        let said = format!("PAGES disk={disk} blocks={}", (DISK << 20) / BLOCK);
        let has_read = || {
            let log = cluster.log(cluster.owner("pages"));
            log.contains(&said)
        };
        assert!(cluster.until(READ, has_read), "disk {disk} was not read");
    }
    let took = begun.elapsed() / 3;

    // All boards together could not hold this one where the guest is.
    write_disk(&image, 5, 120);
    let refused = cluster.run(&["apply", "--yes", "--restart"]);
    let complaint = String::from_utf8_lossy(&refused.stderr);
    let says = "no board could run guest pages as it is configured. Nothing was changed";
    assert!(
        !refused.status.success() && complaint.contains(says),
        "{complaint}"
    );
    assert!(complaint.contains("MiB of memory left"), "{complaint}");
    cluster.settles("pages");
    // Nobody reads it any more.
    let _ = fs::remove_file(&image);
    saw!(
        NAME,
        "a disk of {DISK} MiB was changed in {} ms",
        took.as_millis()
    );
}
