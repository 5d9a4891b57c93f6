//! `hearth lab console`: this terminal becomes a board's.

use std::io::{self, Read as _, Write as _, stderr, stdout};
use std::net::Shutdown;
use std::thread;
use std::time::Duration;

use hearth_common::interrupt::Interrupt;
use hearth_common::terminal::{EscapeKey, Raw, type_keys};

use super::client::Answered;

/// Between two looks whether nobody has ended this program.
const AGAIN: Duration = Duration::from_secs(60);

/// Joins this terminal and a board's console until either ends.
///
/// # Errors
/// If the terminal cannot be written to.
pub fn attach(answered: Answered, escape: EscapeKey) -> Result<(), String> {
    let mut reader = answered.reader;
    let board = answered.answer["console"]
        .as_str()
        .unwrap_or_default()
        .to_string();
    let trouble = |error| format!("cannot attach: {error}");
    let mut to = reader.get_ref().try_clone().map_err(trouble)?;
    let line = reader.get_ref().try_clone().map_err(trouble)?;
    // Before any thread is there, so that all of them have the signals blocked.
    let interrupt = Interrupt::catch_all()?;
    let raw = Raw::console_of(&board, escape);
    // Both threads end with the process, or by closing the connection: then the loop below ends, and the terminal is
    // put back.
    thread::spawn(move || {
        while !interrupt.wait(AGAIN) {}
        let _ = line.shutdown(Shutdown::Both);
    });
    thread::spawn(move || {
        if type_keys(escape, |keys| to.write_all(&keys).is_ok()) {
            let _ = to.shutdown(Shutdown::Both);
        }
    });
    let mut chunk = vec![0; 16 << 10];
    let shown = loop {
        match reader.read(&mut chunk) {
            Ok(0) => break Ok(()),
            Ok(length) => {
                let mut out = stdout();
                if let Err(error) = out.write_all(&chunk[..length]).and_then(|()| out.flush()) {
                    break Err(error);
                }
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(_) => break Ok(()),
        }
    };
    if raw.is_some() {
        drop(raw);
        let _ = writeln!(stderr(), "\n[left the console of {board}]");
    }
    match shown {
        // A reader that went away, such as `head`, is no trouble of ours.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(format!("cannot show the console: {error}"))
        }
        _ => Ok(()),
    }
}
