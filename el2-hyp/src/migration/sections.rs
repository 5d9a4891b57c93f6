//! The sections of a record that tell of a guest's place. Each function writes one to `buffer`, and gives its length.

use super::Migratable;
use crate::record::{self, Kind, NoRoom, Writer};

/// What guest it is.
pub fn header(
    slot: &impl Migratable,
    writer: &mut Writer,
    buffer: &mut [u8],
) -> Result<usize, NoRoom> {
    let header = slot.guest().header();
    writer.section(buffer, Kind::Header, 0, |to| header.to_record(to))
}

/// What it was started from.
pub fn images(
    slot: &impl Migratable,
    writer: &mut Writer,
    buffer: &mut [u8],
) -> Result<usize, NoRoom> {
    writer.section(buffer, Kind::Images, 0, |to| {
        record::images::to_record(&slot.images(), to);
    })
}

/// What it has said on its console. It is at rest.
pub fn backlog(
    slot: &impl Migratable,
    writer: &mut Writer,
    buffer: &mut [u8],
) -> Result<usize, NoRoom> {
    writer.section(buffer, Kind::Backlog, 0, |to| {
        let (from, _) = slot.said(0, &mut []).unwrap_or_default();
        to.u64(from);
        let (_, length) = slot.said(from, to.tail()).unwrap_or_default();
        to.advance(length);
    })
}
