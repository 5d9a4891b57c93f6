//! Sections that migrations and checkpoints share. Each function writes one to `buffer` and returns its length.

use super::Migratable;
use crate::record::{self, Kind, NoRoom, Writer};

/// Writes the guest's configuration and hardware requirements.
pub fn header(
    slot: &impl Migratable,
    writer: &mut Writer,
    buffer: &mut [u8],
) -> Result<usize, NoRoom> {
    let header = slot.guest().header();
    writer.section(buffer, Kind::Header, 0, |to| header.to_record(to))
}

/// Writes the digests of the guest's boot images.
pub fn images(
    slot: &impl Migratable,
    writer: &mut Writer,
    buffer: &mut [u8],
) -> Result<usize, NoRoom> {
    writer.section(buffer, Kind::Images, 0, |to| {
        record::images::to_record(&slot.images(), to);
    })
}

/// Writes the guest's recent console output. The guest must be paused.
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
