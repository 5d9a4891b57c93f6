//! What tools read of the board's own messages by the network: its log and its alerts.
//!
//! **Locks.** Both are taken last, under any other.

use core::fmt::{Arguments, Write as _};

use cluster_proto::service::alerts::{Alert, Alerts, Kind};
use cluster_proto::service::log::{LogRange, LogRing};
use el2_hyp::lock::Mutex;

use crate::clock::now;

static LOG: Mutex<LogRing> = Mutex::new(LogRing::new());
static ALERTS: Mutex<Alerts> = Mutex::new(Alerts::new());

/// Adds a line to the log, behind the seconds since the board was switched on.
pub(super) fn log(message: Arguments<'_>) {
    let ms = now().0 / 1_000;
    // The ring takes everything.
    let _ = writeln!(LOG.lock(), "[{:6}.{:03}] {message}", ms / 1_000, ms % 1_000);
}

/// Reads the log from position `from` on.
pub fn read_log(from: u64, to: &mut [u8]) -> LogRange {
    LOG.lock().read(from, to)
}

/// Warns on the console, and keeps the warning for `hearth status`. Use [`crate::alert!`].
#[cold]
pub fn raise(kind: Kind, message: Arguments<'_>) {
    crate::warn!("{message}");
    raise_silently(kind, message);
}

/// Keeps an alert for `hearth status` without writing to the console.
pub fn raise_silently(kind: Kind, message: Arguments<'_>) {
    ALERTS.lock().raise(kind, now(), message);
}

/// The alert with that index.
pub fn alert(index: u8) -> Option<Alert> {
    ALERTS.lock().get(index)
}

/// As [`crate::warn!`], for trouble that lasts until the board reboots; the first argument names its [`Kind`].
#[macro_export]
macro_rules! alert {
    ($kind:ident, $($argument:tt)*) => {
        $crate::console::remote::raise(
            cluster_proto::service::alerts::Kind::$kind,
            format_args!($($argument)*),
        )
    };
}
