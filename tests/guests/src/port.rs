//! The card, as smoltcp wants a device to be.

use smoltcp::phy::{Device, DeviceCapabilities, Medium, RxToken, TxToken};
use smoltcp::time::Instant;

use crate::virtio::net::{Card, FRAME};

/// A card with Ethernet.
pub struct Port {
    /// The NIC.
    pub card: Card,
    next: Option<Come>,
}

impl Port {
    /// Wraps an open NIC.
    pub fn new(card: Card) -> Self {
        Self { card, next: None }
    }

    /// The frame that smoltcp will receive next. `None` also while there is no space to send an answer.
    pub fn peek(&mut self) -> Option<&[u8]> {
        if !self.card.has_room() {
            return None;
        }
        if self.next.is_none() {
            self.card.receive(1, |frame| {
                let come = self.next.insert(Come {
                    bytes: [0; FRAME],
                    length: 0,
                });
                // One that is too long is nobody's, as an empty one is.
                if let Some(room) = come.bytes.get_mut(..frame.len()) {
                    room.copy_from_slice(frame);
                    come.length = frame.len();
                }
            });
        }
        self.next.as_ref().map(|come| &come.bytes[..come.length])
    }
}

/// A frame that came.
pub struct Come {
    bytes: [u8; FRAME],
    length: usize,
}

/// Room for a frame.
pub struct Room<'c>(&'c mut Card);

impl Device for Port {
    type RxToken<'a> = Come;
    type TxToken<'a> = Room<'a>;

    fn receive(&mut self, _: Instant) -> Option<(Come, Room<'_>)> {
        self.peek()?;
        Some((self.next.take()?, Room(&mut self.card)))
    }

    fn transmit(&mut self, _: Instant) -> Option<Room<'_>> {
        self.card.has_room().then_some(Room(&mut self.card))
    }

    fn capabilities(&self) -> DeviceCapabilities {
        let mut capabilities = DeviceCapabilities::default();
        capabilities.medium = Medium::Ethernet;
        capabilities.max_transmission_unit = FRAME;
        capabilities
    }
}

impl RxToken for Come {
    fn consume<R, F: FnOnce(&[u8]) -> R>(self, f: F) -> R {
        f(&self.bytes[..self.length])
    }
}

impl TxToken for Room<'_> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, length: usize, f: F) -> R {
        let mut frame = [0; FRAME];
        let frame = &mut frame[..length];
        let result = f(frame);
        self.0.put(length, |room| room.copy_from_slice(frame));
        result
    }
}
