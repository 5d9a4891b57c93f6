//! Errors, threads, the console, and two helpers for files and time.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

/// Less than a huge page, which would make a whole stack resident.
const STACK_BYTES: usize = 1 << 20;

/// Says what has failed.
pub trait Context<T> {
    /// Turns the error into "cannot `action`: error".
    fn context(self, action: impl Display) -> io::Result<T>;
}

impl<T, E: Into<io::Error>> Context<T> for Result<T, E> {
    fn context(self, action: impl Display) -> io::Result<T> {
        self.map_err(|error| {
            let error = error.into();
            io::Error::new(error.kind(), format!("cannot {action}: {error}"))
        })
    }
}

/// Writes one line to the console. Control characters become spaces, so that `text` cannot pose as another line.
pub fn print_line(prefix: &str, text: impl Display) {
    let text = text.to_string().replace(char::is_control, " ");
    // There is no other place to report a broken console.
    let _ = writeln!(io::stdout(), "{prefix}{text}");
}

/// Tells the operator something on the console.
pub fn say(text: impl Display) {
    print_line("hearth-init: ", text);
}

/// Reports a failure that the container can live with.
pub fn warn_on_error(result: io::Result<()>) {
    result.unwrap_or_else(say);
}

/// Starts a thread.
pub fn spawn<T: Send + 'static>(
    job: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(job)
        .context("start a thread")
}

/// Starts a thread whose failure is reported on the console.
pub fn background(
    job: impl FnOnce() -> io::Result<()> + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    spawn(|| warn_on_error(job()))
}

/// The time since the kernel has started.
pub fn uptime() -> Duration {
    clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(Duration::ZERO, Duration::from)
}

/// Replaces a file in one step, so that neither a reader nor a crash meets half of it.
pub fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_added_extension("new");
    let mut file = File::create(&temporary)?;
    file.write_all(bytes)?;
    file.sync_data()?;
    fs::rename(temporary, path)
}

/// Locks `mutex`. A panic aborts the init, so none is ever poisoned.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
