//! A physical NIC: the driver's three parts, each behind its own lock, and the times at which they must be polled.

use alloc::boxed::Box;
use core::sync::atomic::{AtomicBool, Ordering};

use el2_hyp::lock::Mutex;
use el2_hyp::switch::{Uplink, Wire};
use platform::nic::{Control, Link, Receive, TRANSMIT_SLOTS, Transmit};

use crate::time::{self, AT_ONCE, AtomicTicks, Ticks};

/// Names the three parts of a NIC driver with one type parameter. Every [`platform::nic::Nic`] implements it.
pub trait NicDriver: 'static {
    /// Address, carrier and interrupt.
    type Control: Control;
    /// The transmit ring.
    type Transmit: Transmit;
    /// The receive ring.
    type Receive: Receive;
}

impl<C: Control + 'static, T: Transmit + 'static, R: Receive + 'static> NicDriver
    for platform::nic::Nic<C, T, R>
{
    type Control = C;
    type Transmit = T;
    type Receive = R;
}

/// An opened NIC of driver `N`.
pub type NicParts<N> = platform::nic::Nic<
    <N as NicDriver>::Control,
    <N as NicDriver>::Transmit,
    <N as NicDriver>::Receive,
>;

/// A NIC that all cores share.
pub struct Nic<N: NicDriver> {
    pub control: Mutex<N::Control>,
    pub receive: Mutex<N::Receive>,
    pub uplink: Mutex<Uplink<NicWire<N::Transmit>>>,
    /// When to poll the receive ring; never while the NIC's interrupt is enabled.
    pub receive_at: AtomicTicks,
    /// When to call [`poll_carrier`](Self::poll_carrier).
    pub carrier_at: AtomicTicks,
    /// The driver has reported a fault, and the receive ring is no longer polled.
    pub has_failed: AtomicBool,
    has_carrier: AtomicBool,
}

/// The state of a NIC's cable.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Carrier {
    Down,
    Up { mbit_per_s: Option<u32> },
}

impl<N: NicDriver> Nic<N> {
    /// Takes over a NIC that has sent nothing yet.
    // Not inlined: two of these on their way to the heap do not fit on the stack together.
    #[inline(never)]
    pub fn boxed(parts: NicParts<N>) -> Box<Self> {
        Box::new(Self {
            has_carrier: AtomicBool::new(parts.control.link() == Link::Up),
            control: Mutex::new(parts.control),
            receive: Mutex::new(parts.receive),
            uplink: Mutex::new(Uplink::new(NicWire(parts.transmit))),
            receive_at: AtomicTicks::new(Ticks::NEVER),
            carrier_at: AtomicTicks::new(AT_ONCE),
            has_failed: AtomicBool::new(false),
        })
    }

    pub fn has_carrier(&self) -> bool {
        self.has_carrier.load(Ordering::Relaxed)
    }

    /// Acknowledges the NIC's interrupt and schedules the polling that it calls for.
    pub fn interrupt(&self) {
        if self.control.lock().acknowledge_interrupt().configuration {
            self.carrier_at.store(AT_ONCE, Ordering::Relaxed);
        }
        // A failed NIC gets here when the other NIC interrupts.
        if !self.has_failed.load(Ordering::Relaxed) {
            self.receive_at.store(AT_ONCE, Ordering::Relaxed);
        }
    }

    pub fn next_due(&self) -> Ticks {
        let carrier_at = self.carrier_at.load(Ordering::Relaxed);
        self.receive_at.load(Ordering::Relaxed).min(carrier_at)
    }

    /// Runs the driver's periodic work. Returns the carrier if it has changed.
    pub fn poll_carrier(&self) -> Option<Carrier> {
        let now = time::now();
        let now_us = time::microseconds(now);
        let mut control = self.control.lock();
        let next_us = control.tend(now_us);
        let (link, mbit_per_s) = (control.link(), control.speed());
        drop(control);
        let due = match next_us {
            u64::MAX => Ticks::NEVER,
            next_us => now.after(time::ticks(next_us.saturating_sub(now_us))),
        };
        self.carrier_at.store(due, Ordering::Relaxed);
        // A virtio NIC's link changes by itself, and not in `tend`.
        let is_up = link == Link::Up;
        if self.has_carrier.swap(is_up, Ordering::Relaxed) == is_up {
            return None;
        }
        Some(match link {
            Link::Up => Carrier::Up { mbit_per_s },
            Link::Down | Link::Broken => Carrier::Down,
        })
    }

    /// Queues one of the board's own frames. Returns false if the transmit ring is full.
    #[inline]
    pub fn send_own(&self, frame: &[u8]) -> bool {
        self.uplink.lock().send_own(|slot| {
            slot[..frame.len()].copy_from_slice(frame);
            frame.len()
        })
    }
}

/// Adapts a driver's transmit ring to the switch's uplink.
pub struct NicWire<T>(T);

impl<T: Transmit> Wire for NicWire<T> {
    fn slots(&self) -> usize {
        TRANSMIT_SLOTS
    }

    #[inline]
    fn room(&mut self) -> Option<usize> {
        self.0.room().ok()
    }

    #[inline(always)]
    fn put(&mut self, write: impl FnOnce(&mut [u8]) -> usize) -> bool {
        self.0.put(write).is_ok()
    }

    #[inline]
    fn kick(&mut self) {
        self.0.kick();
    }

    fn listen(&mut self, frames: usize) -> bool {
        // The uplink learns of a broken NIC from `room`.
        self.0.listen(frames).unwrap_or(false)
    }
}
