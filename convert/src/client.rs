//! Reaches running boards of 0.3.0 and earlier, which drop every frame of today's protocol version.

use alloc::vec::Vec;

use cluster_proto::ids::{BoardId, Incarnation};
use cluster_proto::wire::auth::{Authenticator as _, ClusterKey, FrameKey};

/// The version in the frame header of all those releases.
const FRAME_VERSION: u8 = 5;
const KIND_HELLO: u8 = 1;
/// A `Hello` without a challenge or an answer.
const BODY: [u8; 16] = [0; 16];
/// Any tool's number and incarnation will do, since no session follows.
const TOOL: u8 = 128;
const INCARNATION: Incarnation = Incarnation(1);
/// The top bits say that the sender can encrypt. A board with `encrypt = true` ignores other tools.
const SEQUENCE: u64 = 3 << 60 | 1;

/// A frame that such a board answers with a challenge, whose header shows its version. It changes nothing there.
#[must_use]
pub fn greeting(key: &FrameKey, board: BoardId) -> Vec<u8> {
    let mut frame = [
        &b"He"[..],
        &[FRAME_VERSION, KIND_HELLO],
        &key.cluster.to_le_bytes(),
        &[TOOL, board.0],
        &(BODY.len() as u16).to_le_bytes(),
        &INCARNATION.0.to_le_bytes(),
        &SEQUENCE.to_le_bytes(),
        &BODY,
    ]
    .concat();
    let auth = ClusterKey::new(&key.key);
    frame.extend(auth.tag(&auth.life(TOOL, INCARNATION), &frame));
    frame
}
