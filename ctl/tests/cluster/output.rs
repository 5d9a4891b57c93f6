//! What all commands share: error codes, `-v`, the options for waiting, and Ctrl-C.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Output, Stdio};

use hearth_client::{Code, Done, Error};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::boards::Boards;
use super::{NAMES, THREE, named};

/// The exit code and the error code of a command that has failed with `--json`.
fn codes(output: &Output) -> (Option<i32>, Code) {
    let error: Error = serde_json::from_slice(&output.stdout).unwrap();
    (output.status.code(), error.code)
}

#[test]
fn errors_have_codes_and_the_log_stays_out_of_the_answer() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    boards.well();
    let unknown = boards.hearth(&["why", "nobody", "--json"]);
    assert_eq!(codes(&unknown), (Some(3), Code::NotFound));
    assert!(unknown.stderr.is_empty());

    let refused = boards.hearth(&["guest", "delete", "web", "--json", "-v"]);
    assert_eq!(codes(&refused), (Some(3), Code::Conflict));
    let log = String::from_utf8_lossy(&refused.stderr);
    assert!(log.contains("proposing operation=DeleteGuest"), "{log}");

    let status = || codes(&boards.hearth(&["status", "--json"]));
    fs::write(boards.path("cluster.toml"), "cluster = ").unwrap();
    assert_eq!(status(), (Some(1), Code::Configuration));
    fs::remove_file(boards.path("cluster.toml")).unwrap();
    assert_eq!(status(), (Some(3), Code::File));
}

#[test]
fn ctrl_c_ends_a_wait_with_an_answer() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    let status = boards.well();
    let home = named(&status, "guests", "web")["board"].as_str().unwrap();
    for other in NAMES.into_iter().filter(|it| *it != home) {
        boards.says(0, &["drain", other, "--no-wait"]);
    }
    for (words, code) in [(&["drain", home][..], 0), (&["guest", "start", "spare"], 1)] {
        let mut command = boards.command(&[words, &["--wait", "--json"]].concat());
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        // The first line of progress shows that the wait has begun.
        BufReader::new(child.stderr.as_mut().unwrap())
            .read_line(&mut String::new())
            .unwrap();
        kill(Pid::from_raw(child.id() as i32), Signal::SIGINT).unwrap();
        let output = child.wait_with_output().unwrap();
        let done: Done = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(
            (output.status.code(), done.complete),
            (Some(code), Some(false))
        );
    }
}
