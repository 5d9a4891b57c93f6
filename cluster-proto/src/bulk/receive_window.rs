//! The receiving end.

use super::frame::{Body, Fragment};
use super::{Ack, Chunk, MAX_RING, ReceiverStatus};

/// What comes in. `R` keeps chunks that came before their turn.
pub struct ReceiveWindow<R> {
    ring: R,
    /// The first chunk that has not come.
    next: u32,
    /// Those that have come behind it: bit 0 is chunk `next + 1`.
    beyond: u128,
}

impl<R> ReceiveWindow<R> {
    /// What the other end is told.
    pub fn ack(&self, status: ReceiverStatus) -> Ack {
        Ack {
            next: self.next,
            beyond: self.beyond,
            verdict: status,
        }
    }
}

impl<R: AsMut<[Chunk]>> ReceiveWindow<R> {
    /// Nothing has come.
    ///
    /// # Panics
    /// If `ring` has no chunk, or more than [`MAX_RING`].
    pub fn new(mut ring: R) -> Self {
        assert!((1..=MAX_RING).contains(&ring.as_mut().len()));
        Self {
            ring,
            next: 0,
            beyond: 0,
        }
    }

    /// A frame has come: a chunk, or a part of one. As [`receive_chunk`](Self::receive_chunk).
    ///
    /// # Errors
    /// As there.
    pub fn receive<E>(
        &mut self,
        body: &Body<'_>,
        deliver: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        match *body {
            Body::Chunk { number, bytes } => self.receive_chunk(number, bytes, deliver),
            Body::Part {
                number,
                part,
                bytes,
            } => self.receive_fragment(number, part, bytes, deliver),
            Body::Seen(_) | Body::Word(_) => Ok(()),
        }
    }

    fn receive_fragment<E>(
        &mut self,
        number: u32,
        part: Fragment,
        bytes: &[u8],
        mut deliver: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let ring = self.ring.as_mut();
        let ahead = number.checked_sub(self.next).map(|ahead| ahead as usize);
        let Some(ahead) = ahead.filter(|ahead| *ahead < ring.len()) else {
            return Ok(());
        };
        let is_here = ahead > 0 && self.beyond >> (ahead - 1) & 1 != 0;
        let chunk = &mut ring[number as usize % ring.len()];
        if is_here || !chunk.put_fragment(part, bytes) {
            return Ok(());
        }
        chunk.fragments = 0;
        if ahead > 0 {
            self.beyond |= 1 << (ahead - 1);
            return Ok(());
        }
        deliver(chunk.bytes())?;
        self.advance(deliver)
    }

    /// A chunk has come. Gives `deliver` what its turn has come for, in order.
    ///
    /// # Errors
    /// What `deliver` says; the stream is of no use any more.
    pub fn receive_chunk<E>(
        &mut self,
        number: u32,
        bytes: &[u8],
        mut deliver: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let ring = self.ring.as_mut();
        let Some(ahead) = number.checked_sub(self.next) else {
            return Ok(());
        };
        if ahead as usize >= ring.len() {
            return Ok(());
        }
        if ahead > 0 {
            ring[number as usize % ring.len()].put(bytes, &[]);
            self.beyond |= 1 << (ahead - 1);
            return Ok(());
        }
        // Parts of it may have come before.
        ring[number as usize % ring.len()].fragments = 0;
        deliver(bytes)?;
        self.advance(deliver)
    }

    /// The chunk whose turn it was was delivered: so are those behind it that are here.
    fn advance<E>(&mut self, mut deliver: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        let ring = self.ring.as_mut();
        loop {
            self.next += 1;
            let is_here = self.beyond & 1 != 0;
            self.beyond >>= 1;
            if !is_here {
                return Ok(());
            }
            deliver(ring[self.next as usize % ring.len()].bytes())?;
        }
    }
}
