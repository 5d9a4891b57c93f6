//! Encrypts the protocol's frames and those of streams (`docs/internals/encryption.md`).
//!
//! This layer adds secrecy only. The node and the client authenticate frames and reject replays as they do without it.
//!
//! In reading order:
//! - `peer`: what a party supports, and how its frames say so.
//! - `keyring`: the session keys, and the decision what may leave in the clear.
//! - `frames` and `streams`: the two sealed formats.
//! - `handshakes`: when sessions are made and replaced. `noise` computes their messages.
//! - `channel`: all of this around a tool's client. The [agent](crate::agent) does the same around a node.

mod channel;
mod frames;
mod handshakes;
mod keyring;
mod noise;
mod peer;
mod streams;
#[cfg(test)]
mod tests;

pub use channel::{Channel, SendToBoard};
pub use frames::is_sealed;
pub(crate) use frames::sender_of;
pub(crate) use handshakes::Handshakes;
pub use handshakes::REKEY_INTERVAL;
pub use keyring::Keyring;
pub(crate) use peer::Peer;
pub use peer::{Seed, Support};
pub use streams::{Plaintext, StreamFrame};
