//! An upper bound on the encoding of the cluster state, for checking at compile time that it fits a journal.
//!
//! `cluster-proto/tests/limits` compares it with guests and volumes that are as long as they can be.

use super::announcers::Announcement;
use super::events::Event;
use super::groups::Group;
use super::images::Image;
use super::options::GuestOptions;
use super::page::ITEM_HEAD;
use super::records::{Board, CompletedRequest, Volume};
use super::services::Service;
use super::timestamps::LogTimestamp;
use crate::limits::{
    ANSWERS, BOARDS, DISCARDED_VOLUMES, EVENTS, GROUPS, IMAGES, MAX_DEVICE_SPEC, MAX_LOG_COMMAND,
    SERVICES,
};

/// The items that a state has once.
const HEAD_BYTES: usize = 256;
/// A guest's extensions without its device spec.
const EXTENSION_BYTES: usize = 192;

/// Lengths and options can take more bytes in the encoding than in memory, but not an eighth of any record.
const fn item_bytes<T>() -> usize {
    ITEM_HEAD + size_of::<T>() + size_of::<T>() / 8
}

/// The most bytes that the pages of a state with so many guests and volumes can have.
#[must_use]
pub const fn max_encoded_bytes(guests: usize, volumes: usize) -> usize {
    let guest = 2 * ITEM_HEAD
        + MAX_LOG_COMMAND
        + MAX_DEVICE_SPEC
        + EXTENSION_BYTES
        + item_bytes::<GuestOptions>();
    HEAD_BYTES
        + guests * guest
        + volumes * item_bytes::<Volume>()
        + BOARDS * item_bytes::<Board>()
        + IMAGES * item_bytes::<Image>()
        + EVENTS * (item_bytes::<Event>() + item_bytes::<LogTimestamp>())
        + ANSWERS * item_bytes::<CompletedRequest>()
        + SERVICES * (item_bytes::<Service>() + item_bytes::<Announcement>())
        + GROUPS * item_bytes::<Group>()
        + DISCARDED_VOLUMES * item_bytes::<u64>()
}
