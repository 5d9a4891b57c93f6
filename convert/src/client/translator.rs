//! Rewrites frames between today's client and boards of 0.3.0. Whatever an upgrade does not need is dropped.

use alloc::vec::Vec;

use cluster_proto::encryption::{Keyring, is_sealed};
use cluster_proto::limits::MAX_FRAME;
use cluster_proto::state::types::{Denied, Operation};
use cluster_proto::wire::auth::{Authenticator as _, ClusterKey, FrameKey};
use cluster_proto::wire::codec::{Reader, Wire, Writer, whole};
use cluster_proto::wire::frame::{self, MAX_BODY, Recipient, VERSION, View};
use cluster_proto::wire::message::{
    ECHO, KIND_HANDSHAKE, KIND_HELLO, KIND_SERVICE_MESSAGE, Request, Status, read_echoes,
};

use super::{FRAME_VERSION, Frame};
use crate::journal::frozen::frame::VERSION_9;
use crate::journal::frozen::state::operation::Operation as EarlierOperation;

/// These kinds have kept their numbers.
const KIND_ANSWER: u8 = 14;
const KIND_REQUEST: u8 = 15;
const KIND_PAGE: u8 = 16;
const KIND_PEERS: u8 = 17;
const EARLIER_KIND_HANDSHAKE: u8 = 22;

/// The first byte of a request of 0.3.0.
const ORDER: u8 = 0;
const SHOW_PEERS: u8 = 3;
const SHOW_FOR: u8 = 5;

/// The service messages whose numbers and fields have not changed: images (0 to 5, 74, 105 and 106), the running image
/// and the SD card (32 to 35), alerts (68 and 69), suspended guests (90 and 91), and the disk (80 and 81), whose report
/// only [`Disk`](super::Disk) can read.
const SERVICE_MESSAGES: [u8; 19] = [
    0, 1, 2, 3, 4, 5, 32, 33, 34, 35, 68, 69, 74, 80, 81, 90, 91, 105, 106,
];

/// The top bits of a sequence number say what its sender encrypts. 0.3.0 counted from 1 there, since 0 stood for the
/// releases before encryption.
const SUPPORT_STEP: u64 = 1 << 60;

/// An answer's bytes before the reason for a refusal: the request's ID, and the tag of `Outcome::Refused`.
const REFUSAL_BYTES: usize = 17;
/// The refusal of an order that a silent board might not know.
const OLD_RELEASE: [u8; 2] = [1, 16];

/// Sits between a client and its encryption.
#[derive(Clone, Copy)]
pub struct Translator(FrameKey);

impl Translator {
    /// A translator for the cluster with this key.
    #[must_use]
    pub fn new(key: FrameKey) -> Self {
        Self(key)
    }

    /// Returns what to send in place of one of the client's frames. One that is already translated stays as it is, so
    /// this can be called both before and after encryption.
    ///
    /// A frame that was encrypted without being translated is dropped. The client repeats it, as after any loss.
    #[must_use]
    pub fn outgoing(&self, frame: &[u8]) -> Option<Vec<u8>> {
        if frame.get(frame::MAGIC.len()) == Some(&FRAME_VERSION) {
            return Some(frame.into());
        }
        let view = frame::view(frame, self.0.cluster).ok()?;
        let buffer = &mut [0; MAX_BODY];
        let (kind, body) = match view.kind {
            KIND_HELLO => (KIND_HELLO, view.body),
            KIND_HANDSHAKE => (EARLIER_KIND_HANDSHAKE, view.body),
            KIND_REQUEST => (KIND_REQUEST, request(view.body, buffer)?),
            KIND_SERVICE_MESSAGE => (KIND_SERVICE_MESSAGE, service_message(view.body)?),
            _ => return None,
        };
        let sequence = view.sequence.checked_add(SUPPORT_STEP)?;
        Some(rewritten(&view, kind, sequence, body)?.encode(FRAME_VERSION, &self.0))
    }

