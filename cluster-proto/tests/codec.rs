//! Whatever can be written can be read back the same, and whatever comes from outside is read or refused, without a
//! panic.

use cluster_proto::ids::*;
use cluster_proto::limits::MAX_FRAME;
use cluster_proto::state::ClusterState;
use cluster_proto::state::page::Cursor;
use cluster_proto::state::types::*;
use cluster_proto::wire::auth::{Authenticator, ClusterKey};
use cluster_proto::wire::codec::{Reader, Wire, Writer};
use cluster_proto::wire::frame::{self, Envelope, HEADER, Party, Recipient};
use cluster_proto::wire::message::*;
use proptest::prelude::*;

fn text<const N: usize, L: heapless::LenType>() -> impl Strategy<Value = heapless::String<N, L>> {
    proptest::collection::vec("[a-zäß0-9 ]", 0..N / 2)
        .prop_map(|parts| heapless::String::try_from(parts.concat().as_str()).unwrap_or_default())
}

fn volume() -> impl Strategy<Value = Volume> {
    let kind = proptest::sample::select(
        &[
            VolumeKind::Local,
            VolumeKind::Ephemeral,
            VolumeKind::Replicated,
        ][..],
    );
    (
        text(),
        kind,
        board(),
        0u32..3_000_000,
        any::<([u8; 32], Option<u32>)>(),
    )
        .prop_map(
            |(name, kind, board, size_mib, (image, overlay_mib))| Volume {
                name,
                size_mib,
                image,
                overlay_mib,
                ..Volume::new(Default::default(), kind, board)
            },
        )
}

/// A guest whose values are in range about as often as not.
fn new_guest() -> impl Strategy<Value = NewGuest> {
    let settings = any::<(u8, u8, u8, u64, bool, bool)>().prop_map(|it| GuestSettings {
        priority: it.0,
        apart: it.1,
        prefer_apart: it.2,
        allowed: BoardSet(it.3),
        wanted: if it.4 {
            Wanted::Running
        } else {
            Wanted::Stopped
        },
        stay: it.5,
    });
    let volumes = proptest::collection::vec(volume(), 0..2);
    let definition = (
        0u32..1_200_000,
        0u16..70,
        any::<([u8; 32], u8)>(),
        text(),
        volumes,
    )
        .prop_map(
            |(memory_mib, vcpus, (kernel, mac), command_line, volumes)| Definition {
                vcpus,
                kernel,
                initrd: kernel,
                command_line,
                nics: [crate::scene::nic(mac)].into(),
                volumes: volumes.into_iter().collect(),
                ..Definition::new(memory_mib)
            },
        );
    (text(), settings, definition).prop_map(|(name, settings, definition)| NewGuest {
        settings,
        definition,
        ..NewGuest::new(name, 0)
    })
}

fn board() -> impl Strategy<Value = BoardId> {
    (0u8..64).prop_map(BoardId)
}

fn membership() -> impl Strategy<Value = Membership> {
    proptest::collection::btree_map(0u8..64, any::<u64>(), 0..7).prop_map(|members| {
        members
            .into_iter()
            .fold(Membership::NONE, |mut membership, (board, memory)| {
                membership.add(BoardId(board));
                membership.with(BoardId(board), StorageId(memory))
            })
    })
}

fn class() -> impl Strategy<Value = Class> {
    any::<(u32, u32, u8, u8, u32, u32)>().prop_map(|it| Class {
        processor: it.0,
        features: it.1,
        gic: it.2,
        priorities: it.3,
        frequency: it.4,
        format: it.5,
    })
}

fn capacity() -> impl Strategy<Value = Capacity> {
    (any::<u32>(), any::<u16>(), class()).prop_map(|(memory_mib, cores, class)| Capacity {
        memory_mib,
        cores,
        class,
    })
}

fn operation() -> impl Strategy<Value = Operation> {
    prop_oneof![
        (new_guest(), any::<u64>(), any::<prop::sample::Index>()).prop_map(|(guest, id, part)| {
            part.get(&Draft::Create { guest }.operations(id).unwrap())
                .clone()
        }),
        any::<u16>().prop_map(|guest| Operation::DeleteGuest {
            guest: GuestId(guest)
        }),
        any::<u16>().prop_map(|guest| Operation::Want {
            guest: GuestId(guest),
            wanted: Wanted::Stopped
        }),
        (board(), any::<bool>(), any::<Option<u16>>()).prop_map(|(board, on, downtime)| {
            Operation::Drain {
                board,
                on,
                downtime,
            }
        }),
        any::<bool>().prop_map(|on| Operation::DisarmAll { on }),
        any::<bool>().prop_map(|on| Operation::Balance { on }),
        any::<(u16, Option<(u16, u16)>)>().prop_map(|(guest, limits)| Operation::Limit {
            guest: GuestId(guest),
            limits: limits.map(|(least, most)| CapLimits { least, most }),
        }),
        (
            any::<u16>(),
            proptest::option::of(board()),
            any::<Option<u16>>()
        )
            .prop_map(|(guest, to, downtime)| {
                Operation::Migrate {
                    guest: GuestId(guest),
                    to,
                    downtime,
                }
            }),
        any::<u16>().prop_map(|guest| Operation::CancelMove {
            guest: GuestId(guest)
        }),
        (any::<(u16, u64)>(), class(), proptest::option::of(board())).prop_map(
            |(it, class, to)| {
                Operation::Restore {
                    guest: GuestId(it.0),
                    id: MigrationId::of_file(it.1),
                    class,
                    to,
                }
            }
        ),
        any::<(u16, Option<u16>, Option<u16>)>().prop_map(|(guest, weight, cap)| {
            Operation::Scale {
                guest: GuestId(guest),
                weight,
                cap,
            }
        }),
        any::<(u64, u8, u8)>().prop_map(|(draft, number, byte)| {
            let bytes = [byte; cluster_proto::limits::DRAFT_PART_BYTES].into();
            Operation::Stage {
                part: DraftPart {
                    draft,
                    number,
                    bytes,
                },
            }
        }),
        (any::<[u8; 32]>(), any::<u64>(), board(), any::<bool>()).prop_map(
            |(digest, size, board, holds)| Operation::HoldImage {
                digest,
                size,
                board,
                holds,
            }
        ),
    ]
}

