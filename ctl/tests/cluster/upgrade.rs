//! What `hearth upgrade` finds before it changes anything.

use std::fs;

use super::boards::Boards;
use super::{NAMES, THREE};

/// An image that is named, and does nothing.
pub fn image(boards: &Boards) -> String {
    let mut image = [0; 128];
    image[56..60].copy_from_slice(b"ARM\x64");
    image[64] = 1;
    let file = boards.path("other.img");
    fs::write(&file, image).unwrap();
    file.display().to_string()
}

#[test]
fn boards_are_left_alone_until_all_is_well_and_somebody_agrees() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    boards.well();
    let image = image(&boards);
    let upgrade = |code, more: &[&str]| {
        let words = [&["upgrade", "--image", &image], more].concat();
        boards.says(code, &words)
    };
    let shown = upgrade(0, &["--dry-run"]);
    for name in NAMES {
        let line = format!("{name}: has another image\n");
        assert!(shown.contains(&line), "{shown}");
    }
    let one = upgrade(0, &["--dry-run", "--board", NAMES[1]]);
    assert!(!one.contains(NAMES[0]) && one.contains(NAMES[1]), "{one}");
    let asked = upgrade(3, &[]);
    assert!(asked.contains("--yes upgrades these boards"), "{asked}");
    // These are in no lab, and have no card.
    let no_way = upgrade(3, &["--yes"]);
    assert!(no_way.contains("over the network"), "{no_way}");
    let status = boards.well();
    assert!(!status.to_string().contains("\"drained\":true"), "{status}");

    boards.off(NAMES[2]);
    boards.eventually(&["status"], |status| status["well"] == false);
    let refused = upgrade(3, &["--yes"]);
    assert!(refused.contains("the cluster is not well"), "{refused}");
}
