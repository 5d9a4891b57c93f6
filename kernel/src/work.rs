//! Long work that any core does in steps, beside the vCPUs that it runs.

use alloc::boxed::Box;

use el2_hyp::arch::timer;
use el2_hyp::host::Host;

use crate::guests::{self, Placing};
use crate::migration::ends::{self, End};
use crate::migration::packing::{self, Packing};
use crate::migration::watch::{self, Watch};

/// What a core has begun.
pub enum Work {
    /// A guest is put into memory.
    Placing(Placing),
    /// A guest moves: it leaves, or comes.
    Carrying(End),
    /// What a guest writes is measured.
    Watching(Box<Watch>),
    /// What packing its pages would bring is measured.
    Packing(Box<Packing>),
}

/// Whether something waits for a core.
pub fn is_waiting() -> bool {
    guests::is_work_waiting()
        || ends::is_waiting()
        || watch::next_due() <= timer::now()
        || packing::is_waiting()
}

/// When some core is to take up what rests now, by the counter.
pub fn next_due() -> u64 {
    watch::next_due().min(ends::next_due())
}

/// The next that waits, for this core.
pub fn next() -> Option<Work> {
    let placing = || guests::next_to_place().map(Work::Placing);
    let carrying = || ends::next().map(Work::Carrying);
    let watching = || watch::next().map(Work::Watching);
    let packing = || packing::next().map(Work::Packing);
    placing()
        .or_else(carrying)
        .or_else(watching)
        .or_else(packing)
}

impl Work {
    /// Goes on by a step. None when there is no more to do, or nothing for now.
    pub fn poll(self, host: &impl Host) -> Option<Self> {
        match self {
            Self::Placing(placing) => placing.poll(host).map(Self::Placing),
            Self::Carrying(end) => end.poll(host).map(Self::Carrying),
            Self::Watching(watch) => watch.poll().map(Self::Watching),
            Self::Packing(packing) => packing.poll(host).map(Self::Packing),
        }
    }
}
