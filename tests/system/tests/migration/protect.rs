//! Guests that go on, with all that they had in memory, when their board is killed.

use system::campaign::some;
use system::console::Console;
use system::moves::moves_on;
use system::protect::{kills_under_redis, redis, redis_round};
use system::replicas::WHOLE;
use system::{Cluster, Guest, Package, campaign, saw};

/// Kills of a guest's board that are a sample.
const KILLS: usize = 2;
/// From a kill to the guest's first frame, at the worst, milliseconds.
const WORST_PAUSE: u128 = 1_000;

fn counter(test: &str, kind: &str, gic: &str) -> Cluster {
    let guest = Guest::bare_metal("count", 2).with("ticks=0 mib=8 kib=32");
    let options = ["--smp=2", "--memory=512", "--gic", gic];
    Cluster::up(
        test,
        Package::of([guest.protected(kind)]),
        "count",
        &options,
    )
}

/// It checks its registers, memory, counters and timers. Who reads its console sees each tick once, in their order.
#[test]
fn a_guest_does_not_notice_that_its_board_is_killed() {
    for (test, gic) in some(&[("protect_gicv3", "3"), ("protect_gicv2", "2")], 1) {
        let cluster = counter(test, "memory", gic);
        let console = Console::of(&cluster, "count");
        let kills = campaign::kills(KILLS);
        for _ in 0..kills {
            cluster.fails_over("count");
            let ticks = console.text().matches("COUNT ").count();
            console.shows(&cluster, &format!("COUNT {}", ticks + 3));
        }
        cluster.has_booted("count", 1);
        let text = console.text();
        // Of the last the end may still have to come.
        let (whole, _) = text.rsplit_once("COUNT ").expect("ticks");
        let ticks: Vec<_> = whole.split("COUNT ").skip(1).map(str::trim).collect();
        let astray = ticks
            .iter()
            .zip(1..)
            .find(|(tick, n)| tick.parse() != Ok(*n));
        assert_eq!(astray, None, "a tick where another should be");
        saw!(test, "{kills} kills, {} ticks", ticks.len());
    }
}

#[test]
fn a_guest_goes_on_from_its_snapshot_of_seconds_ago() {
    /// Ticks between two snapshots, and a few while one is on its way.
    const LOST: u64 = 25;
    let cluster = counter("protect_snapshot", "snapshot", "3");
    let (owner, standby) = (cluster.owner("count"), cluster.standby("count"));
    cluster.wait_for_line(owner, "COUNT 60");
    cluster.fails_over("count");
    let last = cluster.numbers(owner, "COUNT ").pop().expect("ticks");
    cluster.wait_for_line(standby, &format!("COUNT {}", last + 5));
    let first = cluster.numbers(standby, "COUNT ")[0];
    assert!(first + LOST >= last, "from {last} back to {first}");
    cluster.has_booted("count", 1);
}

#[test]
fn what_a_redis_has_acknowledged_outlives_its_board() {
    for (test, gic) in some(
        &[("protect_redis_gicv2", "2"), ("protect_redis_gicv3", "3")],
        1,
    ) {
        let kills = campaign::kills(KILLS);
        let [pauses, waits] = kills_under_redis(test, gic, kills);
        let [pause, wait] =
            [pauses, waits].map(|it| [it[kills / 2], it[kills - 1]].map(|it| it.as_millis()));
        saw!(
            test,
            "{kills} kills under one connection; median and worst, ms: {pause:?} to the guest's first frame, {wait:?} for the client"
        );
        assert!(pause[1] <= WORST_PAUSE, "{pause:?}");
    }
}

/// Each time protection returns by itself, and in the end it is of use.
#[test]
fn a_protected_guest_is_moved_scaled_saved_and_drained() {
    let (cluster, mut client) = redis("protect_operated", "3");
    let good = |words: &[&str]| drop(cluster.good(words));
    let drains = |board| {
        good(&["drain", board, "--wait"]);
        let said = cluster.good(&["protect", "web"]);
        assert!(
            said.contains("is protected") && !said.contains(board),
            "{said}"
        );
        good(&["undrain", board]);
    };
    let acts: [&dyn Fn(); 6] = [
        &|| _ = moves_on(&cluster, "web", cluster.owner("web"), |_| {}),
        &|| good(&["scale", "web", "--weight", "200", "--cpu-cap", "90"]),
        &|| good(&["guest", "save", "web", "--to", "web.hearth", "--force"]),
        &|| drains(cluster.owner("web")),
        &|| drains(cluster.standby("web")),
        &|| {
            good(&["protect", "web", "--off"]);
            good(&["protect", "web", "--on"]);
        },
    ];
    let acts: Vec<_> = some(&acts, 2).collect();
    let round = |round| redis_round(&mut client, round);
    cluster.under(round, WHOLE, acts.len() + 1, |time| {
        cluster.standby("web");
        match acts.get(time) {
            Some(act) => act(),
            None => cluster.fails_over("web"),
        }
    });
    cluster.has_booted("web", 1);
}

/// It is slowed down, stays protected, and `why` says so.
#[test]
fn a_guest_writes_faster_than_its_line_takes() {
    let guest = Guest::bare_metal("dirty", 1).with("mib=12 busy_kib=1024 every_ms=1");
    let package = Package::of([guest.protected("memory")]);
    let cluster = Cluster::up(
        "protect_fast",
        package,
        "dirty",
        &["--smp=1", "--memory=512"],
    );
    let standby = cluster.standby("dirty");
    let why = || cluster.good(&["why", "dirty"]);
    assert!(
        cluster.until(WHOLE, || why().contains("too fast")),
        "{}",
        why()
    );
    cluster.fails_over("dirty");
    cluster.wait_for_line(standby, "DIRTY pages=");
    cluster.has_booted("dirty", 1);
}

/// What the README shows.
#[test]
fn a_shell_goes_on_when_its_board_is_killed() {
    let cluster = Cluster::from_file("protect_shell", "scripts/shell.toml", "shell", &[]);
    let mut console = Console::of(&cluster, "shell");
    console.shows(&cluster, "/ # ");
    console.types("answer=$((6 * 7)); echo kept $answer");
    console.shows(&cluster, "kept 42");
    cluster.fails_over("shell");
    console.types("echo still $answer");
    console.shows(&cluster, "still 42");
    assert_eq!(console.text().matches("kept 42").count(), 1);
}
