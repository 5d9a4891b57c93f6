//! Images over bulk streams, and the fall back to pieces. An agent without streams stands in for an earlier release.

use cluster_proto::ids::{BoardId, Span};
use cluster_proto::node::FrameKey;
use cluster_proto::state::types::{Digest, Image};
use sha2::{Digest as _, Sha256};
use test_kit::{BoardSpec, Cluster, KEY, NAME};

use super::{WEB, upload};

const LENGTH: usize = 2 << 20;
const TIMEOUT: Span = Span::millis(60_000);
const ALL: &[usize] = &[0, 1, 2];

/// A gigabit network on which board 0 has to download its guest's kernel, which the other two have.
struct Download {
    cluster: Cluster,
    digest: Digest,
    image: Vec<u8>,
}

impl Download {
    fn new(with_streams: &[usize]) -> Self {
        let image: Vec<u8> = (0..LENGTH).map(|at| (at % 251 + 1) as u8).collect();
        let digest = Sha256::digest(&image).into();
        let mut specs = BoardSpec::example(&[1, 2]);
        for spec in &mut specs {
            let state = &mut spec.initial_state;
            let held = [BoardId(1), BoardId(2)].into_iter().collect();
            state
                .images
                .push(Image {
                    digest,
                    size: LENGTH as u64,
                    held,
                })
                .unwrap();
            state.definition_mut(WEB).unwrap().kernel = digest;
            if !spec.images.is_empty() {
                spec.images = [(digest, image.clone())].into();
            }
        }
        let mut cluster = Cluster::new(specs);
        cluster.network.megabits = Some(1_000);
        for &board in with_streams {
            cluster.enable_image_streams(board);
        }
        Self {
            cluster,
            digest,
            image,
        }
    }

    /// Runs until the byte at `offset` has arrived.
    fn run_to(&mut self, offset: usize) {
        self.cluster.run_until("part of the image", TIMEOUT, |it| {
            it.boards[0]
                .images
                .get(&self.digest)
                .is_some_and(|image| image.bytes[offset] != 0)
        });
    }

    /// Runs until the image is complete, and returns how long that took.
    fn finish(&mut self) -> Span {
        let started = self.cluster.now;
        self.cluster.run_until("the image", TIMEOUT, |it| {
            it.boards[0]
                .images
                .get(&self.digest)
                .is_some_and(|image| image.is_complete)
        });
        assert!(self.cluster.boards[0].images[&self.digest].bytes == self.image);
        self.cluster.now.since(started)
    }

    fn streamed_by(&self, board: usize) -> usize {
        self.cluster.boards[board].streamed_bytes
    }
}

#[test]
fn a_stream_is_faster_than_pieces() {
    for (latency, loss_per_mille) in [(250, 0), (5_000, 0), (250, 10), (250, 50)] {
        let [pieces, stream] = [&[], ALL].map(|with_streams| {
            let mut download = Download::new(with_streams);
            download.cluster.network.latency = Span(latency);
            download.run_to(0);
            download.cluster.network.loss_per_mille = loss_per_mille;
            download.finish().0 / 1_000
        });
        println!(
            "{latency} us each way, {loss_per_mille} of 1,000 lost: pieces {pieces} ms, stream {stream} ms"
        );
        assert!(2 * stream < pieces);
    }
}

#[test]
fn an_image_is_sent_once_and_the_stream_then_ends() {
    let mut download = Download::new(ALL);
    download.finish();
    let sent = download.streamed_by(1);
    assert!((LENGTH..LENGTH * 105 / 100).contains(&sent), "{sent}");
    download.cluster.run(Span::millis(3_000));
    assert_eq!(download.streamed_by(1), sent);
    assert_eq!(download.cluster.owner(WEB), Some(0));
}

#[test]
fn a_stream_passes_a_path_that_is_too_narrow_for_pieces() {
    let mut download = Download::new(ALL);
    download.cluster.network.mtu = 1_280;
    download.finish();
}

#[test]
fn pieces_are_as_fast_as_before_if_either_end_has_no_streams() {
    let before = Download::new(&[]).finish();
    for with_streams in [&[0][..], &[1, 2]] {
        let mut download = Download::new(with_streams);
        assert!(download.finish().0 <= before.0 + 1_000);
        assert_eq!(download.streamed_by(0) + download.streamed_by(1), 0);
    }
}

#[test]
fn a_tool_without_streams_uploads_by_pieces() {
    let mut download = Download::new(ALL);
    let (digest, image) = test_kit::image_of(11, 100_000);
    assert_eq!(upload(&mut download.cluster, 2, digest, &image), Ok(()));
    assert_eq!(download.streamed_by(2), 0);
}

#[test]
fn a_download_continues_at_its_offset_after_the_source_restarts() {
    let mut download = Download::new(ALL);
    download.run_to(LENGTH / 2);
    download.cluster.boot(1);
    download.finish();
    assert!(
        (LENGTH / 4..LENGTH * 6 / 10)
            .contains(&(download.streamed_by(1) + download.streamed_by(2)))
    );
}

#[test]
fn a_download_continues_from_another_board_with_or_without_streams() {
    for with_streams in [ALL, &[0, 1], &[0, 2]] {
        let mut download = Download::new(with_streams);
        download.run_to(LENGTH / 2);
        download.cluster.turn_off(1);
        assert!(download.finish() < Span::millis(2_000));
        assert!(download.streamed_by(2) < LENGTH * 6 / 10);
    }
}

#[test]
fn a_receiver_that_restarts_again_and_again_uses_up_no_streams() {
    let mut download = Download::new(ALL);
    for _ in 0..5 {
        download.run_to(LENGTH / 8);
        download.cluster.boot(0);
    }
    download.run_to(0);
    let before = download.streamed_by(1) + download.streamed_by(2);
    download.finish();
    assert!(download.streamed_by(1) + download.streamed_by(2) - before > LENGTH * 9 / 10);
}

#[test]
fn a_stream_flows_while_the_cluster_key_is_being_changed() {
    for board in [0, 1] {
        let mut download = Download::new(ALL);
        let setup = &mut download.cluster.specs[board].setup;
        (setup.key, setup.former_key) =
            (FrameKey::new([8; 32], NAME), Some(FrameKey::new(KEY, NAME)));
        download.cluster.boot(board);
        download.finish();
        assert!(download.streamed_by(1) > LENGTH * 9 / 10);
    }
}

#[test]
fn a_damaged_image_is_never_accepted() {
    let mut download = Download::new(ALL);
    download.cluster.boards[1]
        .images
        .get_mut(&download.digest)
        .unwrap()
        .bytes[LENGTH / 2] ^= 1;
    download
        .cluster
        .run_until("a second attempt", TIMEOUT, |it| {
            it.boards[1].streamed_bytes > LENGTH * 3 / 2
        });
    assert!(
        download.cluster.boards[0]
            .images
            .values()
            .all(|it| !it.is_complete)
    );
}
