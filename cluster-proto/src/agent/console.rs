//! Answers to what an operator would otherwise need a serial cable for: the board's log, its alerts, and console input.

use super::parcels::written;
use super::{Agent, Hands};
use crate::service::alerts::{self, AlertPage};
use crate::service::{CONSOLE_BYTES, Parcel};
use crate::wire::auth::Authenticator;
use crate::wire::frame::Party;

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    /// Answers one of these requests.
    pub(super) fn on_console_request<H: Hands<B, G, D>>(
        &mut self,
        tool: Party,
        request: &Parcel<'_>,
        hands: &mut H,
    ) {
        match *request {
            Parcel::Input {
                guest,
                stream,
                from,
                bytes,
            } => {
                let feed = |new: &[u8]| hands.offer_input(guest, new);
                let next = self.input.deliver(stream, from, bytes, feed);
                self.post(tool, &Parcel::InputAck { stream, next }, hands);
            }
            Parcel::AskLog { from } => {
                let mut buffer = [0; CONSOLE_BYTES];
                let range = hands.read_log(from, &mut buffer);
                let log = Parcel::Log {
                    incarnation: self.node.incarnation(),
                    from: range.from,
                    end: range.end,
                    bytes: &buffer[..range.length],
                };
                self.post(tool, &log, hands);
            }
            Parcel::AskAlert { index } => {
                let now = self.now;
                let alert = match (self.twin.alert(now), index.checked_sub(1)) {
                    (None, _) => hands.alert(index),
                    (Some(twin), None) => Some(twin),
                    (Some(_), Some(index)) => hands.alert(index),
                };
                let mut buffer = [0; alerts::MAX_BYTES];
                let page = written(Some(&AlertPage { now, alert }), &mut buffer);
                self.post(tool, &Parcel::Alert { index, page }, hands);
            }
            _ => {}
        }
    }
}
