//! A queue of Ethernet frames from or to a protected guest.
//!
//! Held frames leave in a burst that can overrun the receive ring of a guest on this board. The queue therefore waits
//! for that guest to post more buffers, but only briefly, so that a stuck receiver cannot block the frames behind.

use el2_hyp::frame::Frame;
use el2_hyp::frame::waiting::FrameQueue;
use el2_hyp::switch::{Forwarded, PortId};

use crate::memory::Owned;
use crate::time::{self, AT_ONCE, Ticks};

/// The size of a queue: 1 MiB.
const QUEUE_PAGES: usize = 256;
/// The number of frames forwarded in one step.
const BATCH: usize = 64;
/// How soon a frame is tried again whose destination was full.
pub(super) const RETRY_US: u64 = 200;
/// How long a burst waits for receive buffers. After that, frames for a full NIC are dropped as usual.
const BUFFER_TIMEOUT_US: u64 = 10_000;
/// Each forwarded frame extends that timeout by this much.
const BUFFER_TIMEOUT_PER_FRAME_US: u64 = 50;

/// The frame at the head of a queue.
pub(super) struct HeldFrame<'a> {
    pub frame: &'a Frame<'a>,
    /// The protected guest's switch port.
    pub port: PortId,
    /// The checkpoint that an outbound frame waits for.
    pub checkpoint: u64,
    /// False once the burst has waited too long for receive buffers.
    pub may_wait: bool,
}

/// The frames of one direction, in order.
pub(super) struct HeldFrames {
    frames: FrameQueue<Owned<QUEUE_PAGES>>,
    /// When the current burst stops waiting for receive buffers.
    buffer_deadline: Option<Ticks>,
    /// Outbound: a NIC has found the queue full, and must be restarted. Inbound: the guest is paused.
    pub is_stalled: bool,
    /// Protection is ending. The queue accepts no more frames, so that it is sure to run empty.
    pub is_closed: bool,
}

impl HeldFrames {
    /// Returns `None` if the board is out of memory.
    pub fn new() -> Option<Self> {
        Some(Self {
            frames: FrameQueue::new(Owned::new()?),
            buffer_deadline: None,
            is_stalled: false,
            is_closed: false,
        })
    }

    pub fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// Copies a frame into the queue. Returns false if the queue is full or closed.
    pub fn push(&mut self, port: PortId, checkpoint: u64, frame: &Frame) -> bool {
        !self.is_closed && self.frames.put(port, checkpoint, frame)
    }

    /// Ends a stall, and gives the burst that follows a fresh timeout.
    pub fn resume(&mut self) {
        (self.is_stalled, self.buffer_deadline) = (false, None);
    }

    /// Offers one batch of frames to `send`, which returns `None` for a frame that is not released yet. Returns when to
    /// call again.
    pub fn forward(&mut self, mut send: impl FnMut(HeldFrame<'_>) -> Option<Forwarded>) -> Ticks {
        for _ in 0..BATCH {
            let may_wait = self
                .buffer_deadline
                .is_none_or(|deadline| time::now() < deadline);
            let result =
                self.frames
                    .first()
                    .and_then(|head| match Frame::read_finished(head.bytes) {
                        Ok(frame) => send(HeldFrame {
                            frame: &frame,
                            port: head.port,
                            checkpoint: head.number,
                            may_wait,
                        }),
                        Err(_) => Some(Forwarded::Done),
                    });
            match result {
                Some(Forwarded::Done) => {
                    self.frames.drop_first();
                    if let Some(deadline) = self.buffer_deadline.as_mut().filter(|_| may_wait) {
                        *deadline += time::ticks(BUFFER_TIMEOUT_PER_FRAME_US);
                    }
                }
                Some(Forwarded::Wait) => {
                    self.buffer_deadline
                        .get_or_insert(time::after_us(BUFFER_TIMEOUT_US));
                    return time::after_us(RETRY_US);
                }
                None => {
                    self.buffer_deadline = None;
                    return Ticks::NEVER;
                }
            }
        }
        AT_ONCE
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::advance_us;

    fn push(queue: &mut HeldFrames, checkpoint: u64) -> bool {
        queue.push(
            PortId::nic(0).unwrap(),
            checkpoint,
            &Frame::read_finished(&[2; 1500]).unwrap(),
        )
    }

    #[test]
    fn a_full_queue_refuses_frames_and_releases_the_others_in_order() {
        let mut queue = HeldFrames::new().unwrap();
        let count = (0..10_000)
            .take_while(|&checkpoint| push(&mut queue, checkpoint))
            .count() as u64;
        assert!((600..700).contains(&count));
        let mut sent = Vec::new();
        for released in [100, count] {
            let mut send = |held: HeldFrame<'_>| {
                (held.checkpoint < released).then(|| {
                    sent.push(held.checkpoint);
                    Forwarded::Done
                })
            };
            while queue.forward(&mut send) == AT_ONCE {}
            assert_eq!(sent, Vec::from_iter(0..released));
        }
        assert!(queue.is_empty() && push(&mut queue, count));
    }

    #[test]
    fn a_stuck_receiver_delays_a_burst_only_once() {
        let mut queue = HeldFrames::new().unwrap();
        let stuck = |held: HeldFrame<'_>| {
            Some(if held.may_wait {
                Forwarded::Wait
            } else {
                Forwarded::Done
            })
        };
        for burst in 0..2 {
            assert!((0..10).all(|_| push(&mut queue, burst)));
            assert_eq!(queue.forward(stuck), time::after_us(RETRY_US));
            advance_us(BUFFER_TIMEOUT_US);
            assert_eq!(queue.forward(stuck), Ticks::NEVER);
            assert!(queue.is_empty());
        }
    }
}
