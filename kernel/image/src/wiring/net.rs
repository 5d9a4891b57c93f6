//! Connects the network to protection, and to the users of bulk streams.

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::bulk::frame::peek;
use el2_hyp::frame::Frame;
use el2_hyp::switch::{Delivery, Forwarded, PortId};
use kernel::net::{FrameBatch, NetHost};
use kernel::wall_clock::WallClock;
use platform::nic::any::AnyNic;

use crate::host::CoreHost;
use crate::wiring::streams::STREAMS;
use crate::{image_streams, net, replication, wall_clock};
use kernel::protection::Traffic;

impl NetHost for CoreHost {
    type Nic = AnyNic;

    #[inline]
    fn net(&self) -> &'static net::Network {
        net::network().expect("the network is built before any guest")
    }

    fn wall_clock(&self) -> &WallClock {
        &wall_clock::CLOCK
    }

    #[inline(always)]
    fn buffer_outbound(
        &self,
        guest: usize,
        from: PortId,
        frame: &Frame,
        batch: &impl FrameBatch,
    ) -> Forwarded {
        Traffic::of(self, guest).hold_frame(from, frame, batch)
    }

    #[inline(always)]
    fn diverts_inbound(&self, guest: usize) -> bool {
        Traffic::of(self, guest).is_input_diverted()
    }

    #[inline(always)]
    fn buffer_inbound(
        &self,
        guest: usize,
        to: PortId,
        frame: &Frame,
        batch: &impl FrameBatch,
    ) -> Delivery {
        Traffic::of(self, guest).buffer_input(to, frame, batch)
    }

    #[inline]
    fn receive_stream(&self, from: Endpoint, datagram: &[u8]) {
        match peek(datagram) {
            Some((stream, _)) if stream.is_image() => image_streams::enqueue(datagram),
            Some((stream, _)) if stream.id.is_of_volumes() => replication::receive(datagram),
            _ => STREAMS.receive(from, datagram),
        }
    }

    #[inline]
    fn receive_loopback(&self, datagram: &[u8]) {
        STREAMS.receive_loopback(datagram);
    }
}
