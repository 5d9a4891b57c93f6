//! What an operator gives guests of their boards' cores.

use std::time::Duration;

use system::{Cluster, Guest, Package, saw};

/// Seconds of a core over which guests are compared.
const SECONDS: f64 = 10.0;
/// Until that many have been given.
const LIMIT: Duration = Duration::from_secs(120);

/// Seconds of a core that `board` has given to each of two guests, as it counted them itself. What the guests get done
/// with that depends on how quick this machine is at the moment; `fairness_deviation_points` counts it where nothing
/// else runs.
#[track_caller]
fn given(cluster: &Cluster, board: &str, guests: [&str; 2]) -> [f64; 2] {
    let metrics = cluster.good(&["metrics"]);
    guests.map(|guest| {
        let before =
            format!("hearth_guest_cpu_seconds_total{{board=\"{board}\",guest=\"{guest}\"}} ");
        let value = metrics.lines().find_map(|line| line.strip_prefix(&before));
        value.and_then(|it| it.parse().ok()).unwrap_or_default()
    })
}

/// Of what two guests are given from now on, which part the first one has, in percent.
#[track_caller]
fn share(cluster: &Cluster, board: &str, guests: [&str; 2]) -> f64 {
    // A board counts up now and then: the first count after an order may be of a time before it.
    let mut from = given(cluster, board, guests);
    for _ in 0..2 {
        let before = from;
        let newer = || {
            from = given(cluster, board, guests);
            from != before
        };
        assert!(cluster.until(LIMIT, newer), "no guest spins: {before:?}");
    }
    let mut part = 0.0;
    let enough = || {
        let now = given(cluster, board, guests);
        let [one, other] = [0, 1].map(|at| now[at] - from[at]);
        part = 100.0 * one / (one + other);
        one + other >= SECONDS
    };
    assert!(cluster.until(LIMIT, enough), "{guests:?} stand still");
    part
}

/// Weights and caps hold on a board of one core, and a guest whose board cannot give it as much as its cap promises has
/// it on another.
#[test]
fn a_guest_has_what_it_is_given() {
    let test = "a_guest_has_what_it_is_given";
    let spin = |name| Guest::bare_metal("spin", 1).named(name).memory(32);
    let package = Package::of([spin("heavy"), spin("light")]);
    let cluster = Cluster::up(test, package, "heavy", &["--smp=1", "--memory=512"]);
    cluster.settles("light");
    let board = cluster.owner("heavy");
    if cluster.owner("light") != board {
        cluster.good(&["migrate", "light", "--to", board, "--wait"]);
    }
    let even = share(&cluster, board, ["heavy", "light"]);

    cluster.good(&["scale", "heavy", "--weight", "300"]);
    let weighed = share(&cluster, board, ["heavy", "light"]);

    cluster.good(&["scale", "heavy", "--weight", "100"]);
    cluster.good(&["scale", "light", "--cpu-cap", "30"]);
    let capped = share(&cluster, board, ["light", "heavy"]);
    saw!(
        test,
        "of two that spin, one has {even:.1} %, with three times the weight {weighed:.1} %, and the other with a cap of 30 % has {capped:.1} %"
    );
    assert!((even - 50.0).abs() <= 2.0, "{even}");
    assert!((weighed - 75.0).abs() <= 2.0, "{weighed}");
    // What a cap allows is no promise: the board's work for the guest is its own.
    assert!((26.0..=31.0).contains(&capped), "{capped}");

    // Beside a guest that nobody has capped it is sure of half the core.
    cluster.good(&["scale", "light", "--cpu-cap", "none"]);
    let said = cluster.good(&["scale", "heavy", "--cpu-cap", "80"]);
    let there = cluster.owner("heavy");
    assert_ne!(there, board, "{said}");
    let moved = format!(
        "on {there}: on {board} heavy would have 50 of its 80 % when all guests are busy, so it has migrated"
    );
    assert!(said.contains(&moved), "{said}");
    let refused = cluster.run(&["scale", "light", "--cpu-cap", "101"]);
    assert_eq!(refused.status.code(), Some(3));
}
