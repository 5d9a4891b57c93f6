//! Three agents on the test kit's fake boards, in virtual time.

mod balancing;
mod clock;
mod encryption;
mod failures;
mod image_streams;
mod images;
mod load;
mod migration;
mod power;
mod readiness;
mod repairs;
mod restore;
mod services;
mod starts;

use cluster_proto::ids::{BoardSet, GuestId, Span};
use cluster_proto::node::Path;
use cluster_proto::service::{ImageRefusal, ServiceMessage, piece_range};
use cluster_proto::state::types::Digest;
use test_kit::{BoardSpec, Cluster, Migrations, Resync};

/// The example cluster's guest.
const WEB: GuestId = GuestId(0);

/// The example cluster, just booted, with the guest's kernel on `holders`. Migrations, resyncs and health checks end
/// only when the test says so.
fn new_cluster(holders: &[usize]) -> Cluster {
    let mut cluster = Cluster::new(BoardSpec::example(holders));
    cluster.script.migrations = Migrations::Endless;
    cluster.script.resync = Resync::Manual;
    cluster.script.switches.undecided = true;
    cluster.script.image_capacity = Some(200_000);
    cluster
}

/// The same with a second network between the boards.
fn linked() -> Cluster {
    let mut cluster = new_cluster(&[0, 1, 2]);
    cluster.network.paths = vec![Path::Link, Path::Network];
    for agent in &mut cluster.agents {
        agent.expect_links(BoardSet(0b111));
    }
    cluster
}

/// Offers an image to a board and sends the pieces that it asks for, until it has all or refuses.
fn upload(
    cluster: &mut Cluster,
    board: usize,
    digest: Digest,
    image: &[u8],
) -> Result<(), ImageRefusal> {
    let length = image.len() as u32;
    for round in 0..4_000 {
        cluster.run(Span::millis(2));
        for (_, message) in std::mem::take(&mut cluster.messages) {
            match ServiceMessage::get(&message).expect("a service message") {
                ServiceMessage::Ask {
                    digest: asked,
                    first,
                    wanted,
                } => {
                    assert_eq!(asked, digest);
                    for number in (0..16)
                        .filter(|bit| wanted >> bit & 1 != 0)
                        .map(|bit| first + bit)
                    {
                        let (from, size) =
                            piece_range(number, length).expect("a piece of the image");
                        let bytes = &image[from as usize..][..size];
                        assert!(cluster.send_message(
                            board,
                            &ServiceMessage::Piece {
                                digest,
                                number,
                                bytes
                            }
                        ));
                    }
                }
                ServiceMessage::Have { bytes, .. } if bytes == length => return Ok(()),
                ServiceMessage::Have { .. } | ServiceMessage::AskStream { .. } => {}
                ServiceMessage::Refuse { why, .. } => return Err(why),
                other => panic!("unexpected: {other:?}"),
            }
        }
        if round % 50 == 0 {
            cluster.send_message(board, &ServiceMessage::Offer { digest, length });
        }
    }
    panic!("the upload does not end");
}
