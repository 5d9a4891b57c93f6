//! Reads a small image from a board, with the requests that boards use among themselves.

use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::fetch::{Fetch, State, Store};
use cluster_proto::state::types::{Digest, Image};

use crate::{Client, ClusterView, Code, Result};

/// The largest image that is read into memory. Firmware and seeds are smaller.
const MAX_BYTES: u64 = 16 << 20;
/// How often each board is tried. A download gives up sooner than a busy board may need.
const ATTEMPTS: usize = 3;

struct Buffer(Vec<u8>);

impl Store for Buffer {
    fn write(&mut self, _: &Digest, from: u32, bytes: &[u8]) {
        self.0[from as usize..][..bytes.len()].copy_from_slice(bytes);
    }

    fn read(&self, _: &Digest, from: u32, to: &mut [u8]) -> bool {
        to.copy_from_slice(&self.0[from as usize..][..to.len()]);
        true
    }
}

/// The bytes of an image, checked against its digest. Fails with [`Code::NotFound`] if no answering board holds it.
pub fn download(client: &mut Client, view: &ClusterView, digest: &Digest) -> Result<Vec<u8>> {
    let mut code = Code::NotFound;
    if let Some(image) = view
        .state
        .images
        .iter()
        .find(|it| it.digest == *digest && (1..=MAX_BYTES).contains(&it.size))
    {
        let boards = Vec::from_iter(
            image
                .holders()
                .iter()
                .filter(|it| view.report(*it).is_some()),
        );
        for board in boards.repeat(ATTEMPTS) {
            code = Code::Unreachable;
            if let Some(bytes) = from_board(client, board, image)? {
                return Ok(bytes);
            }
        }
    }
    Err(code.error("no board supplies a guest's firmware or cloud-init seed: see `hearth status`, and try again"))
}

fn from_board(client: &mut Client, board: BoardId, image: &Image) -> Result<Option<Vec<u8>>> {
    let mut fetch = Fetch::new(image.digest, image.size as u32, client.now());
    let (mut buffer, meter) = (
        Buffer(vec![0; image.size as usize]),
        client.meter("reading an image from a board"),
    );
    while !fetch.is_stuck(client.now()) {
        if client.is_cancelled() {
            return Err(Code::Cancelled.error("cancelled while reading an image from a board"));
        }
        if let Some(request) = fetch.ask(client.now()) {
            client.send(board, &request)?;
            meter.show_part(fetch.received().into(), image.size);
        }
        if let Some((_, message)) = client.receive(Duration::from_micros(
            fetch.deadline().since(client.now()).0,
        ))? && let Ok(ServiceMessage::Piece {
            digest,
            number,
            bytes,
        }) = ServiceMessage::get(&message)
            && digest == image.digest
        {
            match fetch.take(number, bytes, client.now(), &mut buffer) {
                State::Going => {}
                State::Whole => return Ok(Some(buffer.0)),
                State::Wrong => break,
            }
        }
    }
    Ok(None)
}
