//! The time of a board that stands alone: as in a lab, it goes on only as far as this machine gives the board cores, so
//! that limits are in the board's time.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, SystemTime};

use lab_clock::{Clock, Pace, Served, start};

/// A board's clock; dropping it ends it.
#[derive(Debug)]
pub struct BoardClock {
    shared: Arc<Shared>,
    /// Sees to it that the board is served.
    keeper: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    clock: Mutex<Clock>,
    ends: AtomicBool,
}

impl Shared {
    fn clock(&self) -> MutexGuard<'_, Clock> {
        // It is whole after each of its calls.
        self.clock.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl BoardClock {
    /// Has a board follow a new clock, and starts it.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start(command: &mut Command) -> (Self, std::process::Child) {
        let clock = Clock::new(Pace::default()).expect("a clock");
        let child = start::spawn(command, clock.file()).expect("QEMU started");
        let shared = Arc::new(Shared {
            clock: Mutex::new(clock),
            ends: AtomicBool::new(false),
        });
        let board = Served {
            process: child.id(),
            may_stop: false,
        };
        let keeper = thread::spawn({
            let shared = Arc::clone(&shared);
            move || {
                while !shared.ends.load(Ordering::Relaxed) {
                    let mut clock = shared.clock();
                    clock.turn([board].into_iter());
                    let pause = clock.wait(Duration::MAX);
                    drop(clock);
                    thread::sleep(pause);
                }
            }
        });
        let keeper = Some(keeper);
        (Self { shared, keeper }, child)
    }

    /// The board's time since it was started.
    pub fn now(&self) -> Duration {
        self.shared.clock().now()
    }

    /// How long to wait, of this machine's time, until the board's may be `moment`.
    pub fn until(&self, moment: Duration) -> Duration {
        self.shared.clock().wait(moment)
    }
}

impl Drop for BoardClock {
    fn drop(&mut self) {
        self.shared.ends.store(true, Ordering::Relaxed);
        if let Some(keeper) = self.keeper.take() {
            // It has nothing to say.
            let _ = keeper.join();
        }
    }
}

/// This machine's date: seconds since 1970.
///
/// # Panics
/// If it is earlier.
pub fn seconds() -> u64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    now.expect("a date after 1970").as_secs()
}
