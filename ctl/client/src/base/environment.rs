//! Everything that the library takes from its caller: time, network, a progress sink and cancellation.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use crate::base::clock::{Clock, Deadline, Stopwatch, SystemClock};
use crate::base::transport::{Transport, Udp};
use crate::{Meter, Progress, ProgressSink, Text};

/// The longest that a pause goes without checking for cancellation.
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(25);

/// Asks a running operation to stop, from any thread. Clones share one flag.
///
/// Cancelling ends waits and transfers. It does not undo what the cluster has already accepted.
#[derive(Clone, Debug, Default)]
pub struct CancelToken(Arc<AtomicU8>);

impl CancelToken {
    const CANCELLED: u8 = 1;
    const INTERRUPTED: u8 = 2;

    /// Requests cancellation.
    pub fn cancel(&self) {
        self.0.fetch_or(Self::CANCELLED, Ordering::Relaxed);
    }

    /// Cancels work that is still wanted, as when a server shuts down. A backup or trial then stays due.
    pub fn interrupt(&self) {
        self.0.fetch_or(Self::INTERRUPTED, Ordering::Relaxed);
    }

    /// Whether the cancellation was an [interruption](Self::interrupt).
    pub fn is_interrupted(&self) -> bool {
        self.0.load(Ordering::Relaxed) & Self::INTERRUPTED != 0
    }

    /// Whether cancellation was requested.
    pub fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::Relaxed) != 0
    }

    /// Clears the request, so that clean-up or the next operation can run and be cancelled in turn.
    pub fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

/// A client's surroundings. The default uses this machine's clock and network, and discards progress events.
#[derive(Clone)]
pub struct Environment {
    /// Measures timeouts, and gives the time of day.
    pub clock: Arc<dyn Clock>,
    /// Reaches the boards.
    pub transport: Arc<dyn Transport>,
    /// Receives progress events.
    pub progress: ProgressSink,
    /// Cancels operations.
    pub cancel: CancelToken,
}

impl Default for Environment {
    fn default() -> Self {
        Self {
            clock: Arc::new(SystemClock::default()),
            transport: Arc::new(Udp),
            progress: Arc::new(drop),
            cancel: CancelToken::default(),
        }
    }
}

impl Environment {
    /// Starts a stopwatch.
    pub fn stopwatch(&self) -> Stopwatch {
        Stopwatch::start(self.clock.clone())
    }

    /// A deadline that is `timeout` from now.
    pub fn deadline(&self, timeout: Duration) -> Deadline {
        Deadline {
            stopwatch: self.stopwatch(),
            timeout,
        }
    }

    /// The time of day in milliseconds since 1970.
    pub fn unix_ms(&self) -> u64 {
        u64::try_from(self.clock.unix_time().as_millis()).unwrap_or(u64::MAX)
    }

    /// Sleeps, even if the operation is cancelled.
    pub fn sleep(&self, duration: Duration) {
        self.clock.sleep(duration);
    }

    /// Sleeps unless the operation is cancelled, and returns whether it is.
    pub fn pause(&self, mut duration: Duration) -> bool {
        while !duration.is_zero() && !self.is_cancelled() {
            let slice = duration.min(CANCEL_CHECK_INTERVAL);
            self.sleep(slice);
            duration -= slice;
        }
        self.is_cancelled()
    }

    /// Whether the caller has cancelled the operation.
    pub fn is_cancelled(&self) -> bool {
        self.cancel.is_cancelled()
    }

    /// A handle with which another thread can cancel.
    pub fn cancel_token(&self) -> CancelToken {
        self.cancel.clone()
    }

    /// The [name](Transport::name) of the network, if it is emulated.
    pub fn network_name(&self) -> Option<String> {
        self.transport.name()
    }

    /// Whether the program [runs in the server guest](Transport::is_inside_cluster).
    pub fn is_inside_cluster(&self) -> bool {
        self.transport.is_inside_cluster()
    }

    /// Reports a [`Progress::Step`].
    pub fn step(&self, text: impl Into<Text>) {
        (self.progress)(Progress::Step { text: text.into() });
    }

    /// Reports a [`Progress::Note`].
    pub fn note(&self, text: impl Into<Text>) {
        (self.progress)(Progress::Note { text: text.into() });
    }

    /// Reports a note for each text.
    pub fn notes(&self, texts: impl IntoIterator<Item: Into<Text>>) {
        texts.into_iter().for_each(|text| self.note(text));
    }

    /// Begins to report an activity of that name.
    pub fn meter(&self, label: impl Into<String>) -> Meter {
        Meter {
            label: label.into(),
            sink: self.progress.clone(),
        }
    }
}
