//! Adds tables of metrics to a page, with one sample for each board, guest or other subject.

use super::text::{MetricKind, Page};
use crate::queries::status::{BoardStatus, ClusterStatus, GuestStatus};

/// A metric's name, its help, and its value for a subject that has one.
pub type Metric<T> = (&'static str, &'static str, fn(&T) -> Option<f64>);

impl Page {
    /// Begins a family. By Prometheus' convention, it is a counter exactly if its name ends in `_total`.
    pub fn family(&mut self, name: &'static str, help: &'static str) {
        match name.ends_with("_total") {
            true => self.begin(MetricKind::Counter, name, help),
            false => self.begin(MetricKind::Gauge, name, help),
        }
    }

    /// Adds each metric for each subject, which comes with its labels.
    pub fn add_all<'a, T: 'a, const LABELS: usize>(
        &mut self,
        metrics: &[Metric<T>],
        subjects: impl Iterator<Item = (&'a T, [(&'a str, &'a str); LABELS])> + Clone,
    ) {
        for (name, help, value) in metrics {
            self.family(name, help);
            for (subject, labels) in subjects.clone() {
                if let Some(value) = value(subject) {
                    self.add(&labels, value);
                }
            }
        }
    }

    pub fn add_for_boards(&mut self, status: &ClusterStatus, metrics: &[Metric<BoardStatus>]) {
        let boards = status.boards.iter();
        self.add_all(metrics, boards.map(|it| (it, [("board", &*it.name)])));
    }

    pub fn add_for_guests(&mut self, status: &ClusterStatus, metrics: &[Metric<GuestStatus>]) {
        let guests = status.guests.iter();
        self.add_all(metrics, guests.map(|it| (it, [("guest", &*it.name)])));
    }
}
