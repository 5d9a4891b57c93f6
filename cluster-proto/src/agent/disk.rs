//! Answers a tool's queries about the disk, and passes its jobs on.

use super::Agent;
use super::host::AgentHost;
use super::messages::encode_optional;
use crate::service::ServiceMessage;
use crate::service::datasets::MAX_BYTES;
use crate::service::jobs::JobRequest;
use crate::wire::auth::Authenticator;
use crate::wire::codec::whole;
use crate::wire::frame::{Party, Recipient};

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
            ServiceMessage::AskDatasets { from } => ServiceMessage::Datasets {
                from,
                page: encode_optional(Some(&host.datasets(from)), &mut buffer),
            },
            ServiceMessage::Job { request } => match whole::<JobRequest>(request) {
                Ok(request) => ServiceMessage::JobIs {
                    id: request.id,
                    status: host.run_job(&request, tool),
                },
                Err(_) => return,
            },
            ServiceMessage::CancelJob { id } => ServiceMessage::JobIs {
                id,
                status: host.cancel_job(id),
            },
            _ => return,
        };
        self.send_message(sender, &answer, host);
    }
}
