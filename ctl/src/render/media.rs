//! The answers of `hearth board disks` and `hearth board use-disk`.

use std::fmt;

use hearth_client::boards::media::{AttachedDisks, DiskUse};
use hearth_client::upgrade::DiskUsed;
use hearth_pack::Size;

use super::table::{self, or_dash, row};
use super::{Render, write_lines};

impl Render for AttachedDisks {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rows = table::headed("DISK | MODEL | SERIAL | SIZE | USE | CONTENTS");
        let cell = |text: &str| or_dash(Some(text).filter(|it| !it.is_empty()));
        for disk in &self.disks {
            let uses = [
                ("boot", disk.boot),
                ("volumes", disk.role == DiskUse::InUse),
                ("discard", disk.discard),
                ("unusable", disk.role == DiskUse::Unusable),
            ];
            let uses = Vec::from_iter(uses.iter().filter(|it| it.1).map(|it| it.0)).join(", ");
            rows.push(row![
                disk.name,
                cell(&disk.model),
                cell(&disk.serial),
                Size(disk.bytes),
                cell(&uses),
                disk.contents
            ]);
        }
        table::write(f, &rows)?;
        write_lines(f, "no USB disks: ", &self.usb_error)?;
        write_lines(f, "note: ", &self.notes)
    }
}

impl Render for DiskUsed {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.done)
    }
}
