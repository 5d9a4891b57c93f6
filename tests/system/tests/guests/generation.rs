//! The VM generation ID: the same through a move, another one after a failover and from a file.

use std::time::Duration;

use system::moves::moves_on;
use system::{Cluster, Guest, Package};

const SOON: Duration = Duration::from_secs(60);
/// Lines of the guest's that are waited for. The first ones may be from before it came.
const FRESH_LINES: usize = 3;

fn cluster(test: &str) -> Cluster {
    let guest = Guest::bare_metal("generation", 1).named("web").memory(32);
    Cluster::up(
        test,
        Package::of([guest]),
        "web",
        &["--smp=1", "--memory=384"],
    )
}

/// The ID that the guest reads now on that board, having had so many interrupts for it.
#[track_caller]
fn id(cluster: &Cluster, board: &str, interrupts: u32) -> u128 {
    let look = |line: &str| -> Option<(u128, u32)> {
        let (_, rest) = line.split_once("GENERATION ")?;
        let (id, count) = rest.split_once(';')?.0.split_once(' ')?;
        Some((u128::from_str_radix(id, 16).ok()?, count.parse().ok()?))
    };
    let looks = || Vec::from_iter(cluster.log(board).lines().filter_map(look));
    let before = looks().len();
    assert!(cluster.until(SOON, || looks().len() >= before + FRESH_LINES));
    let log = cluster.log(board);
    assert!(!log.contains("FAIL"), "{log}");
    let (id, count) = looks().pop().expect("it has looked");
    assert_eq!(count, interrupts, "interrupts");
    assert_ne!(id, 0);
    id
}

#[test]
fn a_move_keeps_the_id_and_a_failover_changes_it() {
    let cluster = cluster("generation_failover");
    let at = cluster.owner("web");
    let first = id(&cluster, at, 0);
    let at = moves_on(&cluster, "web", at, |_| {});
    assert_eq!(id(&cluster, at, 0), first);
    cluster.good(&["protect", "web", "--on", "--timeout", "120"]);
    assert_eq!(id(&cluster, at, 0), first);
    cluster.good(&["lab", "kill", at]);
    assert!(cluster.until(SOON, || cluster.owner("web") != at));
    assert_ne!(id(&cluster, cluster.owner("web"), 1), first);
}

#[test]
fn each_restore_of_a_file_has_another_id() {
    let cluster = cluster("generation_restore");
    let at = cluster.owner("web");
    let mut ids = vec![id(&cluster, at, 0)];
    cluster.good(&["guest", "save", "web", "--to=web.hearth", "--force"]);
    assert_eq!(id(&cluster, at, 0), ids[0]);
    for _ in 0..2 {
        cluster.good(&["guest", "stop", "web", "--wait", "--timeout=20"]);
        cluster.good(&["guest", "restore", "web", "--from=web.hearth", "--to", at]);
        let id = id(&cluster, at, 1);
        assert!(!ids.contains(&id), "{id:x} again");
        ids.push(id);
    }
}
