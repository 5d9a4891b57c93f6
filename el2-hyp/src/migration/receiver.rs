//! A record becomes a guest in a place that was made for it.

use core::fmt;

use super::{Place, clean_page};
use crate::arch::{maintenance, timer};
use crate::guest::Guest;
use crate::guest::record::Mismatch;
use crate::record::changes::Change;
use crate::record::content::put_pages;
use crate::record::intake::{Error, Event, Intake, Parts, Taken};
use crate::record::units::{Content, Units};
use crate::record::{Malformed, header};

/// Why a record is not taken.
pub enum Refused {
    /// The board is no host for the guest.
    Host(header::Refused),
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

impl fmt::Display for Refused {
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
    intake: Option<Intake>,
    /// When its time came, by the counter.
    since: u64,
}

impl Receiver {
    /// Nothing has come. `like` is a guest of this board.
    pub fn new(like: &Guest) -> Self {
        Self {
            intake: Some(Intake::new(like.mapped_interrupt())),
            since: 0,
        }
    }

    /// Takes the next section if all of it is in `bytes`, and nothing else is; whether it was the last.
    ///
    /// # Errors
    /// [`Refused`]: the guest cannot come any more.
    pub fn take_if_whole(
        &mut self,
        place: &impl Place,
        bytes: &[u8],
    ) -> Result<Option<bool>, Refused> {
        let intake = self.intake.as_mut().ok_or(Refused::Cut)?;
        let event = match intake.take(bytes).map_err(Refused::Record)? {
            Taken::Section(length, event) if length == bytes.len() => event,
            Taken::Section(..) => return Err(Refused::Cut),
            Taken::More => return Ok(None),
        };
        let is_last = matches!(event, Event::End);
        let guest = place.guest();
        let taken = match event {
            Event::Header => match intake.header() {
                Some(header) => guest.can_host(header).map_err(Refused::Host),
                None => Ok(()),
            },
            Event::Images(of) if *of.digests() == place.images()[..] => Ok(()),
            Event::Images(_) => Err(Refused::Images),
            Event::Pages(units) => {
                put_pages(units.clone(), &guest.memory).map_err(Refused::Content)?;
                clean(guest, units);
                Ok(())
            }
            Event::Changes(mut changes) => changes.try_for_each(|it| put_change(guest, it)),
            Event::Blocks(disk, units) => guest
                .put_blocks(disk.into(), units)
                .map_err(Refused::Content),
            Event::Connections(slot, connections) => {
                match place.balancer().zip(guest.nic_port(slot)) {
                    Some((balancer, port)) => balancer
                        .import(port, &connections)
                        .map_err(|_| Refused::Connections),
                    None => Ok(()),
                }
            }
            Event::Backlog(from, said) => {
                place.has_said(from, said);
                Ok(())
            }
            Event::Time => {
                self.since = timer::now();
                Ok(())
            }
            Event::Part | Event::End => Ok(()),
        };
        taken.map(|()| Some(is_last))
    }

    /// All of the guest, if it has come and is the one that the guest at `place` was made for.
    ///
    /// # Errors
    /// [`Refused`].
    pub fn finish(&mut self, place: &impl Place) -> Result<Parts, Refused> {
        let intake = self.intake.take().ok_or(Refused::Cut)?;
        let parts = intake.finish(self.since).map_err(Refused::Record)?;
        place.guest().can_adopt(&parts).map_err(Refused::Other)?;
        Ok(parts)
    }
}

/// Puts the changed words of a page into the guest, and writes them back.
fn put_change(guest: &Guest, change: Change<'_>) -> Result<(), Refused> {
    let beyond = |_| Refused::Content(Malformed::Value("the number of a page"));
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
