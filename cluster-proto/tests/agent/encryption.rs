//! Who encrypts what beside whom, and what a stranger can make a board do.

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::client::{Client, Question};
use cluster_proto::encryption::{Channel, Support, is_sealed};
use cluster_proto::ids::{BoardId, BoardSet, Span};
use cluster_proto::node::Path;
use cluster_proto::service::ServiceMessage;
use cluster_proto::state::types::Outcome;
use cluster_proto::wire::auth::ClusterKey;
use cluster_proto::wire::message::{KIND_HANDSHAKE, has_secrets};
use test_kit::{BoardSpec, Cluster, Datagram, create, example_kernel, new_guest};

use super::WEB;

const KIND: usize = 3;
/// The name of a guest, which passes through a command and the log.
const MARK: &str = "a-secret-name";
const TIMEOUT: Span = Span::millis(5_000);
const TOOL: Endpoint = Endpoint {
    address: [10, 7, 0, 200],
    port: 9,
    station: [0; 6],
};

/// The example cluster with these `encrypt` settings, just booted. Its network is recorded.
fn boot(holders: &[usize], settings: [bool; 3]) -> Cluster {
    let mut specs = BoardSpec::example(holders);
    for (spec, setting) in specs.iter_mut().zip(settings) {
        spec.encrypt = setting;
    }
    let mut cluster = Cluster::new(specs);
    cluster.network.capture = Some(Vec::new());
    cluster
}

fn running(settings: [bool; 3]) -> Cluster {
    let mut cluster = boot(&[0, 1, 2], settings);
    cluster.run_until("the guest", TIMEOUT, |it| it.owner(WEB).is_some());
    cluster
}

fn captured(cluster: &mut Cluster) -> Vec<Datagram> {
    cluster.network.capture.replace(Vec::new()).unwrap()
}

fn contains(datagram: &Datagram, mark: &[u8]) -> bool {
    datagram.bytes.windows(mark.len()).any(|it| it == mark)
}

/// Creates the guest [`MARK`], and returns the boards to which its name has gone in the clear.
fn readers_of_a_command(cluster: &mut Cluster) -> Vec<usize> {
    let outcome = cluster.submit(create(new_guest(MARK, example_kernel().0)));
    assert!(matches!(outcome, Outcome::Done { .. }), "{outcome:?}");
    cluster.run(Span::millis(500));
    let mut clear = captured(cluster);
    clear.retain(|it| contains(it, MARK.as_bytes()));
    let is_involved = |board: &usize| {
        let involves = |it: &Datagram| it.board == Some(*board);
        clear.iter().any(involves)
    };
    (0..3).filter(is_involved).collect()
}

fn has_joined(cluster: &Cluster, board: u8) -> bool {
    let entry = cluster.state().board(BoardId(board)).unwrap();
    entry.tenure.0 != 0
        && entry.incarnation == cluster.agents[usize::from(board)].node().incarnation()
}

#[test]
fn commands_and_the_log_are_encrypted_without_being_asked_for() {
    let mut cluster = running([false; 3]);
    let frames = cluster.network.capture.clone().unwrap();
    assert!(
        frames
            .iter()
            .all(|it| is_sealed(&it.bytes) == has_secrets(it.bytes[KIND]))
    );
    assert!(readers_of_a_command(&mut cluster).is_empty());
}

#[test]
fn a_stream_is_encrypted_if_either_end_wants_it() {
    let (_, kernel) = example_kernel();
    for (fetcher, holder) in [(false, false), (true, false), (false, true)] {
        let mut cluster = boot(&[1], [fetcher, holder, holder]);
        (0..2).for_each(|board| cluster.enable_image_streams(board));
        cluster.run_until("the guest", TIMEOUT, |it| it.owner(WEB).is_some());
        assert!(cluster.boards[1].streamed_bytes > kernel.len() / 2);
        let is_readable = captured(&mut cluster)
            .iter()
            .any(|it| contains(it, &kernel[..32]));
        assert_eq!(is_readable, !fetcher && !holder);
    }
}

#[test]
fn an_older_tool_gets_no_answer_only_where_encryption_is_required() {
    for is_required in [false, true] {
        let mut cluster = running([is_required; 3]);
        let key = cluster.specs[0].setup.key;
        let mut tool = Client::new(
            ClusterKey::new(&key.key),
            &key.key,
            key.cluster,
            BoardSet(1),
            5,
        );
        let (mut outgoing, mut is_answered) = (Vec::new(), false);
        let question = Question::Peers { board: BoardId(0) };
        tool.ask(cluster.now, question, &mut |_, frame| {
            outgoing.push(frame.to_vec())
        });
        while let Some(frame) = outgoing.pop() {
            cluster.receive(0, Path::Network, TOOL, &frame);
            cluster.run(Span::millis(1));
            for answer in captured(&mut cluster).iter().filter(|it| it.to == TOOL) {
                assert!(!is_required);
                let send = &mut |_, frame: &[u8]| outgoing.push(frame.to_vec());
                is_answered |= tool.receive(cluster.now, &answer.bytes, send).is_some();
            }
        }
        assert_eq!(is_answered, !is_required);
    }
}

