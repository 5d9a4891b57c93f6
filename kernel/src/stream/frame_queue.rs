//! A ring of received frames that wait for their stream's task.

use alloc::boxed::Box;

use cluster_proto::bulk::frame::MAX_FRAME;

/// One frame. The bytes are boxed so that a frame leaves the ring by a pointer swap, not by a copy.
pub(super) struct ReceivedFrame {
    buffer: Box<[u8; MAX_FRAME]>,
    length: usize,
}

impl ReceivedFrame {
    pub fn empty() -> Self {
        Self {
            buffer: Box::new([0; MAX_FRAME]),
            length: 0,
        }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.buffer[..self.length]
    }
}

/// Frames in the order of their arrival.
pub(super) struct FrameQueue {
    frames: Box<[ReceivedFrame]>,
    head: usize,
    count: usize,
}

impl FrameQueue {
    pub fn new(capacity: usize) -> Self {
        Self {
            frames: (0..capacity).map(|_| ReceivedFrame::empty()).collect(),
            head: 0,
            count: 0,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Appends a frame. In a full queue it replaces the newest one: a dropped chunk is retransmitted, and a dropped ack
    /// is covered by the one that replaces it.
    pub fn push(&mut self, bytes: &[u8]) {
        if bytes.len() > MAX_FRAME {
            return;
        }
        let capacity = self.frames.len();
        self.count = capacity.min(self.count + 1);
        let frame = &mut self.frames[(self.head + self.count - 1) % capacity];
        frame.buffer[..bytes.len()].copy_from_slice(bytes);
        frame.length = bytes.len();
    }

    /// Swaps the oldest frame into `frame`. Returns false if the queue is empty.
    pub fn pop_into(&mut self, frame: &mut ReceivedFrame) -> bool {
        if self.is_empty() {
            return false;
        }
        core::mem::swap(frame, &mut self.frames[self.head]);
        self.head = (self.head + 1) % self.frames.len();
        self.count -= 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_replaces_its_newest_frame_and_an_oversized_frame_is_dropped() {
        let (mut queue, mut frame) = (FrameQueue::new(2), ReceivedFrame::empty());
        queue.push(b"moves the head");
        assert!(queue.pop_into(&mut frame));
        for bytes in [&b"first"[..], b"second", b"third", &[0; MAX_FRAME + 1]] {
            queue.push(bytes);
        }
        for expected in [b"first", b"third"] {
            assert!(queue.pop_into(&mut frame));
            assert_eq!(frame.bytes(), expected);
        }
        assert!(!queue.pop_into(&mut frame));
    }
}
