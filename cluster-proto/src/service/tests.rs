//! Service messages as bytes.

use super::time::Source;
use super::*;
use crate::ids::{Epoch, MigrationId, Span};
use crate::wire::codec::{Malformed, Reader, Wire, Writer};

const DIGEST: Digest = [7; 32];
const STREAM_REQUEST: image_stream::StreamRequest = image_stream::StreamRequest {
    digest: DIGEST,
    offset: 0x0102,
    nonce: 3,
    cluster: 5,
};

fn all() -> std::vec::Vec<ServiceMessage<'static>> {
    let guest = GuestId(3);
    let request = guest_agent::GuestAgentRequest {
        command: guest_agent::GuestAgentCommand::Thaw,
        token: 7,
        offset: 1024,
    };
    std::vec![
        ServiceMessage::Ask {
            digest: DIGEST,
            first: 16,
            wanted: 0x8001
        },
        ServiceMessage::Piece {
            digest: DIGEST,
            number: 9,
            bytes: &[1, 2, 3]
        },
        ServiceMessage::NotHere { digest: DIGEST },
        ServiceMessage::AskStream {
            request: STREAM_REQUEST
        },
        ServiceMessage::Offer {
            digest: DIGEST,
            length: 70_000
        },
        ServiceMessage::Have {
            digest: DIGEST,
            bytes: 1_280
        },
        ServiceMessage::Refuse {
            digest: DIGEST,
            why: ImageRefusal::Busy
        },
        ServiceMessage::Listen { guest, from: 99 },
        ServiceMessage::Said {
            guest,
            from: 98,
            bytes: b"login: "
        },
        ServiceMessage::Elsewhere { guest },
        ServiceMessage::Follow { guest },
        ServiceMessage::Goes {
            guest,
            progress: None,
        },
        ServiceMessage::Goes {
            guest,
            progress: Some(Progress::new(
                MigrationId(44),
                Epoch(2),
                progress::Step::Asks
            )),
        },
        ServiceMessage::Save {
            guest,
            epoch: Epoch(7),
            id: MigrationId::of_file(9)
        },
        ServiceMessage::NotSaved {
            guest,
            id: MigrationId::of_file(9),
            why: SaveRefusal::Busy
        },
        ServiceMessage::Time { time: None },
        ServiceMessage::Time {
            time: Some(TimeOfDay {
                unix_ms: time::FIRST_MS,
                source: Source::Witness,
                age: Span::millis(9),
            }),
        },
        ServiceMessage::AskTime {},
        ServiceMessage::AskCards { guest },
        ServiceMessage::AskSuspended {},
        ServiceMessage::Suspended {
            guests: GuestSet::of(GuestId(239))
        },
        ServiceMessage::Wake { guest },
        ServiceMessage::Awake { guest },
        ServiceMessage::AskSilent {},
        ServiceMessage::Silent { guests: &[0, 0] },
        ServiceMessage::AskCheckpoints {},
        ServiceMessage::Checkpoints { guests: &[0, 0] },
        ServiceMessage::AskDamage { from: 7 },
        ServiceMessage::Damage {
            from: 7,
            page: &[1]
        },
        ServiceMessage::AskFull {},
        ServiceMessage::Full { disks: &[0, 0] },
        ServiceMessage::AskDisk {},
        ServiceMessage::Disk { report: &[1] },
        ServiceMessage::AskArchived { digest: [7; 32] },
        ServiceMessage::Archived {
            digest: [7; 32],
            is_stored: true
        },
        ServiceMessage::AskDatasets { from: 300 },
        ServiceMessage::Datasets {
            from: 300,
            page: &[1]
        },
        ServiceMessage::Job {
            incarnation: Some(crate::ids::Incarnation(3)),
            request: &[2]
        },
        ServiceMessage::JobIs {
            id: 7,
            status: super::jobs::JobError::InUse.into()
        },
        ServiceMessage::CancelJob { id: 7 },
        ServiceMessage::Repacked {
            package: crate::package::PackageOutline {
                digest: 9,
                edition: 2,
                boards: crate::ids::BoardSet(3),
                voters: crate::ids::BoardSet(1),
            }
        },
        ServiceMessage::Diagnose { request: &[0] },
        ServiceMessage::Diagnosis {
            incarnation: crate::ids::Incarnation(3),
            reply: &[1]
        },
        ServiceMessage::AskMedia {
            request: media::Request::List { id: 4, index: 1 }
        },
        ServiceMessage::Media { id: 4, reply: &[0] },
        ServiceMessage::AskEcho {
            token: 5,
            padding: &[7; PIECE]
        },
        ServiceMessage::Echo {
            token: 5,
            padding: &[7; PIECE]
        },
        ServiceMessage::AskGuestHealth {},
        ServiceMessage::GuestHealth { guests: &[0, 0] },
        ServiceMessage::AskGuestAgent { guest, request },
        ServiceMessage::TellInit {
            guest,
            epoch: Epoch(3),
            part: guest_agent::MessagePart {
                token: 7,
                length: 1_028,
                index: 1
            },
            page: b"AA=="
        },
        ServiceMessage::AskLastOutput { guest, offset: 9 },
        ServiceMessage::LastOutput {
            guest,
            offset: 9,
            epoch: Some(Epoch(3)),
            bytes: b"bye"
        },
        ServiceMessage::GuestAgent {
            request,
            status: guest_agent::GuestAgentStatus::Done,
            serial: 9,
            page: b"{}"
        },
        ServiceMessage::Input {
            guest,
            stream: 5,
            from: 6,
            bytes: b"ls"
        },
        ServiceMessage::InputAck { stream: 5, next: 8 },
        ServiceMessage::AskLog { from: 3 },
        ServiceMessage::Log {
            incarnation: Incarnation(9),
            from: 3,
            end: 70,
            bytes: b"4 cores"
        },
        ServiceMessage::AskAlert { index: 1 },
        ServiceMessage::Alert {
            index: 1,
            page: &[0; 9]
        },
        ServiceMessage::AskService {
            service: ServiceId(2)
        },
        ServiceMessage::Service {
            service: ServiceId(2),
            report: &[0; 3]
        },
        ServiceMessage::AskAddresses { guest },
        ServiceMessage::Addresses {
            guest,
            addresses: &[0; 2]
        },
        ServiceMessage::AskHealth {},
        ServiceMessage::Health { health: None },
        ServiceMessage::Health {
            health: Some(health::BoardHealth {
                temperature: 48_312,
                slowed: 1,
                slowed_earlier: 5,
            }),
        },
        ServiceMessage::AskRenewals {},
        ServiceMessage::Compare {
            guest,
            id: 3,
            mends: true,
        },
        ServiceMessage::Compared { id: 3, state: None },
        ServiceMessage::Compared {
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
        ServiceMessage::Renewals { renewals: &[0, 0] },
        ServiceMessage::AskUnstarted { guest },
        ServiceMessage::Unstarted { guest, why: b"no" },
        ServiceMessage::AskLoad {},
        ServiceMessage::Load { load: &[1] },
        ServiceMessage::AskCourses {},
        ServiceMessage::Courses { courses: &[0, 0] },
        ServiceMessage::AskCounts { guest: None },
        ServiceMessage::AskCounts { guest: Some(guest) },
        ServiceMessage::Counts {
            guest: Some(guest),
            counts: &[7]
        },
        ServiceMessage::AskImage {
            tool: 1 << 63,
            seconds: 30
        },
        ServiceMessage::Image { id: 5, tool: 6 },
        ServiceMessage::Card {
            step: CardStep::Try,
            digest: DIGEST,
            seal: Seal::NONE
        },
        ServiceMessage::CardIs {
            state: CardState {
                sectors: 1 << 20,
                can_try: true,
                on_trial: false,
                busy: true,
                checked: 65_536,
                trouble: sd_card::Trouble::Disk,
            }
        },
    ]
}

