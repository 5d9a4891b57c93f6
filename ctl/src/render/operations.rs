//! The answers of `apply`, `upgrade`, `migrate`, and `guest create`, `clone`, `save` and `restore`.

use std::fmt;

use hearth_client::apply::Applied;
use hearth_client::clone::Cloned;
use hearth_client::create::{Created, CreatedFromImage};
use hearth_client::ids::ManagerId;
use hearth_client::migrate::MigrationReport;
use hearth_client::restore::Restored;
use hearth_client::save::SaveReport;
use hearth_client::upgrade::{PoolGrown, Upgraded};
use hearth_client::volumes::convert::Converted;

use super::{Render, write_lines};

impl Render for Applied {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.applied {
            write_lines(f, "  ", &self.changes)?;
        }
        writeln!(f, "{}", self.done)?;
        write_lines(f, "  ", &self.next)?;
        self.unmanaged.iter().try_for_each(|it| match it.manager {
            // The file may name it all the same.
            ManagerId::Kubernetes => writeln!(f, "left alone: {it}"),
            _ => writeln!(f, "not in the file, and left alone: {it}"),
        })
    }
}

impl Render for Converted {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.done)
    }
}

impl Render for PoolGrown {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.done)
    }
}

impl Render for Upgraded {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.done)?;
        write_lines(f, "  ", &self.next)
    }
}

impl Render for Created {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.done)?;
        self.explanation.iter().try_for_each(|it| it.render(f))
    }
}

impl Render for CreatedFromImage {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.created.render(f)
    }
}

impl Render for Cloned {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.created.done)?;
        write_lines(f, "  volume ", &self.volumes)?;
        write_lines(f, "  address ", &self.ips)?;
        write_lines(f, "  Ethernet address ", &self.macs)?;
        write_lines(f, "", self.freeze)?;
        if !self.volumes.is_empty() {
            writeln!(
                f,
                "the clone still has the original's host name, /etc/machine-id (which DHCP may use), SSH host keys and \
                 static addresses: change them inside it"
            )?;
        }
        self.created
            .explanation
            .iter()
            .try_for_each(|it| it.render(f))
    }
}

impl Render for SaveReport {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.done)
    }
}

impl Render for Restored {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.done)
    }
}

impl Render for MigrationReport {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.done)
    }
}
