//! Long work that any core does in steps, beside the vCPUs that it runs.

use alloc::boxed::Box;

use el2_hyp::arch::timer;

use crate::guests::{self, LoadJob};
use crate::migration::dirty_rate::{self, DirtyRateProbe};
use crate::migration::packing::{self, Packing};
use crate::migration::tasks::{self, StreamTask};

/// What a core has begun.
pub enum Work {
    /// A guest is put into memory.
    Placing(LoadJob),
    /// A guest moves: it leaves, or comes.
    Carrying(StreamTask),
    /// What a guest writes is measured.
    Watching(Box<DirtyRateProbe>),
    /// What packing its pages would bring is measured.
    Packing(Box<Packing>),
}

/// Whether something waits for a core.
pub fn is_waiting() -> bool {
    guests::is_work_waiting()
        || tasks::is_waiting()
        || dirty_rate::next_due() <= timer::now()
        || packing::is_waiting()
}

/// When some core is to take up what rests now, by the counter.
pub fn next_due() -> u64 {
    dirty_rate::next_due().min(tasks::next_due())
}

/// The next that waits, for this core.
pub fn next() -> Option<Work> {
    let placing = || guests::next_to_load().map(Work::Placing);
    let carrying = || tasks::next().map(Work::Carrying);
    let watching = || dirty_rate::next().map(Work::Watching);
    let packing = || packing::next().map(Work::Packing);
    placing()
        .or_else(carrying)
        .or_else(watching)
        .or_else(packing)
}

impl Work {
    /// Goes on by a step. None when there is no more to do, or nothing for now.
    pub fn poll(self, host: &crate::host::CoreHost) -> Option<Self> {
        match self {
            Self::Placing(placing) => placing.poll(host).map(Self::Placing),
            Self::Carrying(end) => end.poll(host).map(Self::Carrying),
            Self::Watching(watch) => watch.poll().map(Self::Watching),
            Self::Packing(packing) => packing.poll(host).map(Self::Packing),
        }
    }
}
