//! Reaches running boards of 0.3.0, which drop every frame of today's protocol version.
//!
//! Their sessions, encryption and streams are today's, so today's client does the work. Only what differs is here:
//!
//! - [`Translator`] rewrites the frames that an upgrade needs.
//! - [`StateReader`] turns their pages into today's cluster state.
//! - [`Disk`] is what they report about their disks.
//! - [`greeting`] makes a board of any earlier release show its version.

mod disk;
mod translator;

use alloc::vec::Vec;

use cluster_proto::ids::{BoardId, Incarnation};
use cluster_proto::wire::auth::{Authenticator as _, ClusterKey, FrameKey};
use cluster_proto::wire::message::KIND_HELLO;

pub use crate::journal::pages::StateReader;
pub use disk::{Disk, DiskFormat, Obstacle};
pub use translator::Translator;

/// The version in the frame header of all earlier releases.
const FRAME_VERSION: u8 = 5;

/// A frame without its version and its tag.
struct Frame<'a> {
    kind: u8,
    sender: u8,
    recipient: u8,
    incarnation: Incarnation,
    sequence: u64,
    body: &'a [u8],
}

impl Frame<'_> {
    /// Adds the header and the tag, which are the same in every `version`.
    fn encode(&self, version: u8, key: &FrameKey) -> Vec<u8> {
        let mut frame = [
            &b"He"[..],
            &[version, self.kind],
            &key.cluster.to_le_bytes(),
            &[self.sender, self.recipient],
            // A body is shorter than a frame.
            &(self.body.len() as u16).to_le_bytes(),
            &self.incarnation.0.to_le_bytes(),
            &self.sequence.to_le_bytes(),
            self.body,
        ]
        .concat();
        let auth = ClusterKey::new(&key.key);
        frame.extend(auth.tag(&auth.life(self.sender, self.incarnation), &frame));
        frame
    }
}

/// A frame that such a board answers with a challenge, whose header shows its version. It changes nothing there.
#[must_use]
pub fn greeting(key: &FrameKey, board: BoardId) -> Vec<u8> {
    let hello = Frame {
        kind: KIND_HELLO,
        // Any tool's number and incarnation will do, since no session follows.
        sender: 128,
        incarnation: Incarnation(1),
        recipient: board.0,
        // The top bits say that the sender can encrypt. A board with `encrypt = true` ignores other tools.
        sequence: 3 << 60 | 1,
        // There is neither a challenge nor an answer.
        body: &[0; 16],
    };
    hello.encode(FRAME_VERSION, key)
}
