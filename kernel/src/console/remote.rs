//! Keeps the board's messages and alerts for tools on the network, since most boards have no serial cable.
//!
//! **Lock order.** Both locks are taken last, under any other.

use core::fmt::{Arguments, Write as _};

use cluster_proto::service::alerts::{Alert, Alerts, Kind};
use cluster_proto::service::log::{LogRange, LogRing};
use el2_hyp::lock::Mutex;

use crate::time::now_micros;

/// The recent messages, and the alerts since boot.
pub struct RemoteLog {
    messages: Mutex<LogRing>,
    alerts: Mutex<Alerts>,
}

impl Default for RemoteLog {
    fn default() -> Self {
        Self::new()
    }
}

impl RemoteLog {
    /// Creates an empty log.
    pub const fn new() -> Self {
        Self {
            messages: Mutex::new(LogRing::new()),
            alerts: Mutex::new(Alerts::new()),
        }
    }

    /// Appends a line, prefixed with the seconds since power-on.
    pub fn append(&self, message: Arguments<'_>) {
        let mut messages = self.messages.lock();
        let ms = now_micros().0 / 1_000;
        // This cannot fail: the ring overwrites its oldest bytes.
        let _ = writeln!(messages, "[{:6}.{:03}] {message}", ms / 1_000, ms % 1_000);
    }

    /// Copies the log from position `from` into `to`.
    pub fn read(&self, from: u64, to: &mut [u8]) -> LogRange {
        self.messages.lock().read(from, to)
    }

    /// Keeps an alert for `hearth status`.
    pub fn raise(&self, kind: Kind, message: Arguments<'_>) {
        self.alerts.lock().raise(kind, now_micros(), message);
    }

    /// The alert with that index.
    pub fn alert(&self, index: u8) -> Option<Alert> {
        self.alerts.lock().get(index)
    }
}
