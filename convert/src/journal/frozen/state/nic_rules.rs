//! What a guest's NIC is allowed to send and receive.

use crate::journal::frozen::codec::record;
use crate::journal::frozen::values::devices::MAX_NIC_MACS;
use heapless::Vec;

record! {
    /// A NIC's exceptions from the switch's default rules. Since protocol version 6 and manifest version 5.
    NicRules {
        any: bool,
        macs: Vec<[u8; 6], MAX_NIC_MACS>,
        multicast: Option<u32>,
        xdp: bool,
        vlan: Option<u16>,
        trunk: bool,
    }
}
