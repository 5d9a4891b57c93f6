//! A network outage is a pause, and a board that stays out of reach still loses its guests.

use std::time::Duration;

use system::cluster::BOARDS;
use system::outages::{Site, plain, replicated};
use system::saw;

const NOW: Duration = Duration::ZERO;
const WITHIN: Duration = Duration::from_secs(60);

fn waits_until_it_has_left_gamma(site: &Site, guest: &str) {
    site.cluster
        .good(&["drill", "until", guest, "--running", "--not-owner=gamma"]);
}

#[test]
fn a_switch_restart_is_a_pause_and_a_guest_with_a_delay_outlasts_a_replugged_cable() {
    let test = "outage";
    let mut site = Site::start(
        test,
        vec![
            (
                plain("waits").key("failover_delay = \"10s\""),
                Some("gamma"),
            ),
            (plain("leaves"), Some("gamma")),
            (replicated("writes"), None),
            (plain("kept").protected("memory"), None),
        ],
    );
    let harm = site.outage(&BOARDS.map(|it| (it, NOW, Duration::from_secs(2))));
    assert!(harm.findings().is_empty(), "{:#?}", harm.findings());
    saw!(
        test,
        "all guests answered {:.0?} after the switch was back",
        harm.resume
    );
    let status = site.cluster.good(&["status"]);
    assert!(status.contains("had no quorum for"), "{status}");

    assert_ne!(site.cluster.owner("writes"), "gamma");
    site.set_cut("gamma", true);
    waits_until_it_has_left_gamma(&site, "leaves");
    let harm = site.heal();
    assert_eq!(harm.rebooted, ["leaves"], "{:#?}", harm.findings());
    assert_eq!(harm.disconnected, ["leaves"]);
    assert_eq!(site.cluster.owner("waits"), "gamma");
}

#[test]
fn a_board_that_returns_behind_a_one_way_cut_is_fenced() {
    for direction in ["--to", "--from"] {
        let guests = vec![
            (plain("stays"), Some("alpha")),
            (plain("leaves"), Some("gamma")),
        ];
        let mut site = Site::start(&format!("outage_{}", &direction[2..]), guests);
        site.cluster.good(&["lab", "faults", "--cut"]);
        site.cluster.sleep(Duration::from_secs(2));
        site.cluster.good(&["lab", "heal", "gamma", direction]);
        for link in ["alpha", "beta", "lab"] {
            site.set_cut(link, false);
        }
        waits_until_it_has_left_gamma(&site, "leaves");
        let harm = site.heal();
        assert_eq!(harm.rebooted, ["leaves"], "{:#?}", harm.findings());
        assert!(
            matches!(harm.fences()[..], [it, ..] if it.starts_with("gamma")),
            "{:#?}",
            harm.findings()
        );
    }
}

#[test]
fn a_board_that_stays_silent_keeps_its_guests_for_the_rejoin_grace() {
    const DEFAULT_GRACE: Duration = Duration::from_secs(15);
    let guests = vec![
        (plain("stays"), Some("alpha")),
        (plain("leaves"), Some("gamma")),
    ];
    let mut site = Site::start("outage_grace", guests);
    let [down, late] = [2, 7].map(Duration::from_secs);
    let harm = site.outage(&[
        ("alpha", NOW, down),
        ("beta", NOW, down),
        ("gamma", NOW, late),
    ]);
    assert!(harm.findings().is_empty(), "{:#?}", harm.findings());

    let time = site.cluster.time();
    site.cluster.good(&["lab", "faults", "--cut"]);
    time.sleep(down);
    let returned = time.now();
    for link in ["alpha", "beta", "lab"] {
        site.set_cut(link, false);
    }
    let status = || site.cluster.good(&["status"]);
    let shows_wait = || {
        status()
            .lines()
            .any(|it| it.contains("gamma") && it.contains("rejoin_grace"))
    };
    assert!(time.until(WITHIN, shows_wait), "{}", status());
    waits_until_it_has_left_gamma(&site, "leaves");
    assert!(time.now() - returned >= DEFAULT_GRACE);
    assert_eq!(site.heal().rebooted, ["leaves"]);
}

#[test]
fn a_drain_ends_the_wait_for_a_board_that_stays_silent() {
    let mut site = Site::start("outage_drain", vec![(plain("leaves"), Some("gamma"))]);
    let time = site.cluster.time();
    site.cluster.good(&["lab", "faults", "--cut"]);
    time.sleep(Duration::from_secs(2));
    for link in ["alpha", "beta", "lab"] {
        site.set_cut(link, false);
    }
    let status = || site.cluster.good(&["status"]);
    let advises_drain = || status().contains("`hearth drain gamma`");
    assert!(time.until(WITHIN, advises_drain), "{}", status());
    site.cluster.good(&["drain", "gamma", "--yes"]);
    assert!(!advises_drain(), "{}", status());
    waits_until_it_has_left_gamma(&site, "leaves");
    assert_eq!(site.heal().rebooted, ["leaves"]);
}
