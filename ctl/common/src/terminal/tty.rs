//! The terminal's raw mode, and the keyboard.

use std::io::{IsTerminal as _, Read as _, Write as _, stderr, stdin, stdout};
use std::os::fd::AsFd as _;
use std::panic;

use nix::libc::termios;
use nix::sys::termios::{LocalFlags, SetArg, Termios, cfmakeraw, tcgetattr, tcsetattr};

use super::EscapeKey;

/// Switch to the alternate screen, without cursor or line wrapping, and back (xterm's DECSET and DECRST).
const ENTER_SCREEN: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
const LEAVE_SCREEN: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";

/// How the operator leaves a console.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Escape {
    /// The escape key, which followed by x leaves the console: a control key such as ^a or ctrl-a.
    #[arg(
        id = "escape",
        long = "escape",
        env = "HEARTH_ESCAPE",
        value_name = "KEY",
        default_value = "^\\"
    )]
    pub key: EscapeKey,
}

fn help(escape: EscapeKey) -> String {
    let boards = match escape {
        EscapeKey::BOARDS => String::new(),
        _ => format!("; {escape} ] is {}", EscapeKey::BOARDS),
    };
    format!(
        "\r\n[{escape} x leaves this console and lets what is behind it run; {escape} {escape} is one {escape}{boards}]\r\n"
    )
}

/// Raw mode, which ends when this is dropped. A fatal signal drops nothing, so the holder must catch signals with
/// [`Interrupt::catch_all`](crate::interrupt::Interrupt::catch_all).
pub struct Raw {
    before: termios,
    /// The escape sequence to write when raw mode ends.
    last: &'static str,
}

impl Raw {
    /// Makes standard input pass every key to the console of `whose`, if it is a terminal, and says how to leave.
    pub fn console_of(whose: &str, escape: EscapeKey) -> Option<Self> {
        let before = tcgetattr(stdin().as_fd()).ok()?;
        // The hint goes to standard error, so that captured output is the guest's alone.
        let _ = writeln!(stderr(), "[console of {whose}: {escape} x leaves it]");
        Self::change(before, "", cfmakeraw)
    }

    /// Switches to the alternate screen, and delivers each key at once without echo or signals. Standard input and
    /// output must be terminals.
    pub fn screen() -> Option<Self> {
        let before = tcgetattr(stdin().as_fd()).ok()?;
        let keys = Self::change(before, LEAVE_SCREEN, |raw| {
            let lines = LocalFlags::ICANON | LocalFlags::ECHO | LocalFlags::ISIG;
            raw.local_flags.remove(lines);
        })?;
        let _ = write!(stdout(), "{ENTER_SCREEN}");
        Some(keys)
    }

    fn change(
        before: Termios,
        last: &'static str,
        alter: impl FnOnce(&mut Termios),
    ) -> Option<Self> {
        let mut raw = before.clone();
        alter(&mut raw);
        let before = termios::from(before);
        // A panic ends this program without dropping anything.
        let hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            restore(before, last);
            hook(info);
        }));
        tcsetattr(stdin().as_fd(), SetArg::TCSANOW, &raw).ok()?;
        Some(Self { before, last })
    }
}

impl Drop for Raw {
    fn drop(&mut self) {
        restore(self.before, self.last);
    }
}

fn restore(before: termios, last: &str) {
    let _ = write!(stdout(), "{last}").and_then(|()| stdout().flush());
    // A failure cannot be reported from here.
    let _ = tcsetattr(stdin().as_fd(), SetArg::TCSANOW, &before.into());
}

/// What the keyboard's reader does with a key.
#[derive(Debug, PartialEq, Eq)]
enum Key {
    /// Send this byte to the console.
    Pass(u8),
    /// Wait for the key that follows the escape key.
    Wait,
    /// Show help.
    Help,
    /// Leave.
    Leave,
}

/// Recognises the escape sequences in the typed keys.
#[derive(Debug)]
struct Keys {
    escape: EscapeKey,
    escaped: bool,
}

impl Keys {
    fn classify(&mut self, key: u8) -> Key {
        let EscapeKey(escape) = self.escape;
        match (std::mem::take(&mut self.escaped), key) {
            (false, key) if key == escape => {
                self.escaped = true;
                Key::Wait
            }
            (false, key) => Key::Pass(key),
            (true, b'x') => Key::Leave,
            (true, key) if key == escape => Key::Pass(key),
            (true, b']') => Key::Pass(EscapeKey::BOARDS.0),
            (true, _) => Key::Help,
        }
    }
}

/// Feeds standard input to `pass` until that returns false, and returns whether the operator has left. Input from a
/// file or pipe is passed unchanged, and its end leaves the console open.
pub fn type_keys(escape: EscapeKey, mut pass: impl FnMut(Vec<u8>) -> bool) -> bool {
    let terminal = stdin().is_terminal();
    let escaped = false;
    let mut keys = Keys { escape, escaped };
    let mut chunk = [0; 4096];
    while let Ok(length @ 1..) = stdin().read(&mut chunk) {
        let (mut passed, mut left) = (Vec::with_capacity(length), false);
        for key in &chunk[..length] {
            let sorted = if terminal {
                keys.classify(*key)
            } else {
                Key::Pass(*key)
            };
            match sorted {
                Key::Pass(key) => passed.push(key),
                Key::Wait => {}
                Key::Help => drop(stderr().write_all(help(escape).as_bytes())),
                Key::Leave => {
                    left = true;
                    break;
                }
            }
        }
        if !pass(passed) || left {
            return left;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What becomes of these keys.
    fn sorted(escape: &str, typed: &[u8]) -> Vec<Key> {
        let escape = escape.parse().unwrap();
        let escaped = false;
        let mut keys = Keys { escape, escaped };
        typed.iter().map(|key| keys.classify(*key)).collect()
    }

    #[test]
    fn only_the_escape_key_is_ours() {
        use Key::{Help, Leave, Pass, Wait};
        assert_eq!(sorted("^\\", b"\x03\x1d"), [Pass(0x03), Pass(0x1d)]);
        assert_eq!(sorted("^\\", b"\x1c\x1c"), [Wait, Pass(0x1c)]);
        assert_eq!(sorted("^\\", b"\x1c?\x1cx"), [Wait, Help, Wait, Leave]);
        assert_eq!(sorted("^a", b"\x1cx"), [Pass(0x1c), Pass(b'x')]);
        assert_eq!(sorted("^a", b"\x01\x01"), [Wait, Pass(0x01)]);
        assert_eq!(sorted("^A", b"\x01]\x01x"), [Wait, Pass(0x1d), Wait, Leave]);
    }

    #[test]
    fn an_escape_key_is_one_with_ctrl() {
        let shown = |text: &str| text.parse::<EscapeKey>().map(|key| key.to_string());
        assert_eq!(shown("^a").as_deref(), Ok("Ctrl-A"));
        assert_eq!(shown("^]").as_deref(), Ok("Ctrl-]"));
        assert_eq!(shown("ctrl-o").as_deref(), Ok("Ctrl-O"));
        let wrong = [
            "", "a", "^", "^1", "^ab", "^[", "^i", "^m", "^J", "^ü", "ctrl-", "o",
        ];
        for text in wrong {
            assert!(shown(text).is_err(), "{text}");
        }
    }
}
