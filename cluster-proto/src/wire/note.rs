//! Notes: optional facts that follow the echoes of a heartbeat, or of the answer to `ShowPeers`.
//!
//! A note is as long as an echo, and begins with a byte that is no board's number. Readers of echoes stop there. A
//! note of an unknown kind is skipped.

use super::codec::{Reader, Wire, Writer, tagged};
use super::message::ECHO;
use crate::ids::{BoardId, BoardSet, GuestId, Index, StorageId};
use crate::state::disks::DiskSummary;
use crate::state::readiness::ReportPart;

/// The first byte of every note.
const MARKER: u8 = 0xFF;

const _: () = assert!(MARKER as usize >= crate::limits::BOARDS_MAX);

tagged! {
    /// What a board says beside its status. The fields of a note have 16 bytes at most.
    Note {
        /// The sender's journal holds its log up to this committed index.
        0 => Durable {
            /// The sender's commit index.
            index: Index,
        },
        /// A voter's log ends below an index that it has announced as durable.
        1 => Behind {
            /// Which voter.
            memory: StorageId,
            /// What it announced.
            index: Index,
        },
        /// The sender has no log, and its package is of this edition.
        2 => Edition {
            /// The edition of the configuration.
            edition: u32,
        },
        /// To operators: the cluster would return around the sender, but for these boards.
        3 => ReturnBlocked {
            /// Boards without a vote that it does not hear.
            unheard: BoardSet,
            /// Blank voters whose package is newer than its cluster state.
            newer: BoardSet,
        },
        /// What the sender's disk lacks. Without this note it lacks nothing.
        4 => Volumes {
            /// For some of the guests without an owner.
            part: ReportPart,
        },
        /// The sender's disk.
        5 => Disk {
            /// Whether it has a pool, and its free space.
            disk: DiskSummary,
        },
        /// To operators: the sender and the boards that it hears, by [what they encrypt](crate::encryption::Support).
        /// Each set has a bit for the first 32 boards.
        6 => Encryption {
            /// Nothing, since they have no random numbers.
            lacks_entropy: u32,
            /// Commands, consoles and the log.
            messages: u32,
            /// Streams as well.
            streams: u32,
        },
        /// The sender waits for a board: after an outage, or for the `failover_delay` of the board's guests.
        7 => Absent {
            /// The board that is waited for.
            board: BoardId,
            /// What is left of its `rejoin_grace`, in milliseconds.
            grace_ms: u32,
            /// How long it has been absent while there was a quorum, in milliseconds.
            absent_ms: u32,
        },
        /// The sender has seen boards drop out repeatedly.
        8 => Unsteady {
            /// Those that have not been steady since.
            boards: BoardSet,
        },
        /// To operators: the last time since its boot that the sender lost its quorum for a second or more.
        9 => LastOutage {
            /// How long that lasted, in seconds.
            length_s: u32,
            /// How long ago it ended, in seconds.
            ago_s: u32,
        },
        /// A copy of the volumes of one of the sender's guests is vacant.
        10 => Footprint {
            /// The guest.
            guest: GuestId,
            /// What a new copy takes of a pool, with its snapshots; zero if the volumes' sizes say so.
            mib: u32,
        },
        /// The sender's boot package. Tools always get this note, and boards while it is on trial.
        11 => Package {
            /// The [digest](crate::package::settings_digest) of its settings; zero if it does not know them.
            settings: u64,
            /// True if the board could also start from another package.
            is_on_trial: bool,
            /// True if it admits no further board, since it could start from a package that names none.
            runs_alone: bool,
        },
    }
}

impl Note {
    /// Appends the note. It is left out if there is no room, which takes more than 32 boards.
    pub fn append(&self, to: &mut Writer<'_>) {
        let mut bytes = [0; ECHO];
        bytes[0] = MARKER;
        let fits = self.put(&mut Writer::new(&mut bytes[1..])).is_ok();
        debug_assert!(fits, "a note outgrew an echo");
        let _ = to.put(&bytes);
    }
}

/// The notes behind the echoes in `bytes`, the last one first.
pub fn read_notes(bytes: &[u8]) -> impl Iterator<Item = Note> + '_ {
    bytes
        .rchunks_exact(ECHO)
        .map_while(|chunk| chunk.strip_prefix(&[MARKER]))
        .filter_map(|note| Note::get(&mut Reader::new(note)).ok())
}

#[cfg(test)]
mod tests {
    use super::super::message::{Echo, Paths, read_echoes};
    use super::*;
    use crate::ids::{BoardId, Incarnation, Micros};

    #[test]
    fn echoes_end_at_the_first_note_and_unknown_notes_are_skipped() {
        let echo = Echo {
            board: BoardId(2),
            heard: true,
            promised: false,
            unicast: false,
            paths: Paths::Untold,
            incarnation: Incarnation(u64::MAX),
            stamp: Micros(u64::MAX),
        };
        let durable = Note::Durable { index: Index(7) };
        let behind = Note::Behind {
            memory: StorageId(u64::MAX),
            index: Index(9),
        };
        let mut room = [0; 4 * ECHO];
        let mut to = Writer::new(&mut room);
        echo.put(&mut to).unwrap();
        durable.append(&mut to);
        to.put(&[MARKER; ECHO]).unwrap();
        behind.append(&mut to);
        assert_eq!(room[ECHO..ECHO + 4], [0xFF, 0, 7, 0]);
        assert!(read_echoes(&room).eq([echo]));
        assert!(read_notes(&room).eq([behind, durable]));
    }

    #[test]
    fn a_footprint_keeps_its_encoding() {
        let footprint = Note::Footprint {
            guest: GuestId(2),
            mib: 0x0304,
        };
        let mut room = [0; ECHO];
        footprint.append(&mut Writer::new(&mut room));
        assert_eq!(room[..8], [0xFF, 10, 2, 0, 4, 3, 0, 0]);
        assert!(read_notes(&room).eq([footprint]));
    }
}
