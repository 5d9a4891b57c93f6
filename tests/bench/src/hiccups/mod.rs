//! What hiccups of their disks do to writing guests, on one, two and three boards.
//!
//! QEMU makes absences and stalls of SD cards ([`booted`]). The crate `hiccups` makes the faults of USB on a model.

mod booted;
mod clock;

use std::ops::AddAssign;
use std::thread;

use crate::measure::{Measured, add_details};
use booted::Kind;

/// For one, two and three boards: the hiccups on the model, and those of each kind on QEMU. That is 100 in all.
const HICCUPS: [(u32, u32); 3] = [(18, 6), (21, 7), (21, 7)];

#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    hiccups: u32,
    reboots: u32,
    io_errors: u32,
    lost_writes: u32,
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.hiccups += other.hiccups;
        self.reboots += other.reboots;
        self.io_errors += other.io_errors;
        self.lost_writes += other.lost_writes;
    }
}

pub fn all() -> Measured {
    let (seed, mut tally) = (system::seed(), Tally::default());
    for (boards, (on_model, on_qemu)) in (1..).zip(HICCUPS) {
        tally += on_the_model(boards, on_model, seed);
        for kind in [Kind::Absence, Kind::Stall] {
            tally += booted::series(boards.into(), kind, on_qemu, seed);
        }
    }
    let mut measured = Measured::from(vec![
        ("needless_reboots", tally.reboots.into()),
        ("io_errors", tally.io_errors.into()),
        ("lost_writes", tally.lost_writes.into()),
        ("clock_error_ms", clock::largest_error_ms()),
    ]);
    let details = [("hiccups", tally.hiccups.into())];
    add_details(&mut measured, "details", &details);
    measured.extra.push(("seed", seed.to_string()));
    measured
}

fn on_the_model(boards: u8, hiccups: u32, seed: u64) -> Tally {
    // The boards' clock and guests belong to their thread.
    let run = move || ::hiccups::series(boards, hiccups, seed.wrapping_add(boards.into()));
    let series = thread::spawn(run).join();
    let series = series.unwrap_or_else(|it| std::panic::resume_unwind(it));
    eprintln!("{boards} boards on the model: {series:?}");
    Tally {
        hiccups,
        reboots: series.harm.reboots,
        io_errors: series.harm.io_errors,
        lost_writes: series.harm.lost_writes,
    }
}
