//! The ends of `hearth board test` and `hearth report`.

use std::fmt;

use hearth_client::boards::self_test::SelfTestReport;
use hearth_client::bug_report::BugReport;

use super::{Render, write_lines};

/// The checks themselves are printed while they run.
impl Render for SelfTestReport {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.summary())?;
        let lab = self.lab.as_ref();
        let note = lab
            .map(|it| format!("lab {it} emulates this board, so these are the emulator's figures"));
        write_lines(f, "note: ", note)
    }
}

impl Render for BugReport {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_lines(f, "missing ", &self.missing)?;
        let (file, kib) = (self.file.display(), self.bytes.div_ceil(1 << 10));
        writeln!(f, "wrote {file} ({kib} KiB)")?;
        writeln!(
            f,
            "It shows names, addresses and serial numbers, but no key, token or data of a guest."
        )
    }
}
