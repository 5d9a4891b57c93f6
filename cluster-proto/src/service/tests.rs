//! Parcels as bytes.

use super::time::Source;
use super::*;
use crate::ids::{Epoch, MigrationId, Span};
use crate::wire::codec::{Malformed, Reader, Wire, Writer};

const DIGEST: Digest = [7; 32];

fn all() -> std::vec::Vec<Parcel<'static>> {
    let guest = GuestId(3);
    std::vec![
        Parcel::Ask {
            digest: DIGEST,
            first: 16,
            wanted: 0x8001
        },
        Parcel::Piece {
            digest: DIGEST,
            number: 9,
            bytes: &[1, 2, 3]
        },
        Parcel::NotHere { digest: DIGEST },
        Parcel::Offer {
            digest: DIGEST,
            length: 70_000
        },
        Parcel::Have {
            digest: DIGEST,
            bytes: 1_280
        },
        Parcel::Refuse {
            digest: DIGEST,
            why: Unwanted::Busy
        },
        Parcel::Listen { guest, from: 99 },
        Parcel::Said {
            guest,
            from: 98,
            bytes: b"login: "
        },
        Parcel::Type {
            guest,
            bytes: b"root\n"
        },
        Parcel::Elsewhere { guest },
        Parcel::Follow { guest },
        Parcel::Goes {
            guest,
            progress: None,
        },
        Parcel::Goes {
            guest,
            progress: Some(Progress::new(
                MigrationId(44),
                Epoch(2),
                progress::Step::Asks
            )),
        },
        Parcel::Save {
            guest,
            epoch: Epoch(7),
            id: MigrationId::of_file(9)
        },
        Parcel::NotSaved {
            guest,
            id: MigrationId::of_file(9),
            why: Unsaved::Busy
        },
        Parcel::Time { time: None },
        Parcel::Time {
            time: Some(TimeOfDay {
                unix_ms: time::FIRST_MS,
                source: Source::Witness,
                age: Span::millis(9),
            }),
        },
        Parcel::AskTime {},
        Parcel::AskGear { guest },
        Parcel::AskCards { guest },
        Parcel::AskAsleep {},
        Parcel::Asleep {
            guests: 1 << 63 | 1
        },
        Parcel::Wake { guest },
        Parcel::Awake { guest },
        Parcel::AskSilent {},
        Parcel::Silent { guests: &[0, 0] },
        Parcel::AskCheckpoints {},
        Parcel::Checkpoints { guests: &[0, 0] },
        Parcel::AskDamage { from: 7 },
        Parcel::Damage {
            from: 7,
            page: &[1]
        },
        Parcel::AskFull {},
        Parcel::Full { disks: &[0, 0] },
        Parcel::AskVolumes { from: 12 },
        Parcel::Volumes { volumes: &[1] },
        Parcel::Volume { order: &[2] },
        Parcel::VolumeIs {
            id: 1 << 63,
            state: volumes::VolumeState::refused(volumes::VolumeTrouble::Disk)
        },
        Parcel::Contents {
            id: 1,
            chunk: 70_000,
            piece: 63,
            asks: true,
            bytes: &[4]
        },
        Parcel::AskContents {
            id: 1,
            chunk: 2,
            pieces: 1 << 63
        },
        Parcel::Input {
            guest,
            stream: 5,
            from: 6,
            bytes: b"ls"
        },
        Parcel::InputAck { stream: 5, next: 8 },
        Parcel::AskLog { from: 3 },
        Parcel::Log {
            incarnation: Incarnation(9),
            from: 3,
            end: 70,
            bytes: b"4 cores"
        },
        Parcel::AskAlert { index: 1 },
        Parcel::Alert {
            index: 1,
            page: &[0; 9]
        },
        Parcel::AskService {
            service: ServiceId(2)
        },
        Parcel::Service {
            service: ServiceId(2),
            report: &[0; 3]
        },
        Parcel::AskAddresses { guest },
        Parcel::Addresses {
            guest,
            addresses: &[0; 2]
        },
        Parcel::AskHealth {},
        Parcel::Health { health: None },
        Parcel::Health {
            health: Some(health::BoardHealth {
                temperature: 48_312,
                slowed: 1,
                slowed_earlier: 5,
            }),
        },
        Parcel::AskRenewals {},
        Parcel::Compare {
            guest,
            id: 3,
            mends: true,
        },
        Parcel::Compared { id: 3, state: None },
        Parcel::Compared {
            id: 3,
            state: Some(Comparison {
                differing_on: crate::ids::BoardSet(6),
                done: 999,
                differing: 9,
                right: 4,
                wrong: 3,
                unreadable: 2,
                is_broken: true,
            }),
        },
        Parcel::Renewals { renewals: &[0, 0] },
        Parcel::AskUnstarted { guest },
        Parcel::Unstarted { guest, why: b"no" },
        Parcel::AskLoad {},
        Parcel::Load { load: &[1] },
        Parcel::AskCourses {},
        Parcel::Courses { courses: &[0, 0] },
        Parcel::AskCounts { guest: None },
        Parcel::AskCounts { guest: Some(guest) },
        Parcel::Counts {
            guest: Some(guest),
            counts: &[7]
        },
        Parcel::AskImage {
            tool: 1 << 63,
            seconds: 30
        },
        Parcel::Image { id: 5, tool: 6 },
        Parcel::Card {
            step: CardStep::Try,
            digest: DIGEST,
            seal: Seal::NONE
        },
        Parcel::CardIs {
            state: CardState {
                sectors: 1 << 20,
                can_try: true,
                on_trial: false,
                busy: true,
                checked: 65_536,
                trouble: card::Trouble::Disk,
            }
        },
    ]
}

