//! Turns a guest's dirty page logging on and off, in steps short enough not to delay the board's other work.

use spin::relax::RelaxStrategy as _;

use super::{Migratable, tlb};
use crate::lock::Yield;
use crate::stage2::dirty::Progress;

/// The board has no memory for the page tables that dirty logging needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoTables;

#[derive(Clone, Copy, Debug)]
enum Phase<L> {
    /// Logging has not been started.
    Off,
    /// Stage 2 block mappings are being split into write-protected pages.
    Starting,
    /// Waiting for a grace period, after which no core is in the middle of an unlogged write on the guest's behalf.
    Lap(L),
    /// Every write is logged.
    On,
    /// Pages are being merged into block mappings again.
    Ending,
}

/// Controls a guest's dirty log. The caller must be the log's only user.
#[derive(Debug)]
pub struct DirtyLogging<P: Migratable>(Phase<P::Lap>);

impl<P: Migratable> Default for DirtyLogging<P> {
    fn default() -> Self {
        Self::new()
    }
}

impl<P: Migratable> DirtyLogging<P> {
    /// Starts with logging off.
    pub const fn new() -> Self {
        Self(Phase::Off)
    }

    /// Runs one step of turning logging on. Returns true when it is on.
    ///
    /// # Errors
    /// If the board is out of memory.
    pub fn begin(&mut self, slot: &P) -> Result<bool, NoTables> {
        match self.0 {
            Phase::Off => {
                let log = slot.guest().memory.dirty();
                let mut stage2 = slot.stage2().lock();
                if stage2.begin(log).is_ok() {
                    self.0 = Phase::Starting;
                } else {
                    // The previous user's logging is still being turned off, which has to finish first.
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

    /// Runs one step of turning logging off. Returns true when it is off.
    pub fn end(&mut self, slot: &P) -> bool {
        if !matches!(self.0, Phase::Ending) {
            let log = slot.guest().memory.dirty();
            slot.stage2().lock().end(log);
            self.0 = Phase::Ending;
        }
        // Merging allocates nothing, so it cannot fail.
        step(slot) != Ok(Progress::More)
    }
}

fn step(slot: &impl Migratable) -> Result<Progress, NoTables> {
    let log = slot.guest().memory.dirty();
    let step = slot.stage2().lock().step(log, &mut tlb(slot.guest()));
    step.map_err(|_| NoTables)
}
