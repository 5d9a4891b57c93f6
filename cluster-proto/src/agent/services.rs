//! Passes what the data plane knows of services on to the node and to tools.

use super::parcels::written;
use super::{Agent, Hands, Out, node_and_out};
use crate::ids::{GuestId, GuestSet, ServiceId, Span};
use crate::service::Parcel;
use crate::service::balancing::{
    GuestReport, MAX_LEARNED_ADDRESSES, MAX_SERVICE_REPORT, ServiceReport,
};
use crate::wire::auth::Authenticator;
use crate::wire::frame::Party;

/// How often the data plane is asked about this board's back ends.
const POLL_PERIOD: Span = Span::millis(100);

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    pub(super) fn poll_backends<H: Hands<B, G, D>>(&mut self, hands: &mut H) {
        if self.now < self.poll_backends_at || !self.node.cluster_state().has_services() {
            return;
        }
        self.poll_backends_at = self.now.after(POLL_PERIOD);
        for service in ServiceId::all() {
            for guest in self.own_backends(service).iter() {
                // A back end that the data plane does not know has no verdict and no connections.
                let report = hands.backend_report(service, guest).unwrap_or_default();
                let (node, out) = node_and_out!(self, hands);
                node.report_backend(self.now, service, guest, &report, out);
            }
        }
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
    pub(super) fn send_service_report<H: Hands<B, G, D>>(
        &mut self,
        to: Party,
        service: ServiceId,
        hands: &mut H,
    ) {
        let mut report = ServiceReport::default();
        if self.node.announces(service, self.now) {
            report.announcer = hands.announcer_report(service);
        }
        let backends = self.own_backends(service).iter().filter_map(|guest| {
            let report = hands.backend_report(service, guest)?;
            Some(GuestReport { guest, report })
        });
        report
            .backends
            .extend(backends.take(report.backends.capacity()));
        let mut buffer = [0; MAX_SERVICE_REPORT];
        let report = written(Some(&report), &mut buffer);
        self.post(to, &Parcel::Service { service, report }, hands);
    }

    #[inline(never)]
    pub(super) fn send_learned_addresses<H: Hands<B, G, D>>(
        &mut self,
        to: Party,
        guest: GuestId,
        hands: &mut H,
    ) {
        let known = self.node.cluster_state().guest(guest);
        let learned = known
            .map(|_| hands.learned_addresses(guest))
            .unwrap_or_default();
        let mut buffer = [0; MAX_LEARNED_ADDRESSES];
        let addresses = written(Some(&learned), &mut buffer);
        self.post(to, &Parcel::Addresses { guest, addresses }, hands);
    }
}
