//! Creates, changes, imports and exports the volumes on the board's disk while guests run.
//!
//! Each such operation is a *job*, which a tool requests or the board derives from the cluster state. Core 0 runs the
//! jobs in short steps, and nobody waits for them. In reading order:
//! - `pool`: the jobs themselves. `jobs`: their effects and results.
//! - `transfers`: the streams of imports and exports.
//! - `provision`, `reconcile`: what the board does by itself. `report`: the disk's state.
//! - `context`, `board_host`: the rest of the board.
//!
//! **Lock order.** The agent, the jobs, replication, the pool, the disk.

mod board_host;
mod context;
mod jobs;
mod pool;
mod provision;
mod reconcile;
mod report;
mod transfers;

use alloc::boxed::Box;
use core::sync::atomic::{AtomicBool, Ordering};
use core::task::Poll;

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::agent::{Provision, Reconciled};
use cluster_proto::bulk::BATCH;
use cluster_proto::bulk::frame::Addressee;
use cluster_proto::ids::{BoardId, GuestId, Micros, MigrationId, VolumeId};
use cluster_proto::node::FrameKey;
use cluster_proto::service::datasets::{DatasetPage, DiskReport};
use cluster_proto::service::jobs::{JobError, JobRequest, JobStatus, JobTask};
use cluster_proto::state::readiness::Readiness;
use cluster_proto::state::types::{ReplicaObstacle, Volume};
use el2_hyp::host::Network as _;
use el2_hyp::lock::Mutex;
use spin::Once;
use storage::VolumeName;

use crate::cores::{self, HOUSEKEEPING_CORE};
use crate::disk::{BoardDisk, DiskDriver};
use crate::limits::BoardClusterState;
use crate::net::NetHost;
use crate::net::datagram::FrameBuffer;
use crate::pool::BoardPool;
use crate::random;
use crate::replication::Replicator;
use crate::time::{self, AT_ONCE, AtomicTicks, Ticks, now_micros};
use board_host::{BatchLink, BoardHost};
use context::Context;
pub use jobs::Effect;
pub use pool::{JobHost, PoolJobs, PoolRunner, RollbackTarget, VolumeUser, take_snapshot};
pub(crate) use pool::{MAX_JOBS, delete_dataset, free_bytes};
pub use reconcile::Differences;
pub use transfers::{ToolLink, Transfers};

/// The frames that one poll takes from the inbox.
const RECEIVE_BATCH: usize = 2 * BATCH;
/// On a board with guests, a poll is followed by a pause of its duration divided by this, in which vCPUs can run.
const PAUSE_DIVISOR: u64 = 4;

/// What the jobs' lock protects.
struct State {
    pool: PoolJobs,
    transfers: Transfers,
    outgoing: FrameBuffer,
}

/// The jobs of a board's disk.
pub struct Volumes<D: DiskDriver> {
    due: AtomicTicks,
    paused_until: AtomicTicks,
    /// False if no job or stream waits for the disk.
    is_busy: AtomicBool,
    context: Once<Context<D>>,
    state: Mutex<Option<Box<State>>>,
}

impl<D: DiskDriver> Default for Volumes<D> {
    fn default() -> Self {
        Self::new()
    }
}

impl<D: DiskDriver> Volumes<D> {
    /// Those of a board without a disk.
    pub const fn new() -> Self {
        Self {
            due: AtomicTicks::new(Ticks::NEVER),
            paused_until: AtomicTicks::new(AT_ONCE),
            is_busy: AtomicBool::new(false),
            context: Once::new(),
            state: Mutex::new(None),
        }
    }

    /// Gives the jobs their disk, during the boot. It must have a pool.
    pub fn connect(
        &self,
        disk: &'static BoardDisk<D>,
        pool: &'static BoardPool,
        replication: &'static Replicator<D>,
    ) {
        self.context.call_once(|| Context {
            disk,
            pool,
            replication,
        });
        let state = State {
            pool: PoolJobs::default(),
            transfers: Transfers::default(),
            outgoing: FrameBuffer::EMPTY,
        };
        *self.state.lock() = Some(Box::new(state));
        self.wake();
    }

    fn with_state<T>(&self, call: impl FnOnce(&mut State) -> T) -> Option<T> {
        self.state.lock().as_deref_mut().map(call)
    }

