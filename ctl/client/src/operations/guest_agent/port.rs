//! Sends requests for a guest's agent to the guest's board.

use std::time::Duration;

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::guest_agent::{GuestAgentCommand, GuestAgentReply, GuestAgentRequest};

use crate::operations::volumes::task::new_job_id;
use crate::{Client, ClusterView, Result};

/// The pause before a request is repeated.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// One operation's way to one guest's agent.
pub struct AgentPort {
    pub guest: GuestId,
    board: BoardId,
    token: u64,
}

impl AgentPort {
    /// Returns `None` unless the guest has the port and is on a board that answers.
    pub fn open(view: &ClusterView, guest: GuestId) -> Result<Option<Self>> {
        let has_port = view.state.machine_options(guest).has_agent_port;
        let board = view
            .owner(guest)
            .filter(|it| has_port && view.report(*it).is_some());
        board
            .map(|board| {
                Ok(Self {
                    guest,
                    board,
                    token: new_job_id()?,
                })
            })
            .transpose()
    }

    /// Returns the reply, with the agent's answer from `offset` on; `None` if the board does not answer.
    pub fn ask(
        &self,
        client: &mut Client,
        command: GuestAgentCommand,
        offset: u16,
    ) -> Result<Option<GuestAgentReply>> {
        let asked = GuestAgentRequest {
            command,
            token: self.token,
            offset,
        };
        let question = ServiceMessage::AskGuestAgent {
            guest: self.guest,
            request: asked,
        };
        client.query(self.board, &question, |message| match message {
            ServiceMessage::GuestAgent {
                request,
                status,
                serial,
                page,
            } if request == asked => Some(GuestAgentReply::new(status, serial, page, 0)),
            _ => None,
        })
    }
}
