//! Input that has not reached the guest yet: the client's half of [`cluster_proto::service::input`].

use cluster_proto::ids::GuestId;
use cluster_proto::service::{CONSOLE_BYTES, ServiceMessage};

/// No more is read from standard input while this many bytes wait.
const MAX_PENDING: usize = 1 << 20;

/// One stream of console input.
pub struct Input {
    stream: u64,
    /// The position of the first pending byte.
    position: u64,
    pending: Vec<u8>,
}

impl Input {
    /// `stream` is a random number.
    pub fn new(stream: u64) -> Self {
        Self {
            stream,
            position: 0,
            pending: Vec::new(),
        }
    }

    /// Adds what was typed.
    pub fn push(&mut self, keys: &[u8]) {
        self.pending.extend(keys);
    }

    /// How many bytes wait.
    pub fn pending(&self) -> usize {
        self.pending.len()
    }

    /// Whether nothing more should be added for now.
    pub fn is_full(&self) -> bool {
        self.pending.len() >= MAX_PENDING
    }

    /// A request without bytes, which asks how far the stream has come.
    pub fn probe(&self, guest: GuestId) -> ServiceMessage<'_> {
        self.message(guest, 0)
    }

    /// What to send, if bytes wait.
    pub fn request(&self, guest: GuestId) -> Option<ServiceMessage<'_>> {
        let length = self.pending.len().min(CONSOLE_BYTES);
        (!self.pending.is_empty()).then(|| self.message(guest, length))
    }

    fn message(&self, guest: GuestId, length: usize) -> ServiceMessage<'_> {
        ServiceMessage::Input {
            guest,
            stream: self.stream,
            from: self.position,
            bytes: &self.pending[..length],
        }
    }

    /// The board wants the byte at `next` of that stream.
    pub fn acknowledge(&mut self, stream: u64, next: u64) {
        if stream == self.stream {
            let taken = next.saturating_sub(self.position);
            self.advance(taken.min(self.pending.len() as u64) as usize);
        }
    }

    /// Drops the pending bytes, and returns how many they were.
    pub fn discard(&mut self) -> usize {
        let count = self.pending.len();
        self.advance(count);
        count
    }

    fn advance(&mut self, count: usize) {
        self.position += count as u64;
        self.pending.drain(..count);
    }
}

#[cfg(test)]
mod tests {
    use cluster_proto::service::input::InputStreams;

    use super::*;

    const GUEST: GuestId = GuestId(0);

    #[test]
    fn every_byte_arrives_once_whatever_is_lost_and_however_slowly_the_guest_reads() {
        let text: Vec<u8> = (0..5_000_u32).map(|it| (it % 251) as u8).collect();
        let (mut input, mut board, mut got) = (Input::new(7), InputStreams::new(), Vec::new());
        input.push(&text);
        for round in 0..1_000_usize {
            let (loses_request, loses_ack) = (round % 3 == 0, round % 5 < 2);
            if let Some(ServiceMessage::Input {
                stream,
                from,
                bytes,
                ..
            }) = input.request(GUEST).filter(|_| !loses_request)
            {
                let next = board.deliver(stream, from, bytes, |new| {
                    let taken = new.len().min(round % 7 * 40);
                    got.extend_from_slice(&new[..taken]);
                    taken
                });
                if !loses_ack {
                    input.acknowledge(stream, next);
                }
            }
        }
        assert_eq!((got, input.pending()), (text, 0));
    }
}
