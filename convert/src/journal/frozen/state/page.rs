//! Reads the pages of a snapshot. A page is a sequence of items, each with its place, length and value.

use cluster_proto::ids::GuestId;

use super::ClusterState;
use super::{page_v7, page_v8, page_v9};
use crate::journal::frozen::codec::{Malformed, Reader, Wire, record};
use crate::journal::frozen::limits::EVENTS;

record! {
    /// Where in the cluster state: `section` then `item`.
    #[derive(Copy)]
    Cursor {
        section: u8,
        item: u16,
    }
}

/// Where in the head's section the terms stand, the moments begin that are agreed, and what guests have besides.
const SETTINGS_ITEM: u16 = 1;
const FIRST_TIMESTAMP: u16 = SETTINGS_ITEM + 1;
const FIRST_EXTENSIONS: u16 = FIRST_TIMESTAMP + EVENTS as u16;

impl ClusterState {
    /// Takes a page into this cluster state. Pages in order, from an empty cluster state on, make the cluster state
    /// that was written.
    pub fn read_page(&mut self, page: &[u8]) -> Result<(), Malformed> {
        let mut from = Reader::new(page);
        while from.left() > 0 {
            let at = Cursor::get(&mut from)?;
            let length = u16::get(&mut from)?;
            let mut item = Reader::new(from.take(usize::from(length))?);
            self.read_item(at, &mut item)?;
            item.end()?;
        }
        Ok(())
    }

    fn read_item(&mut self, at: Cursor, from: &mut Reader<'_>) -> Result<(), Malformed> {
        let place = usize::from(at.item);
        match at.section {
            0 if at.item >= page_v9::FIRST_ITEM => self.read_v9_item(place, from)?,
            0 if at.item >= page_v8::FIRST_ITEM => self.read_v8_item(place, from)?,
            0 if at.item >= page_v7::FIRST_ITEM => self.read_v7_item(place, from)?,
            0 if at.item >= FIRST_EXTENSIONS => {
                let extensions = self.outfits.get_mut(place - usize::from(FIRST_EXTENSIONS));
                *extensions.ok_or(Malformed::Range)? = Wire::get(from)?;
            }
            0 if at.item >= FIRST_TIMESTAMP => self.marks.push(Wire::get(from)?),
            0 if at.item == SETTINGS_ITEM => self.terms = Wire::get(from)?,
            0 => {
                self.index = Wire::get(from)?;
                self.term = Wire::get(from)?;
                self.seats = Wire::get(from)?;
                self.seats_at = Wire::get(from)?;
                self.disarmed = Wire::get(from)?;
            }
            1 => *self.boards.get_mut(place).ok_or(Malformed::Range)? = Some(Wire::get(from)?),
            2 => {
                let slot = self.guests.get_mut(place).ok_or(Malformed::Range)?;
                slot.epoch = Wire::get(from)?;
                slot.guest = Wire::get(from)?;
                self.use_guest_slot(GuestId(at.item));
            }
            3 => self
                .volumes
                .insert(place, Wire::get(from)?)
                .ok_or(Malformed::Range)?,
            4 => self
                .images
                .push(Wire::get(from)?)
                .map_err(|_| Malformed::Range)?,
            5 => self.events.push(Wire::get(from)?),
            6 => self.answers.push(Wire::get(from)?),
            _ => return Err(Malformed::Range),
        }
        Ok(())
    }
}
