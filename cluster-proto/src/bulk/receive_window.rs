//! The receive window: it reassembles fragments, drops duplicates and puts chunks back in order.

use super::frame::{Body, Fragment};
use super::lap::{LAP_START, MIN_LAP_CHUNKS, OPENING_NUMBERS};
use super::{Ack, Chunk, MAX_RING, ReceiverStatus, Sink};

const _: () = assert!(MAX_RING <= u128::BITS as usize);

/// The chunks that have arrived and cannot be delivered yet. `R` is the ring that holds them.
pub struct ReceiveWindow<R> {
    ring: R,
    /// The first chunk that has not been delivered.
    next: u32,
    /// Bit `n` is set if chunk `next + n` is in the ring. Bit 0 stays set only while the sink is full.
    buffered: u128,
}

impl<R> ReceiveWindow<R> {
    /// The ack that describes the window.
    pub fn ack(&self, status: ReceiverStatus) -> Ack {
        Ack {
            next: self.next,
            beyond: self.buffered >> 1,
            verdict: status,
        }
    }

    /// Whether a chunk with this number can only belong to the next [lap](super::lap).
    #[inline]
    pub(crate) fn opens_lap(&self, number: u32) -> bool {
        OPENING_NUMBERS.contains(&number) && self.next >= MIN_LAP_CHUNKS
    }

    /// Begins the next lap, and returns by how much the numbers have gone back. The sender has had all its chunks
    /// acknowledged, so none is buffered.
    pub(crate) fn begin_lap(&mut self) -> u32 {
        self.buffered = 0;
        core::mem::replace(&mut self.next, LAP_START).saturating_sub(LAP_START)
    }

    pub(super) fn into_ring(self) -> R {
        self.ring
    }
}

impl<R: AsMut<[Chunk]>> ReceiveWindow<R> {
    /// An empty window. The ring may have served another stream before.
    ///
    /// # Panics
    /// If `ring` is empty or longer than [`MAX_RING`].
    pub fn new(mut ring: R) -> Self {
        assert!((1..=MAX_RING).contains(&ring.as_mut().len()));
        for chunk in ring.as_mut() {
            chunk.fragments = 0;
        }
        Self {
            ring,
            next: 0,
            buffered: 0,
        }
    }

    /// Handles a chunk or a fragment, and calls `deliver` with every chunk that is now in order.
    ///
    /// # Errors
    /// Those of `deliver`. The stream cannot continue after one.
    pub fn receive<E>(
        &mut self,
        body: &Body<'_>,
        mut deliver: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.receive_into(body, &mut deliver)
    }

    /// Like [`receive`](Self::receive), for a whole chunk.
    ///
    /// # Errors
    /// Those of `deliver`.
    pub fn receive_chunk<E>(
        &mut self,
        number: u32,
        bytes: &[u8],
        deliver: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.receive(&Body::Chunk { number, bytes }, deliver)
    }

    /// Like [`receive`](Self::receive), but keeps the chunks for which `sink` has no capacity.
    pub(super) fn receive_into<S: Sink>(
        &mut self,
        body: &Body<'_>,
        sink: &mut S,
    ) -> Result<(), S::Error> {
        match *body {
            Body::Chunk { number, bytes } if number == self.next && sink.is_ready() => {
                // Fragments of this chunk may have arrived earlier.
                self.slot(number).fragments = 0;
                sink.write(bytes)?;
                self.advance();
            }
            Body::Chunk { number, bytes } => {
                if let Some(bit) = self.missing_bit(number) {
                    self.slot(number).put(bytes, &[]);
                    self.buffered |= bit;
                }
            }
            Body::Part {
                number,
                part,
                bytes,
            } => self.buffer_fragment(number, part, bytes),
            Body::Seen(_) | Body::Word(_) => {}
        }
        self.drain(sink)
    }

    /// Delivers buffered chunks up to the first gap, or until `sink` is full.
    pub(super) fn drain<S: Sink>(&mut self, sink: &mut S) -> Result<(), S::Error> {
        while self.buffered & 1 != 0 && sink.is_ready() {
            sink.write(self.slot(self.next).bytes())?;
            self.advance();
        }
        Ok(())
    }

    fn buffer_fragment(&mut self, number: u32, fragment: Fragment, bytes: &[u8]) {
        if let Some(bit) = self.missing_bit(number)
            && self.slot(number).put_fragment(fragment, bytes)
        {
            self.slot(number).fragments = 0;
            self.buffered |= bit;
        }
    }

    /// The chunk's bit in `buffered`, unless the chunk is a duplicate or lies beyond the ring.
    fn missing_bit(&mut self, number: u32) -> Option<u128> {
        let ahead = number.checked_sub(self.next)? as usize;
        let bit = (ahead < self.ring.as_mut().len()).then(|| 1 << ahead)?;
        (self.buffered & bit == 0).then_some(bit)
    }

    fn slot(&mut self, number: u32) -> &mut Chunk {
        let ring = self.ring.as_mut();
        &mut ring[number as usize % ring.len()]
    }

    fn advance(&mut self) {
        self.next += 1;
        self.buffered >>= 1;
    }
}
