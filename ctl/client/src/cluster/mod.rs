//! Talks to the boards: requests and their answers, the cluster's log, bulk streams, and waiting for an effect.

pub(crate) mod bulk;
pub mod connection;
pub(crate) mod images;
pub mod key_guard;
pub(crate) mod paths;
pub(crate) mod pools;
pub(crate) mod standalone;
pub mod submit;
pub(crate) mod upload;
pub mod wait;
pub mod words;
