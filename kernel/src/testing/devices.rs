//! A UART and a NIC made of queues. Clones share their state, so a test keeps one and gives the other to the kernel.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use platform::nic::{
    Control, FRAME_BYTES, Fault, Interrupts, Link, MacAddress, Nic, Receive, TRANSMIT_SLOTS,
    Transmit, TransmitError,
};

use super::heap;
use crate::console::Uart;
use crate::net::{NicDriver, NicParts};

#[derive(Clone, Default)]
pub struct FakeUart(pub Rc<RefCell<UartState>>);

#[derive(Default)]
pub struct UartState {
    output: Vec<u8>,
    input: VecDeque<u8>,
    /// The transmit FIFO is full.
    pub is_stalled: bool,
    pub has_transmit_interrupt: bool,
}

impl FakeUart {
    pub fn type_keys(&self, keys: &[u8]) {
        self.0.borrow_mut().input.extend(keys);
    }

    pub fn take_output(&self) -> String {
        String::from_utf8(std::mem::take(&mut self.0.borrow_mut().output)).unwrap()
    }
}

impl Uart for FakeUart {
    fn try_send(&mut self, byte: u8) -> bool {
        let state = &mut *self.0.borrow_mut();
        heap::on_host(|| state.output.extend((!state.is_stalled).then_some(byte)));
        !state.is_stalled
    }

    fn receive(&mut self) -> Option<u8> {
        self.0.borrow_mut().input.pop_front()
    }

    fn is_busy(&self) -> bool {
        false
    }

    fn set_transmit_interrupt(&mut self, is_enabled: bool) {
        self.0.borrow_mut().has_transmit_interrupt = is_enabled;
    }

    fn clear_interrupt(&mut self) {}
}

/// After [`inject`](Self::inject) or [`set_link`](Self::set_link), the test raises the network's interrupt.
#[derive(Clone)]
pub struct FakeNic(Rc<RefCell<NicState>>);

struct NicState {
    mac: [u8; 6],
    link: Link,
    next_link: Link,
    received: VecDeque<Vec<u8>>,
    /// Frames in the transmit ring, before and after the doorbell.
    queued: Vec<Vec<u8>>,
    sent: Vec<Vec<u8>>,
}

impl FakeNic {
    pub fn new(mac: [u8; 6]) -> Self {
        let (received, queued, sent) = Default::default();
        Self(Rc::new(RefCell::new(NicState {
            mac,
            link: Link::Up,
            next_link: Link::Up,
            received,
            queued,
            sent,
        })))
    }

    pub fn parts(&self) -> NicParts<Self> {
        Nic {
            control: self.clone(),
            transmit: self.clone(),
            receive: self.clone(),
        }
    }

    pub fn inject(&self, frame: &[u8]) {
        self.0.borrow_mut().received.push_back(frame.to_vec());
    }

    /// Takes the frames whose doorbell was rung, which frees their slots in the ring.
    pub fn take_sent(&self) -> Vec<Vec<u8>> {
        std::mem::take(&mut self.0.borrow_mut().sent)
    }

    pub fn set_link(&self, link: Link) {
        self.0.borrow_mut().next_link = link;
    }
}

impl NicDriver for FakeNic {
    type Control = Self;
    type Transmit = Self;
    type Receive = Self;
}

impl Control for FakeNic {
    fn mac(&self) -> MacAddress {
        MacAddress(self.0.borrow().mac)
    }

    fn mtu(&self) -> u16 {
        1500
    }

    fn link(&self) -> Link {
        self.0.borrow().link
    }

    fn tend(&mut self, _: u64) -> u64 {
        let state = &mut *self.0.borrow_mut();
        state.link = state.next_link;
        u64::MAX
    }

    fn acknowledge_interrupt(&self) -> Interrupts {
        let state = self.0.borrow();
        Interrupts {
            queues: true,
            configuration: state.link != state.next_link,
        }
    }
}

impl Transmit for FakeNic {
    fn room(&mut self) -> Result<usize, Fault> {
        let state = self.0.borrow();
        Ok(TRANSMIT_SLOTS - state.queued.len() - state.sent.len())
    }

    fn put(&mut self, write: impl FnOnce(&mut [u8]) -> usize) -> Result<(), TransmitError> {
        if self.room() == Ok(0) {
            return Err(TransmitError::Full);
        }
        let mut slot = [0; FRAME_BYTES];
        let length = write(&mut slot);
        self.0.borrow_mut().queued.push(slot[..length].to_vec());
        Ok(())
    }

    fn kick(&mut self) {
        let state = &mut *self.0.borrow_mut();
        state.sent.append(&mut state.queued);
    }

    fn listen(&mut self, frames: usize) -> Result<bool, Fault> {
        Ok(self.room()? >= frames)
    }

    fn suppress(&mut self) {}
}

impl Receive for FakeNic {
    fn receive(&mut self, budget: usize, mut take: impl FnMut(&[u8])) -> Result<usize, Fault> {
        let count = budget.min(self.0.borrow().received.len());
        let frames = Vec::from_iter(self.0.borrow_mut().received.drain(..count));
        frames.iter().for_each(|frame| take(frame));
        Ok(count)
    }

    fn listen(&mut self) -> Result<bool, Fault> {
        Ok(!self.0.borrow().received.is_empty())
    }

    fn suppress(&mut self) {}

    fn dropped(&self) -> u64 {
        0
    }
}