fn log_command() -> impl Strategy<Value = Command> {
    let id = (any::<u64>(), any::<u64>())
        .prop_map(|(operator, request)| RequestId { operator, request });
    prop_oneof![
        Just(Command::Begin {}),
        (membership(), any::<u64>(), board()).prop_map(|(membership, previous, board)| {
            Command::Configure {
                membership,
                previous: Index(previous),
                board,
            }
        }),
        (board(), any::<u64>(), any::<u64>(), capacity()).prop_map(
            |(board, incarnation, after, capacity)| {
                Command::Join {
                    board,
                    incarnation: Incarnation(incarnation),
                    after: Index(after),
                    capacity,
                }
            }
        ),
        (board(), any::<u64>()).prop_map(|(board, tenure)| Command::Fence {
            board,
            tenure: Tenure(tenure),
            reason: Reason::Silent
        }),
        (any::<u16>(), any::<u64>(), board(), any::<u64>()).prop_map(
            |(guest, epoch, board, tenure)| Command::Place {
                guest: GuestId(guest),
                epoch: Epoch(epoch),
                board,
                tenure: Tenure(tenure),
                reason: Reason::Placed,
            }
        ),
        (any::<u16>(), any::<u64>()).prop_map(|(guest, epoch)| Command::Observe {
            guest: GuestId(guest),
            epoch: Epoch(epoch),
            seen: Observation::Gone {
                reason: Reason::Hung
            },
        }),
        (any::<u16>(), any::<u64>(), any::<u64>()).prop_map(|(guest, epoch, id)| {
            Command::Observe {
                guest: GuestId(guest),
                epoch: Epoch(epoch),
                seen: Observation::Stays {
                    id: MigrationId(id),
                    reason: Reason::NotConverged,
                },
            }
        }),
        (any::<u16>(), any::<u64>(), board(), any::<u64>()).prop_map(
            |(guest, epoch, to, tenure)| Command::Send {
                guest: GuestId(guest),
                epoch: Epoch(epoch),
                to,
                tenure: Tenure(tenure),
                reason: Reason::Drained,
            }
        ),
        (
            any::<u16>(),
            any::<u64>(),
            proptest::option::of(any::<u64>())
        )
            .prop_map(|(guest, epoch, complete)| Command::Hand {
                guest: GuestId(guest),
                epoch: Epoch(epoch),
                complete: complete.map(MigrationId),
                reason: Reason::CannotMove,
            }),
        (id, operation()).prop_map(|(id, operation)| Command::Operate { id, operation }),
        Just(Command::Balance {}),
        (any::<(u16, u64, u64, u16, u16)>(), board(), board()).prop_map(
            |((guest, epoch, tenure, busy, waited), to, board)| Command::Relieve {
                guest: GuestId(guest),
                epoch: Epoch(epoch),
                to,
                tenure: Tenure(tenure),
                reason: Reason::Balanced,
                strain: Overload {
                    board,
                    busy,
                    waited
                },
            }
        ),
        any::<(u16, u64, u16)>().prop_map(|(guest, epoch, cap)| Command::Cap {
            guest: GuestId(guest),
            epoch: Epoch(epoch),
            cap,
        }),
    ]
}

fn status() -> impl Strategy<Value = Status> {
    let names = (
        any::<u32>(),
        any::<u64>(),
        any::<u64>(),
        any::<u64>(),
        proptest::option::of(board()),
    );
    (names, any::<[u64; 7]>(), any::<u16>()).prop_map(
        |((generation, nonce, memory, term, leader), n, leaseless_ms)| Status {
            era: Era { generation, nonce },
            memory: StorageId(memory),
            term: Term(term),
            role: Role::Candidate,
            leader,
            commit: Index(n[0]),
            last: Index(n[1]),
            last_term: Term(n[0]),
            votes: leaseless_ms > 9,
            reforming: leaseless_ms > 99,
            tenure: Tenure(n[2]),
            stamp: Micros(n[3]),
            leaseless_ms,
            config_at: Index(n[4]),
            unwanted: BoardSet(n[5]),
            manifest: n[6],
        },
    )
}

