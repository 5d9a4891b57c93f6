//! Tools' requests to a guest's agent or init, and for the last output of a container that has ended.

use super::{Agent, AgentHost};
use crate::ids::GuestId;
use crate::service::guest_agent::{GuestAgentCommand, GuestAgentRequest, PAGE_BYTES};
use crate::service::{CONSOLE_BYTES, ServiceMessage, WINDOW};
use crate::wire::auth::Authenticator;
use crate::wire::frame::Party;

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    #[inline(never)]
    pub(super) fn on_guest_agent_request<H: AgentHost<B, G, D>>(
        &mut self,
        from: Party,
        request: &ServiceMessage<'_>,
        host: &mut H,
    ) {
        match *request {
            _ if !matches!(from, Party::Operator(_)) => {}
            ServiceMessage::AskGuestAgent { guest, request } => {
                self.send_agent_answer(from, guest, request, host)
            }
            ServiceMessage::TellInit {
                guest,
                epoch,
                part,
                page,
            } => host.tell_init(guest, epoch, part, page),
            ServiceMessage::AskLastOutput { guest, offset } => {
                let (epoch, output) = host.last_output(guest).unzip();
                let rest = output.unwrap_or_default().iter().skip(offset.into());
                let page: heapless::Vec<u8, CONSOLE_BYTES> =
                    rest.take(CONSOLE_BYTES).copied().collect();
                let answer = ServiceMessage::LastOutput {
                    guest,
                    offset,
                    epoch,
                    bytes: &page,
                };
                self.send_message(from, &answer, host);
            }
            _ => {}
        }
    }

    /// Sends the requested page. Of an init's answer it also sends the following ones.
    fn send_agent_answer<H: AgentHost<B, G, D>>(
        &mut self,
        to: Party,
        guest: GuestId,
        first: GuestAgentRequest,
        host: &mut H,
    ) {
        for offset in (first.offset..=u16::MAX)
            .step_by(PAGE_BYTES)
            .take(WINDOW as usize)
        {
            let request = GuestAgentRequest { offset, ..first };
            let reply = host.ask_guest_agent(guest, request);
            let answer = ServiceMessage::GuestAgent {
                request,
                status: reply.status,
                serial: reply.serial,
                page: &reply.page,
            };
            self.send_message(to, &answer, host);
            if request.command != GuestAgentCommand::Stream || !reply.page.is_full() {
                break;
            }
        }
    }
}
