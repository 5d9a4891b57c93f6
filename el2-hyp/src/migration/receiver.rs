//! Restores a record into a newly created guest.
//!
//! Pages and disk blocks are written as they arrive. The state of the vCPUs and devices is collected, and returned only
//! when the record is complete and matches the guest.

use core::fmt;

use super::{Migratable, clean_page};
use crate::arch::{maintenance, timer};
use crate::guest::Guest;
use crate::guest::record::Mismatch;
use crate::record::changes::Change;
use crate::record::content::put_and_publish_pages;
use crate::record::intake::{Error, Event, GuestState, RecordReader, Taken};
use crate::record::units::{Content, Units};
use crate::record::{Malformed, header};

/// Why a record cannot be restored.
pub enum ReceiveError {
    /// This board's hardware cannot run the guest.
    Host(header::Incompatible),
    /// The record is malformed.
    Record(Error),
    /// A page or a disk block is malformed or out of range.
    Content(Malformed),
    /// The record describes other vCPUs or devices than the guest has.
    Other(Mismatch),
    /// The guest was booted from other images.
    Images,
    /// The bytes do not end at a section boundary, or follow the end of the record.
    Cut,
    /// The board cannot track all of its connections.
    Connections,
    /// This board's image of its firmware fails its checksum.
    Firmware,
}

impl fmt::Display for ReceiveError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host(why) => write!(f, "{why}"),
            Self::Record(why) => write!(f, "{why}"),
            Self::Content(why) => write!(f, "{why}"),
            Self::Other(Mismatch::Machine) => f.write_str("it is another machine"),
            Self::Other(Mismatch::Slot(slot)) => {
                write!(f, "the device in its slot {slot} is another")
            }
            Self::Images => f.write_str("it was started from other images"),
            Self::Firmware => f.write_str("this board's image of its firmware is damaged"),
            Self::Cut => f.write_str("a section was cut"),
            Self::Connections => f.write_str("this board's table of connections is full"),
        }
    }
}

/// The receiving end of one record.
pub struct Receiver {
    /// `None` after [`finish`](Self::finish).
    intake: Option<RecordReader>,
    /// The physical count at which the reading of the guest's clock arrived. The guest's clock continues from then.
    time_received_at: u64,
}

impl Receiver {
    /// Prepares to receive. `like` is any guest of this board, and supplies the virtual timer's interrupt number.
    pub fn new(like: &Guest) -> Self {
        Self {
            intake: Some(RecordReader::new(like.mapped_interrupt())),
            time_received_at: 0,
        }
    }

    /// Applies the next section, which must be all of `bytes`. Returns whether it was the record's last, or `None` if
    /// the section is not complete yet.
    ///
    /// # Errors
    /// If the record cannot be restored. The receiver must not be used again.
    pub fn take_if_complete(
        &mut self,
        guest_slot: &impl Migratable,
        bytes: &[u8],
    ) -> Result<Option<bool>, ReceiveError> {
        let intake = self.intake.as_mut().ok_or(ReceiveError::Cut)?;
        let event = match intake.take(bytes).map_err(ReceiveError::Record)? {
            Taken::Section(length, event) if length == bytes.len() => event,
            Taken::Section(..) => return Err(ReceiveError::Cut),
            Taken::More => return Ok(None),
        };
        let is_last = matches!(event, Event::End);
        let guest = guest_slot.guest();
        let taken = match event {
            Event::Header => match intake.header() {
                Some(header) if header.profile != guest.profile() => {
                    Err(ReceiveError::Other(Mismatch::Machine))
                }
                Some(header) => guest.can_host(header).map_err(ReceiveError::Host),
                None => Ok(()),
            },
            Event::Images(of) if *of.digests() == guest_slot.images()[..] => Ok(()),
            Event::Images(_) => Err(ReceiveError::Images),
            Event::Pages(units) => {
                // The guest's caches may be off.
                put_and_publish_pages(
                    units.clone(),
                    &guest.memory,
                    maintenance::clean_to_coherency,
                )
                .map_err(ReceiveError::Content)?;
                clean_zeros(guest, units);
                Ok(())
            }
            Event::Changes(mut changes) => changes.try_for_each(|it| put_change(guest, it)),
            Event::Blocks(disk, units) => guest
                .put_blocks(disk.into(), units)
                .map_err(ReceiveError::Content),
            Event::Flash(units) => match guest.flash() {
                Some(mut flash) => flash.put_pages(units).map_err(ReceiveError::Content),
                None => Err(ReceiveError::Other(Mismatch::Machine)),
            },
            Event::Connections(slot, connections) => {
                match guest_slot.balancer().zip(guest.nic_port(slot)) {
                    Some((balancer, port)) => balancer
                        .import(port, &connections)
                        .map_err(|_| ReceiveError::Connections),
                    None => Ok(()),
                }
            }
            Event::Backlog(from, output) => {
                guest_slot.has_said(from, output);
                Ok(())
            }
            Event::Time => {
                self.time_received_at = timer::now();
                Ok(())
            }
            Event::Part | Event::End => Ok(()),
        };
        taken.map(|()| Some(is_last))
    }

    /// Returns the state to resume the guest with.
    ///
    /// # Errors
    /// If the record is incomplete or does not match the guest.
    pub fn finish(&mut self, guest_slot: &impl Migratable) -> Result<GuestState, ReceiveError> {
        let intake = self.intake.take().ok_or(ReceiveError::Cut)?;
        let parts = intake
            .finish(self.time_received_at)
            .map_err(ReceiveError::Record)?;
        guest_slot
            .guest()
            .can_adopt(&parts)
            .map_err(ReceiveError::Other)?;
        Ok(parts)
    }
}

/// Writes the changed words of a page, and cleans them to the point of coherency.
fn put_change(guest: &Guest, change: Change<'_>) -> Result<(), ReceiveError> {
    let beyond = |_| ReceiveError::Content(Malformed::Value("the number of a page"));
    let page = guest.memory.write_words(change.page, &change.words);
    let (page, span) = (page.map_err(beyond)?.0 as usize, change.words.span());
    maintenance::clean_to_coherency((page + span.start) as *const u8, span.len());
    Ok(())
}

/// Cleans the pages of zeros among `units` to the point of coherency.
fn clean_zeros(guest: &Guest, units: Units<'_>) {
    for (first, content) in units {
        if let Content::Zeros(count) = content {
            (first..first + u32::from(count)).for_each(|page| clean_page(&guest.memory, page));
        }
    }
}
