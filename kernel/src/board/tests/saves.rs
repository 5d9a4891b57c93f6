//! Saving a running guest to the operator's machine, and restoring it from there.

use std::convert::Infallible;

use cluster_proto::bulk::frame::{Body, MAX_FRAME, StreamId, StreamKey, StreamSecret};
use cluster_proto::bulk::{
    Chunk, MAX_RING, Receiver, ReceiverStatus, Refusal, SaveSummary, Sender,
};
use cluster_proto::ids::{BoardId, Epoch, Era, MigrationId, Span};
use cluster_proto::node::FrameKey;
use cluster_proto::service::ServiceMessage;
use cluster_proto::state::types::{Operation, Protection, Wanted};
use cluster_proto::wire::codec::Writer;
use el2_hyp::record::Kind;
use el2_hyp::record::section::peek_head;

use super::cluster::{Cluster, TOOL, sender, tool_frame};
use super::protection::{protected, ready_standby};
use super::streams::WEB;
use crate::net::datagram::{self, BULK_PORT, PORT};
use crate::testing::package;
use crate::time::now_micros;

const OWNER: BoardId = BoardId(0);
const OTHER: BoardId = BoardId(1);
/// How long a transfer may take, in virtual time.
const TIMEOUT_MS: u32 = 10_000;
/// How long a board may be silent during a save, whatever it waits for.
const MAX_SILENCE: Span = Span::millis(750);

fn stream_key(epoch: Epoch, id: MigrationId) -> StreamKey {
    let key = FrameKey::new(package::KEY, package::CLUSTER);
    StreamSecret::new(&key.key, key.cluster).stream(
        Era::BLANK,
        StreamId {
            guest: WEB,
            epoch,
            id,
        },
    )
}

pub fn transport(cluster: &mut Cluster, key: &StreamKey, to: BoardId) -> impl FnMut(&Body<'_>) {
    move |body| {
        let mut frame = [0; MAX_FRAME];
        let length = key.write(body, &mut frame);
        cluster
            .from_tool
            .push(tool_frame(to, BULK_PORT, &frame[..length]));
    }
}

