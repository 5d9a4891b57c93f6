//! Reads an image from a board, with the requests that boards use among themselves.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::manifest;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::fetch::{Fetch, State, Store};
use cluster_proto::state::types::{Digest, Image};
use hearth_common::private::PartialFile;
use hearth_pack::FirmwareStore;

use crate::{Client, ClusterView, Code, Error, Result};

/// The largest image that is read into memory. Firmware and seeds are smaller.
const MAX_BYTES: u64 = 16 << 20;
/// How often each board may fail to bring a download any further.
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

/// A file, and the first error in writing it.
struct FileStore<'a>(&'a File, io::Result<()>);

impl Store for FileStore<'_> {
    fn write(&mut self, _: &Digest, from: u32, bytes: &[u8]) {
        if self.1.is_ok() {
            self.1 = self.0.write_all_at(bytes, from.into());
        }
    }

    fn read(&self, _: &Digest, from: u32, to: &mut [u8]) -> bool {
        self.0.read_exact_at(to, from.into()).is_ok()
    }
}

/// The bytes of an image, checked against its digest. Fails with [`Code::NotFound`] if no answering board holds it.
pub fn download(client: &mut Client, view: &ClusterView, digest: &Digest) -> Result<Vec<u8>> {
    let image = find(view, digest, MAX_BYTES).ok_or_else(|| unavailable(Code::NotFound))?;
    let mut buffer = Buffer(vec![0; image.size as usize]);
    from_any_board(client, view, image, &mut buffer).map(|()| buffer.0)
}

/// The same for an image of any size, which is written to an empty file. It must be open for reading too.
pub fn download_to(
    client: &mut Client,
    view: &ClusterView,
    digest: &Digest,
    (file, path): (&File, &Path),
) -> Result<()> {
    let image = find(view, digest, u32::MAX.into()).ok_or_else(|| unavailable(Code::NotFound))?;
    let mut store = FileStore(file, Ok(()));
    let fetched = from_any_board(client, view, image, &mut store);
    store.1.map_err(|error| Error::file("write", path, error))?;
    fetched
}

/// Copies an image to `cluster.firmware`, unless it is there and intact.
pub fn fetch(client: &mut Client, view: &ClusterView, digest: &Digest) -> Result<()> {
    let store = FirmwareStore::beside(&client.config().path);
    let sha256 = manifest::Digest(*digest).to_string();
    let path = store.path(&sha256);
    if client.images.is_intact(&path, || store.has(&sha256)) {
        return Ok(());
    }
    store
        .create()
        .map_err(|error| Error::file("create", &path, error))?;
    let mut file = PartialFile::create(&path)?;
    download_to(client, view, digest, file.file()?)?;
    Ok(file.finish()?)
}

/// Like [`fetch`], for those of the images that the boards still have.
pub fn fetch_available(
    client: &mut Client,
    view: &ClusterView,
    digests: impl IntoIterator<Item = Digest>,
) -> Result<()> {
    digests
        .into_iter()
        .try_for_each(|it| unless_lost(fetch(client, view, &it)).map(drop))
}

/// `apply` has to be able to give a guest other images than those that the boards have lost.
pub fn unless_lost<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.code == Code::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn find<'a>(view: &'a ClusterView, digest: &Digest, max_bytes: u64) -> Option<&'a Image> {
    let mut images = view.state.images.iter();
    images.find(|it| it.digest == *digest && (1..=max_bytes).contains(&it.size))
}

fn unavailable(code: Code) -> Error {
    code.error(text!(
        "no board supplies an image that a guest starts from: see `hearth status`, and try again"
    ))
}

fn from_any_board(
    client: &mut Client,
    view: &ClusterView,
    image: &Image,
    store: &mut impl Store,
) -> Result<()> {
    let answers = |board: &BoardId| view.report(*board).is_some();
    let boards = Vec::from_iter(image.holders().iter().filter(answers));
    let empty = Fetch::new(image.digest, image.size as u32, client.now());
    let mut fetch = empty.clone();
    for board in boards.repeat(ATTEMPTS) {
        match from_board(client, board, image, &mut fetch, store)? {
            State::Whole => return Ok(()),
            State::Wrong => fetch = empty.clone(),
            State::Going => {}
        }
    }
    Err(unavailable(match boards.is_empty() {
        true => Code::NotFound,
        false => Code::Unreachable,
    }))
}

/// Continues a download until it has ended, or the board brings it no further.
fn from_board(
    client: &mut Client,
    board: BoardId,
    image: &Image,
    fetch: &mut Fetch,
    store: &mut impl Store,
) -> Result<State> {
    fetch.switch_source(client.now());
    let mut resumed_at = fetch.received();
    let meter = client.meter("reading an image from a board");
    loop {
        if fetch.is_stuck(client.now()) {
            if fetch.received() == resumed_at {
                return Ok(State::Going);
            }
            // An SD card under the server guest, or a laptop's Wi-Fi, can stall many times during one download.
            resumed_at = fetch.received();
            fetch.switch_source(client.now());
        }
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
            match fetch.take(number, bytes, client.now(), store) {
                State::Going => {}
                ended => return Ok(ended),
            }
        }
    }
}