    /// Calls the jobs, and has them polled afterwards.
    fn with_jobs<T>(
        &self,
        call: impl FnOnce(&mut PoolRunner<'_>, &mut Transfers) -> T,
    ) -> Option<T> {
        let context = self.context.get()?;
        self.wake();
        self.with_state(|state| {
            let (jobs, host) = (&mut state.pool, &mut BoardHost::new(context));
            call(&mut PoolRunner { jobs, host }, &mut state.transfers)
        })
    }

    /// True if no job is running.
    pub fn is_idle(&self) -> bool {
        self.with_state(|it| it.pool.is_idle()).unwrap_or(true)
    }

    /// The pool's space that is neither used nor reserved; `None` without a pool.
    pub fn free_bytes(&self) -> Option<u64> {
        Some(free_bytes(self.context.get()?.pool.lock()?.pool()))
    }

    /// The disk's space and health. `guests` are those that this board owns.
    pub fn report(
        &self,
        cluster: &BoardClusterState,
        guests: &mut dyn Iterator<Item = GuestId>,
    ) -> DiskReport {
        let report = self
            .context
            .get()
            .and_then(|it| report::of_pool(it, cluster, guests));
        self.with_figures(report.unwrap_or_default())
    }

    /// Adds to a report what the pool's log will take, and how exact the figures of used space are.
    #[cold]
    pub(crate) fn with_figures(&self, mut report: DiskReport) -> DiskReport {
        self.with_state(|state| {
            if let Some(queue) = self.context.get().and_then(|it| it.pool.lock()) {
                state.pool.figures.describe(queue.pool(), &mut report);
            }
        });
        report
    }

    /// See [`PoolRunner::datasets`].
    pub fn datasets(&self, from: u16) -> DatasetPage {
        self.with_jobs(|jobs, _| jobs.datasets(from))
            .unwrap_or_default()
    }

    /// Whether this board has a guest's volumes.
    pub fn readiness(&self, cluster: &BoardClusterState, guest: GuestId) -> Readiness {
        let is_creating =
            |name: &str| self.with_state(|it| it.pool.is_creating(name)) == Some(true);
        self.context.get().map_or(Readiness::Missing, |it| {
            provision::readiness(it, cluster, guest, &is_creating)
        })
    }

    /// True if this board has a pool, and that has no copy of a volume.
    pub fn lacks_volume(&self, volume: &Volume) -> bool {
        let queue = self.context.get().and_then(|it| it.pool.lock());
        queue.is_some_and(|it| reconcile::own_dataset(it.pool(), volume).is_none())
    }

    /// Creates a replica of a guest's volumes, or checks that it could. `board` is this board.
    ///
    /// # Errors
    /// Why the disk cannot have them.
    pub fn provide(
        &self,
        cluster: &BoardClusterState,
        board: BoardId,
        guest: GuestId,
        provision: Provision,
    ) -> Result<(), ReplicaObstacle> {
        let context = self.context.get().ok_or(ReplicaObstacle::NoDisk)?;
        let task = provision::next_task(context, cluster, board, guest, provision)?;
        if let Some(task) = task.filter(|_| provision == Provision::Make) {
            self.start_own_job(task);
        }
        Ok(())
    }

    /// See [`AgentHost::replica_footprint`](cluster_proto::agent::AgentHost::replica_footprint).
    #[cold]
    pub(crate) fn footprint_mib(&self, cluster: &BoardClusterState, guest: GuestId) -> Option<u32> {
        self.with_jobs(|jobs, _| provision::footprint_mib(jobs, cluster, guest))
            .unwrap_or(Some(0))
    }

    /// Starts to remove what is left of a copy that was rebuilt elsewhere. `board` is this board.
    #[cold]
    pub(crate) fn remove_former(
        &self,
        cluster: &BoardClusterState,
        board: BoardId,
        guest: GuestId,
    ) {
        let context = self.context.get();
        if let Some(it) =
            context.and_then(|it| provision::former_removal(it, cluster, board, guest))
        {
            self.start_own_job(it);
        }
    }

    /// Starts the jobs that make the pool match the cluster state. `board` is this board.
    #[cold]
    pub fn reconcile(&self, cluster: &BoardClusterState, board: BoardId) -> Reconciled {
        // A pool that cannot be changed, or has lost its disk, says nothing about its volumes.
        let context = self.context.get();
        let context = context.filter(|it| !it.disk.is_read_only() && !it.disk.has_failed());
        let found = self.with_state(|state| {
            let Context { disk, pool, .. } = context?;
            let is_open = |name: &str| {
                VolumeName::new(name).is_some_and(|it| disk.holders().of(&it).is_some())
            };
            let queue = pool.lock().filter(|it| !it.is_disk_lost())?;
            let pool = Some(queue.pool()).filter(|it| it.health().failure.is_none())?;
            Some(Differences::find(
                (pool, &state.pool),
                (cluster, board),
                &is_open,
            ))
        });
        let found = found.flatten().unwrap_or_default();
        if found.tasks.is_empty() {
            return found.outcome;
        }
        self.with_jobs(|jobs, _| found.start(jobs))
            .unwrap_or_default()
    }

    /// A volume of a guest under whose name this board's pool has another one.
    pub fn displaced_volume<'a>(
        &self,
        cluster: &'a BoardClusterState,
        guest: GuestId,
    ) -> Option<&'a Volume> {
        let queue = self.context.get()?.pool.lock()?;
        cluster.definition(guest).stored().find(|it| {
            let dataset = queue.pool().find(&it.name);
            dataset.is_some_and(|found| !it.owns_dataset(VolumeId(found.volume_id())))
        })
    }

    /// Tells the pool which of its volumes belong to trial restores, so that it deletes them when it is full.
    pub fn mark_trial_volumes(&self, cluster: &BoardClusterState, board: BoardId) {
        if let Some(mut queue) = self.context.get().and_then(|it| it.pool.lock()) {
            queue.set_expendable(provision::trial_volumes(cluster, board));
        }
    }

    /// Starts a job that the board wants by itself. Nobody is told of a refusal, so the caller has to look again later.
    pub fn start_own_job(&self, task: JobTask) {
        let id = u64::from_le_bytes(random::draw());
        self.with_jobs(|jobs, _| jobs.run(&JobRequest { id, task }));
    }

    /// See [`Transfers::run`].
    pub fn run_job(
        &self,
        request: &JobRequest,
        tool: (Endpoint, Addressee),
        keys: &[Option<FrameKey>],
    ) -> JobStatus {
        self.with_jobs(|jobs, transfers| transfers.run(now_micros(), jobs, request, tool, keys))
            .unwrap_or(JobError::NoDisk.into())
    }

    /// See [`Transfers::cancel`].
    pub fn cancel_job(&self, job: u64) -> JobStatus {
        self.with_jobs(|jobs, transfers| transfers.cancel(jobs, job))
            .unwrap_or(JobError::NoDisk.into())
    }

    /// Makes [`poll`](Self::poll) due, for example because a frame has arrived.
    #[inline]
    pub fn wake(&self) {
        self.due
            .fetch_min(self.paused_until.load(Ordering::Relaxed), Ordering::SeqCst);
    }

    /// Continues whatever waits for the disk or the pool.
    #[inline]
    pub fn poll_job(&self) {
        if self.is_busy.load(Ordering::Relaxed) {
            self.wake();
        }
    }

    /// When [`poll`](Self::poll) must be called next.
    #[inline]
    pub fn next_due(&self) -> Ticks {
        self.due.load(Ordering::Relaxed)
    }

    /// True if [`poll`](Self::poll) has work now.
    #[inline]
    pub fn is_due(&self) -> bool {
        self.next_due() != Ticks::NEVER && self.next_due() <= time::now()
    }

    /// Continues the jobs and their streams. Call it on the housekeeping core with no lock held.
    #[inline(never)]
    pub fn poll(&self, host: &impl NetHost) {
        self.due.store(Ticks::NEVER, Ordering::SeqCst);
        let (Some(context), Some(state)) = (self.context.get(), &mut *self.state.lock()) else {
            return;
        };
        let started = time::now();
        let due = state.poll(context, host);
        self.is_busy.store(state.pool.is_busy(), Ordering::Relaxed);
        let mut paused_until = AT_ONCE;
        if host.guests().all().next().is_some() {
            paused_until = time::now().after(Ticks(time::now().since(started).0 / PAUSE_DIVISOR));
        }
        self.paused_until.store(paused_until, Ordering::Relaxed);
        self.due
            .fetch_min(time::ticks_at(due).max(paused_until), Ordering::SeqCst);
    }

    /// Whether a job waits for this save, to take its snapshot at the same moment.
    pub fn is_snapshot_prepared(&self, save: MigrationId) -> bool {
        self.with_state(|it| it.pool.awaits_save(save.0)) == Some(true)
    }

    /// Takes that snapshot. Any core may call this, and must keep the guest paused until it is ready.
    pub fn take_snapshot(&self, save: MigrationId) -> Poll<()> {
        let taken = self
            .with_state(|it| it.pool.poll_save(save.0))
            .unwrap_or(Poll::Ready(()));
        self.wake();
        cores::reschedule(HOUSEKEEPING_CORE);
        taken
    }
}

impl State {
    /// Returns when it is due again.
    fn poll(&mut self, context: &Context<impl DiskDriver>, host: &impl NetHost) -> Micros {
        let jobs = &mut PoolRunner {
            jobs: &mut self.pool,
            host: &mut BoardHost::new(context),
        };
        let (due, now, inbox) = (jobs.poll(), now_micros(), &host.net().queues().volume_inbox);
        let has_more = inbox.drain_with_ports(RECEIVE_BATCH, &mut |frame, port| {
            self.transfers
                .receive(now, jobs, host.net().keyring(), frame, port)
        });
        let batch = host.net().batch(host);
        let streams_due = self.transfers.poll(
            now,
            jobs,
            &mut BatchLink {
                batch: &batch,
                buffer: &mut self.outgoing,
            },
        );
        batch.finish();
        if has_more { now } else { due.min(streams_due) }
    }
}
