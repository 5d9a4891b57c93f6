//! Ctrl-C as an event, for commands that must report or clean up before they exit.

use std::os::fd::{AsFd as _, BorrowedFd};
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};

use crate::report::Failure;

/// Waits for Ctrl-C or SIGTERM, which then no longer terminate the process.
pub struct Interrupt {
    signals: SignalFd,
}

/// What ended a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Woken {
    /// A signal has arrived.
    Signal,
    /// The other descriptor is readable or closed.
    Other,
    /// The timeout has passed.
    Time,
}

impl Interrupt {
    /// Blocks SIGINT and SIGTERM in this thread and in those that it starts later.
    ///
    /// # Errors
    /// The signals cannot be blocked, or no descriptor is available.
    pub fn catch() -> Result<Self, Failure> {
        Self::of(&[Signal::SIGINT, Signal::SIGTERM]).map_err(Failure::Trouble)
    }

    /// Also catches SIGHUP and SIGQUIT, for commands that must restore the terminal.
    ///
    /// # Errors
    /// The signals cannot be blocked, or no descriptor is available.
    pub fn catch_all() -> Result<Self, String> {
        Self::of(&[
            Signal::SIGINT,
            Signal::SIGTERM,
            Signal::SIGHUP,
            Signal::SIGQUIT,
        ])
    }

    fn of(signals: &[Signal]) -> Result<Self, String> {
        let trouble = |error| format!("cannot wait for signals: {error}");
        let mask: SigSet = signals.iter().copied().collect();
        mask.thread_block().map_err(trouble)?;
        let flags = SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC;
        let signals = SignalFd::with_flags(&mask, flags).map_err(trouble)?;
        Ok(Self { signals })
    }

    /// Discards the signals that have arrived, so that the next one can be waited for.
    pub fn forget(&self) {
        while let Ok(Some(_)) = self.signals.read_signal() {}
    }

    /// Waits for at most `span` of this machine's time, and returns whether a signal has arrived.
    pub fn wait(&self, span: Duration) -> bool {
        self.wait_beside(span, None) == Woken::Signal
    }

    /// Like [`wait`](Self::wait), but also ends when `other` becomes readable.
    pub fn wait_beside(&self, span: Duration, other: Option<BorrowedFd<'_>>) -> Woken {
        let until = Instant::now() + span;
        loop {
            let left = until.saturating_duration_since(Instant::now());
            let timeout = PollTimeout::try_from(left).unwrap_or(PollTimeout::MAX);
            let all = [Some(self.signals.as_fd()), other].into_iter().flatten();
            let mut watched: Vec<_> = all.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
            let ready = poll(&mut watched, timeout).is_ok_and(|ready| ready > 0);
            if ready && watched[0].any() == Some(true) {
                return Woken::Signal;
            } else if ready {
                return Woken::Other;
            } else if Instant::now() >= until {
                return Woken::Time;
            }
        }
    }
}