#[test]
fn what_is_written_is_read() {
    for parcel in all() {
        let mut room = [0; MAX_BODY];
        let mut to = Writer::new(&mut room);
        parcel.put(&mut to).expect("room for a parcel");
        assert_eq!(Parcel::get(to.bytes()), Ok(parcel));
    }
}

#[test]
fn the_largest_fit_a_frame() {
    let mut room = [0; MAX_BODY];
    let piece = Parcel::Piece {
        digest: DIGEST,
        number: u32::MAX,
        bytes: &[0; PIECE],
    };
    assert!(piece.put(&mut Writer::new(&mut room)).is_ok());
    let said = Parcel::Said {
        guest: GuestId(1),
        from: u64::MAX,
        bytes: &[0; CONSOLE_BYTES],
    };
    assert!(said.put(&mut Writer::new(&mut room)).is_ok());
}

#[test]
fn the_counters_of_all_cards_have_room() {
    let card = cards::CardCounts {
        mac: [2; 6],
        sent: u64::MAX,
        received: 1,
        source: 2,
        taken: 3,
        crowd: 4,
        refused: [5; 6],
        storm: 6,
        reserved: 7,
        hidden: 8,
        tag: 10,
        unread: 9,
    };
    let all: cards::Cards = core::iter::repeat_n(card, crate::manifest::MAX_NICS).collect();
    let mut room = [0; cards::MAX_CARDS];
    let mut to = Writer::new(&mut room);
    assert!(all.put(&mut to).is_ok());
    assert_eq!(cards::Cards::get(&mut Reader::new(to.bytes())), Ok(all));
}

#[test]
fn as_many_silent_guests_as_there_can_be_are_told() {
    let guest = silent::SilentGuest {
        guest: GuestId(7),
        seconds: 42,
    };
    let all: silent::SilentGuests = core::iter::repeat_n(guest, silent::MAX_SILENT).collect();
    let mut room = [0; silent::MAX_BYTES];
    let mut to = Writer::new(&mut room);
    assert!(all.put(&mut to).is_ok());
    assert_eq!(
        silent::SilentGuests::get(&mut Reader::new(to.bytes())),
        Ok(all)
    );
}

#[test]
fn as_many_full_disks_as_there_can_be_are_told() {
    let disk = overlays::FullDisk {
        guest: GuestId(7),
        serial: *b"web-root\0\0\0\0\0\0\0\0\0\0\0\0",
        written_mib: 31,
        most_mib: 32,
        failed: 1 << 40,
    };
    let all: overlays::FullDisks = core::iter::repeat_n(disk, overlays::MAX_OVERLAYS).collect();
    fills(&all, overlays::MAX_BYTES);
}

#[test]
fn as_many_volumes_as_are_told_at_once_have_room() {
    let volume = volumes::DiskVolume {
        name: core::iter::repeat_n('v', 63).collect(),
        mib: 1 << 20,
        read_only: true,
        taken: true,
        ready: true,
        replica: u32::MAX,
    };
    let all = volumes::DiskVolumes {
        mib: 1 << 31,
        free_mib: 7,
        count: 63,
        volumes: core::iter::repeat_n(volume, volumes::VOLUMES_AT_ONCE).collect(),
    };
    fills(&all, volumes::MAX_BYTES);
}

#[test]
fn as_many_copies_as_can_be_brought_up_to_date_have_room() {
    let renewal = volumes::Renewal {
        guest: GuestId(7),
        done: 999,
        left_s: u32::MAX,
    };
    let all: volumes::Renewals =
        core::iter::repeat_n(renewal, crate::limits::BOARD_REPLICAS).collect();
    fills(&all, volumes::MAX_RENEWALS);
}

