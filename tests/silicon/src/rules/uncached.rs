//! Rule 1: nobody whose caches are off accesses a line that EL2 has left dirty.
//!
//! A load would get old bytes from memory, and a store would be lost when the line is written back.

use crate::cache::DataCache;
use crate::lines::Line;
use crate::report::{Place, Report, Rule, Violation};

/// Checks an access that bypasses the caches. What a guest itself has left dirty is its own concern.
pub fn check(cache: &DataCache, line: Line, place: Place, report: &mut Report) {
    report.count(Rule::Uncached);
    if let Some(writer) = cache.dirtied_by(line).filter(|it| it.is_image()) {
        report.add(Violation {
            rule: Rule::Uncached,
            fault: "a line that EL2 has left dirty is accessed with caches off",
            subject: line.address(),
            places: [("written", writer), ("accessed", place)],
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_that_el2_has_left_dirty_are_violations() {
        let (mut cache, mut report) = (DataCache::default(), Report::default());
        let lines = [0, 64, 128].map(Line::of);
        cache.write(lines[1], Place::guest(4));
        cache.write(lines[2], Place::image(8));
        for line in lines {
            check(&cache, line, Place::guest(line.address()), &mut report);
        }
        let found: Vec<_> = report
            .violations()
            .map(|it| it.places.map(|it| it.1))
            .collect();
        assert_eq!(found, [[Place::image(8), Place::guest(128)]]);
    }
}
