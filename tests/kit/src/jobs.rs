//! Lets a test give a board the real volume jobs, without every user of this crate having to build the kernel.

use crate::FullState;
use cluster_proto::agent::Reconciled;
use cluster_proto::agent::peers::Endpoint;
use cluster_proto::encryption::Keyring;
use cluster_proto::ids::{BoardId, Micros};
use cluster_proto::service::datasets::{DatasetPage, DiskReport};
use cluster_proto::service::jobs::{JobRequest, JobStatus};

/// Answers the messages for disks in place of a fake [`Disk`](crate::Disk).
pub trait DiskJobs: Send {
    /// The disk's state.
    fn report(&self) -> DiskReport;
    /// A page of its datasets.
    fn datasets(&self, from: u16) -> DatasetPage;
    /// Starts a job, or reports on it.
    fn run(&self, request: &JobRequest, tool: Endpoint) -> JobStatus;
    /// Starts the jobs that make the pool match the cluster state.
    fn reconcile(&self, state: &FullState, board: BoardId) -> Reconciled;
    /// Cancels a job.
    fn cancel(&self, job: u64) -> JobStatus;
    /// Takes a frame of a stream from this UDP port.
    fn receive(&self, keyring: &Keyring, frame: &[u8], port: u16);
    /// Does what is due. It is called in every step of the cluster.
    fn poll(&self, now: Micros, send: &mut dyn FnMut(Endpoint, &[u8]));
    /// When the next step is needed.
    fn deadline(&self) -> Micros;
}