fn same<T: Wire + PartialEq + std::fmt::Debug>(value: &T) -> Result<(), TestCaseError> {
    let mut buffer = [0; 2_048];
    let mut to = Writer::new(&mut buffer);
    prop_assert_eq!(value.put(&mut to), Ok(()));
    let mut from = Reader::new(to.bytes());
    let read = T::get(&mut from);
    prop_assert_eq!(read.as_ref(), Ok(value));
    prop_assert_eq!(from.end(), Ok(()));
    // Nothing shorter is the same value, nor a panic.
    for length in 0..to.bytes().len() {
        prop_assert!(T::get(&mut Reader::new(&to.bytes()[..length])).is_err());
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn a_decree_is_read_as_it_was_written(command in log_command()) {
        same(&command)?;
        let mut buffer = [0; cluster_proto::limits::MAX_LOG_COMMAND];
        prop_assert!(command.put(&mut Writer::new(&mut buffer)).is_ok(), "a decree outgrew its limit");
    }

    #[test]
    fn a_draft_is_read_as_it_was_written(guest in new_guest()) {
        same(&Draft::Create { guest })?;
    }

    #[test]
    fn a_status_is_read_as_it_was_written(status in status()) {
        same(&status)?;
    }

    #[test]
    fn a_message_survives_its_frame(status in status(), sequence in 1u64.., incarnation in 1u64.., key in any::<[u8; 32]>(), flip in any::<usize>()) {
        let auth = ClusterKey::new(&key);
        let message = Message::Heartbeat(status, &[]);
        let mut buffer = [0; MAX_FRAME];
        let mut body = Writer::new(&mut buffer[HEADER..]);
        prop_assert_eq!(message.put(&mut body), Ok(()));
        let used = body.used();
        let envelope = Envelope {
            cluster: 9,
            kind: message.kind(),
            sender: Party::Board(BoardId(3)),
            recipient: Recipient::All,
            incarnation: Incarnation(incarnation),
            sequence,
        };
        let life = auth.life(3, envelope.incarnation);
        let length = frame::seal(&mut buffer, used, &envelope, |covered| auth.tag(&life, covered));
        let view = frame::view(&buffer[..length], 9).map_err(|refusal| TestCaseError::fail(format!("{refusal:?}")))?;
        prop_assert!(auth.check(&life, view.covered, view.tag));
        prop_assert_eq!(Message::get(view.kind, view.body), Ok(message));
        prop_assert!(frame::view(&buffer[..length], 8).is_err(), "another cluster's");

        buffer[flip % length] ^= 1 << (flip % 8);
        if let Ok(view) = frame::view(&buffer[..length], 9) {
            let life = auth.life(view.sender.number(), view.incarnation);
            prop_assert!(!auth.check(&life, view.covered, view.tag), "a flipped bit was not noticed");
        }
    }

    #[test]
    fn any_bytes_are_a_message_or_none(kind in any::<u8>(), body in proptest::collection::vec(any::<u8>(), 0..400)) {
        if let Ok(message) = Message::get(kind, &body) {
            let mut buffer = [0; 2_048];
            let mut to = Writer::new(&mut buffer);
            prop_assert_eq!(message.put(&mut to), Ok(()));
            prop_assert_eq!(to.bytes(), &body[..], "one value has one encoding");
        }
    }

    #[test]
    fn a_ledger_survives_its_pages(log_commands in proptest::collection::vec(log_command(), 0..40), page in cluster_proto::limits::MAX_LOG_COMMAND..1_300) {
        let mut state = ClusterState::<16, 8, 8>::new();
        let mut index = Index(0);
        for command in log_commands {
            index = index.next();
            state.apply(index, &Entry { term: Term(1), command });
        }
        let mut copy = ClusterState::<16, 8, 8>::new();
        let mut at = Cursor::START;
        while at != Cursor::END {
            let mut buffer = [0; 1_300];
            let mut to = Writer::new(&mut buffer[..page]);
            let next = state.write_page(at, &mut to);
            prop_assert!(next > at, "a page takes at least one item");
            prop_assert_eq!(copy.read_page(to.bytes()), Ok(()));
            at = next;
        }
        prop_assert_eq!(state.checksum(), copy.checksum());
        // The rings may begin elsewhere; what they hold is the same.
        prop_assert!(state.events.iter().eq(copy.events.iter()));
        prop_assert_eq!(&state.guests, &copy.guests);
        prop_assert_eq!((&state.definitions, &state.staged), (&copy.definitions, &copy.staged));
    }

    #[test]
    fn any_bytes_are_a_page_or_none(page in proptest::collection::vec(any::<u8>(), 0..300)) {
        let mut state = ClusterState::<16, 8, 8>::new();
        let _ = state.read_page(&page);
    }
}
