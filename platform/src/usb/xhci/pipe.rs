//! An endpoint's transfer ring, with one batch of transfers at a time and a small buffer.

use core::ops::Range;

use super::memory::{PAGE_WORDS, SharedPage};
use super::ring::{RING_WORDS, Ring};
use super::trb::{self, Trb, code, kind};
use crate::device::Host;
use crate::disk::Segment;
use crate::usb::Error;
use crate::usb::descriptor::Endpoint;

/// The size of the buffer, which is the rest of the ring's page.
pub const BUFFER_BYTES: usize = (PAGE_WORDS - RING_WORDS) * 8;

/// One of a device's pipes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PipeId {
    Control,
    In,
    Out,
}

impl PipeId {
    /// The pipe that an endpoint with this [index](Pipe::context_index) would have.
    #[inline(always)]
    pub fn of_context(index: u8) -> Self {
        match index {
            1 => Self::Control,
            _ if index & 1 == 1 => Self::In,
            _ => Self::Out,
        }
    }
}

/// How a transfer's success is reported. A failure always raises an interrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Notify {
    /// The pipe stays [`Progress::Pending`].
    Never = 0,
    Quietly = trb::EVENT | trb::NO_INTERRUPT,
    ByInterrupt = trb::EVENT,
}

/// How far a pipe's last batch is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// Only in this state may the controller access the transfers' memory.
    Pending,
    /// With the bytes that its last transfer has moved.
    Done(u32),
    Halted(Error),
    Stopped,
}

/// A transfer into the buffer that starts as soon as the batch has moved all its bytes, without a turn of its task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowUp {
    None,
    /// A transfer of this many bytes is to follow.
    Wanted(u8),
    /// It is the pipe's batch now.
    Started,
}

pub struct Pipe {
    pub ring: Ring,
    pub endpoint: Endpoint,
    pub progress: Progress,
    pub follow_up: FollowUp,
    batch: Range<usize>,
    /// The length of the batch's last transfer.
    bytes: u32,
}

impl Pipe {
    /// A pipe for endpoint 0, until it is given another.
    pub fn new(host: &impl Host, page: SharedPage, packet_bytes: u16) -> Self {
        Self {
            ring: Ring::new(host, page),
            endpoint: Endpoint {
                address: 0,
                packet_bytes,
                burst: 0,
            },
            progress: Progress::Done(0),
            follow_up: FollowUp::None,
            batch: 0..0,
            bytes: 0,
        }
    }

    /// The index of its endpoint's context, which also selects it in commands, events and doorbells.
    #[inline]
    pub fn context_index(&self) -> u8 {
        self.endpoint.address.rotate_left(1).max(1)
    }

    fn buffer(&self) -> u64 {
        self.ring.page.bus + RING_WORDS as u64 * 8
    }

    /// Adds a transfer of the first `bytes` of `words`.
    #[inline(always)]
    pub fn send(&mut self, host: &impl Host, words: &[u64], bytes: usize, notify: Notify) {
        for (index, word) in words.iter().enumerate() {
            self.ring.page.set(RING_WORDS + index, *word);
        }
        self.ring
            .page
            .give(host, RING_WORDS..RING_WORDS + words.len());
        self.transfer_buffer(bytes, notify as u32);
    }

    /// Adds a transfer into the buffer.
    #[inline]
    pub fn receive(&mut self, bytes: usize) {
        self.transfer_buffer(bytes, trb::EVENT | trb::EVENT_IF_SHORT);
    }

    #[inline]
    fn transfer_buffer(&mut self, bytes: usize, flags: u32) {
        assert!(bytes <= BUFFER_BYTES);
        self.bytes = bytes as u32;
        self.ring
            .push(Trb::new(kind::NORMAL, self.buffer(), self.bytes, flags));
    }

    /// Copies the start of the buffer.
    #[inline(always)]
    pub fn read_buffer(&self, host: &impl Host, bytes: &mut [u8]) {
        let page = self.ring.page;
        page.take(host, RING_WORDS..RING_WORDS + bytes.len().div_ceil(8));
        for (index, chunk) in bytes.chunks_mut(8).enumerate() {
            chunk.copy_from_slice(&page.get(RING_WORDS + index).to_le_bytes()[..chunk.len()]);
        }
    }