    /// Returns a board's datagram as a frame of today's version, in the clear. `keyring` is the client's.
    #[must_use]
    pub fn incoming(&self, keyring: &Keyring, datagram: &[u8]) -> Option<Vec<u8>> {
        let opened = &mut [0; MAX_FRAME];
        let frame = match is_sealed(datagram) {
            true => keyring.open_frame(datagram, opened)?,
            false => datagram,
        };
        let view = frame::view_of_version(FRAME_VERSION, frame, self.0.cluster).ok()?;
        // The result gets a valid tag, so a forgery has to be caught here.
        let auth = ClusterKey::new(&self.0.key);
        let sender_key = auth.life(view.sender.number(), view.incarnation);
        if !auth.check(&sender_key, view.covered, view.tag) {
            return None;
        }
        let (kind, body) = match view.kind {
            KIND_HELLO | KIND_PAGE => (view.kind, view.body.into()),
            EARLIER_KIND_HANDSHAKE => (KIND_HANDSHAKE, view.body.into()),
            KIND_ANSWER => (KIND_ANSWER, answer(view.body)),
            KIND_PEERS => (KIND_PEERS, peers(view.body)?.into()),
            KIND_SERVICE_MESSAGE => (KIND_SERVICE_MESSAGE, service_message(view.body)?.into()),
            _ => return None,
        };
        let sequence = view.sequence.checked_sub(SUPPORT_STEP);
        let sequence = sequence.unwrap_or(view.sequence);
        Some(rewritten(&view, kind, sequence, &body)?.encode(VERSION, &self.0))
    }
}

fn rewritten<'a>(view: &View<'_>, kind: u8, sequence: u64, body: &'a [u8]) -> Option<Frame<'a>> {
    let Recipient::One(recipient) = view.recipient else {
        return None;
    };
    Some(Frame {
        kind,
        sender: view.sender.number(),
        recipient: recipient.number(),
        incarnation: view.incarnation,
        sequence,
        body,
    })
}

fn service_message(body: &[u8]) -> Option<&[u8]> {
    SERVICE_MESSAGES.contains(body.first()?).then_some(body)
}

fn request<'a>(body: &[u8], buffer: &'a mut [u8]) -> Option<&'a [u8]> {
    let mut to = Writer::new(buffer);
    let written = match whole(body).ok()? {
        Request::ShowPeers {} => SHOW_PEERS.put(&mut to),
        Request::Show { from } => to.put(&[SHOW_FOR, VERSION_9]).and(from.put(&mut to)),
        Request::Order { id, operation } => {
            let operation = earlier_operation(&operation)?;
            (ORDER.put(&mut to).and(id.put(&mut to))).and(operation.put(&mut to))
        }
        Request::Reform { .. } | Request::EndGrace { .. } => return None,
    };
    written.ok()?;
    let used = to.used();
    Some(&buffer[..used])
}

fn earlier_operation(operation: &Operation) -> Option<EarlierOperation> {
    match *operation {
        Operation::ShutDownCluster {
            force_after_s,
            wake_after_s,
        } => Some(EarlierOperation::ShutDownCluster {
            force_after_s,
            wake_after_s,
        }),
        Operation::CancelClusterShutdown {} => Some(EarlierOperation::CancelClusterShutdown {}),
        _ => None,
    }
}

fn answer(body: &[u8]) -> Vec<u8> {
    let mut body = Vec::from(body);
    if body.get(REFUSAL_BYTES - 1..) == Some(&OLD_RELEASE) {
        body[REFUSAL_BYTES] = Denied::Unaccounted as u8;
    }
    body
}

/// Returns a board's status and echoes, unless it is older than 0.3.0. Its notes are left out, since some have changed.
fn peers(body: &[u8]) -> Option<&[u8]> {
    let report = body.strip_prefix(&[VERSION_9])?;
    let mut from = Reader::new(report);
    Status::get(&mut from).ok()?;
    let status_bytes = report.len() - from.left();
    report.get(..status_bytes + ECHO * read_echoes(from.rest()).count())
}
