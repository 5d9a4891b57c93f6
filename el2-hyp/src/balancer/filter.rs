//! A test of a few instructions, without a lock, that keeps a guest's other traffic away from the balancer.

use super::config::{MAC_PREFIX, Protocol};
use super::packet::at;
use crate::frame::{Frame, Transport};

/// The guest's TCP and UDP ports that may have tracked connections, with a bit for each port number modulo 64.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PortFilter(pub(super) u64);

/// A frame's headers up to the end of its ports.
type Headers = [u8; at::TRANSPORT + 4];

impl PortFilter {
    /// That of a NIC that is no back end.
    pub(super) const NONE: Self = Self(0);

    pub(super) fn add(&mut self, port: u16) {
        self.0 |= 1 << (port % 64);
    }

    #[inline(always)]
    fn has(self, low_byte: u8) -> bool {
        self.0 >> (low_byte % 64) & 1 != 0
    }

    /// False if a frame for the guest certainly needs no translation.
    #[inline(always)]
    pub fn matches_inbound(self, frame: &Frame) -> bool {
        self != Self::NONE
            && frame.head().first_chunk().is_none_or(|head: &Headers| {
                head[6] == MAC_PREFIX[0]
                    || self.has(head[at::TRANSPORT + 3])
                    || ![Protocol::Tcp as u8, Protocol::Udp as u8].contains(&head[at::PROTOCOL])
            })
    }

    /// False if a frame from the guest certainly needs no translation.
    #[inline(always)]
    pub fn matches_outbound(self, frame: &Frame) -> bool {
        let layers = frame.layers();
        self != Self::NONE
            && (matches!(layers.transport, Transport::Other)
                || layers.fragment
                || frame
                    .head()
                    .get(at::TRANSPORT + 1)
                    .is_some_and(|it| self.has(*it)))
    }
}
