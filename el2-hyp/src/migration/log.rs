//! The log of what a guest writes, from its beginning to its end, in steps.

use spin::relax::RelaxStrategy as _;

use super::{Migratable, tlb};
use crate::lock::Yield;
use crate::stage2::dirty::Progress;

/// The board has no memory for the tables of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoTables;

#[derive(Clone, Copy, Debug)]
enum Phase<L> {
    /// It has not begun.
    Off,
    /// Blocks are taken apart.
    Starting,
    /// Every core is to have seen that the log is on, so that none still has a write of EL2's own in hand that it does
    /// not log.
    Lap(L),
    /// It is on.
    On,
    /// Blocks are put together.
    Ending,
}

/// A guest's log, as somebody uses it who has marked the guest as copied.
#[derive(Debug)]
pub struct DirtyLogging<P: Migratable>(Phase<P::Lap>);

impl<P: Migratable> Default for DirtyLogging<P> {
    fn default() -> Self {
        Self::new()
    }
}

impl<P: Migratable> DirtyLogging<P> {
    /// It has not begun.
    pub const fn new() -> Self {
        Self(Phase::Off)
    }

    /// Goes on with beginning; whether it is on.
    ///
    /// # Errors
    /// [`NoTables`].
    pub fn begin(&mut self, slot: &P) -> Result<bool, NoTables> {
        match self.0 {
            Phase::Off => {
                let log = slot.guest().memory.dirty();
                let mut stage2 = slot.stage2().lock();
                if stage2.begin(log).is_ok() {
                    self.0 = Phase::Starting;
                } else {
                    // One that is still ending begins when it has.
                    let step = stage2.step(log, &mut tlb(slot.guest()));
                    let _ = step.map_err(|_| NoTables)?;
                }
            }
            Phase::Starting => {
                if step(slot)? == Progress::Done {
                    self.0 = Phase::Lap(slot.begin_lap());
                }
            }
            Phase::Lap(lap) if slot.is_over(&lap) => {
                slot.guest().memory.mark_touched();
                self.0 = Phase::On;
            }
            Phase::Lap(_) => Yield::relax(),
            Phase::On | Phase::Ending => return Ok(true),
        }
        Ok(false)
    }

    /// Goes on with ending; whether it has ended.
    pub fn end(&mut self, slot: &P) -> bool {
        if !matches!(self.0, Phase::Ending) {
            let log = slot.guest().memory.dirty();
            slot.stage2().lock().end(log);
            self.0 = Phase::Ending;
        }
        // To end takes no memory.
        step(slot) != Ok(Progress::More)
    }
}

fn step(slot: &impl Migratable) -> Result<Progress, NoTables> {
    let log = slot.guest().memory.dirty();
    let step = slot.stage2().lock().step(log, &mut tlb(slot.guest()));
    step.map_err(|_| NoTables)
}
