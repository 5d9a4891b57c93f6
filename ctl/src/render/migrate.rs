//! The answer of a live migration.

use std::fmt;

use hearth_client::migrate::MigrationReport;

use super::Render;

impl Render for MigrationReport {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.done)
    }
}
