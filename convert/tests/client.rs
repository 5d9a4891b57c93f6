//! The frames that boards of 0.3.0 get, and what becomes of theirs.

use cluster_proto::encryption::{Keyring, Support};
use cluster_proto::ids::{BoardId, Incarnation};
use cluster_proto::limits::MAX_FRAME;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::sd_card::CardStep;
use cluster_proto::service::seal::Seal;
use cluster_proto::state::types::{Denied, Operation, Outcome, RequestId};
use cluster_proto::wire::auth::{Authenticator as _, ClusterKey, FrameKey};
use cluster_proto::wire::codec::Writer;
use cluster_proto::wire::frame::{self, Envelope, HEADER, Party, Recipient, VERSION};
use cluster_proto::wire::message::{Message, Request};
use hearth_convert::client::{Disk, Translator};
use proptest::prelude::*;

const EARLIER: u8 = 5;
const BOARD: Party = Party::Board(BoardId(1));
const TOOL: Party = Party::Operator(200);

fn key() -> FrameKey {
    FrameKey::new([7; 32], "home")
}

/// A frame of the tool in today's version, or of a board in the earlier one. Both say that they encrypt streams.
fn frame_of(sender: Party, kind: u8, body: &[u8]) -> Vec<u8> {
    let (version, recipient, support) = match sender {
        TOOL => (VERSION, BOARD, 2),
        _ => (EARLIER, TOOL, 3),
    };
    let envelope = Envelope {
        cluster: key().cluster,
        kind,
        sender,
        recipient: Recipient::One(recipient),
        incarnation: Incarnation(9),
        sequence: support << 60 | 1,
    };
    let mut buffer = [0; MAX_FRAME];
    buffer[HEADER..][..body.len()].copy_from_slice(body);
    frame::seal(&mut buffer, body.len(), &envelope, |_| [0; _]);
    buffer[2] = version;
    let (auth, covered) = (ClusterKey::new(&key().key), &buffer[..HEADER + body.len()]);
    [
        covered,
        &auth.tag(&auth.life(sender.number(), envelope.incarnation), covered),
    ]
    .concat()
}

/// The body that a board gets for this message.
fn sent(message: &Message<'_>) -> Option<Vec<u8>> {
    let mut buffer = [0; MAX_FRAME];
    let mut to = Writer::new(&mut buffer);
    message.put(&mut to).unwrap();
    let translator = Translator::new(key());
    let frame = translator.outgoing(&frame_of(TOOL, message.kind(), to.bytes()))?;
    assert_eq!(translator.outgoing(&frame).as_ref(), Some(&frame));
    let view = frame::view_of_version(EARLIER, &frame, key().cluster).unwrap();
    assert_eq!(view.sequence, 3 << 60 | 1);
    Some(view.body.into())
}

fn sent_service_message(message: &ServiceMessage<'_>) -> Option<Vec<u8>> {
    let mut buffer = [0; MAX_FRAME];
    let mut to = Writer::new(&mut buffer);
    message.put(&mut to).unwrap();
    sent(&Message::Parcel(to.bytes()))
}

fn received(frame: &[u8]) -> Option<Vec<u8>> {
    Translator::new(key()).incoming(&Keyring::new(), frame)
}

#[test]
fn only_what_an_upgrade_needs_is_sent_and_has_the_earlier_encoding() {
    let order = |operation| {
        let id = RequestId {
            operator: 0,
            request: 0,
        };
        Some(sent(&Message::Request(Request::Order { id, operation }))?.split_off(17))
    };
    let shutdown = Operation::ShutDownCluster {
        force_after_s: 120,
        wake_after_s: Some(5),
    };
    assert_eq!(order(shutdown), Some(vec![48, 120, 0, 1, 5, 0, 0, 0]));
    assert_eq!(order(Operation::CancelClusterShutdown {}), Some(vec![49]));
    assert_eq!(order(Operation::DisarmAll { on: true }), None);

    let (digest, seal) = (
        [1; 32],
        Seal {
            cluster: 2,
            nonce: [3; 24],
        },
    );
    for (message, expected) in [
        (
            ServiceMessage::Offer { digest, length: 4 },
            [&[3][..], &digest, &[4, 0, 0, 0]].concat(),
        ),
        (
            ServiceMessage::Card {
                step: CardStep::Try,
                digest,
                seal,
            },
            [&[34, 2][..], &digest, &[2, 0, 0, 0], &seal.nonce].concat(),
        ),
        (
            ServiceMessage::AskImage {
                tool: 1,
                seconds: 30,
            },
            vec![32, 1, 0, 0, 0, 0, 0, 0, 0, 30],
        ),
        (
            ServiceMessage::AskArchived { digest },
            [&[105][..], &digest].concat(),
        ),
        (ServiceMessage::AskAlert { index: 1 }, vec![68, 1]),
        (ServiceMessage::AskDisk {}, vec![80]),
    ] {
        assert_eq!(sent_service_message(&message), Some(expected));
    }
    assert_eq!(
        sent_service_message(&ServiceMessage::CancelJob { id: 1 }),
        None
    );
}

#[test]
fn a_refusal_that_today_does_not_know_arrives_as_one_that_it_does() {
    let frame = received(&frame_of(BOARD, 14, &[&[0; 16][..], &[1, 16]].concat())).unwrap();
    let view = frame::view(&frame, key().cluster).unwrap();
    assert_eq!(Support::of(view.sequence), Support::Streams);
    let Ok(Message::Answer(answer)) = Message::get(view.kind, view.body) else {
        panic!("{view:?}");
    };
    assert_eq!(
        answer.outcome,
        Outcome::Refused {
            why: Denied::Unaccounted
        }
    );
}

#[test]
fn only_a_board_of_0_3_0_reports_its_status() {
    let report = |speaks| received(&frame_of(BOARD, 17, &[&[speaks][..], &[0; 200]].concat()));
    assert!(report(9).is_some() && report(8).is_none());
}

#[test]
fn a_changed_frame_gets_no_valid_tag() {
    let frame = frame_of(BOARD, 1, &[0; 16]);
    assert!(received(&frame).is_some());
    for at in 0..frame.len() {
        let mut changed = frame.clone();
        changed[at] ^= 1;
        assert_eq!(received(&changed), None, "byte {at}");
    }
}

proptest! {
    #[test]
    fn any_body_is_dropped_or_becomes_a_frame(kind in 0_u8..24, first: u8, rest: Vec<u8>) {
        for body in [[&[first][..], &rest].concat(), [&[9][..], &rest].concat()] {
            let frame = received(&frame_of(BOARD, kind, &body));
            prop_assert!(frame.is_none_or(|it| frame::view(&it, key().cluster).is_ok()));
            prop_assert!(Disk::read(&body).is_err() || body.len() >= 42);
        }
    }
}
