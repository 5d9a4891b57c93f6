//! What `hearth upgrade` finds before it changes anything.

pub mod released;
mod seeds;

use std::fs;

use cluster_proto::wire::frame::VERSION;

use super::boards::Boards;
use super::{NAMES, THREE};

/// An image that is named, and does nothing.
pub fn image(boards: &Boards) -> String {
    image_with_id(boards, 1)
}

fn image_with_id(boards: &Boards, id: u8) -> String {
    let mut image = [0; 128];
    image[56..60].copy_from_slice(b"ARM\x64");
    image[64] = id;
    image[80..84].copy_from_slice(b"PROT");
    image[84] = VERSION;
    let file = boards.path("other.img");
    fs::write(&file, image).unwrap();
    file.display().to_string()
}

#[test]
fn boards_are_left_alone_until_it_is_safe_and_somebody_agrees() {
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
    // These keep no journal either.
    let refused = upgrade(3, &["--yes"]);
    assert!(refused.contains("would cost the quorum"), "{refused}");
}

#[test]
fn turning_encryption_on_or_off_is_reason_enough_to_repack() {
    let clear = format!("cluster.encrypt = false\n{THREE}");
    for (before, after) in [(THREE, clear.as_str()), (&clear, THREE)] {
        let boards = Boards::start(before, &NAMES, &[]);
        boards.well();
        let running = image_with_id(&boards, 0);
        let plan = || boards.says(0, &["upgrade", "--image", &running, "--dry-run"]);
        assert!(plan().contains("all boards have this image"));

        fs::write(boards.path("cluster.toml"), after).unwrap();
        let shown = plan();
        for name in NAMES {
            let line = format!("{name}: was packed from another configuration");
            assert!(shown.contains(&line), "{shown}");
        }
        let applied = boards.says(0, &["apply", "--dry-run"]);
        assert!(applied.contains("`hearth upgrade`"), "{applied}");
    }
}

#[test]
fn an_image_of_another_protocol_version_is_refused() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    let path = image(&boards);
    let mut image = fs::read(&path).unwrap();
    image[84] = VERSION + 1;
    fs::write(&path, image).unwrap();
    let refusal = boards.says(3, &["upgrade", "--image", &path, "--yes"]);
    let versions = format!("version {}, and this tool version {VERSION}", VERSION + 1);
    assert!(refusal.contains(&versions), "{refusal}");
}