#[test]
fn what_is_written_is_read() {
    for message in all() {
        let mut room = [0; MAX_BODY];
        let mut to = Writer::new(&mut room);
        message.put(&mut to).expect("room for a parcel");
        assert_eq!(ServiceMessage::get(to.bytes()), Ok(message));
    }
}

#[test]
fn the_largest_fit_a_frame() {
    let mut room = [0; MAX_BODY];
    let piece = ServiceMessage::Piece {
        digest: DIGEST,
        number: u32::MAX,
        bytes: &[0; PIECE],
    };
    assert!(piece.put(&mut Writer::new(&mut room)).is_ok());
    let said = ServiceMessage::Said {
        guest: GuestId(1),
        from: u64::MAX,
        bytes: &[0; CONSOLE_BYTES],
    };
    assert!(said.put(&mut Writer::new(&mut room)).is_ok());
}

#[test]
fn the_counters_of_all_cards_have_room() {
    let card = nics::NicCounters {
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
    let all: nics::GuestNicCounters =
        core::iter::repeat_n(card, crate::manifest::MAX_NICS).collect();
    let mut room = [0; nics::MAX_NIC_COUNTERS];
    let mut to = Writer::new(&mut room);
    assert!(all.put(&mut to).is_ok());
    assert_eq!(
        nics::GuestNicCounters::get(&mut Reader::new(to.bytes())),
        Ok(all)
    );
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
fn as_many_copies_as_can_be_brought_up_to_date_have_room() {
    let renewal = resyncs::ResyncProgress {
        guest: GuestId(7),
        done: 999,
        left_s: u32::MAX,
    };
    let all: resyncs::Resyncs =
        core::iter::repeat_n(renewal, crate::limits::BOARD_REPLICAS).collect();
    fills(&all, resyncs::MAX_RESYNCS);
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
    let mut courses = LoadHistories::new();
    (0..2 * POINTS).for_each(|_| record_period(&mut courses, &load));
    // The board's own has no guest's number.
    fills(&courses, MAX_HISTORIES - 2);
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
    let one: guest_health::GuestHealth = Wire::get(&mut Reader::new(&[1; MAX_BODY])).unwrap();
    let all: guest_health::GuestHealthList =
        [one; crate::limits::BOARD_GUESTS].into_iter().collect();
    fills(&all, guest_health::MAX_BYTES);
}

#[test]
fn what_is_cut_off_or_too_long_is_refused() {
    for message in all() {
        let mut room = [0; MAX_BODY];
        let mut to = Writer::new(&mut room);
        message.put(&mut to).expect("room for a parcel");
        let used = to.used();
        let open_ended = matches!(
            message,
            ServiceMessage::Piece { .. }
                | ServiceMessage::GuestAgent { .. }
                | ServiceMessage::Said { .. }
                | ServiceMessage::Silent { .. }
                | ServiceMessage::GuestHealth { .. }
                | ServiceMessage::Input { .. }
                | ServiceMessage::Log { .. }
                | ServiceMessage::Alert { .. }
                | ServiceMessage::Full { .. }
                | ServiceMessage::Checkpoints { .. }
                | ServiceMessage::Damage { .. }
                | ServiceMessage::Disk { .. }
                | ServiceMessage::Datasets { .. }
                | ServiceMessage::Job { .. }
                | ServiceMessage::Renewals { .. }
                | ServiceMessage::Unstarted { .. }
                | ServiceMessage::Load { .. }
                | ServiceMessage::Courses { .. }
                | ServiceMessage::Service { .. }
                | ServiceMessage::Addresses { .. }
                | ServiceMessage::Counts { .. }
                | ServiceMessage::Diagnose { .. }
                | ServiceMessage::Diagnosis { .. }
                | ServiceMessage::Media { .. }
                | ServiceMessage::TellInit { .. }
                | ServiceMessage::LastOutput { .. }
                | ServiceMessage::AskEcho { .. }
                | ServiceMessage::Echo { .. }
        );
        assert!(open_ended || ServiceMessage::get(&room[..used - 1]).is_err());
        assert!(open_ended || ServiceMessage::get(&room[..used + 1]).is_err());
    }
    let mut long = [1; 1 + 32 + 4 + PIECE + 1];
    long[0] = 1;
    assert_eq!(ServiceMessage::get(&long), Err(Malformed::Long));
    // A board could not send a longer echo back through a tunnel.
    let long_echo = [123; 1 + 8 + PIECE + 1];
    assert_eq!(ServiceMessage::get(&long_echo), Err(Malformed::Long));
    assert_eq!(ServiceMessage::get(&[200]), Err(Malformed::Range));
}

#[test]
fn each_payload_is_bounded() {
    // The kind, the bytes of its other fields when they are all zeros, and the longest payload.
    for (kind, fields, most) in [
        (1, 32 + 4, PIECE),
        (7, 2 + 8, CONSOLE_BYTES),
        (64, 2 + 8 + 8, CONSOLE_BYTES),
        (67, 3 * 8, CONSOLE_BYTES),
        (101, 11 + 1 + 4, guest_agent::PAGE_BYTES),
        (102, 2 + 8 + 11, guest_agent::PAGE_BYTES),
        (104, 2 + 2 + 1, CONSOLE_BYTES),
        (123, 8, PIECE),
        (124, 8, PIECE),
    ] {
        let mut bytes = std::vec![0; 1 + fields + most];
        bytes[0] = kind;
        assert!(ServiceMessage::get(&bytes).is_ok(), "{kind}");
        bytes.push(0);
        assert_eq!(ServiceMessage::get(&bytes), Err(Malformed::Long), "{kind}");
    }
}

#[test]
fn jobs_on_whole_volumes_match_their_golden_vectors() {
    use crate::wire::codec::whole;
    use jobs::JobTask;

    let [a, b, c] = ["a", "b", "c"].map(|it| crate::state::types::Name::try_from(it).unwrap());
    let remove = JobTask::Remove {
        name: a.clone(),
        with_snapshots: true,
    };
    let exchange = JobTask::Exchange {
        name: a.clone(),
        replacement: b.clone(),
        keep_as: c.clone(),
    };
    let on_save = JobTask::SnapshotOnSave {
        name: a,
        volumes: [b, c].into(),
    };
    assert_eq!(whole(b"\x11\x01\0a\x01"), Ok(remove));
    assert_eq!(whole(b"\x12\x01\0a\x01\0b\x01\0c"), Ok(exchange));
    assert_eq!(whole(b"\x13\x01\0a\x02\0\x01\0b\x01\0c"), Ok(on_save));
}

#[test]
fn the_longest_disk_report_fits_its_buffer() {
    let mut report = datasets::DiskReport::default();
    report.scrub.finished_at = Some(1);
    report.waiting = [GuestId(1); datasets::MAX_WAITING].into();
    assert!(
        report
            .put(&mut Writer::new(&mut [0; datasets::MAX_BYTES]))
            .is_ok()
    );
}

#[test]
fn a_stream_request_and_its_first_frame_match_their_golden_vectors() {
    use crate::bulk::frame::{self, Body, StreamKey};

    struct Hex(std::string::String);
    impl image_stream::ImageIo for Hex {
        type Error = ();
        fn read(&mut self, offset: u32, buffer: &mut [u8]) -> Result<(), ()> {
            buffer.copy_from_slice(&offset.to_be_bytes());
            Ok(())
        }
        fn send(&mut self, key: &StreamKey, body: &Body<'_>) {
            let mut frame = [0; frame::MAX_FRAME];
            let length = key.write(body, &mut frame);
            self.0
                .extend(frame[..length].iter().map(|it| std::format!("{it:02x}")));
        }
    }

    let request = STREAM_REQUEST;
    let golden = [
        &[74][..],
        &DIGEST,
        &[2, 1, 0, 0],
        &[3, 0, 0, 0, 0, 0, 0, 0],
        &[5, 0, 0, 0],
    ]
    .concat();
    assert_eq!(
        ServiceMessage::get(&golden),
        Ok(ServiceMessage::AskStream { request })
    );

    let key = crate::node::FrameKey {
        key: [9; 32],
        cluster: 5,
    };
    let (now, mut sent) = (crate::ids::Micros(0), Hex("".into()));
    let mut sender =
        image_stream::ImageSender::new(&request, 0x0106, &key, [crate::bulk::Chunk::EMPTY], now);
    sender.poll(now, &mut sent).unwrap();
    let golden = concat!(
        "0300ffff05000000030000000000000005060707070707870000000004000000",
        "00000102",
        "ecb4037c140c2df620a2dd8fd6d9c53b"
    );
    assert_eq!(sent.0, golden);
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
    for message in all() {
        let mut frame = [0; HEADER + 2 * PIECE];
        frame[3] = crate::wire::message::KIND_SERVICE_MESSAGE;
        let mut body = Writer::new(&mut frame[HEADER..]);
        message.put(&mut body).expect("room");
        assert_eq!(
            is_image_request(&frame),
            matches!(message, ServiceMessage::Ask { .. })
        );
        frame[3] += 1;
        assert!(!is_image_request(&frame));
    }
}
