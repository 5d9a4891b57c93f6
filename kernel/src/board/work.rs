//! Long-running work, which any core does in short steps between the slices of its vCPUs.

use alloc::boxed::Box;

use el2_hyp::host::Host as _;

use super::core::Core;
use super::parts::Platform;
use super::probe::CompressionProbe as _;
use crate::guests::LoadJob;
use crate::migration::DirtyRateProbe;
use crate::tasks::RunningTask;
use crate::time::{self, Ticks};

/// Work that a core has claimed, in order of priority.
pub(super) enum Work<P: Platform> {
    Load(LoadJob),
    /// One end of a migration, a save or a stream of checkpoints.
    Stream(RunningTask),
    MeasureDirtyRate(Box<DirtyRateProbe>),
    MeasureCompression(P::Probe),
    /// The replica groups that this core serves. They also get a step before each step of other work.
    Replication,
}

impl<P: Platform> Work<P> {
    /// Takes one step. Returns `None` if the work has finished or parked itself.
    pub fn poll(self, host: &Core<P>) -> Option<Self> {
        match self {
            Self::Replication => host.board().replication.work(host).then_some(self),
            Self::Load(job) => job.poll(host).map(Self::Load),
            Self::Stream(task) => task.poll(host).map(Self::Stream),
            Self::MeasureDirtyRate(probe) => probe.poll(host).map(Self::MeasureDirtyRate),
            Self::MeasureCompression(probe) => probe.step(host).map(Self::MeasureCompression),
        }
    }
}

impl<P: Platform> Core<P> {
    pub(super) fn has_work(&self) -> bool {
        let board = self.board();
        board.guests.has_load_job()
            || board.replication.has_work_for(self.core())
            || board.tasks.has_runnable(board.streams)
            || board.migrations.probes.next_due() <= time::now()
            || P::Probe::is_waiting()
    }

    /// When parked work becomes runnable.
    pub(super) fn work_due(&self) -> Ticks {
        self.board()
            .migrations
            .probes
            .next_due()
            .min(self.board().tasks.next_due())
    }

    pub(super) fn take_work(&self) -> Option<Work<P>> {
        let board = self.board();
        board
            .guests
            .take_load_job()
            .map(Work::Load)
            .or_else(|| board.tasks.take_runnable(board.streams).map(Work::Stream))
            .or_else(|| {
                board
                    .migrations
                    .probes
                    .take_due()
                    .map(Work::MeasureDirtyRate)
            })
            .or_else(|| P::Probe::take().map(Work::MeasureCompression))
            .or_else(|| {
                board
                    .replication
                    .has_work_for(self.core())
                    .then_some(Work::Replication)
            })
    }
}
