//! Input that has not reached the guest yet: the client's half of [`cluster_proto::service::input`].

use cluster_proto::ids::GuestId;
use cluster_proto::service::{CONSOLE_BYTES, ServiceMessage};

/// No more is read from standard input while this many bytes wait.
const MAX_PENDING: usize = 1 << 20;

/// A board that has answered this many other requests, and none about input, has an older release.
const PROBES: u8 = 16;

/// One stream of console input.
pub struct Input {
    stream: u64,
    /// The position of the first pending byte.
    position: u64,
    pending: Vec<u8>,
    /// How many probes the board has ignored; none once it has acknowledged one.
    ignored: Option<u8>,
}

impl Input {
    /// `stream` is a random number.
    pub fn new(stream: u64) -> Self {
        Self {
            stream,
            position: 0,
            pending: Vec::new(),
            ignored: Some(0),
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

    /// Whether the board may have taken bytes without this tool knowing.
    pub fn may_be_in_flight(&self) -> bool {
        self.ignored.is_none() && !self.pending.is_empty()
    }

    /// Whether bytes wait only because it is not known yet how the board takes them.
    pub fn is_probing(&self) -> bool {
        self.ignored.is_some() && !self.pending.is_empty()
    }

    /// A request without bytes, which asks how far the stream has come.
    pub fn probe(&self, guest: GuestId) -> ServiceMessage<'_> {
        self.message(guest, 0)
    }

    /// What to send, if bytes wait. A board gets none before it has acknowledged a probe, so that no byte ever goes
    /// both this way and [the old one](Self::take_for_old_board).
    pub fn request(&self, guest: GuestId) -> Option<ServiceMessage<'_>> {
        let length = match self.ignored {
            None => self.pending.len().min(CONSOLE_BYTES),
            Some(_) => 0,
        };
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
            self.ignored = None;
            let taken = next.saturating_sub(self.position);
            self.advance(taken.min(self.pending.len() as u64) as usize);
        }
    }

    /// The board has answered a request that followed a [`request`](Self::request). If it has shown by now that it
    /// acknowledges nothing, returns all pending bytes, to be sent unacknowledged.
    pub fn take_for_old_board(&mut self) -> Vec<u8> {
        let is_waiting = !self.pending.is_empty();
        match &mut self.ignored {
            Some(PROBES) => return self.advance(self.pending.len()),
            Some(ignored) if is_waiting => *ignored += 1,
            _ => {}
        }
        Vec::new()
    }

    /// The guest is on another board now, which may have another release.
    pub fn change_board(&mut self) {
        self.ignored = Some(0);
    }

    /// Drops the pending bytes, and returns how many they were.
    pub fn discard(&mut self) -> usize {
        self.advance(self.pending.len()).len()
    }

    fn advance(&mut self, count: usize) -> Vec<u8> {
        self.position += count as u64;
        self.pending.drain(..count).collect()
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
            assert!(input.take_for_old_board().is_empty());
        }
        assert_eq!((got, input.pending()), (text, 0));
    }

    #[test]
    fn a_board_that_acknowledges_nothing_gets_the_bytes_the_old_way() {
        let mut input = Input::new(7);
        input.push(b"ls");
        for _ in 0..PROBES {
            assert_eq!(input.request(GUEST), Some(input.probe(GUEST)));
            assert!(input.take_for_old_board().is_empty());
        }
        assert_eq!(input.take_for_old_board(), b"ls");
        input.push(b"\n");
        assert_eq!(input.take_for_old_board(), b"\n", "at once from now on");
        input.change_board();
        input.push(b"pwd");
        assert!(input.take_for_old_board().is_empty());
    }
}
