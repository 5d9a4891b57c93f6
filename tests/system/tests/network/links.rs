//! Boards with a link of the cluster's own: whichever of two networks is lost, no lease lapses and no guest is started
//! anew.

use std::time::Duration;

use system::cluster::BOARDS;
use system::replicas::{GUEST, WHOLE};
use system::writer::Writer;
use system::{Cluster, Package, saw};

/// By then everybody knows what has become of a network.
const KNOWN: Duration = Duration::from_secs(2);
/// And by then each is heard on both again.
const HEALED: Duration = Duration::from_millis(500);
/// The guest says so often that all is on its disk while a network is lost.
const FLUSHES: usize = 6;
const FLUSHED: &str = "hearth-guest: flushed ";
const GOES_ON: &str = "hearth-guest: goes on from ";
/// What a board says that may not let its guests go on.
const LEASELESS: &str = "this board has no lease";
/// What happens to a board that is taken for lost, and to the copy of a guest's volumes that is.
const LOST: [&str; 2] = ["was fenced", "continues without the copy"];

/// The guest goes on writing to its volume, which is on two boards.
#[track_caller]
fn writes_on(cluster: &Cluster, owner: &str) {
    let count = || cluster.numbers(owner, FLUSHED).len();
    let before = count();
    let writes = cluster.until(WHOLE, || count() >= before + FLUSHES);
    assert!(writes, "the guest writes no more");
}

/// `hearth status` says so.
#[track_caller]
fn is_told(cluster: &Cluster, text: &str) {
    let told = cluster.until(KNOWN, || cluster.good(&["status"]).contains(text));
    assert!(told, "not {text}: {}", cluster.good(&["status"]));
}

#[test]
fn either_of_two_networks_can_be_lost() {
    let name = "links";
    let guest = Writer::guest();
    let cluster = Cluster::packed_with_replicas(name, Package::linked, guest, 640, 32);
    cluster.is_in_sync();
    let owner = cluster.owner(GUEST);
    writes_on(&cluster, owner);
    let seen = || {
        let events = cluster.good(&["events"]);
        let starts = cluster.printed_by_guest(GOES_ON).len();
        (starts, LOST.map(|what| events.matches(what).count()))
    };
    let before = seen();

    // A whole switch. Without the network no tool reaches the boards, but their consoles tell.
    for switch in ["network", "link"] {
        cluster.good(&["lab", "faults", "--switch", switch, "--cut"]);
        writes_on(&cluster, owner);
        if switch == "link" {
            is_told(&cluster, "the cluster link is down");
        }
        cluster.good(&["lab", "heal"]);
        cluster.sleep(HEALED);
    }

    // Heartbeats fit through the link, and nothing that is long.
    let narrow = ["--switch", "link", "--mtu", "576"];
    cluster.good(&[&["lab", "faults"], &narrow[..]].concat());
    writes_on(&cluster, owner);
    cluster.good(&["migrate", GUEST, "--wait"]);
    let now = cluster.owner(GUEST);
    assert_ne!(now, owner);
    writes_on(&cluster, now);
    cluster.good(&["lab", "heal"]);
    cluster.is_in_sync();

    // A cable of the board that has the guest. It leaves by the other one.
    for (cable, told) in [("", "from the network"), (".link", "from the cluster link")] {
        let owner = cluster.owner(GUEST);
        let cut = format!("{owner}{cable}");
        cluster.good(&["lab", "faults", &cut, "--cut"]);
        is_told(&cluster, &format!("{owner} is cut off from the "));
        is_told(&cluster, told);
        cluster.good(&["migrate", GUEST, "--wait"]);
        let now = cluster.owner(GUEST);
        assert_ne!(now, owner);
        cluster.good(&["lab", "heal"]);
        cluster.is_in_sync();
        writes_on(&cluster, now);
    }

    assert_eq!(
        seen(),
        before,
        "starts of the guest; boards and copies lost"
    );
    for board in BOARDS {
        let log = cluster.log(board);
        assert!(!log.contains(LEASELESS), "{board} has lost its lease");
    }
    saw!(name, "two switches and two cables were lost, and no lease");
}
