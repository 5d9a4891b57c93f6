//! Answers to what an operator would otherwise need a serial cable for: the board's log, its alerts, and console input.

use super::messages::encode_optional;
use super::{Agent, AgentHost};
use crate::service::alerts::{self, AlertPage};
use crate::service::{CONSOLE_BYTES, ServiceMessage};
use crate::wire::auth::Authenticator;
use crate::wire::frame::Party;

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    /// Answers one of these requests.
    pub(super) fn on_console_request<H: AgentHost<B, G, D>>(
        &mut self,
        tool: Party,
        request: &ServiceMessage<'_>,
        host: &mut H,
    ) {
        match *request {
            ServiceMessage::Input {
                guest,
                stream,
                from,
                bytes,
            } => {
                let feed = |new: &[u8]| host.offer_input(guest, new);
                let next = self.input.deliver(stream, from, bytes, feed);
                self.send_message(tool, &ServiceMessage::InputAck { stream, next }, host);
            }
            ServiceMessage::AskLog { from } => {
                let mut buffer = [0; CONSOLE_BYTES];
                let range = host.read_log(from, &mut buffer);
                let log = ServiceMessage::Log {
                    incarnation: self.node.incarnation(),
                    from: range.from,
                    end: range.end,
                    bytes: &buffer[..range.length],
                };
                self.send_message(tool, &log, host);
            }
            ServiceMessage::AskAlert { index } => {
                let now = self.now;
                let alert = self.alert(index, host);
                let mut buffer = [0; alerts::MAX_BYTES];
                let page = encode_optional(Some(&AlertPage { now, alert }), &mut buffer);
                self.send_message(tool, &ServiceMessage::Alert { index, page }, host);
            }
            _ => {}
        }
    }
}
