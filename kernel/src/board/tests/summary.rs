//! What a board's screen says about it.

use super::cluster::Cluster;
use crate::system::AlertKind;
use crate::testing::package::guest;

fn summary(cluster: &Cluster, board: usize) -> String {
    let (parts, mut text) = (cluster.boards[board].parts, String::new());
    parts.summarise(false, &mut text).unwrap();
    text
}

#[test]
fn the_summary_follows_roles_guests_and_troubles() {
    let mut cluster = Cluster::start(3, &[guest("web")]);
    cluster.run_until("the guest runs", |it| it.owner("web").is_some());
    cluster.run_ms(500);
    let all = [0, 1, 2].map(|board| summary(&cluster, board)).concat();
    let count = |text| all.matches(text).count();
    let texts = [
        "leader\n",
        "member\n",
        "web (running)\n",
        "none\n",
        "Trouble",
    ];
    assert_eq!(texts.map(count), [1, 2, 1, 2, 0], "{all}");

    let owner = cluster.owner("web").unwrap();
    cluster.isolate(owner);
    cluster.run_ms(1_000);
    let log = cluster.boards[owner].parts.log;
    log.raise(AlertKind::Disk, format_args!("the disk has failed"));
    let text = summary(&cluster, owner);
    for expected in [
        "not in its cluster",
        "web (frozen)",
        "Trouble: the disk has failed\n",
    ] {
        assert!(text.contains(expected), "{text}");
    }
}
