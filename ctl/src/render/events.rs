//! Events as lines with their local time.

use std::fmt;

use hearth_client::events::{EventList, EventRecord};

use super::time::LocalTime;
use super::{Render, epoch_suffix};

/// The width of a time of day without a date.
const TIME_WIDTH: usize = "00:00:00".len();

fn write_events(f: &mut fmt::Formatter<'_>, events: &[EventRecord]) -> fmt::Result {
    let local = LocalTime::now();
    let time = |event: &EventRecord| event.unix_ms.map(|at| local.show(at)).unwrap_or_default();
    let width = events
        .iter()
        .map(|it| time(it).len())
        .fold(TIME_WIDTH, usize::max);
    events.iter().try_for_each(|it| {
        let epoch = epoch_suffix(it.epoch);
        writeln!(f, "{:width$} {:>6}  {}{epoch}", time(it), it.index, it.text)
    })
}

impl Render for EventRecord {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_events(f, std::slice::from_ref(self))
    }
}

impl Render for EventList {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.events[..] {
            [] if self.filtered => writeln!(f, "the cluster has no events from that time"),
            [] => writeln!(f, "nothing has happened yet"),
            events => write_events(f, events),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render;

    #[test]
    fn an_undated_event_keeps_its_columns() {
        let event = EventRecord {
            index: 2,
            text: "c".into(),
            ..EventRecord::default()
        };
        assert_eq!(render::text(&event), "              2  c\n");
    }
}
