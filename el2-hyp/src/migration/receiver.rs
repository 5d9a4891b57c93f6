//! A record becomes a guest in a place that was made for it.

use core::fmt;

use super::{Migratable, clean_page};
use crate::arch::{maintenance, timer};
use crate::guest::Guest;
use crate::guest::record::Mismatch;
use crate::record::changes::Change;
use crate::record::content::put_pages;
use crate::record::intake::{Error, Event, GuestState, RecordReader, Taken};
use crate::record::units::{Content, Units};
use crate::record::{Malformed, header};

/// Why a record is not taken.
pub enum ReceiveError {
    /// The board is no host for the guest.
    Host(header::Incompatible),
    /// It is no record.
    Record(Error),
    /// A page or a block is none.
    Content(Malformed),
    /// It is another guest's.
    Other(Mismatch),
    /// It was started from other images.
    Images,
    /// A section was cut.
    Cut,
    /// The board cannot track all of its connections.
    Connections,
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
            Self::Cut => f.write_str("a section was cut"),
            Self::Connections => f.write_str("this board's table of connections is full"),
        }
    }
}

/// A guest that comes.
pub struct Receiver {
    /// None once its parts were given out.
    intake: Option<RecordReader>,
    /// When its time came, by the counter.
    time_received_at: u64,
}

impl Receiver {
    /// Nothing has come. `like` is a guest of this board.
    pub fn new(like: &Guest) -> Self {
        Self {
            intake: Some(RecordReader::new(like.mapped_interrupt())),
            time_received_at: 0,
        }
    }

    /// Takes the next section if all of it is in `bytes`, and nothing else is; whether it was the last.
    ///
    /// # Errors
    /// [`Refused`]: the guest cannot come any more.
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
                Some(header) => guest.can_host(header).map_err(ReceiveError::Host),
                None => Ok(()),
            },
            Event::Images(of) if *of.digests() == guest_slot.images()[..] => Ok(()),
            Event::Images(_) => Err(ReceiveError::Images),
            Event::Pages(units) => {
                put_pages(units.clone(), &guest.memory).map_err(ReceiveError::Content)?;
                clean(guest, units);
                Ok(())
            }
            Event::Changes(mut changes) => changes.try_for_each(|it| put_change(guest, it)),
            Event::Blocks(disk, units) => guest
                .put_blocks(disk.into(), units)
                .map_err(ReceiveError::Content),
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

    /// All of the guest, if it has come and is the one that the guest at `guest_slot` was made for.
    ///
    /// # Errors
    /// [`Refused`].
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

/// Puts the changed words of a page into the guest, and writes them back.
fn put_change(guest: &Guest, change: Change<'_>) -> Result<(), ReceiveError> {
    let beyond = |_| ReceiveError::Content(Malformed::Value("the number of a page"));
    let page = guest.memory.write_words(change.page, &change.words);
    let (page, span) = (page.map_err(beyond)?.0 as usize, change.words.span());
    maintenance::clean_to_coherency((page + span.start) as *const u8, span.len());
    Ok(())
}

/// Writes pages back, for a guest whose caches may be off.
fn clean(guest: &Guest, units: Units<'_>) {
    for (first, content) in units {
        let count = match content {
            Content::Zeros(count) => u32::from(count),
            _ => 1,
        };
        (first..first + count).for_each(|page| clean_page(&guest.memory, page));
    }
}
