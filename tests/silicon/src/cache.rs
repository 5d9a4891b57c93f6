//! The worst data cache that the architecture allows: it is infinite, and writes nothing back until it is told to.

use crate::lines::{InFlight, Line, Lines};
use crate::machine::Core;
use crate::report::Place;

/// The cores' coherent data caches, up to the point of coherency.
#[derive(Debug, Default)]
pub struct DataCache {
    /// Who has written to each dirty line.
    lines: Lines<Option<Place>>,
    cleaning: InFlight,
}

impl DataCache {
    /// Who wrote to a line, if memory may still lack that.
    pub fn dirtied_by(&self, line: Line) -> Option<Place> {
        self.lines.get(line)
    }

    /// A store with caches on. A guest's store does not hide that EL2 has left the line dirty.
    pub fn write(&mut self, line: Line, writer: Place) {
        let of_el2 = || self.dirtied_by(line).filter(|it| it.is_image());
        let writer = match writer.is_image() {
            true => writer,
            false => of_el2().unwrap_or(writer),
        };
        self.lines.set(line, Some(writer));
        self.cleaning.cancel(line);
    }

    /// Starts to clean a line.
    pub fn clean(&mut self, core: Core, line: Line) {
        if self.dirtied_by(line).is_some() {
            self.cleaning.start(core, line);
        }
    }

    /// Drops a line, so that it is no longer dirty.
    pub fn discard(&mut self, line: Line) {
        if self.dirtied_by(line).is_some() {
            self.lines.set(line, None);
        }
    }

    /// A barrier that reaches beyond the cores completes what this core has started.
    pub fn complete(&mut self, core: Core) {
        self.cleaning
            .complete(core, |line| self.lines.set(line, None));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: Line = Line::of(0x1000);
    const EL2: Place = Place::image(4);

    #[test]
    fn a_line_is_dirty_until_the_cleaning_core_has_waited() {
        let mut cache = DataCache::default();
        cache.write(LINE, EL2);
        cache.clean(0, LINE);
        cache.complete(1);
        assert_eq!(cache.dirtied_by(LINE), Some(EL2));
        cache.complete(0);
        assert_eq!(cache.dirtied_by(LINE), None);
    }

    #[test]
    fn a_store_between_cleaning_and_the_barrier_stays_dirty() {
        let mut cache = DataCache::default();
        cache.write(LINE, EL2);
        cache.clean(0, LINE);
        cache.write(LINE, EL2);
        cache.complete(0);
        assert_eq!(cache.dirtied_by(LINE), Some(EL2));
    }

    #[test]
    fn a_guests_store_does_not_hide_one_of_el2() {
        let mut cache = DataCache::default();
        cache.write(LINE, EL2);
        cache.write(LINE, Place::guest(8));
        assert_eq!(cache.dirtied_by(LINE), Some(EL2));
    }
}