    /// Adds a control transfer that reads `bytes` into the buffer, or has no data.
    pub fn request(&mut self, setup: u64, bytes: usize) {
        assert!(bytes <= BUFFER_BYTES);
        self.bytes = bytes as u32;
        let (data, status) = if bytes > 0 {
            (trb::HAS_DATA_IN, 0)
        } else {
            (0, trb::STAGE_IN)
        };
        self.ring
            .push(Trb::new(kind::SETUP, setup, 8, trb::IMMEDIATE | data));
        if bytes > 0 {
            let flags = trb::STAGE_IN | trb::EVENT_IF_SHORT;
            self.ring
                .push(Trb::new(kind::DATA, self.buffer(), self.bytes, flags));
        }
        self.ring
            .push(Trb::new(kind::STATUS, 0, 0, trb::EVENT | status));
    }

    /// Adds a transfer of `segments`, which have bus addresses and `bytes` in all.
    #[inline(always)]
    pub fn transfer(&mut self, segments: &[Segment], bytes: u32, notify: Notify) {
        let if_short = if self.context_index() & 1 == 1 {
            trb::EVENT_IF_SHORT
        } else {
            0
        };
        let packet = u32::from(self.endpoint.packet_bytes);
        let mut queued = 0;
        for segment in segments {
            let (mut at, end) = (segment.address, segment.address + u64::from(segment.bytes));
            while at < end {
                let length = (end - at).min(trb::BOUNDARY - at % trb::BOUNDARY) as u32;
                queued += length;
                let (packets_left, flags) = match queued == bytes {
                    true => (0, notify as u32),
                    false => (bytes.div_ceil(packet) - queued / packet, trb::CHAIN),
                };
                let status =
                    packets_left.min(trb::MAX_PACKETS_LEFT) << trb::PACKETS_LEFT_SHIFT | length;
                self.ring
                    .push(Trb::new(kind::NORMAL, at, status, flags | if_short));
                at += u64::from(length);
            }
        }
        self.bytes = bytes;
    }

    #[inline(always)]
    pub fn publish(&mut self, host: &impl Host, follow_up: FollowUp) {
        self.batch = self.ring.publish(host);
        (self.progress, self.follow_up) = (Progress::Pending, follow_up);
    }

    #[cold]
    fn ends_earlier_transfer(&self, index: usize) -> bool {
        self.batch.contains(&index) && index + 1 < self.batch.end && !self.ring.is_chained_at(index)
    }

    /// Returns true if the event says that the batch's last TRB has moved all its bytes.
    #[inline(always)]
    pub fn handle(&mut self, event: Trb) -> bool {
        let index = self.ring.index_of(event);
        let is_whole = (event.code(), event.residue()) == (code::SUCCESS, 0)
            && index + 1 == self.batch.end
            && matches!(self.progress, Progress::Pending);
        match is_whole {
            true => self.progress = Progress::Done(self.bytes),
            false => self.handle_unusual(event, index),
        }
        is_whole
    }

    #[inline(never)]
    fn handle_unusual(&mut self, event: Trb, index: usize) {
        match event.code() {
            code::STOPPED..=code::STOPPED_SHORT => {}
            // A short transfer is reported a second time, for its last TRB.
            code::SUCCESS | code::SHORT_PACKET
                if self.progress != Progress::Pending || !self.batch.contains(&index) => {}
            // The VL805 may call a short transfer a success, so only the residue counts.
            code::SUCCESS | code::SHORT_PACKET => {
                let (is_control, skipped) = (self.endpoint.address == 0, index + 1..self.batch.end);
                let is_status_stage = is_control && skipped.is_empty();
                if !is_status_stage {
                    let skipped: u32 = skipped.map(|it| self.ring.length_at(it)).sum();
                    self.bytes = self.bytes.saturating_sub(skipped + event.residue());
                }
                if is_status_stage || !is_control {
                    self.progress = Progress::Done(self.bytes);
                }
            }
            // A caller takes a stall for that of the batch's last transfer.
            code::STALL if self.endpoint.address != 0 && self.ends_earlier_transfer(index) => {
                self.progress = Progress::Halted(Error::Transfer(code::STALL));
            }
            _ => self.progress = Progress::Halted(event.error()),
        }
    }
}
