//! The console of a guest, on a terminal.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use nix::pty::openpty;
use nix::sys::signal::{Signal, kill};
use nix::sys::termios::{LocalFlags, Termios, tcgetattr};
use nix::unistd::Pid;

use super::boards::{Boards, CONSOLE_OUTPUT, TIMEOUT};
use super::protect::described;
use super::{NAMES, named};

const ONE: &str = "\
cluster.name = 'home'
[[board]]
name = 'alpha'
address = '10.7.0.1/24'
[[guest]]
name = 'web'
memory = 64
kernel = 'kernel'
";

/// A terminal, on which a console is opened again and again.
struct Terminal {
    keyboard: File,
    line: OwnedFd,
}

impl Terminal {
    fn state(&self) -> Termios {
        tcgetattr(&self.line).unwrap()
    }

    /// Opens the console of `web`, and waits until every key is the guest's.
    fn console(&self, boards: &Boards) -> Child {
        let mut command = boards.command(&["guest", "console", "web"]);
        let input = Stdio::from(self.line.try_clone().unwrap());
        let quiet = command.stdin(input).stdout(Stdio::null());
        let console = quiet.stderr(Stdio::null()).spawn().unwrap();
        let ours = LocalFlags::ICANON | LocalFlags::ECHO | LocalFlags::ISIG;
        until(|| !self.state().local_flags.intersects(ours));
        console
    }
}

pub fn until(so: impl Fn() -> bool) {
    let begun = Instant::now();
    while !so() {
        assert!(begun.elapsed() < TIMEOUT, "it does not come to that");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn a_console_has_every_key_and_gives_the_terminal_back() {
    let boards = Boards::start(ONE, &["alpha"], &[]);
    boards.well();
    let pair = openpty(None, None).unwrap();
    let mut terminal = Terminal {
        keyboard: File::from(pair.master),
        line: pair.slave,
    };
    let before = terminal.state();
    // Ctrl-C and Tab are the guest's, Ctrl-\ x is ours.
    let mut console = terminal.console(&boards);
    terminal.keyboard.write_all(b"ls\x03\t\x1cx").unwrap();
    assert!(console.wait().unwrap().success());
    assert_eq!(terminal.state(), before);
    until(|| boards.typed() == b"ls\x03\t");

    for signal in [Signal::SIGTERM, Signal::SIGHUP, Signal::SIGQUIT] {
        let mut console = terminal.console(&boards);
        kill(Pid::from_raw(console.id() as i32), signal).unwrap();
        assert!(console.wait().unwrap().success());
        assert_eq!(terminal.state(), before, "{signal}");
    }
}

#[test]
fn a_console_follows_a_guest_to_its_backup_with_what_was_typed_meanwhile() {
    let boards = Boards::start(&described("memory"), &NAMES, &[]);
    let status = boards.well();
    let shown = boards.path("shown");
    let mut command = boards.command(&["guest", "console", "web"]);
    command
        .stdin(Stdio::piped())
        .stdout(File::create(&shown).unwrap());
    let mut console = command.spawn().unwrap();
    until(|| fs::read(&shown).unwrap() == CONSOLE_OUTPUT);
    let home = named(&status, "guests", "web")["board"].as_str().unwrap();
    boards.off(home);
    boards.eventually(&["status"], |it| {
        named(it, "boards", home)["answers"] == false
    });
    console.stdin.as_ref().unwrap().write_all(b"ls").unwrap();
    until(|| boards.typed() == b"ls");
    kill(Pid::from_raw(console.id() as i32), Signal::SIGTERM).unwrap();
    assert!(console.wait().unwrap().success());
    let shown = fs::read_to_string(shown).unwrap();
    assert_eq!(shown.matches("Welcome").count(), 1, "{shown}");
}
