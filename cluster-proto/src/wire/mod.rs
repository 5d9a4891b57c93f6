//! The wire format, in three layers: authenticated frames ([`frame`], [`auth`]), values in a fixed encoding
//! ([`codec`]), and typed messages ([`message`], [`note`]).
//!
//! The first two layers lie below the [cluster state](crate::state), which encodes itself with them. The messages lie
//! above it, since they carry its commands.

pub mod auth;
pub mod codec;
pub mod frame;
pub mod message;
pub mod note;
pub(crate) mod replay;
