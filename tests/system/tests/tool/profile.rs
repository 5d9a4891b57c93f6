//! A lab like a Raspberry Pi 4, as its board and its guest see it.

use std::fs;
use std::time::Duration;

use system::{Cluster, Guest, Package, json, paths, saw};

const BOARD: &str = "alpha";
const TICK: Duration = Duration::from_millis(100);
/// Over this many of the guest's ticks, QEMU's rounding of 54 MHz would gain 0.23 s.
const TICKS: u32 = 80;

#[test]
fn a_board_has_the_counter_the_link_and_the_sd_card_of_a_pi() {
    let test = "lab_profile";
    let package = Package::of([Guest::bare_metal("count", 1).with("kib=4")])
        .on(&[BOARD])
        .in_lab("profile = 'pi4'\nsd_card = 'steady'\nsmp = 1\nmemory = 384\ndisk_size = '256M'\n");
    // An earlier run may have left its disk.
    let _ = fs::remove_dir_all(paths::results().join(test));
    let cluster = Cluster::new(test, &package);
    let image = format!("--image={}", paths::image().display());
    cluster.good(&["lab", "up", "cluster.toml", "--folder=lab", &image]);

    // Each line is seen some time after its tick, so the least delayed ones at both ends count.
    let time = cluster.time();
    let origin = |first: u32| {
        let origins = (first..first + 10).map(|tick| {
            cluster.wait_for_line(BOARD, &format!("COUNT {tick}"));
            time.now() - TICK * tick
        });
        origins.min().expect("ten ticks")
    };
    let drift = origin(5).abs_diff(origin(5 + TICKS));
    assert!(drift < TICK, "{drift:?}");

    let log = cluster.log(BOARD);
    assert!(log.contains("the network card has a link"), "{log}");
    let events = cluster.good(&["lab", "events"]);
    let at = |text| {
        let line = events.lines().find(|it| it.ends_with(text)).expect(text);
        let seconds = line.split(' ').next().expect("its time");
        seconds.parse::<f64>().expect("seconds")
    };
    let link_up = at("link alpha is up") - at("board alpha starts");
    assert!((3.9..4.1).contains(&link_up), "{events}");

    let card = cluster.good(&["lab", "sd-card", BOARD, "--kind=worn", "--json"]);
    assert_eq!(json::field::<String>(&card, "/kind"), "worn");
    assert!(json::field::<u64>(&card, "/reads") > 0, "{card}");
    saw!(
        test,
        "the guest's clock drifted by {drift:?} in {TICKS} ticks"
    );
}