#[test]
fn a_board_without_random_numbers_joins_in_the_clear_or_not_at_all() {
    for is_required in [false, true] {
        let mut cluster = running([is_required; 3]);
        cluster.specs[2].setup.is_random = false;
        cluster.boot(2);
        cluster.run(Span::millis(3_000));
        assert_eq!(
            cluster.boards[0].keyring.support(BoardId(2)),
            Some(Support::LacksEntropy)
        );
        assert_eq!(has_joined(&cluster, 2), !is_required);
        captured(&mut cluster);
        let readers = readers_of_a_command(&mut cluster);
        assert_eq!(readers, if is_required { vec![] } else { vec![2] });
    }
}

#[test]
fn a_tool_follows_a_board_through_reboots_and_changes_of_its_setting() {
    let mut cluster = running([false; 3]);
    for setting in [false, false, true, false] {
        cluster.specs[2].encrypt = setting;
        cluster.boot(2);
        cluster.messages.clear();
        for _ in 0..8 {
            cluster.send_message(2, &ServiceMessage::AskHealth {});
            cluster.run(Span::millis(50));
        }
        assert!(!cluster.messages.is_empty(), "{setting}");
        let mut frames = captured(&mut cluster);
        frames.retain(|it| it.board.is_none() && has_secrets(it.bytes[KIND]));
        assert!(frames.iter().all(|it| is_sealed(&it.bytes)));
    }
}

#[test]
fn recorded_and_damaged_frames_start_no_handshake() {
    let mut cluster = running([true; 3]);
    readers_of_a_command(&mut cluster);
    cluster.boot(2);
    cluster.run(Span::millis(1_000));
    let mut recording = captured(&mut cluster);
    assert!(recording.iter().any(|it| it.bytes[KIND] == KIND_HANDSHAKE));
    for is_damaged in [false, true] {
        for frame in &mut recording {
            *frame.bytes.last_mut().unwrap() ^= u8::from(is_damaged);
            if let Some(board) = frame.board {
                assert!(!cluster.receive(board, Path::Network, frame.from, &frame.bytes));
            }
        }
        cluster.run(Span::millis(200));
    }
    assert!(
        captured(&mut cluster)
            .iter()
            .all(|it| it.bytes[KIND] != KIND_HANDSHAKE)
    );
}

#[test]
fn a_failover_needs_no_handshake() {
    let mut cluster = running([true; 3]);
    cluster.run(Span::millis(1_000));
    let owner = cluster.owner(WEB).unwrap();
    captured(&mut cluster);
    cluster.turn_off(owner);
    cluster.run_until("a failover", TIMEOUT, |it| {
        it.owner(WEB).is_some_and(|it| it != owner)
    });
    assert!(
        captured(&mut cluster)
            .iter()
            .all(|it| it.bytes[KIND] != KIND_HANDSHAKE)
    );
}

/// Delivers a tool's frames to board 2, and returns the answers.
fn exchange(cluster: &mut Cluster, frames: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    for frame in frames {
        cluster.receive(2, Path::Network, TOOL, &frame);
    }
    cluster.run(Span::millis(25));
    let answers = captured(cluster).into_iter().filter(|it| it.to == TOOL);
    answers.map(|it| it.bytes).collect()
}

#[test]
fn a_siblings_old_answer_does_not_bring_a_former_setting_back() {
    let mut cluster = running([false; 3]);
    let key = cluster.specs[0].setup.key;
    let mut idle = Client::new(
        ClusterKey::new(&key.key),
        &key.key,
        key.cluster,
        BoardSet(4),
        5,
    );
    let (mut busy, mut channel) = (idle.sibling(6), Channel::new(&idle, &key, [1; 32], false));
    let greet = |channel: &mut Channel, client: &mut Client<ClusterKey>, cluster: &mut Cluster| {
        let mut frames = Vec::new();
        let send = &mut |_, frame: &[u8]| frames.push(frame.to_vec());
        channel.drive(client, cluster.now, send, |client, send| {
            client.send_service_message(BoardId(2), &[], send)
        });
        exchange(cluster, frames)
    };
    let read = |channel: &mut Channel,
                client: &mut Client<ClusterKey>,
                cluster: &mut Cluster,
                answers: Vec<Vec<u8>>| {
        let mut frames = Vec::new();
        for answer in answers {
            let send = &mut |_, frame: &[u8]| frames.push(frame.to_vec());
            channel.receive(client, cluster.now, &answer, &mut [0; _], send);
        }
        exchange(cluster, frames)
    };
    let challenge = greet(&mut channel, &mut idle, &mut cluster);
    let old_proof = read(&mut channel, &mut idle, &mut cluster, challenge);
    assert!(!old_proof.is_empty());

    cluster.specs[2].encrypt = true;
    cluster.boot(2);
    let mut answers = greet(&mut channel, &mut busy, &mut cluster);
    while !answers.is_empty() {
        answers = read(&mut channel, &mut busy, &mut cluster, answers);
    }
    read(&mut channel, &mut idle, &mut cluster, old_proof);
    assert_eq!(
        channel.keyring().support(BoardId(2)),
        Some(Support::Streams)
    );
    assert!(channel.is_ready(BoardId(2)));
}
