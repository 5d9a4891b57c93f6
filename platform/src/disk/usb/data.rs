//! Makes a request's memory accessible to the controller.
//!
//! It is accessed in place if it consists of whole cache lines within the DMA window. Anything else is copied through a
//! bounce buffer.

use heapless::Vec;

use super::MOST_SEGMENTS;
use crate::cache::LINE_BYTES;
use crate::device::Host;
use crate::disk::segments::{gather, scatter, segments};
use crate::disk::{Operation, Segment};
use crate::dma;
use crate::tree::DmaWindow;
use crate::usb::Error;
use crate::usb::xhci::Arena;

const BOUNCE_BYTES: u32 = 128 << 10;

pub type Segments = Vec<Segment, MOST_SEGMENTS>;

/// A buffer within the window.
pub struct BounceBuffer {
    address: u64,
    bus: u64,
    window: DmaWindow,
}

impl BounceBuffer {
    pub fn new(host: &impl Host, arena: &mut Arena) -> Result<Self, Error> {
        let (words, bus) = arena.allocate::<{ BOUNCE_BYTES as usize / 8 }>(host)?;
        Ok(Self {
            address: dma::address(words),
            bus,
            window: arena.window,
        })
    }
}

/// The part of a request's memory that one command transfers.
pub struct Mapping<'a> {
    data: &'a [Segment],
    skip: u64,
    pub bytes: u32,
    /// The address of the bounce buffer, if that is used.
    bounce: Option<u64>,
}

impl<'a> Mapping<'a> {
    /// Maps up to `bytes` of `data` from `skip` on, and puts the bus addresses in `mapped`.
    ///
    /// # Safety
    /// `data` is as [`Disk::submit`](crate::disk::Disk::submit) requires while the mapping lives, and nothing else uses
    /// `buffer`.
    #[inline(always)]
    pub unsafe fn new(
        host: &impl Host,
        buffer: &BounceBuffer,
        operation: Operation,
        (data, skip, bytes): (&'a [Segment], u64, u32),
        mapped: &mut Segments,
    ) -> Self {
        mapped.clear();
        let is_in_place = segments(data, skip, bytes.into()).all(|Segment { address, bytes }| {
            let bus = buffer.window.bus64(address, bytes.into());
            let bus = bus.filter(|_| (address | u64::from(bytes)).is_multiple_of(LINE_BYTES));
            bus.is_some_and(|bus| {
                // The barrier before the doorbell completes this.
                host.clean(address, bytes.into());
                mapped
                    .push(Segment {
                        address: bus,
                        bytes,
                    })
                    .is_ok()
            })
        });
        if is_in_place {
            return Self {
                data,
                skip,
                bytes,
                bounce: None,
            };
        }
        let bytes = bytes.min(BOUNCE_BYTES);
        if operation == Operation::Write {
            // SAFETY: the caller's promise, and the buffer is long enough.
            unsafe { gather(data, skip, bytes.into(), buffer.address) };
            host.give(buffer.address, bytes.into());
        }
        mapped.clear();
        mapped.extend([Segment {
            address: buffer.bus,
            bytes,
        }]);
        Self {
            data,
            skip,
            bytes,
            bounce: Some(buffer.address),
        }
    }

    /// Lets the cores see what a read has written, even one that failed. Call it when the transfer has ended.
    #[inline(always)]
    pub fn take(&self, host: &impl Host) {
        // SAFETY: these are whole lines, and clean: `new` has cleaned them, and the bounce buffer is never left dirty.
        unsafe {
            match self.bounce {
                Some(buffer) => host.invalidate(buffer, self.bytes.into()),
                None => {
                    for it in segments(self.data, self.skip, self.bytes.into()) {
                        host.invalidate(it.address, it.bytes.into());
                    }
                }
            }
        }
        host.settle();
    }

    /// Brings the bytes of a successful read to the request's memory, after [`take`](Self::take).
    #[inline(always)]
    pub fn deliver(&self) {
        if let Some(buffer) = self.bounce {
            // SAFETY: the promise given to `new`.
            unsafe { scatter(self.data, self.skip, self.bytes.into(), buffer) };
        }
    }

    /// The first bytes of a read that has ended.
    #[cold]
    pub fn peek<const N: usize>(&self, host: &impl Host) -> [u8; N] {
        self.take(host);
        let mut start = [0; N];
        let buffer = self.bounce.map(|address| {
            [Segment {
                address,
                bytes: self.bytes,
            }]
        });
        let (data, skip) = buffer.as_ref().map_or((self.data, self.skip), |it| (it, 0));
        // SAFETY: the promise given to `new`, and `start` has room.
        unsafe { gather(data, skip, N as u64, (&raw mut start) as u64) };
        start
    }
}
