//! Passes a tool's diagnostic requests to the host, and echoes the frames with which another board tests its link.

use super::messages::encode_optional;
use super::{Agent, AgentHost};
use crate::ids::BoardId;
use crate::service::diagnostics::{CheckState, MAX_REPLY_BYTES, Reply, Request};
use crate::service::{PIECE, ServiceMessage};
use crate::wire::auth::Authenticator;
use crate::wire::codec::whole;
use crate::wire::frame::Party;

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    /// Sends a large frame that `peer` returns to [`AgentHost::note_echo`]. Nothing is sent to an unknown peer.
    pub fn send_echo<H: AgentHost<B, G, D>>(&mut self, peer: BoardId, token: u64, host: &mut H) {
        if peer.at() < B && peer != self.node.board() {
            // Each frame has other bytes, so that a stale cache line fails its authentication.
            let words = [token.to_le_bytes(); PIECE / size_of::<u64>()];
            let padding = words.as_flattened();
            let request = ServiceMessage::AskEcho { token, padding };
            self.send_message(Party::Board(peer), &request, host);
        }
    }

    // Not inlined, so that its buffers are not on the stack for every service message.
    #[inline(never)]
    pub(super) fn on_diagnostic_message<H: AgentHost<B, G, D>>(
        &mut self,
        from: Party,
        message: &ServiceMessage<'_>,
        host: &mut H,
    ) {
        match (from, *message) {
            (Party::Board(_), ServiceMessage::AskEcho { token, padding }) => {
                self.send_message(from, &ServiceMessage::Echo { token, padding }, host);
            }
            (Party::Board(peer), ServiceMessage::Echo { token, .. }) => host.note_echo(peer, token),
            (Party::Operator(_), ServiceMessage::Diagnose { request }) => {
                let incarnation = self.node.incarnation();
                let reply = match whole(request) {
                    Ok(Request::Check {
                        incarnation: wanted,
                        id,
                        ..
                    }) if wanted != incarnation => Some(Reply::Check {
                        id,
                        state: CheckState::Restarted {},
                    }),
                    Ok(Request::Version {}) => Some(Reply::Version {
                        version: env!("CARGO_PKG_VERSION").try_into().unwrap_or_default(),
                    }),
                    Ok(request) => host.diagnose(&request),
                    Err(_) => None,
                };
                let mut buffer = [0; MAX_REPLY_BYTES];
                let reply = encode_optional(reply.as_ref(), &mut buffer);
                let answer = ServiceMessage::Diagnosis { incarnation, reply };
                self.send_message(from, &answer, host);
            }
            _ => {}
        }
    }
}
