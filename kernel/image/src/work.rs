//! Long work that any core does in steps, beside the vCPUs that it runs.

use alloc::boxed::Box;

use el2_hyp::arch::timer;

use crate::guests::{self, LoadJob};
#[cfg(feature = "packing")]
use crate::packing::{self, Packing};
use crate::wiring::streams::{MIGRATIONS, STREAMS, TASKS};
use kernel::migration::DirtyRateProbe;
use kernel::tasks::RunningTask;

/// What a core has begun.
pub enum Work {
    /// A guest is put into memory.
    Placing(LoadJob),
    /// A guest moves: it leaves, or comes.
    Carrying(RunningTask),
    /// What a guest writes is measured.
    Watching(Box<DirtyRateProbe>),
    /// What packing its pages would bring is measured.
    #[cfg(feature = "packing")]
    Packing(Box<Packing>),
}

/// Whether something waits for a core.
pub fn is_waiting() -> bool {
    #[cfg(feature = "packing")]
    if packing::is_waiting() {
        return true;
    }
    guests::is_work_waiting()
        || TASKS.has_runnable(&STREAMS)
        || MIGRATIONS.probes.next_due().0 <= timer::now()
}

/// When some core is to take up what rests now, by the counter.
pub fn next_due() -> u64 {
    MIGRATIONS.probes.next_due().0.min(TASKS.next_due().0)
}

/// The next that waits, for this core.
pub fn next() -> Option<Work> {
    let placing = || guests::next_to_load().map(Work::Placing);
    let carrying = || TASKS.take_runnable(&STREAMS).map(Work::Carrying);
    let watching = || MIGRATIONS.probes.take_due().map(Work::Watching);
    #[cfg(feature = "packing")]
    if let Some(packing) = packing::next() {
        return Some(Work::Packing(packing));
    }
    placing().or_else(carrying).or_else(watching)
}

impl Work {
    /// Goes on by a step. None when there is no more to do, or nothing for now.
    pub fn poll(self, host: &crate::host::CoreHost) -> Option<Self> {
        match self {
            Self::Placing(placing) => placing.poll(host).map(Self::Placing),
            Self::Carrying(end) => end.poll(host).map(Self::Carrying),
            Self::Watching(watch) => watch.poll(host).map(Self::Watching),
            #[cfg(feature = "packing")]
            Self::Packing(packing) => packing.poll(host).map(Self::Packing),
        }
    }
}
