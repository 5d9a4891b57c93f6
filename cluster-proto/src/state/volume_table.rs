//! The table of volumes. Placement asks for a guest's volumes all the time, so the table has an index by guest.

use core::hash::{Hash, Hasher};
use core::iter::Flatten;
use core::ops::{Deref, DerefMut, Range};
use core::slice::{Iter, IterMut};

use super::records::{Volume, VolumeKind};
use crate::ids::GuestId;

/// `D` slots for the volumes of `G` guests. It dereferences to the array of slots.
///
/// The index is no part of its value. A change through the array turns the index off until the next log entry.
#[derive(Clone, Debug)]
pub struct VolumeTable<const G: usize, const D: usize> {
    slots: [Option<Volume>; D],
    /// For each guest, slots that include all of its volumes.
    spans: [Range<u16>; G],
    /// No slot from here on is used.
    end: u16,
    is_index_stale: bool,
    /// Counts the local and replicated volumes that were inserted.
    insertions: u32,
}

/// An iterator over one guest's volumes.
#[derive(Clone, Debug)]
pub struct GuestVolumes<'a> {
    slots: Iter<'a, Option<Volume>>,
    guest: GuestId,
}

impl<'a> Iterator for GuestVolumes<'a> {
    type Item = &'a Volume;

    #[inline]
    fn next(&mut self) -> Option<&'a Volume> {
        self.slots
            .find_map(|slot| slot.as_ref().filter(|it| it.guest == self.guest))
    }
}

impl<const G: usize, const D: usize> VolumeTable<G, D> {
    pub(super) const fn new() -> Self {
        Self {
            slots: [const { None }; D],
            spans: [const { 0..0 }; G],
            end: 0,
            is_index_stale: false,
            insertions: 0,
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

    #[cfg_attr(target_os = "none", inline(never))]
    fn within(&self, span: Option<&Range<u16>>) -> &[Option<Volume>] {
        let span = span.filter(|_| !self.is_index_stale);
        let slots = span.and_then(|it| self.slots.get(it.start.into()..it.end.into()));
        slots.unwrap_or(&self.slots)
    }

    /// Puts a volume into a slot; `None` if there is no such slot.
    pub(super) fn insert(&mut self, at: usize, volume: Volume) -> Option<()> {
        let is_on_disk = volume.kind != VolumeKind::Ephemeral;
        *self.slots.get_mut(at)? = Some(volume);
        self.insertions = self.insertions.wrapping_add(is_on_disk.into());
        self.index_slot(at);
        Some(())
    }

    /// Changes whenever a local or replicated volume is added.
    pub(crate) fn insertions(&self) -> u32 {
        self.insertions
    }

    fn index_slot(&mut self, at: usize) {
        let Some(volume) = &self.slots[at] else {
            return;
        };
        // D is a small capacity, far below 65,536.
        let (start, end) = (at as u16, at as u16 + 1);
        self.end = self.end.max(end);
        match self.spans.get_mut(volume.guest.at()) {
            Some(span) if span.end == 0 => *span = start..end,
            Some(span) => *span = span.start.min(start)..span.end.max(end),
            None => {}
        }
    }

    /// Rebuilds the index if the slots were changed through the array.
    pub(super) fn reindex(&mut self) {
        if core::mem::take(&mut self.is_index_stale) {
            self.spans.fill(0..0);
            self.end = 0;
            (0..D).for_each(|at| self.index_slot(at));
        }
    }
}

impl<const G: usize, const D: usize> Deref for VolumeTable<G, D> {
    type Target = [Option<Volume>; D];

    fn deref(&self) -> &Self::Target {
        &self.slots
    }
}

impl<const G: usize, const D: usize> DerefMut for VolumeTable<G, D> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        self.is_index_stale = true;
        &mut self.slots
    }
}

impl<'a, const G: usize, const D: usize> IntoIterator for &'a VolumeTable<G, D> {
    type Item = &'a Option<Volume>;
    type IntoIter = Iter<'a, Option<Volume>>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, const G: usize, const D: usize> IntoIterator for &'a mut VolumeTable<G, D> {
    type Item = &'a mut Option<Volume>;
    type IntoIter = IterMut<'a, Option<Volume>>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}

impl<const G: usize, const D: usize> PartialEq for VolumeTable<G, D> {
    fn eq(&self, other: &Self) -> bool {
        self.slots == other.slots
    }
}

impl<const G: usize, const D: usize> Eq for VolumeTable<G, D> {}

impl<const G: usize, const D: usize> Hash for VolumeTable<G, D> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.slots.hash(hasher);
    }
}
