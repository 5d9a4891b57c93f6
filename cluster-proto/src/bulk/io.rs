//! The traits through which a stream gets its bytes, delivers them, and sends its frames.

use core::convert::Infallible;

use super::frame::Body;

/// Where a [`Sender`](super::Sender) gets its bytes.
pub trait Source {
    /// Why bytes could not be read.
    type Error;

    /// Returns the next bytes without consuming them, or an empty slice if there are none at the moment.
    ///
    /// The sender makes one chunk of the first `max` of them. A chunk never spans two calls, so a source can keep the
    /// boundaries of its own messages.
    ///
    /// # Errors
    /// The bytes could not be read.
    fn peek(&mut self, max: usize) -> Result<&[u8], Self::Error>;

    /// Advances by `count` bytes. The sender keeps its own copy of them for retransmission.
    fn consume(&mut self, count: usize);
}

impl Source for &[u8] {
    type Error = Infallible;

    #[inline]
    fn peek(&mut self, _max: usize) -> Result<&[u8], Infallible> {
        Ok(self)
    }

    #[inline]
    fn consume(&mut self, count: usize) {
        *self = &self[count..];
    }
}

/// Where a [`Receiver`](super::Receiver) delivers chunks, in order and once each. A closure is a sink without a limit.
pub trait Sink {
    /// Why a chunk was rejected.
    type Error;

    /// How many more chunks the sink can take now, or `None` if it always keeps up. This becomes the sender's credit.
    fn capacity(&self) -> Option<u32> {
        None
    }

    /// Whether the sink takes a chunk now. One that bounds the work of a step can pause without withdrawing its credit,
    /// and resume through [`Receiver::deliver`](super::Receiver::deliver) right after the next ack.
    fn is_ready(&self) -> bool {
        self.capacity() != Some(0)
    }

    /// Takes the next chunk. It is called only while the sink [is ready](Self::is_ready).
    ///
    /// # Errors
    /// The chunk is rejected, which ends the stream.
    fn write(&mut self, chunk: &[u8]) -> Result<(), Self::Error>;
}

impl<E, F: FnMut(&[u8]) -> Result<(), E>> Sink for F {
    type Error = E;

    #[inline]
    fn write(&mut self, chunk: &[u8]) -> Result<(), E> {
        self(chunk)
    }
}

/// Carries frames to the other end of one stream. A closure is a transport that is never full.
pub trait Transport {
    /// How many chunks fit into the transmit queue now.
    fn capacity(&mut self) -> usize {
        usize::MAX
    }

    /// Encodes a frame with the stream's [key](super::frame::StreamKey::write) and sends it. It may get lost.
    fn send(&mut self, body: &Body<'_>);
}

impl<F: FnMut(&Body<'_>)> Transport for F {
    #[inline]
    fn send(&mut self, body: &Body<'_>) {
        self(body);
    }
}