/// Whether the most that there can be of something takes up `most` bytes, and is read.
fn fills<T: Wire + PartialEq + core::fmt::Debug>(what: &T, most: usize) {
    let mut room = std::vec![0; most];
    let mut to = Writer::new(&mut room);
    assert!(what.put(&mut to).is_ok());
    assert_eq!(to.used(), most);
    let mut from = Reader::new(to.bytes());
    assert_eq!(T::get(&mut from).as_ref(), Ok(what));
    assert!(from.end().is_ok() && most + 8 <= PATH_FRAME - (MAX_FRAME - MAX_BODY));
}

#[test]
fn what_a_full_board_tells_of_its_load_has_room() {
    use load::*;
    let guests = || (0..crate::limits::BOARD_GUESTS as u16).map(GuestId);
    let load = BoardLoad {
        cores: 8,
        used: 8_000,
        memory_free_mib: u32::MAX,
        guests: guests()
            .map(|guest| GuestLoad {
                guest,
                used: 1_000,
                waited: u16::MAX,
            })
            .collect(),
    };
    fills(&load, MAX_LOAD);
    let mut courses = Courses::new();
    (0..2 * POINTS).for_each(|_| follow(&mut courses, &load));
    // The board's own has no guest's number.
    fills(&courses, MAX_COURSES - 2);
    let counts = Counts {
        used_us: u64::MAX,
        waited_us: 1,
        frames_sent: 2,
        bytes_sent: 3,
        frames_received: 4,
        bytes_received: 5,
        reads: 6,
        bytes_read: 7,
        writes: 8,
        bytes_written: 9,
        disk_errors: 10,
        dropped: core::iter::repeat_n(
            Dropped {
                reason: 19,
                frames: u64::MAX,
            },
            REASONS,
        )
        .collect(),
    };
    fills(&counts, MAX_COUNTS);
    let one: checkpoints::Checkpoints = Wire::get(&mut Reader::new(&[1; MAX_BODY])).unwrap();
    let all: checkpoints::BoardCheckpoints =
        [one; crate::limits::BOARD_STANDBYS].into_iter().collect();
    fills(&all, checkpoints::MAX_BYTES);
}

#[test]
fn what_is_cut_off_or_too_long_is_refused() {
    for parcel in all() {
        let mut room = [0; MAX_BODY];
        let mut to = Writer::new(&mut room);
        parcel.put(&mut to).expect("room for a parcel");
        let used = to.used();
        let open_ended = matches!(
            parcel,
            Parcel::Piece { .. }
                | Parcel::Said { .. }
                | Parcel::Type { .. }
                | Parcel::Silent { .. }
                | Parcel::Input { .. }
                | Parcel::Log { .. }
                | Parcel::Alert { .. }
                | Parcel::Full { .. }
                | Parcel::Checkpoints { .. }
                | Parcel::Damage { .. }
                | Parcel::Volumes { .. }
                | Parcel::Volume { .. }
                | Parcel::Renewals { .. }
                | Parcel::Unstarted { .. }
                | Parcel::Contents { .. }
                | Parcel::Load { .. }
                | Parcel::Courses { .. }
                | Parcel::Service { .. }
                | Parcel::Addresses { .. }
                | Parcel::Counts { .. }
        );
        assert!(open_ended || Parcel::get(&room[..used - 1]).is_err());
        assert!(open_ended || Parcel::get(&room[..used + 1]).is_err());
    }
    let mut long = [1; 1 + 32 + 4 + PIECE + 1];
    long[0] = 1;
    assert_eq!(Parcel::get(&long), Err(Malformed::Long));
    assert_eq!(Parcel::get(&[200]), Err(Malformed::Range));
}

#[test]
fn pieces_cover_an_image() {
    assert_eq!(pieces(0), 0);
    assert_eq!(pieces(1_281), 2);
    assert_eq!(piece_range(0, 1_281), Some((0, PIECE)));
    assert_eq!(piece_range(1, 1_281), Some((1_280, 1)));
    assert_eq!(piece_range(2, 1_281), None);
    assert_eq!(piece_range(u32::MAX, u32::MAX), None);
}

#[test]
fn a_frame_that_asks_for_an_image_is_told_from_others() {
    for parcel in all() {
        let mut frame = [0; HEADER + 2 * PIECE];
        frame[3] = crate::wire::message::KIND_SERVICE_MESSAGE;
        let mut body = Writer::new(&mut frame[HEADER..]);
        parcel.put(&mut body).expect("room");
        assert_eq!(is_ask(&frame), matches!(parcel, Parcel::Ask { .. }));
        frame[3] += 1;
        assert!(!is_ask(&frame));
    }
}
