//! The table of volumes. Placement asks for a guest's volumes all the time, so the table has an index by guest.

use alloc::vec;
use alloc::vec::Vec;
use core::iter::Flatten;
use core::ops::{Deref, DerefMut, Range};
use core::slice::{Iter, IterMut};

use cluster_proto::ids::GuestId;

use super::records::Volume;
use crate::journal::frozen::limits::{GUESTS, VOLUMES};

/// `VOLUMES` slots for the volumes of `GUESTS` guests. It dereferences to the slice of slots.
///
/// The index is no part of its value. A change through the slice turns the index off until the next log entry.
pub struct VolumeTable {
    slots: Vec<Option<Volume>>,
    spans: Vec<Range<u16>>,
    end: u16,
    is_index_stale: bool,
}

/// An iterator over one guest's volumes.
pub struct GuestVolumes<'a> {
    slots: Iter<'a, Option<Volume>>,
    guest: GuestId,
}

impl<'a> Iterator for GuestVolumes<'a> {
    type Item = &'a Volume;

    fn next(&mut self) -> Option<&'a Volume> {
        self.slots
            .find_map(|slot| slot.as_ref().filter(|it| it.guest == self.guest))
    }
}

impl VolumeTable {
    pub(super) fn new() -> Self {
        Self {
            slots: vec![None; VOLUMES],
            spans: vec![0..0; GUESTS],
            end: 0,
            is_index_stale: false,
        }
    }

    /// All volumes, by slot.
    pub fn all(&self) -> Flatten<Iter<'_, Option<Volume>>> {
        self.used_slots().iter().flatten()
    }

    /// The slots from the first one on that include all volumes.
    pub(super) fn used_slots(&self) -> &[Option<Volume>] {
        self.within(Some(&(0..self.end)))
    }

    /// A guest's volumes, by slot.
    pub(super) fn of(&self, guest: GuestId) -> GuestVolumes<'_> {
        let slots = self.within(self.spans.get(guest.at())).iter();
        GuestVolumes { slots, guest }
    }

    fn within(&self, span: Option<&Range<u16>>) -> &[Option<Volume>] {
        let span = span.filter(|_| !self.is_index_stale);
        let slots = span.and_then(|it| self.slots.get(it.start.into()..it.end.into()));
        slots.unwrap_or(&self.slots)
    }

    /// Puts a volume into a slot; `None` if there is no such slot.
    pub(super) fn insert(&mut self, at: usize, volume: Volume) -> Option<()> {
        *self.slots.get_mut(at)? = Some(volume);
        self.index_slot(at);
        Some(())
    }

    fn index_slot(&mut self, at: usize) {
        let Some(volume) = &self.slots[at] else {
            return;
        };
        // VOLUMES is a small capacity, far below 65,536.
        let (start, end) = (at as u16, at as u16 + 1);
        self.end = self.end.max(end);
        match self.spans.get_mut(volume.guest.at()) {
            Some(span) if span.end == 0 => *span = start..end,
            Some(span) => *span = span.start.min(start)..span.end.max(end),
            None => {}
        }
    }

    /// Rebuilds the index if the slots were changed through the slice.
    pub(super) fn reindex(&mut self) {
        if core::mem::take(&mut self.is_index_stale) {
            self.spans.fill(0..0);
            self.end = 0;
            (0..VOLUMES).for_each(|at| self.index_slot(at));
        }
    }
}

impl Deref for VolumeTable {
    type Target = [Option<Volume>];

    fn deref(&self) -> &Self::Target {
        &self.slots
    }
}

impl DerefMut for VolumeTable {
    fn deref_mut(&mut self) -> &mut Self::Target {
        self.is_index_stale = true;
        &mut self.slots
    }
}

impl<'a> IntoIterator for &'a mut VolumeTable {
    type Item = &'a mut Option<Volume>;
    type IntoIter = IterMut<'a, Option<Volume>>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}
