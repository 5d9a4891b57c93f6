//! The timing of the lab's model SD card, without its stalls, for a [`FakeDisk`](super::FakeDisk).

use crate::time::{self, Ticks};

const BYTES_PER_US: u64 = 23;
/// What a command costs beside the transfer of its data.
const COMMAND_US: u64 = 500;
const RANDOM_WRITE_US: u64 = 1_800;

/// A card that runs one command at a time, and has no cache.
#[derive(Clone, Copy, Default)]
pub struct Card {
    /// Commands take so many times as long as the model's. With 0 they take no time.
    pub slowness: u64,
    /// The bytes and the time of the writes whose data starts with [`Self::TRACED`].
    pub traced_bytes: u64,
    pub traced_us: u64,
    /// The offsets at which the last two writes have ended.
    write_ends: [u64; 2],
    /// When it can start its next command, in microseconds.
    free_at: u64,
}

impl Card {
    pub const TRACED: u8 = 0xb6;

    /// Notes that a command arrives while there is no other.
    pub(super) fn wake(&mut self) {
        self.free_at = time::now_micros().0;
    }

    /// Returns when the read ends.
    pub(super) fn read(&mut self, bytes: u64) -> Ticks {
        self.occupy(COMMAND_US + bytes / BYTES_PER_US)
    }

    /// Returns when the write ends.
    pub(super) fn write(&mut self, offset: u64, bytes: u64, is_traced: bool) -> Ticks {
        let is_sequential = self.write_ends.contains(&offset);
        let cost = bytes / BYTES_PER_US
            + if is_sequential {
                COMMAND_US
            } else {
                RANDOM_WRITE_US
            };
        self.write_ends = [offset + bytes, self.write_ends[0]];
        if is_traced {
            self.traced_bytes += bytes;
            self.traced_us += cost * self.slowness;
        }
        self.occupy(cost)
    }

    fn occupy(&mut self, microseconds: u64) -> Ticks {
        self.free_at += microseconds * self.slowness;
        time::ticks_at(cluster_proto::ids::Micros(self.free_at))
    }
}
