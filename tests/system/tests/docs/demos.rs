//! The five demonstrations of `scripts/demo`. Every run packs their configurations; only a long run boots them.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use system::campaign::campaign;
use system::programs::script;
use system::{paths, saw, slots};

/// The disk images that `scripts/setup` makes for demonstrations alone.
const DISKS: [&str; 4] = ["nginx", "redis", "postgres", "empty"];

fn demo(arguments: &[&str]) -> Command {
    let mut command = script("demo");
    command.arg("--no-build").args(arguments);
    command.stdin(Stdio::null());
    command
}

/// Packs the example with stand-ins for its images, so that nothing has to be fetched.
fn assert_packs(kind: &str) {
    let folder = paths::results().join(format!("demo-{kind}"));
    fs::create_dir_all(folder.join("demos")).unwrap();
    let disks = DISKS.map(|disk| format!("demos/{disk}.ext4"));
    let others = ["Image", "demos/initramfs.cpio.gz"].map(String::from);
    for image in disks.iter().chain(&others) {
        fs::write(folder.join(image), [1; 4096]).unwrap();
    }
    let example = paths::project().join(format!("scripts/demos/{kind}/cluster.toml"));
    let example = fs::read_to_string(example).unwrap();
    fs::write(
        folder.join("cluster.toml"),
        example.replace("../../../.guests/", ""),
    )
    .unwrap();
    let packed = Command::new(paths::tool())
        .args([
            "pack",
            "cluster.toml",
            "--board",
            "alpha",
            "-o",
            "alpha.cpio",
        ])
        .current_dir(&folder)
        .output()
        .unwrap();
    fs::remove_dir_all(folder).unwrap();
    assert!(
        packed.status.success(),
        "{}",
        String::from_utf8_lossy(&packed.stderr)
    );
}

fn scratch(kind: &str) -> PathBuf {
    paths::project().join("target/demos").join(kind)
}

/// The lab is named after the script's process.
fn has_lab(kind: &str, process: u32) -> bool {
    let lab = format!("demo-{kind}-{process}");
    let listed = Command::new(paths::tool())
        .args(["lab", "links", "--name", &lab])
        .output();
    listed.unwrap().status.success()
}

fn assert_clean(kind: &str, process: u32) {
    assert!(!has_lab(kind, process), "the lab is still up");
    assert!(!scratch(kind).exists(), "files are left");
}

fn check(kind: &str) {
    assert_packs(kind);
    if campaign(true, false) {
        return;
    }
    let _slots = slots::take(slots::HALF);
    let script = demo(&[kind])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let process = script.id();
    let output = script.wait_with_output().unwrap();
    let narration = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && narration.ends_with(&format!("demo: {kind} passed\n")),
        "{narration}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    assert_clean(kind, process);
    let claims: Vec<_> = narration
        .lines()
        .filter_map(|line| line.strip_prefix("ok: "))
        .collect();
    saw!(&format!("demo_{kind}"), "{}", claims.join("; "));
}

/// Stops a demonstration once its boards and clients run.
fn assert_stops_clean(kind: &str) {
    let _slots = slots::take(slots::HALF);
    let mut script = demo(&[kind]).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(script.stdout.take().unwrap())
        .lines()
        .map_while(Result::ok);
    assert!(lines.any(|line| line.starts_with("== A client")));
    assert!(has_lab(kind, script.id()) && scratch(kind).exists());
    // Not SIGINT: a runner in the background passes that on as ignored, and a shell cannot trap it then.
    let stop = format!("kill -TERM {}", script.id());
    assert!(
        Command::new("sh")
            .args(["-c", &stop])
            .status()
            .unwrap()
            .success()
    );
    // The output ends when no process is left that has inherited it.
    lines.for_each(drop);
    assert_eq!(script.wait().unwrap().code(), Some(143));
    assert_clean(kind, script.id());
}

#[test]
fn server() {
    check("server");
    // In this test, because a checkout runs each demonstration once at a time.
    if campaign(false, true) {
        assert_stops_clean("server");
    }
}

#[test]
fn database() {
    check("database");
}

#[test]
fn data() {
    check("data");
}

#[test]
fn balanced() {
    check("balanced");
}

#[test]
fn ha() {
    check("ha");
}

#[test]
fn mistakes_on_the_command_line_are_explained() {
    let choices = "server, database, data, balanced or ha";
    for (arguments, advice) in [
        (&[][..], choices),
        (&["guest"], choices),
        (&["ha", "data"], "name one demonstration"),
        (&["ha", "--quick"], "--help"),
    ] {
        let output = demo(arguments).output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{message}");
        assert!(message.contains(advice), "{message}");
    }
}
