//! Answers a tool's queries about the disk, and passes its jobs on.

use super::Agent;
use super::host::AgentHost;
use super::messages::encode_optional;
use crate::service::ServiceMessage;
use crate::service::datasets::MAX_BYTES;
use crate::service::jobs::{JobError, JobRequest, JobTask};
use crate::state::types::{Phase, VolumeKind};
use crate::wire::auth::Authenticator;
use crate::wire::codec::whole;
use crate::wire::frame::{Party, Recipient};

const _: () = assert!(crate::service::media::MAX_REPLY_BYTES <= MAX_BYTES);

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    #[inline(never)]
    pub(super) fn on_disk_request<H: AgentHost<B, G, D>>(
        &mut self,
        sender: Party,
        request: &ServiceMessage<'_>,
        host: &mut H,
    ) {
        let (Party::Operator(_), Some(tool)) = (sender, self.peers.find(Recipient::One(sender)))
        else {
            return;
        };
        let mut buffer = [0; MAX_BYTES];
        let answer = match *request {
            ServiceMessage::AskDisk {} => ServiceMessage::Disk {
                report: encode_optional(
                    Some(&host.disk_report(self.node.cluster_state())),
                    &mut buffer,
                ),
            },
            ServiceMessage::AskArchived { digest } => ServiceMessage::Archived {
                digest,
                is_stored: host.can_load_image(&digest),
            },
            ServiceMessage::AskDatasets { from } => ServiceMessage::Datasets {
                from,
                page: encode_optional(Some(&host.datasets(from)), &mut buffer),
            },
            ServiceMessage::Job {
                incarnation,
                request,
            } => match whole::<JobRequest>(request) {
                Ok(request)
                    if incarnation.is_some_and(|it| it != self.node.incarnation())
                        || self.is_written_elsewhere(&request.task) =>
                {
                    ServiceMessage::JobIs {
                        id: request.id,
                        status: JobError::Interrupted.into(),
                    }
                }
                Ok(request) if self.replaces_guarded_replica(&request.task) => {
                    ServiceMessage::JobIs {
                        id: request.id,
                        status: JobError::InUse.into(),
                    }
                }
                Ok(request) => ServiceMessage::JobIs {
                    id: request.id,
                    status: host.run_job(&request, tool),
                },
                Err(_) => return,
            },
            ServiceMessage::AskMedia { request } => ServiceMessage::Media {
                id: request.id(),
                reply: encode_optional(host.answer_media(request).as_ref(), &mut buffer),
            },
            ServiceMessage::CancelJob { id } => ServiceMessage::JobIs {
                id,
                status: host.cancel_job(id),
            },
            _ => return,
        };
        self.send_message(sender, &answer, host);
    }

    /// True if a task would replace the contents of a replica here that must keep them until its copy is forced again.
    fn replaces_guarded_replica(&self, task: &JobTask) -> bool {
        let volumes = match task {
            JobTask::Rollback { volumes, .. } => &volumes[..],
            JobTask::Exchange { name, .. } => core::slice::from_ref(name),
            _ => return false,
        };
        let (state, here) = (self.node.cluster_state(), self.node.board());
        state.volumes().any(|it| {
            volumes.contains(&it.name)
                && state.boards_of(it).has(here)
                && !state.may_replace_contents(it.guest)
        })
    }

    /// True if a task would take a snapshot of this board's replica while another board runs its guest. Outside that
    /// guest's stream, the snapshot's ID would name other bytes here than there.
    fn is_written_elsewhere(&self, task: &JobTask) -> bool {
        let (JobTask::Snapshot { volumes, .. } | JobTask::Rollback { volumes, .. }) = task else {
            return false;
        };
        let (state, here) = (self.node.cluster_state(), self.node.board());
        state.volumes().any(|it| {
            it.kind == VolumeKind::Replicated
                && volumes.contains(&it.name)
                && state.boards_of(it).has(here)
                && state
                    .guest(it.guest)
                    .is_some_and(|guest| guest.phase != Phase::Unowned && guest.owner != here)
        })
    }
}