/// Runs for a millisecond, and hands the stream's frames to `on_frame`.
pub fn exchange(cluster: &mut Cluster, key: &StreamKey, mut on_frame: impl FnMut(&Body<'_>)) {
    cluster.run_ms(1);
    while let Some(frame) = cluster.to_tool.pop_front() {
        for (_, bytes) in [PORT, BULK_PORT]
            .into_iter()
            .filter_map(|port| datagram::read(&frame, TOOL, port))
        {
            match key.read(bytes) {
                Some(body) => on_frame(&body),
                None => {
                    _ = cluster.tool.receive(
                        now_micros(),
                        bytes,
                        &mut sender(&mut cluster.from_tool),
                    )
                }
            }
        }
    }
}

/// Splits a save into the sections of its record. Returns `None` until it is complete.
fn sections(mut bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut sections = Vec::new();
    loop {
        let (kind, length) = peek_head(bytes)?;
        sections.push(bytes.split_off(..length)?.to_vec());
        if kind == Some(Kind::End) {
            return SaveSummary::from_bytes(bytes).map(|_| sections);
        }
    }
}

/// Saves the guest, and repeats the request all the while.
pub fn save(cluster: &mut Cluster) -> Vec<Vec<u8>> {
    let (epoch, id) = (
        cluster.state(0, |state| state.epoch(WEB)),
        MigrationId::of_file(1),
    );
    let (key, mut buffer, mut file) = (stream_key(epoch, id), [0; 64], Vec::new());
    let mut request = Writer::new(&mut buffer);
    ServiceMessage::Save {
        guest: WEB,
        epoch,
        id,
    }
    .put(&mut request)
    .unwrap();
    let mut receiver = Receiver::new(vec![Chunk::EMPTY; MAX_RING], now_micros());
    let saved = (0..TIMEOUT_MS).find_map(|_| {
        cluster.tool.send_service_message(
            OWNER,
            request.bytes(),
            &mut sender(&mut cluster.from_tool),
        );
        let mut sink = |chunk: &[u8]| {
            file.extend_from_slice(chunk);
            Ok::<_, Infallible>(())
        };
        exchange(cluster, &key, |body| {
            receiver.on_frame(now_micros(), body, &mut sink).unwrap()
        });
        assert!(!receiver.is_silent(now_micros(), MAX_SILENCE));
        let sections = sections(&file).inspect(|_| receiver.set_status(ReceiverStatus::Whole));
        receiver.poll(now_micros(), &mut transport(cluster, &key, OWNER));
        sections
    });
    saved.expect("the save completes")
}

/// Stops the guest and sends `sections` to another board. Returns that board's final status.
pub fn restore(cluster: &mut Cluster, sections: &[Vec<u8>]) -> ReceiverStatus {
    cluster.execute(Operation::Want {
        guest: WEB,
        wanted: Wanted::Stopped,
    });
    cluster.run_ms(200);
    let (class, id) = (
        cluster.state(0, |state| state.board(OTHER).unwrap().capacity.class),
        MigrationId::of_file(2),
    );
    cluster.execute(Operation::Restore {
        guest: WEB,
        id,
        class,
        to: Some(OTHER),
    });
    cluster.run_ms(100);
    let key = stream_key(Epoch(cluster.state(0, |state| state.epoch(WEB)).0 - 1), id);
    let mut stream = Sender::new(vec![Chunk::EMPTY; MAX_RING], now_micros());
    let (mut sections, mut unsent) = (sections.iter(), &[][..]);
    let status = (0..TIMEOUT_MS).find_map(|_| {
        if unsent.is_empty() {
            match sections.next() {
                Some(section) => unsent = section,
                None => stream.finish(),
            }
        }
        let Ok(_) = stream.poll(
            now_micros(),
            &mut unsent,
            &mut transport(cluster, &key, OTHER),
        );
        exchange(cluster, &key, |body| stream.on_frame(now_micros(), body));
        Some(stream.status()).filter(|status| *status != ReceiverStatus::Going)
    });
    status.expect("the restore ends")
}

#[test]
fn a_saved_guest_keeps_running_and_can_be_restored_on_another_board() {
    let mut cluster = Cluster::with_guest_on_first_board();
    let before = cluster.received.len() as u64;
    let file = save(&mut cluster);
    let after = cluster.received.len() as u64;
    cluster.let_guest_check_its_memory();
    cluster.assert_nothing_lost();
    assert_eq!(cluster.boards[0].logged("is saved to a file"), 1);

    assert_eq!(restore(&mut cluster, &file), ReceiverStatus::Whole);
    cluster.let_guest_check_its_memory();
    let resumed = cluster
        .received
        .iter()
        .find(|received| received.board == OTHER.at())
        .unwrap();
    assert!((before..=after).contains(&(resumed.number - 1)));
}

#[test]
fn a_damaged_file_is_refused_and_its_slot_is_freed() {
    let mut cluster = Cluster::with_guest_on_first_board();
    let mut file = save(&mut cluster);
    *file[2].last_mut().unwrap() ^= 1;
    assert_eq!(
        restore(&mut cluster, &file),
        ReceiverStatus::Refused(Refusal::Record)
    );
    cluster.run_until("the slot is free", |cluster| cluster.copies() == 0);
}

#[test]
fn protection_gives_way_to_a_save_and_returns() {
    let (mut cluster, _) = protected(Protection::Memory);
    save(&mut cluster);
    assert_eq!(ready_standby(&cluster, 0), None);
    cluster.run_until("it is protected again", |cluster| {
        ready_standby(cluster, 0).is_some()
    });
    cluster.assert_nothing_lost();
}
