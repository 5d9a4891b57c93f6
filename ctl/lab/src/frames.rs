//! Ethernet frames over a connection to a lab, for a client that has a network stack of its own.
//!
//! Each frame follows its length (2 bytes, little endian). The client is a station on the link `lab`.

use std::io;
use std::time::Duration;

use super::datagrams::LabWire;
use super::protocol::Request;

const LENGTH_BYTES: usize = size_of::<u16>();

/// Appends a frame to the bytes to be written. A frame of 64 KiB or more is dropped.
pub fn put(buffer: &mut Vec<u8>, frame: &[u8]) {
    if let Ok(length) = u16::try_from(frame.len()) {
        buffer.extend(length.to_le_bytes());
        buffer.extend(frame);
    }
}

/// Removes the first frame from the bytes that were read, if it is complete.
pub fn take(buffer: &mut Vec<u8>) -> Option<Vec<u8>> {
    let end = LENGTH_BYTES + usize::from(u16::from_le_bytes(*buffer.first_chunk()?));
    let frame = buffer.get(LENGTH_BYTES..end)?.to_vec();
    buffer.drain(..end);
    Some(frame)
}

/// The client's end.
#[derive(Debug)]
pub struct FrameWire(LabWire);

impl FrameWire {
    /// Joins the lab's network with this MAC address. The process follows the lab's clock from now on.
    pub fn connect(lab: &str, mac: [u8; 6]) -> Result<Self, String> {
        LabWire::open(lab, Request::Frames { mac }).map(Self)
    }

    /// Sends all frames with one write.
    pub fn send(&mut self, frames: impl Iterator<Item = Vec<u8>>) -> io::Result<()> {
        let mut bytes = Vec::new();
        frames.for_each(|frame| put(&mut bytes, &frame));
        self.0.write(&bytes)
    }

    /// Waits for a broadcast or a frame to this station. Fails once the lab has ended.
    pub fn receive(&mut self, timeout: Duration) -> io::Result<Option<Vec<u8>>> {
        self.0.read(timeout, |buffer| Ok(take(buffer)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_survive_a_stream_that_comes_byte_by_byte() {
        let sent = [vec![1; 60], vec![], vec![2; 1514]];
        let mut stream = Vec::new();
        sent.iter().for_each(|frame| put(&mut stream, frame));
        let (mut buffer, mut received) = (Vec::new(), Vec::new());
        for byte in stream {
            buffer.push(byte);
            received.extend(take(&mut buffer));
        }
        assert_eq!(received, sent);
    }
}
