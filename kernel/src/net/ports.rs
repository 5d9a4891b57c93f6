//! Maps the switch's ports to guests' NICs, without a lock.

use core::sync::atomic::{AtomicU16, Ordering};

use el2_hyp::switch::{MAX_GUEST_NICS, PortId};

use crate::guests::DeviceAddress;

/// A [`DeviceAddress`] for each guest port: the guest in the high byte, the device in the low one.
pub struct PortOwners([AtomicU16; MAX_GUEST_NICS]);

const UNUSED: u16 = u16::MAX;

impl PortOwners {
    pub const fn new() -> Self {
        Self([const { AtomicU16::new(UNUSED) }; MAX_GUEST_NICS])
    }

    pub fn set(&self, port: PortId, nic: DeviceAddress) {
        self.entry(port)
            .store((nic.guest << 8 | nic.device) as u16, Ordering::Release);
    }

    pub fn clear(&self, port: PortId) {
        self.entry(port).store(UNUSED, Ordering::Release);
    }

    #[inline]
    pub fn find(&self, port: PortId) -> Option<DeviceAddress> {
        let packed = self.0[port.nic_index()?].load(Ordering::Acquire);
        (packed != UNUSED).then_some(DeviceAddress {
            guest: usize::from(packed >> 8),
            device: usize::from(packed & 0xff),
        })
    }

    fn entry(&self, port: PortId) -> &AtomicU16 {
        &self.0[port.nic_index().expect("a guest's port")]
    }
}
