//! The cluster state in pieces: for snapshots, journals and an operator's view. A cursor names an item; a page is as
//! many items from a cursor on as fit. Reading builds the same cluster state again.
//!
//! What came with version 6 stands behind the head, in its section, and is left out for whoever knows version 5 only.

use super::ClusterState;
use super::page_v7::{self, put_unless};
use super::settings::{ClusterSettings, GuestExtensions};
use super::{page_v8, page_v9};
use crate::ids::GuestId;
use crate::limits::{EVENTS, PAYLOAD};
use crate::wire::codec::{Full, Malformed, Reader, Wire, Writer};
use crate::wire::frame::{NEWEST, SERVICES_SINCE, VERSION, VERSION_8, VERSION_9};

/// Where in the cluster state: `section` then `item`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Cursor {
    /// 0 head, 1 boards, 2 guests, 3 volumes, 4 images, 5 events, 6 answers.
    pub section: u8,
    /// The item's place in it.
    pub item: u16,
}

impl Cursor {
    /// The first item.
    pub const START: Self = Self {
        section: 0,
        item: 0,
    };
    /// Behind the last.
    pub const END: Self = Self {
        section: SECTIONS,
        item: 0,
    };
}

const SECTIONS: u8 = 7;
/// Where in the head's section the terms stand, the moments begin that are agreed, and what guests have besides.
const SETTINGS_ITEM: u16 = 1;
const FIRST_TIMESTAMP: u16 = SETTINGS_ITEM + 1;
const FIRST_EXTENSIONS: u16 = FIRST_TIMESTAMP + EVENTS as u16;

