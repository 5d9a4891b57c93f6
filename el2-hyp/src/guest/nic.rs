//! A guest's network card: its parts, each behind a lock of its own, and what is known of it.

use core::net::Ipv6Addr;

use crate::device::virtio::net::{self, Delivered};
use crate::device::virtio::queue::QueueError;
use crate::device::virtio::signals::Signals;
use crate::device::virtio::transport::Written;
use crate::frame::Mac;
use crate::frame::wake::Addresses;
use crate::lock::Mutex;
use crate::switch::{Delivery, Loss, PortId};

/// A network card.
pub struct Nic {
    pub(super) mac: Mac,
    pub(super) port: PortId,
    /// What it offers to each driver that begins anew.
    pub(super) features: u64,
    pub(super) signals: Signals,
    pub(super) control: Mutex<net::Control>,
    pub(super) transmit: Mutex<net::Transmit>,
    pub(super) receive: Mutex<net::Receive>,
    /// The guest's IP addresses there, as far as they are known.
    pub(super) addresses: Mutex<Addresses>,
}

impl Nic {
    /// Its port of the switch.
    pub(super) fn port(&self) -> PortId {
        self.port
    }

    /// Its three values, in the order of their locks.
    pub(super) fn halves(
        &self,
    ) -> (
        &Mutex<net::Control>,
        &Mutex<net::Transmit>,
        &Mutex<net::Receive>,
    ) {
        (&self.control, &self.transmit, &self.receive)
    }

    /// What it tells its driver.
    pub(super) fn signals(&self) -> &Signals {
        &self.signals
    }

    /// As new.
    pub(super) fn restart(&self) {
        let mut control = self.control.lock();
        let (mut transmit, mut receive) = (self.transmit.lock(), self.receive.lock());
        control.carry_out(Written::Stop, &mut transmit, &mut receive, &self.signals);
        receive.set_asleep(false);
        *control = net::Control::offering(self.mac, self.features);
        drop((control, transmit, receive));
        *self.addresses.lock() = Addresses::new();
    }

    /// What became of a frame that it was given.
    #[inline(always)]
    pub(super) fn delivery(&self, delivered: Result<Delivered, QueueError>) -> Delivery {
        match delivered {
            Ok(Delivered::Whole) => Delivery::Done,
            Ok(Delivered::Part(_) | Delivered::NoBuffers) => Delivery::Lost(Loss::NoBuffers),
            Ok(Delivered::TooSmall) => Delivery::Lost(Loss::TooSmall),
            Ok(Delivered::Down | Delivered::Asleep) => Delivery::Lost(Loss::Down),
            Err(error) => {
                self.fail(error);
                Delivery::Lost(Loss::Down)
            }
        }
    }

    /// The guest has told that this address is its own.
    #[cold]
    pub(super) fn learn_address(&self, address: Ipv6Addr) {
        self.addresses.lock().note(address);
    }

    /// The driver broke a rule.
    #[cold]
    pub(super) fn fail(&self, _: QueueError) {
        self.signals.fail();
    }
}
