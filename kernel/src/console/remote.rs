//! Keeps the board's messages and alerts for tools on the network, since most boards have no serial cable.
//!
//! **Lock order.** Both locks are taken last, under any other.

use core::fmt::{self, Arguments, Write};
use core::sync::atomic::AtomicU64;

use cluster_proto::service::alerts::{Alert, Alerts, Kind};
use cluster_proto::service::log::{LogRange, LogRing, PREVIOUS_BOOT};
use el2_hyp::lock::Mutex;
use platform::tree::ResetCause;
use spin::Once;

use crate::restart::{LastRestart, RetainedLog};
use crate::time::now_micros;

/// The recent messages, and the alerts since boot.
pub struct RemoteLog {
    messages: Mutex<LogRing>,
    alerts: Mutex<Alerts>,
    retained: Once<RetainedLog>,
    last_restart: Once<LastRestart>,
}

/// Writes to the ring, and to the log that outlives a reset.
struct Both<'a>(&'a mut LogRing, Option<&'a RetainedLog>);

impl Write for Both<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.write_str(text)?;
        self.1.map_or(Ok(()), |mut log| log.write_str(text))
    }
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
            retained: Once::new(),
            last_restart: Once::new(),
        }
    }

    /// Finds out why the board restarted, and copies all further messages to `memory`, which is for a [`RetainedLog`].
    /// Call it once, before the first message.
    pub fn recall(&self, memory: Option<&'static [AtomicU64]>, cause: Option<ResetCause>) {
        let remains = memory
            .and_then(RetainedLog::open)
            .and_then(|(log, remains)| {
                self.retained.call_once(|| log);
                remains
            });
        if let Some(restart) = LastRestart::new(remains, cause) {
            self.last_restart.call_once(|| restart);
        }
    }

    /// The log that outlives a reset, if the board has one.
    pub fn retained(&self) -> Option<&RetainedLog> {
        self.retained.get()
    }

    /// What is known about the end of the previous boot.
    pub fn last_restart(&self) -> Option<&LastRestart> {
        self.last_restart.get()
    }

    /// Appends a line, prefixed with the seconds since power-on.
    pub fn append(&self, message: Arguments<'_>) {
        let mut ring = self.messages.lock();
        let mut messages = Both(&mut ring, self.retained());
        let ms = now_micros().0 / 1_000;
        // This cannot fail: the ring overwrites its oldest bytes.
        let _ = writeln!(messages, "[{:6}.{:03}] {message}", ms / 1_000, ms % 1_000);
    }

    /// Copies the log from position `from` into `to`. The previous boot's begins at [`PREVIOUS_BOOT`].
    pub fn read(&self, from: u64, to: &mut [u8]) -> LogRange {
        match self.last_restart() {
            Some(restart) if from >= PREVIOUS_BOOT => restart.read(from, to),
            _ => self.messages.lock().read(from, to),
        }
    }

    /// Keeps an alert for `hearth status`.
    pub fn raise(&self, kind: Kind, message: Arguments<'_>) {
        self.alerts.lock().raise(kind, now_micros(), message);
    }

    /// Ends an alert.
    pub fn clear(&self, kind: Kind) {
        self.alerts.lock().clear(kind, now_micros());
    }

    /// The alert with that index. The reason for the last restart comes first.
    pub fn alert(&self, index: u8) -> Option<Alert> {
        match (self.last_restart(), index.checked_sub(1)) {
            (None, _) => self.alerts.lock().get(index),
            (Some(restart), None) => Some(restart.alert().clone()),
            (Some(_), Some(index)) => self.alerts.lock().get(index),
        }
    }
}