impl Wire for Cursor {
    fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        self.section.put(to)?;
        self.item.put(to)
    }

    fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let cursor = Self {
            section: Wire::get(from)?,
            item: Wire::get(from)?,
        };
        if cursor.section > SECTIONS {
            Err(Malformed::Range)
        } else {
            Ok(cursor)
        }
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    fn items(&self, section: u8, version: u8) -> usize {
        match section {
            0 if version < 6 => 1,
            0 if version >= VERSION_9 && self.is_version_9() => {
                usize::from(page_v9::FIRST_GUEST) + self.guest_slots()
            }
            0 if version >= VERSION_8 && self.is_version_8() => page_v8::END,
            0 if version >= SERVICES_SINCE && self.is_version_7() => {
                page_v7::FIRST_OPTIONS + self.guest_slots()
            }
            0 => usize::from(FIRST_EXTENSIONS) + self.guest_slots(),
            1 => B,
            2 => self.guest_slots(),
            3 => self.volumes.used_slots().len(),
            4 => self.images.len(),
            5 => self.events.len(),
            6 => self.answers.len(),
            _ => 0,
        }
    }

    fn put_item(
        &self,
        section: u8,
        item: usize,
        version: u8,
        to: &mut Writer<'_>,
    ) -> Result<(), Full> {
        match section {
            0 if item >= usize::from(page_v9::FIRST_ITEM) => self.put_v9_item(item, to),
            0 if item >= usize::from(page_v8::FIRST_ITEM) => self.put_v8_item(item, to),
            0 if item >= usize::from(page_v7::FIRST_ITEM) => self.put_v7_item(item, version, to),
            0 if item >= usize::from(FIRST_EXTENSIONS) => {
                let extensions = self.outfits.get(item - usize::from(FIRST_EXTENSIONS));
                match extensions {
                    Some(it) if version < SERVICES_SINCE && it.has_extra_disks() => {
                        it.put_for_version_6(to)
                    }
                    _ => put_unless(extensions, &GuestExtensions::NONE, to),
                }
            }
            0 if item == usize::from(SETTINGS_ITEM) => {
                put_unless(Some(&self.terms), &ClusterSettings::FIRST, to)
            }
            0 if item >= usize::from(FIRST_TIMESTAMP) => {
                let mut marks = self.marks.iter();
                let mark = marks.nth(item - usize::from(FIRST_TIMESTAMP));
                mark.map_or(Ok(()), |mark| mark.put(to))
            }
            0 => {
                self.index.put(to)?;
                self.term.put(to)?;
                self.seats.put(to)?;
                self.seats_at.put(to)?;
                self.disarmed.put(to)
            }
            1 => self
                .boards
                .get(item)
                .ok_or(Full)?
                .as_ref()
                .map_or(Ok(()), |board| board.put(to)),
            2 => {
                let place = self.guests.get(item).ok_or(Full)?;
                if place.epoch.0 == 0 && place.guest.is_none() {
                    return Ok(());
                }
                place.epoch.put(to)?;
                match &place.guest {
                    Some(guest) if guest.has_newer_reason(version) => {
                        Some(guest.for_version(version)).put(to)
                    }
                    guest => guest.put(to),
                }
            }
            3 => self
                .volumes
                .get(item)
                .ok_or(Full)?
                .as_ref()
                .map_or(Ok(()), |volume| volume.put(to)),
            4 => self.images.get(item).ok_or(Full)?.put(to),
            5 => {
                let event = self.events.iter().nth(item).ok_or(Full)?;
                match event.what.is_known(version) {
                    true if version < VERSION_8 => event.for_version(version).put(to),
                    true => event.put(to),
                    false => Ok(()),
                }
            }
            6 => {
                let answer = self.answers.iter().nth(item).ok_or(Full)?;
                answer.for_version(version).put(to)
            }
            _ => Err(Full),
        }
    }

    /// Writes as many items from `from` on as fit, each as section, place, length and value; empty places are left out.
    /// Returns where the next page begins, [`Cursor::END`] when this is the last.
    pub fn write_page(&self, from: Cursor, to: &mut Writer<'_>) -> Cursor {
        self.write_page_for(NEWEST, from, to)
    }

    /// The same for whoever knows `version`.
    pub fn write_page_for(&self, version: u8, from: Cursor, to: &mut Writer<'_>) -> Cursor {
        let mut at = from;
        while at.section < SECTIONS {
            if at.section == 0
                && usize::from(at.item) >= usize::from(FIRST_EXTENSIONS) + self.guest_slots()
            {
                at.item = at.item.max(page_v7::FIRST_ITEM);
            }
            if at.section == 0
                && usize::from(at.item) >= page_v7::FIRST_OPTIONS + self.guest_slots()
            {
                at.item = at.item.max(page_v8::FIRST_ITEM);
            }
            if at.section == 0 && usize::from(at.item) >= page_v8::END {
                at.item = at.item.max(page_v9::FIRST_ITEM);
            }
            if usize::from(at.item) >= self.items(at.section, version) {
                at = Cursor {
                    section: at.section + 1,
                    item: 0,
                };
                continue;
            }
            let before = to.used();
            if self.put_tagged(at, version, to).is_err() {
                to.truncate(before);
                return at;
            }
            at.item += 1;
        }
        Cursor::END
    }

    fn put_tagged(&self, at: Cursor, version: u8, to: &mut Writer<'_>) -> Result<(), Full> {
        let start = to.used();
        at.put(to)?;
        0u16.put(to)?;
        self.put_item(at.section, usize::from(at.item), version, to)?;
        let length = u16::try_from(to.used() - start - ITEM_HEAD)
            .map_err(|_| Full)?
            .to_le_bytes();
        if length == [0, 0] {
            to.truncate(start);
            return Ok(());
        }
        to.patch(start + 3, length[0]);
        to.patch(start + 4, length[1]);
        Ok(())
    }

    /// Takes a page into this cluster state. Pages in order, from an empty cluster state on, make the cluster state
    /// that was written.
    ///
    /// # Errors
    /// [`Malformed`] when an item is none or has no place here; what was read before it stays.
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

    /// A 64-bit checksum (FNV-1a) of the cluster state's encoding. It finds mistakes, not malice: frames are
    /// authenticated.
    #[must_use]
    pub fn checksum(&self) -> u64 {
        self.checksum_for(NEWEST)
    }

    /// By what boards see that they were packed alike, of the first cluster state: as version 5 reckons it, unless the
    /// description wants something that boards of that version cannot do.
    #[must_use]
    pub fn package_digest(&self) -> u64 {
        let is_plain = self.terms == ClusterSettings::FIRST;
        self.checksum_for(if is_plain { VERSION } else { NEWEST })
    }

    /// The same of what `version` knows.
    #[must_use]
    pub fn checksum_for(&self, version: u8) -> u64 {
        let mut sum = 0xcbf2_9ce4_8422_2325;
        let mut scratch = [0; PAYLOAD];
        let mut at = Cursor::START;
        loop {
            let mut page = Writer::new(&mut scratch);
            let next = self.write_page_for(version, at, &mut page);
            sum = page.bytes().iter().fold(sum, |sum: u64, byte| {
                (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
            });
            if next == Cursor::END || next == at {
                return sum;
            }
            at = next;
        }
    }
}

/// Section, place and length before an item's value.
pub(super) const ITEM_HEAD: usize = 5;
