//! The answers about snapshots and templates.

use std::fmt;

use hearth_client::snapshots::{RolledBack, SnapshotChanged, SnapshotList};
use hearth_client::templates::{TemplateChanged, TemplateList};
use hearth_client::words::listed;
use hearth_pack::Size;

use super::time::LocalTime;
use super::{Render, row, table, write_lines};

const LATER: &str = "these boards catch up at their next resync";
const WITHOUT_POOL: &str = "no answer, or no pool";

impl Render for SnapshotChanged {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let snapshot = format!("snapshot {} of {}", self.snapshot, self.guest);
        if self.deleted && self.boards.is_empty() {
            writeln!(f, "{snapshot} is marked for deletion")?;
            return write_boards(f, LATER, &self.later);
        }
        let verb = if self.deleted { "deleted" } else { "took" };
        let (volumes, boards) = (self.volumes.join(", "), listed(&self.boards, "and"));
        writeln!(f, "{verb} {snapshot} ({volumes}) on {boards}")?;
        write_lines(f, "", self.freeze)?;
        write_boards(f, LATER, &self.later)
    }
}

impl Render for SnapshotList {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let local = LocalTime::now();
        let mut rows = table::headed("SNAPSHOT | TAKEN | VOLUMES | BOARDS");
        for snapshot in &self.snapshots {
            let volumes: Vec<_> = snapshot.volumes.iter().map(|it| it.name.as_str()).collect();
            rows.push(row![
                snapshot.name,
                local.show(snapshot.time.saturating_mul(1000)),
                volumes.join(", "),
                snapshot.boards.join(", ")
            ]);
        }
        match self.snapshots.is_empty() {
            true => writeln!(f, "found no snapshot of {}", self.guest)?,
            false => table::write(f, &rows)?,
        }
        write_boards(f, "no answer", &self.unreachable)
    }
}

impl Render for RolledBack {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (guest, snapshot, kept) = (&self.guest, &self.snapshot, &self.kept);
        let state = match (self.running, self.pending) {
            (true, _) => "runs again".into(),
            (_, true) => format!("does not run yet (see `hearth why {guest}`)"),
            _ => "is stopped".into(),
        };
        writeln!(f, "{guest} is rolled back to {snapshot}, and {state}")?;
        writeln!(
            f,
            "its former state is snapshot {kept}: `hearth guest rollback {guest} {kept}` returns to it"
        )?;
        write_boards(f, LATER, &self.later)
    }
}

impl Render for TemplateChanged {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, boards) = (&self.image, listed(&self.boards, "and"));
        match self.bytes {
            Some(bytes) => writeln!(f, "template {name} ({}) is on {boards}", Size(bytes))?,
            None => writeln!(f, "deleted template {name} from {boards}")?,
        }
        write_boards(f, WITHOUT_POOL, &self.without)
    }
}

impl Render for TemplateList {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let local = LocalTime::now();
        let mut rows = table::headed("TEMPLATE | SIZE | USED | ADDED | BOARDS | MISSING ON");
        for template in &self.images {
            let info = &template.info;
            let added = if info.ready {
                local.show(info.time.saturating_mul(1000))
            } else {
                "incomplete".into()
            };
            rows.push(row![
                info.name,
                Size(info.bytes),
                Size(info.used_bytes),
                added,
                template.boards.join(", "),
                template.missing.join(", ")
            ]);
        }
        table::drop_if_all(&mut rows, "MISSING ON", "");
        match self.images.is_empty() {
            true => writeln!(f, "no templates: `hearth image add NAME FILE` adds one")?,
            false => table::write(f, &rows)?,
        }
        write_boards(f, WITHOUT_POOL, &self.without)
    }
}

/// Writes a line about some boards, if there are any.
fn write_boards(f: &mut fmt::Formatter<'_>, label: &str, boards: &[String]) -> fmt::Result {
    match boards {
        [] => Ok(()),
        _ => writeln!(f, "{label}: {}", listed(boards, "and")),
    }
}
