//! The commands for containers, on pipes and on a terminal. The fake init runs every command as `cat`.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use nix::pty::openpty;
use nix::sys::signal::{Signal, kill};
use nix::sys::termios::{LocalFlags, tcgetattr};
use nix::unistd::Pid;
use rustix::termios::{Winsize, tcsetwinsize};
use serde_json::Value;
use test_images::Image;
use test_kit::CommandResult;

use super::console::until;
use super::real_boards::RealBoards;

const CLUSTER: &str = "\
cluster = { name = 'home', failover_timeout = '1500ms' }
board = [
  { name = 'alpha', address = '10.7.0.1/24' },
  { name = 'beta', address = '10.7.0.2/24' },
  { name = 'gamma', address = '10.7.0.3/24' },
]
";
const CREATE: &str = "guest create app --container app.tar --memory 128 --size 32";

struct Site(RealBoards);

impl Site {
    fn start() -> Self {
        let site = Self(RealBoards::start(tempfile::tempdir().unwrap(), CLUSTER));
        for name in ["Image", "initrd"] {
            fs::write(site.path(name), format!("a fake {name}\n")).unwrap();
        }
        Image::tiny("v1").write_archive(&site.path("app.tar"));
        until(|| {
            site.command("status --check")
                .output()
                .unwrap()
                .status
                .success()
        });
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.folder().join(name)
    }

    /// The boards' addresses have to come before the container's command.
    fn command(&self, line: &str) -> Command {
        let words = Vec::from_iter(line.split(' '));
        let (ours, theirs) = words.split_at(words.iter().take_while(|it| **it != "--").count());
        let mut command = self.0.command(ours);
        command
            .args(theirs)
            .env("HEARTH_CONTAINER_RUNTIME", self.0.folder());
        command
    }

    /// The standard output and standard error of a command that must end with `code`.
    #[track_caller]
    fn run(&self, code: i32, line: &str) -> [String; 2] {
        let output = self.command(line).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap())
    }
}

#[test]
fn a_container_that_exits_at_once_is_reported_and_corrected() {
    let site = Site::start();
    assert!(site.run(3, &format!("{CREATE} -v /data"))[1].contains("after --volume"));
    site.0.boards.with(|it| {
        it.init.log = b"starting\nreading\nMODE is missing\n".into();
        it.init.exits.insert("app".into(), 2);
    });
    let [text, _] = site.run(
        1,
        &format!("{CREATE} --volume /a --volume /b -e OLD=1 -- serve --port 80"),
    );
    assert!(
        text.contains("code 2") && text.contains("| MODE is missing"),
        "{text}"
    );
    site.run(0, "guest stop app --wait");
    assert_eq!(
        site.run(0, "guest logs app --tail 1")[0],
        "MODE is missing\n"
    );
    assert!(site.run(3, "guest exec app -- sh")[1].contains("`hearth guest start app`"));

    site.run(
        0,
        "guest set app -e MODE=a=b --unset-env OLD --volume /c --remove-volume /a",
    );
    let shown: Value = site.run(0, "guest show app --json")[0].parse().unwrap();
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
        site.run(2, &format!("guest create other {mistake}"));
    }

    // A newer tool has another init, which only an update brings.
    assert!(site.run(0, "guest update app")[0].contains("already up to date"));
    fs::write(site.path("initrd"), "a newer init").unwrap();
    assert!(site.run(0, "guest update app --json")[0].contains(r#""changed":true"#));
    assert!(site.run(0, "guest update app")[0].contains("already up to date"));
}

#[test]
fn an_update_of_the_init_alone_pulls_nothing() {
    let site = Site::start();
    fs::create_dir(site.path("shop")).unwrap();
    fs::write(site.path("shop/compose.yaml"), "services: {}").unwrap();
    Image::tiny("v1").write_archive(&site.path("hearth-compose.tar"));
    site.run(0, "guest create apps --compose shop --memory 128 --size 32");
    let shown = || {
        site.run(0, "guest show apps --json")[0]
            .parse::<Value>()
            .unwrap()
    };
    let digest = shown()["container"]["digest"].clone();

    Image::tiny("v2").write_archive(&site.path("hearth-compose.tar"));
    fs::write(site.path("initrd"), "a newer init").unwrap();
    // A trial of the projects' newer images would fail.
    site.0
        .boards
        .with(|it| it.init.compose.new_images_work = Some(false));
    let said = site.run(0, "guest update apps --init-only --yes").concat();
    assert!(
        said.contains("use this tool's kernel and init") && !said.contains("pull"),
        "{said}"
    );
    assert_eq!(shown()["container"]["digest"], digest);
    assert!(site.run(0, "guest update apps --init-only")[0].contains("already up to date"));
}

#[test]
fn exec_passes_bytes_keys_sizes_and_exit_codes() {
    let site = Site::start();
    site.run(0, &format!("{CREATE} --no-wait"));
    let exec = || site.command("guest exec app -u www -e A=1 -- cat -u");
    let last = || {
        site.0
            .boards
            .with(|it| it.init.commands.last().cloned())
            .unwrap()
    };
    let bytes = Vec::from_iter((0..=255).cycle().take(100_000));
    fs::write(site.path("input"), &bytes).unwrap();
    let input = || File::open(site.path("input")).unwrap();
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
    assert_eq!(unread.wait().unwrap().code(), Some(141));
    // The tool waits only briefly for the init to confirm that, which a busy machine may not manage.
    until(|| last().is_closed);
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
    assert_eq!(mode(), before);
    until(|| last().is_closed);

    let failure = CommandResult {
        stdout: Vec::new(),
        stderr: b"denied".into(),
        exit_code: 42,
    };
    site.0
        .boards
        .with(|it| it.init.run = Some(Box::new(move |_| Some(failure.clone()))));
    assert_eq!(site.run(42, "guest exec app -- false"), ["", "denied"]);
    assert!(site.run(1, "guest exec app --json -- false")[0].contains(r#""exit_code":42"#));
}
