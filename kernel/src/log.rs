//! Messages for the operator. Logging takes the console's lock, so the console itself must not log.

use core::fmt::Arguments;

use crate::system::{self, AlertKind};

/// Logs a line. Use [`info!`](crate::info) or [`warn!`](crate::warn).
#[inline(never)]
pub fn line(message: Arguments<'_>) {
    system::hearth_log(message);
}

/// Logs a warning and records it for `hearth status`. Use [`alert!`](crate::alert).
#[cold]
pub fn raise_alert(kind: AlertKind, message: Arguments<'_>) {
    line(format_args!("warning: {message}"));
    keep_alert(kind, message);
}

/// Records an alert for `hearth status` without logging it.
pub fn keep_alert(kind: AlertKind, message: Arguments<'_>) {
    system::hearth_keep_alert(kind, message);
}

/// Logs an ordinary event.
#[macro_export]
macro_rules! info {
    ($($argument:tt)*) => { $crate::log::line(format_args!($($argument)*)) };
}

/// Logs a problem.
#[macro_export]
macro_rules! warn {
    ($($argument:tt)*) => { $crate::log::line(format_args!("warning: {}", format_args!($($argument)*))) };
}

/// Logs a lasting problem, and shows it in `hearth status`. The first argument names its
/// [`AlertKind`].
#[macro_export]
macro_rules! alert {
    ($kind:ident, $($argument:tt)*) => {
        $crate::log::raise_alert($crate::system::AlertKind::$kind, format_args!($($argument)*))
    };
}
