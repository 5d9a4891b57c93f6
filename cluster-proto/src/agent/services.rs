//! Passes what the data plane knows of services on to the node and to tools.

use super::messages::encode_optional;
use super::{Agent, AgentHost, EffectSink, node_and_out};
use crate::ids::{GuestId, GuestSet, Micros, ServiceId, Span};
use crate::service::ServiceMessage;
use crate::service::balancing::{
    GuestReport, MAX_LEARNED_ADDRESSES, MAX_SERVICE_REPORT, ServiceReport,
};
use crate::state::types::CheckReport;
use crate::wire::auth::Authenticator;
use crate::wire::frame::Party;

/// How often the data plane is asked about this board's back ends.
const POLL_PERIOD: Span = Span::millis(100);

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    pub(super) fn poll_backends<H: AgentHost<B, G, D>>(&mut self, host: &mut H) {
        if self.now < self.poll_backends_at || !self.node.cluster_state().has_services() {
            return;
        }
        self.poll_backends_at = self.now.after(POLL_PERIOD);
        for service in ServiceId::all() {
            for guest in self.own_backends(service).iter() {
                // A back end that the data plane does not know has no verdict and no connections.
                let report = host.backend_report(service, guest).unwrap_or_default();
                let (node, out) = node_and_out!(self, host);
                node.report_backend(self.now, service, guest, &report, out);
            }
        }
    }

    /// Proposes a report about the check of a guest that runs here. Repeat it until the cluster state reflects it.
    pub fn report_check<H: AgentHost<B, G, D>>(
        &mut self,
        now: Micros,
        guest: GuestId,
        report: CheckReport,
        host: &mut H,
    ) {
        self.now = self.now.max(now);
        let (node, out) = node_and_out!(self, host);
        node.report_check(now, guest, report, out);
        self.poll_journal(host);
        self.finish_input(host);
    }

    fn own_backends(&self, id: ServiceId) -> GuestSet {
        let state = self.node.cluster_state();
        let all = state
            .service(id)
            .map_or(GuestSet::EMPTY, |it| it.draining | state.backends(id));
        let is_here = |guest| {
            state
                .guest(guest)
                .is_some_and(|it| it.owner == self.node.board())
        };
        all.filter(|guest| is_here(guest) && state.is_live(guest))
    }

    // Not inlined, so that its buffers are not on the stack for every service message.
    #[inline(never)]
    pub(super) fn send_service_report<H: AgentHost<B, G, D>>(
        &mut self,
        to: Party,
        service: ServiceId,
        host: &mut H,
    ) {
        let mut report = ServiceReport::default();
        if self.node.announces(service, self.now) {
            report.announcer = host.announcer_report(service);
        }
        let backends = self.own_backends(service).iter().filter_map(|guest| {
            let report = host.backend_report(service, guest)?;
            Some(GuestReport { guest, report })
        });
        report
            .backends
            .extend(backends.take(report.backends.capacity()));
        let mut buffer = [0; MAX_SERVICE_REPORT];
        let report = encode_optional(Some(&report), &mut buffer);
        self.send_message(to, &ServiceMessage::Service { service, report }, host);
    }

    #[inline(never)]
    pub(super) fn send_learned_addresses<H: AgentHost<B, G, D>>(
        &mut self,
        to: Party,
        guest: GuestId,
        host: &mut H,
    ) {
        let known = self.node.cluster_state().guest(guest);
        let learned = known
            .map(|_| host.learned_addresses(guest))
            .unwrap_or_default();
        let mut buffer = [0; MAX_LEARNED_ADDRESSES];
        let addresses = encode_optional(Some(&learned), &mut buffer);
        self.send_message(to, &ServiceMessage::Addresses { guest, addresses }, host);
    }
}
