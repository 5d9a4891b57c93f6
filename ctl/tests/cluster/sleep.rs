//! Guests that sleep.

use cluster_proto::ids::GuestId;

use super::boards::Boards;
use super::{NAMES, THREE, named};

#[test]
fn a_guest_that_sleeps_is_shown_so_and_woken() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    let status = boards.well();
    let web = named(&status, "guests", "web");
    assert_eq!(
        (&web["suspended"], &web["phase"]),
        (&false.into(), &"running".into())
    );
    let wake = ["guest", "wake", "web"];
    assert_eq!(boards.says(0, &wake), "web is not suspended\n");
    let number = web["number"].as_u64().unwrap();
    boards.sleeps(GuestId(number as u16));
    let status = boards.well();
    let web = named(&status, "guests", "web");
    // What programs have read so far stays as it was.
    assert_eq!(
        (&web["suspended"], &web["phase"]),
        (&true.into(), &"running".into())
    );
    for shown in [
        boards.says(0, &["guest", "list"]),
        boards.says(0, &["status"]),
    ] {
        let mut lines = shown.lines().filter(|line| line.starts_with("web "));
        assert!(lines.any(|line| line.contains(" suspended ")), "{shown}");
    }
    let why = boards.says(0, &["why", "web"]);
    assert!(why.contains("it has suspended itself"), "{why}");
    let woken = boards.says(0, &wake);
    assert!(woken.starts_with("web wakes, on "), "{woken}");
    assert_eq!(boards.says(0, &wake), "web is not suspended\n");
    boards.says(0, &["guest", "stop", "web", "--wait"]);
    let refused = boards.says(3, &wake);
    assert!(refused.contains("web does not run"), "{refused}");
}
