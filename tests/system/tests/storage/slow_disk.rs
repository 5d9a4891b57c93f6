//! `status` and the metrics on booted boards, one of whose model SD cards becomes slow.

use std::fs;

use hearth_client::status::ClusterStatus;
use system::cluster::BOARDS;
use system::replicas::{GUEST, WHOLE};
use system::{Cluster, Guest, Package, json, paths, saw};

const NAME: &str = "slow_disk";
const NOTE: &str = "the disk of beta is much slower than its peers";

#[test]
fn a_slow_card_is_named_and_the_advice_takes_its_guest_off_it() {
    let guest = Guest::bare_metal("marks", 1).volume_on_two("data");
    let package = Package::of([guest.named(GUEST)]).on(&BOARDS).in_lab(
        "sd_card = 'steady'\ncache = 'unsafe'\nsmp = 1\nmemory = 384\ndisk_size = '512M'\n",
    );
    // An earlier run may have left its disks.
    let _ = fs::remove_dir_all(paths::results().join(NAME));
    let cluster = Cluster::new(NAME, &package);
    let image = format!("--image={}", paths::image().display());
    cluster.good(&["lab", "up", "cluster.toml", "--folder=lab", &image]);
    cluster.good(&["drill", "until", GUEST, "--led", "--members", "3"]);
    cluster.good(&["volume", "create", "data", "--size=4M"]);
    cluster.settles(GUEST);
    cluster.is_in_sync();

    cluster.good(&["lab", "sd-card", "alpha", "--stall=4s"]);
    cluster.good(&["lab", "sd-card", "beta", "--kind=slow"]);
    let mut screen = String::new();
    let is_named = cluster.until(WHOLE, || {
        screen = cluster.good(&["status"]);
        screen.contains("much slower")
    });
    assert!(is_named && screen.contains(NOTE), "{screen}");
    let status: ClusterStatus = json::field(cluster.good(&["status", "--json"]), "");
    let disks = [0, 1, 2].map(|at| status.boards[at].disk_io().expect("a disk"));
    assert_eq!(disks.map(|it| it.slow), [false, true, false]);
    assert!(status.well, "{screen}");
    assert!(disks[1].write.is_some_and(|it| it.median_us >= 50_000));
    // Gamma has no volume, but it writes its journal.
    assert!(disks.iter().all(|it| it.written_bytes > 0));
    let metrics = cluster.good(&["metrics"]);
    for line in [
        r#"hearth_disk_slow{board="beta"} 1"#,
        r#"hearth_disk_write_latency_seconds{board="beta"} 0."#,
        r#"hearth_disk_written_bytes_total{board="gamma"} "#,
    ] {
        assert!(metrics.contains(line), "no {line} in {metrics}");
    }

    cluster.good(&["drain", "beta"]);
    cluster.good(&["volume", "move", GUEST, "--from", "beta", "--wait"]);
    assert!(cluster.replicas(GUEST).iter().all(|it| it.board != "beta"));
    saw!(
        NAME,
        "{}",
        screen
            .lines()
            .find(|it| it.contains(NOTE))
            .expect("the note")
    );
}
