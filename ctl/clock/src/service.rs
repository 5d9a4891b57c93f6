//! How far a lab's time may go, so that no thread of a board loses more of it than [`MOST_LOST`] to this machine.
//!
//! A thread is served while it runs, and while it wants no core. For each thread there is a horizon: the lab's time up
//! to which it has been served, and a little beyond it that it may lose. The lab's time stays behind all horizons.
//! Three boards that keep two cores busy are each served for two thirds of the time, so their lab goes at two thirds of
//! this machine's pace, and to each it looks as if it had a core of its own.

/// The lab's time that a thread may lose by waiting for a core, ns.
const MOST_LOST: u64 = 10_000_000;
/// How far the lab's time may go beyond what a thread was seen to be served, ns. As much again goes by unseen, if the
/// thread waits from right after a look on.
pub const AHEAD: u64 = MOST_LOST / 2;

/// What was seen of a thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThreadSample {
    /// It has run since the last look, or wants no core. In all its life it has waited for one for so long, ns.
    Served(u64),
    /// It wants a core, and there is no sign that it has had one since the last look.
    Waiting,
}

/// How a thread is served.
#[derive(Clone, Copy, Debug)]
pub struct Service {
    /// For how long it has been served, ns, counted from anywhere.
    served: i64,
    horizon: i64,
}

impl Service {
    /// A thread that was seen first at this moment of this machine's clock, when it had waited for so long, and at that
    /// time of the lab's.
    pub fn new(real: u64, waited: u64, lab: u64) -> Self {
        Self {
            served: served(real, waited),
            horizon: signed(lab + AHEAD),
        }
    }

    /// Takes in what was seen. The lab's time may go up to what this gives, or stands still if it has come that far.
    pub fn observe(&mut self, real: u64, lab: u64, seen: ThreadSample) -> u64 {
        if let ThreadSample::Served(waited) = seen {
            // It becomes less again if the thread began to wait right after it had run, and nobody had seen that yet.
            let served = served(real, waited);
            self.horizon += served - self.served;
            self.served = served;
        }
        // What it did not need is not saved for later; what it has lost already, to a machine that stood still, it does
        // not get back.
        let [least, most] = [signed(lab) - signed(AHEAD), signed(lab + AHEAD)];
        self.horizon = self.horizon.clamp(least, most);
        self.horizon.max(signed(lab)).unsigned_abs()
    }
}

fn served(real: u64, waited: u64) -> i64 {
    signed(real) - signed(waited)
}

/// Times since a machine was switched on, ns: 292 years fit.
fn signed(time: u64) -> i64 {
    i64::try_from(time).unwrap_or(i64::MAX / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;
    /// Between two looks.
    const LOOK: u64 = 4 * MS;

    /// Threads on a machine that gives them cores in slices; the lab's time and the longest that a thread lost of it at
    /// a time.
    struct Play {
        real: u64,
        lab: u64,
        limit: u64,
        threads: Vec<Thread>,
    }

    struct Thread {
        service: Service,
        waited: u64,
        /// The lab's time when it ran last, and the longest that it has missed at a time.
        ran: u64,
        missed: u64,
        has_run: bool,
    }

    impl Play {
        fn new(threads: usize) -> Self {
            let thread = || Thread {
                service: Service::new(0, 0, 0),
                waited: 0,
                ran: 0,
                missed: 0,
                has_run: true,
            };
            Self {
                real: 0,
                lab: 0,
                limit: AHEAD,
                threads: (0..threads).map(|_| thread()).collect(),
            }
        }

        /// A millisecond passes in which these threads run and the others wait.
        fn pass(&mut self, runs: impl Fn(usize) -> bool) {
            self.real += MS;
            self.lab = (self.lab + MS).min(self.limit);
            for (number, thread) in self.threads.iter_mut().enumerate() {
                if runs(number) {
                    thread.missed = thread.missed.max(
                        self.lab - MS.min(self.lab) - thread.ran.min(self.lab - MS.min(self.lab)),
                    );
                    thread.ran = self.lab;
                    thread.has_run = true;
                } else {
                    thread.waited += MS;
                }
            }
            if self.real.is_multiple_of(LOOK) {
                let (real, lab) = (self.real, self.lab);
                let horizons = self.threads.iter_mut().map(|thread| {
                    let seen = match std::mem::take(&mut thread.has_run) {
                        true => ThreadSample::Served(thread.waited),
                        false => ThreadSample::Waiting,
                    };
                    thread.service.observe(real, lab, seen)
                });
                self.limit = horizons.min().expect("a thread");
            }
        }

        fn most_missed(&self) -> u64 {
            let missed = self.threads.iter().map(|thread| thread.missed);
            missed.max().expect("a thread")
        }
    }

    #[test]
    fn with_a_core_for_each_the_lab_is_as_fast_as_the_machine() {
        let mut play = Play::new(3);
        for _ in 0..10_000 {
            play.pass(|_| true);
        }
        assert_eq!(play.lab, play.real);
    }

    #[test]
    fn three_boards_on_two_cores_have_two_thirds_of_the_pace() {
        for slice in [1, 3, 4, 7, 20, 100] {
            let mut play = Play::new(3);
            for ms in 0..30_000 {
                let waits = ms / slice % 3;
                play.pass(|number| number != waits);
            }
            let share = play.lab as f64 / play.real as f64;
            // Whoever waits for longer than a thread may lose holds up the others.
            let wanted = f64::min(2.0 / 3.0, (AHEAD / MS) as f64 / slice as f64);
            assert!(
                (0.8 * wanted..=1.1 * wanted).contains(&share),
                "slices of {slice} ms: {share}, not {wanted}"
            );
            assert!(play.most_missed() <= MOST_LOST, "slices of {slice} ms");
        }
    }

    #[test]
    fn a_board_that_gets_no_core_stops_the_time_and_costs_no_more_than_that() {
        let mut play = Play::new(3);
        for ms in 0..10_000 {
            // Half a second in each second, for one after the other.
            let starved = ms / 1000 % 3;
            play.pass(|number| ms % 1000 < 500 || number != starved);
        }
        assert!(play.most_missed() <= MOST_LOST);
        let share = play.lab as f64 / play.real as f64;
        assert!((0.45..=0.55).contains(&share), "{share}");
    }

    #[test]
    fn a_machine_that_stands_still_costs_no_more_than_a_board_that_waits() {
        let mut service = Service::new(0, 0, 0);
        // Nobody looked for an hour, since nobody ran; the thread has waited for nothing.
        let hour = 3_600_000 * MS;
        assert_eq!(
            service.observe(hour, AHEAD, ThreadSample::Served(0)),
            2 * AHEAD
        );
        // It was seen to run before it was seen that it had waited for all of that time.
        let mut lab = 2 * AHEAD;
        for look in 1..10 {
            lab = service.observe(hour + look * LOOK, lab, ThreadSample::Served(hour));
        }
        assert!(lab > 3 * AHEAD, "it goes on");
    }
}
