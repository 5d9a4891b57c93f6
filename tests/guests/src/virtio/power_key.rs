//! The power button of a guest without ACPI: a virtio keyboard with one key, which this driver polls.

use virtio_drivers::transport::{DeviceStatus, DeviceType, Transport};

use super::{CHOSEN, Device, Queue, devices, negotiate, pages};
use crate::Machine;

const EVENT_QUEUE: u16 = 0;
const EVENT_BYTES: usize = 8;
/// A press and a release are each followed by a synchronisation event.
const EVENTS: usize = 4;

/// The keyboard's event queue, with buffers for one press and its release.
pub struct PowerKey {
    /// Dropping the device would reset it.
    _device: Device,
    events: Queue<EVENTS>,
}

impl PowerKey {
    /// Opens the power key. Guest machines before version 4 have none.
    pub fn open(machine: &'static Machine) -> Option<Self> {
        let (_, mut device) = devices(machine, DeviceType::Input).next()?;
        negotiate(&mut device.transport, 0)?;
        let mut events =
            Queue::new(&mut device.transport, EVENT_QUEUE, false, false, false).ok()?;
        events.set_dev_notify(false);
        for _ in 0..EVENTS {
            let mut event = pages(1)?.cast::<[u8; EVENT_BYTES]>();
            // SAFETY: the page is new, zeroed and never freed, and only the device uses it from here on.
            unsafe { events.add(&[], &mut [event.as_mut()]) }.ok()?;
        }
        device
            .transport
            .set_status(CHOSEN | DeviceStatus::DRIVER_OK);
        device.notify(EVENT_QUEUE);
        Some(Self {
            _device: device,
            events,
        })
    }

    /// Whether the key has been pressed since it was opened.
    pub fn was_pressed(&self) -> bool {
        self.events.can_pop()
    }
}
