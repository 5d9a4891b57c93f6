//! Absences of USB disks and stalls of SD cards on booted boards, by the lab's clock.

use std::fs;
use std::time::Duration;

use system::cluster::BOARDS;
use system::console::{Console, GREETING};
use system::replicas::GUEST;
use system::{Cluster, Guest, Package, paths};

use super::Tally;
use crate::silicon::stalls::{LOAD, LOAD_ENDED, keeps_writing, total};

/// The lengths of a series rise logarithmically from the shortest to the longest.
const SHORTEST_S: f64 = 0.2;
const LONGEST_S: f64 = 50.0;
const LAB: &str = "smp = 1\nmemory = 768\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Absence,
    Stall,
}

/// Runs hiccups on a new cluster, whose guest reads back all that it writes. It has two copies if it can.
pub fn series(boards: usize, kind: Kind, count: u32, seed: u64) -> Tally {
    let (cluster, mut tally) = (&start(boards, kind), Tally::default());
    let mut shell = Console::of_shell(cluster, GUEST);
    shell.types(LOAD);
    let mut is_writing = keeps_writing(cluster);
    assert!(is_writing, "{}", shell.text());
    let mut random = fastrand::Rng::with_seed(seed);
    while tally.hiccups < count && is_writing {
        let step = f64::from(tally.hiccups) / f64::from(count - 1);
        let length = Duration::from_secs_f64(SHORTEST_S * (LONGEST_S / SHORTEST_S).powf(step));
        // At least one of the first two boards, which have the copies.
        let chosen = random.u8(1..1 << boards.min(2)) | random.u8(..2) << 2;
        let targets = (0..boards).filter(|it| chosen >> it & 1 != 0);
        let targets = Vec::from_iter(targets.map(|it| BOARDS[it]));
        eprintln!("{boards} boards: {kind:?} of {length:.1?} on {targets:?}");
        strike(cluster, kind, &targets, length);
        tally.hiccups += 1;
        is_writing = keeps_writing(cluster);
        if boards > 1 && is_writing {
            cluster.is_in_sync();
        }
    }
    let logs = BOARDS[..boards].iter().map(|it| cluster.log(it));
    let shells: usize = logs.map(|it| it.matches(GREETING).count()).sum();
    let output = shell.text();
    tally.reboots = shells as u32 - 1;
    tally.lost_writes =
        output.matches("verify: ").count() as u32 + output.matches("verify failed").count() as u32;
    // A load that has ended or hangs for no other reason counts as an error.
    let is_unexplained =
        (!is_writing || output.contains(LOAD_ENDED)) && tally.reboots + tally.lost_writes == 0;
    tally.io_errors =
        (total(cluster, "hearth_guest_disk_errors_total") as u32).max(is_unexplained.into());
    eprintln!("{boards} boards on QEMU: {tally:?}");
    tally
}

fn strike(cluster: &Cluster, kind: Kind, boards: &[&str], length: Duration) {
    let stall = format!("--stall={}ms", length.as_millis());
    for board in boards {
        match kind {
            Kind::Absence => cluster.good(&["lab", "unplug-disk", board]),
            Kind::Stall => cluster.good(&["lab", "sd-card", board, &stall]),
        };
    }
    cluster.sleep(length);
    for board in boards.iter().filter(|_| kind == Kind::Absence) {
        cluster.good(&["lab", "plug-disk", board]);
    }
}

fn start(boards: usize, kind: Kind) -> Cluster {
    let name = format!("bench-hiccups-{kind:?}-{boards}").to_lowercase();
    let guest = Guest::debian_on("fio.ext4", GUEST, "shell").quick();
    let guest = match boards {
        1 => guest.volume("data"),
        _ => guest.volume_on_two("data"),
    };
    let disks = match kind {
        Kind::Absence => "disk_bus = 'usb'\ndisk_size = '256M'\n",
        Kind::Stall => "profile = 'pi4'\nsd_card = 'steady'\ncache = 'unsafe'\ndisk_size = '1G'\n",
    };
    let package = Package::of([guest.key_of_device("size = '64M'")]);
    let package = package.on(&BOARDS[..boards]).in_lab(&[LAB, disks].concat());
    // `hearth up` would resume from the disks of an earlier run, if there was one.
    let _ = fs::remove_dir_all(paths::results().join(&name));
    let cluster = Cluster::new(&name, &package);
    let text = package.configuration();
    let text = text.replace("[cluster]\n", "[cluster]\nstandalone = false\n");
    fs::write(cluster.folder().join("cluster.toml"), text).expect("the configuration");
    let image = format!("--image={}", paths::image().display());
    cluster.good(&["up", "--folder=lab", &image]);
    if boards > 1 {
        cluster.is_in_sync();
    }
    cluster
}
