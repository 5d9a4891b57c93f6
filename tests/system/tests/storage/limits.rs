//! A cluster at its stated limits of guests, replicas and disk size.

use std::fs;
use std::time::Duration;

use system::cluster::BOARDS;
use system::{Cluster, Guest, Package, paths};

const NAME: &str = "storage_limits";
const GUESTS: usize = 240;
/// These guests run, 16 on each board, and have a replica on all three. The others are stopped.
const REPLICATED: usize = 48;
const DISKS: usize = 4;
const TIMEOUT: Duration = Duration::from_secs(300);

fn guest(number: usize) -> Guest {
    let guest = Guest::bare_metal("boots", 1)
        .named(&format!("g{number}"))
        .memory(16);
    let guest = guest.with_volumes_on(BOARDS[number % BOARDS.len()]);
    let (guest, copies) = match number {
        ..REPLICATED => (guest, 3),
        _ => (guest.stopped(), 1),
    };
    (0..DISKS).fold(guest, |guest, disk| {
        let guest = guest.volume_on(&format!("v{number}-{disk}"), copies);
        guest.key_of_device("size = \"100G\"\nthin = true")
    })
}

fn package(guests: usize) -> Package {
    let lab = "smp = 1\nmemory = 1024\ndisk_size = \"4000G\"\n";
    Package::of((0..guests).map(guest)).on(&BOARDS).in_lab(lab)
}

/// Waits until every running guest has counted so many boots on all its disks, and all copies are in sync.
fn assert_booted(cluster: &Cluster, boots: u8) {
    let line = format!("BOOTS {:?}", [boots; DISKS]);
    let booted = || {
        BOARDS
            .map(|it| cluster.log(it))
            .concat()
            .matches(&line)
            .count()
    };
    let is_well = cluster.until(TIMEOUT, || {
        cluster.sleep(Duration::from_secs(2));
        booted() == REPLICATED && cluster.run(&["status", "--check"]).status.success()
    });
    assert!(
        is_well,
        "{} guests: {}",
        booted(),
        cluster.good(&["status"])
    );
}

#[test]
fn a_cluster_at_its_limits_outlives_a_power_cut() {
    // An earlier run may have left its disks.
    let _ = fs::remove_dir_all(paths::results().join(NAME));
    let cluster = Cluster::new(NAME, &package(1));
    cluster.good(&[
        "up",
        "--folder=lab",
        "--image",
        &paths::image().display().to_string(),
    ]);
    let full = package(GUESTS);
    fs::write(cluster.folder().join("cluster.toml"), full.configuration()).unwrap();
    cluster.good(&["apply", "--yes"]);
    assert_booted(&cluster, 1);

    for verb in ["kill", "restart"] {
        for board in BOARDS {
            cluster.good(&["lab", verb, board]);
        }
    }
    assert_booted(&cluster, 2);
    let listed = cluster.good(&["volume", "list"]);
    assert!(
        (0..GUESTS).all(|number| listed.contains(&format!("v{number}-{}", DISKS - 1))),
        "{listed}"
    );
}
