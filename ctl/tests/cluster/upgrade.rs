//! What `hearth upgrade` finds before it changes anything.

pub mod released;
mod seeds;

use std::fs::{self, File};
use std::io::Write as _;
use std::process::Stdio;

use cluster_proto::state::types::Class;
use nix::pty::openpty;
use test_kit::Disk;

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
fn disks_are_converted_only_if_somebody_at_a_terminal_accepts_the_offer() {
    let (folder, disks) = (tempfile::tempdir().unwrap(), NAMES.map(|_| Disk::default()));
    let without_guests = THREE.split("[[guest]]").next().unwrap();
    let boards = Boards::with_disks(folder, without_guests, &NAMES, disks.into(), Class::NONE);
    boards.well();
    let running = image_with_id(&boards, 0);
    let upgrade = |option, typed: &str| {
        let terminal = openpty(None, None).unwrap();
        let mut keyboard = File::from(terminal.master);
        writeln!(keyboard, "{typed}").unwrap();
        let mut command = boards.command(&["upgrade", "--image", &running, option]);
        command
            .stdin(terminal.slave)
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        (command.spawn().unwrap(), keyboard)
    };
    let is_converting = || {
        NAMES
            .iter()
            .any(|name| boards.disk(name, |it| it.wants_conversion))
    };
    for (option, typed) in [("--yes", "y"), ("--dry-run", "y"), ("--json", "n")] {
        let (tool, _keyboard) = upgrade(option, typed);
        let answer = String::from_utf8(tool.wait_with_output().unwrap().stdout).unwrap();
        assert!(
            answer.contains("hearth volume convert") && !is_converting(),
            "{answer}"
        );
    }
    let (mut tool, _keyboard) = upgrade("--json", "y");
    boards.eventually(&["status"], |_| is_converting());
    tool.kill().unwrap();
    tool.wait().unwrap();
}
