//! Frames that wait for their turn: copies in memory of their own, finished, in the order in which they came.

use super::{Finished, Frame, MAX_WIRE};
use crate::port_id::PortId;

/// Bytes before a frame: a number, its length, and a port.
const HEAD: usize = 12;
/// Bytes that a frame takes, at most.
const MOST: usize = HEAD + MAX_WIRE;

/// The first of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueuedFrame<'a> {
    /// By which port it came, or is to leave.
    pub port: PortId,
    /// The number that it was given.
    pub number: u64,
    /// Its bytes.
    pub bytes: &'a [u8],
}

/// Frames that wait, in `M`. Each lies in one piece, so that some bytes may be left over where the memory ends.
pub struct FrameQueue<M> {
    memory: M,
    /// Where the first begins, and where the last ends.
    first: usize,
    end: usize,
    /// If the last ones lie before the first again: where those behind the first end.
    turn: Option<usize>,
}

impl<M: AsRef<[u8]> + AsMut<[u8]>> FrameQueue<M> {
    /// None yet.
    pub fn new(memory: M) -> Self {
        Self {
            memory,
            first: 0,
            end: 0,
            turn: None,
        }
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.first == self.end && self.turn.is_none()
    }

    /// Has room for so many bytes in one piece behind the last, if there is any.
    fn reserve(&mut self, bytes: usize) -> bool {
        match self.turn {
            Some(_) => self.first - self.end >= bytes,
            None if self.memory.as_ref().len() - self.end >= bytes => true,
            // At the very beginning the last would end where the first begins, as if there were none.
            None if self.first > bytes => {
                self.turn = Some(self.end);
                self.end = 0;
                true
            }
            None => false,
        }
    }

    /// Puts a frame behind the others, in as many parts as it has when it is finished; whether there was room for all
    /// of them.
    pub fn put(&mut self, port: PortId, number: u64, frame: &Frame) -> bool {
        let most = match frame.parts() {
            1 => HEAD + frame.length().max(1),
            parts => parts * MOST,
        };
        let has_room = self.reserve(most);
        if has_room {
            self.copy(port, number, &mut frame.finish());
        }
        has_room
    }

    fn copy(&mut self, port: PortId, number: u64, parts: &mut Finished<'_, '_>) {
        while parts.left() > 0 {
            let place = &mut self.memory.as_mut()[self.end..];
            let (head, rest) = place.split_at_mut(HEAD);
            let Some(length) = parts.write_next(rest) else {
                return;
            };
            // A finished frame is no longer than an Ethernet's.
            let [a, b] = (length as u16).to_le_bytes();
            head[..8].copy_from_slice(&number.to_le_bytes());
            head[8..].copy_from_slice(&[a, b, port.index() as u8, 0]);
            self.end += HEAD + length;
        }
    }

    /// The first.
    pub fn first(&self) -> Option<QueuedFrame<'_>> {
        if self.is_empty() {
            return None;
        }
        let (head, rest) = self.memory.as_ref()[self.first..].split_first_chunk::<HEAD>()?;
        let [n0, n1, n2, n3, n4, n5, n6, n7, a, b, port, _] = *head;
        Some(QueuedFrame {
            port: PortId::from_index(port),
            number: u64::from_le_bytes([n0, n1, n2, n3, n4, n5, n6, n7]),
            bytes: &rest[..usize::from(u16::from_le_bytes([a, b]))],
        })
    }

    /// The first waits no longer.
    pub fn drop_first(&mut self) {
        let Some(first) = self.first() else { return };
        self.first += HEAD + first.bytes.len();
        if self.turn == Some(self.first) {
            (self.first, self.turn) = (0, None);
        }
        if self.is_empty() {
            (self.first, self.end) = (0, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::vec;
    use std::vec::Vec;

    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// Whatever comes and goes, frames leave as they came, and all that fit are taken.
        #[test]
        fn they_leave_in_their_order(steps in prop::collection::vec((14..1518usize, any::<bool>()), 0..300)) {
            let mut waiting = FrameQueue::new(vec![0_u8; 8 << 10]);
            let mut model = VecDeque::<(u64, Vec<u8>)>::new();
            for (number, (length, leaves)) in (0..).zip(steps) {
                let bytes: Vec<u8> = (0..length).map(|at| (at as u64 ^ number) as u8).collect();
                let port = PortId::from_index(number as u8 % 50);
                let used: usize = model.iter().map(|it| it.1.len() + HEAD).sum();
                let taken = waiting.put(port, number, &Frame::finished(&bytes).unwrap());
                // What is left over at the end, and at the turn, is less than a frame each.
                prop_assert!(taken || used + 3 * MOST > 8 << 10);
                if taken {
                    model.push_back((number, bytes));
                }
                if leaves && let Some((number, bytes)) = model.pop_front() {
                    let port = PortId::from_index(number as u8 % 50);
                    prop_assert_eq!(waiting.first(), Some(QueuedFrame { port, number, bytes: &bytes }));
                    waiting.drop_first();
                }
                prop_assert_eq!(waiting.is_empty(), model.is_empty());
            }
        }
    }
}
