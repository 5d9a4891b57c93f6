//! The exception to the [`Rules`](super::Rules) for the one guest that may talk to the boards as a tool does.
//!
//! Only plain frames that the rules have refused come here, so other traffic does not pay for it.

use core::sync::atomic::Ordering;

use super::{Delivery, Loss, NotForwarded, PortId, Ports, Reach, Switch, Ticks, Untagged};
use crate::frame::{Frame, Mac, Transport};

/// Tools use this many of the cluster's UDP ports, from the first on.
const TOOL_PORTS: usize = 2;

impl Switch {
    /// Lets these NICs, and no others, send untagged UDP from their own addresses to the cluster's first two ports.
    pub fn grant(&self, nics: &[PortId]) {
        let bits = nics.iter().fold(0, |bits, port| bits | port.bit());
        self.granted.store(bits, Ordering::Relaxed);
    }

    #[cold]
    #[inline(never)]
    pub(super) fn route_if_granted(
        &self,
        from: PortId,
        frame: &Frame,
        loss: Loss,
        now: Ticks,
        ports: &impl Ports,
    ) -> Result<(), NotForwarded> {
        if self.granted.load(Ordering::Relaxed) & from.bit() != 0
            && let Transport::Udp {
                source,
                destination,
            } = frame.layers().transport
            && let Some(reserved) = &self.rules.cluster_udp
            && !reserved.contains(&source)
            && reserved
                .clone()
                .take(TOOL_PORTS)
                .any(|it| it == destination)
        {
            return self.carry(&Granted, from, frame, now, ports);
        }
        Err(NotForwarded::Lost(loss))
    }
}

/// The untagged network, in which no other guest gets the frame, and the board learns that it is not from the wire.
struct Granted;

impl Reach for Granted {
    fn find(&self, switch: &Switch, to: Mac) -> Option<PortId> {
        Untagged.find(switch, to)
    }

    fn ports(&self, switch: &Switch) -> u64 {
        Untagged.ports(switch)
    }

    #[inline(never)]
    fn hand(&self, switch: &Switch, to: PortId, frame: &Frame, ports: &impl Ports) {
        let delivery = match to {
            PortId::BOARD => ports.board_from_guest(frame),
            _ => Delivery::Lost(Loss::Reserved),
        };
        switch.deliver(to, frame, delivery);
    }
}
