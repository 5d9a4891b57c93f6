//! The commands for containers, on pipes and on a terminal. The fake init runs every command as `cat`.

use std::fs::{self, File};
use std::io::Write as _;
use std::process::{Output, Stdio};

use cluster_proto::state::types::Class;
use nix::pty::openpty;
use nix::sys::signal::{Signal, kill};
use nix::sys::termios::{LocalFlags, tcgetattr};
use nix::unistd::Pid;
use rustix::termios::{Winsize, tcsetwinsize};
use test_images::Image;
use test_kit::{CommandResult, Disk, Pool};

use super::boards::Boards;
use super::console::until;

const CLUSTER: &str = "cluster.name = 'home'\n[[board]]\nname = 'alpha'\naddress = '10.7.0.1/24'\n";

fn start() -> Boards {
    let mut disk = Disk::default();
    disk.pool = Some(Pool::default());
    let boards = Boards::with_disks(
        tempfile::tempdir().unwrap(),
        CLUSTER,
        &["alpha"],
        vec![disk],
        Class::NONE,
    );
    for name in ["Image", "initrd"] {
        fs::write(boards.path(name), name.repeat(100)).unwrap();
    }
    Image::tiny("v1").write_archive(&boards.path("app.tar"));
    boards.well();
    boards
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn create(boards: &Boards, options: &str) -> Output {
    let line = format!("guest create app --container app.tar --memory 128 --size 32 {options}");
    boards
        .command(&words(&line))
        .env("HEARTH_CONTAINER_RUNTIME", boards.path(""))
        .output()
        .unwrap()
}

#[test]
fn a_container_that_exits_at_once_is_reported_and_corrected() {
    let boards = start();
    boards.lock().script.init.log = b"first\nMODE is missing\n".into();
    boards.lock().script.init.exits.insert("app".into(), 2);
    let created = create(
        &boards,
        "--volume /a --volume /b -e OLD=1 -- serve --port 80",
    );
    let text = String::from_utf8_lossy(&created.stdout);
    assert!(
        created.status.code() == Some(1) && text.contains("code 2\n  | first\n  | MODE is"),
        "{created:?}"
    );
    boards.says(0, &words("guest stop app --wait"));
    assert_eq!(
        boards.hearth(&words("guest logs app --tail 1")).stdout,
        b"MODE is missing\n"
    );
    assert!(
        boards
            .says(3, &words("guest exec app -- sh"))
            .contains("`hearth guest start app`")
    );

    boards.says(
        0,
        &words("guest set app -e MODE=a=b --unset-env OLD --volume /c --remove-volume /a"),
    );
    let shown = boards.eventually(&words("guest show app"), |_| true);
    let shown = ["env", "volumes", "command"].map(|it| shown["container"][it].to_string());
    assert_eq!(
        shown,
        [
            r#"{"MODE":"a=b"}"#,
            r#"["/b","/c"]"#,
            r#"["serve","--port","80"]"#
        ]
    );
    for mistake in [
        "--image disk.img --env A=1",
        "--env A=1",
        "--container app.tar --raw",
    ] {
        boards.says(2, &words(&format!("guest create other {mistake}")));
    }
}

#[test]
fn exec_passes_bytes_keys_sizes_and_exit_codes() {
    let boards = start();
    let created = create(&boards, "--no-wait");
    assert!(created.status.success(), "{created:?}");
    let exec = || boards.command(&words("guest exec app -u www -e A=1 cat -u"));
    let last = || {
        boards
            .lock()
            .script
            .init
            .commands
            .last()
            .cloned()
            .unwrap_or_default()
    };
    let bytes = Vec::from_iter((0..=255).cycle().take(100_000));
    fs::write(boards.path("input"), &bytes).unwrap();
    let input = || File::open(boards.path("input")).unwrap();
    let output = exec().stdin(input()).output().unwrap();
    assert!(output.status.success() && output.stdout == bytes);
    let command = last().command;
    assert_eq!(
        [command.arguments, command.env].concat(),
        ["cat", "-u", "A=1"]
    );
    assert_eq!(
        (command.user.as_deref(), command.terminal),
        (Some("www"), None)
    );

    let mut unread = exec()
        .stdin(input())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    drop(unread.stdout.take());
    assert!(unread.wait().unwrap().code() == Some(141) && last().is_closed);
    let full = exec()
        .stdin(input())
        .stdout(File::create("/dev/full").unwrap())
        .output();
    assert_eq!(full.unwrap().status.code(), Some(3));

    let pty = openpty(None, None).unwrap();
    let (line, mode) = (
        || pty.slave.try_clone().unwrap(),
        || tcgetattr(&pty.slave).unwrap(),
    );
    let (before, mut keyboard) = (mode(), File::from(pty.master));
    let mut attached = exec()
        .stdin(line())
        .stdout(line())
        .stderr(line())
        .spawn()
        .unwrap();
    until(|| !mode().local_flags.contains(LocalFlags::ISIG));
    keyboard.write_all(b"\x03").unwrap();
    tcsetwinsize(
        &keyboard,
        Winsize {
            ws_row: 50,
            ws_col: 132,
            ws_xpixel: 0,
            ws_ypixel: 0,
        },
    )
    .unwrap();
    until(|| {
        last().stdin == b"\x03" && last().command.terminal.is_some_and(|it| it.columns == 132)
    });
    kill(Pid::from_raw(attached.id() as i32), Signal::SIGINT).unwrap();
    assert_eq!(attached.wait().unwrap().code(), Some(130));
    assert!(mode() == before && last().is_closed);

    let failure = CommandResult {
        stdout: Vec::new(),
        stderr: b"denied".into(),
        exit_code: 42,
    };
    boards.lock().script.init.run = Some(Box::new(move |_| Some(failure.clone())));
    assert_eq!(boards.says(42, &words("guest exec app -- false")), "denied");
    assert!(
        boards
            .says(1, &words("guest exec app --json -- false"))
            .contains(r#""exit_code":42"#)
    );
}
