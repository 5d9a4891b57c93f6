//! Groups as text: the tables of `group` and `status`, and the explanation of `why`.

use std::fmt;

use hearth_client::groups::{GroupList, GroupStatus};
use hearth_client::words;
use hearth_common::plural::counted;
use hearth_pack::parse::GroupSize;

use super::table::{self, or_dash, percent_cell};
use super::{Render, row, write_lines};

impl Render for GroupList {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.groups.is_empty() {
            return writeln!(f, "no groups");
        }
        write_groups(f, &self.groups)?;
        write_members(f, &self.groups)?;
        writeln!(f)?;
        let remark = |it: &GroupStatus| it.trouble().or_else(|| it.note());
        write_lines(f, "", self.groups.iter().filter_map(remark))
    }
}

/// Writes a table with a row for each group.
pub fn write_groups(f: &mut fmt::Formatter<'_>, groups: &[GroupStatus]) -> fmt::Result {
    let mut rows =
        table::headed("GROUP | STATE | READY | SIZE | BUSY | TARGET | ADDRESSES | MANAGER");
    for it in groups {
        let (min, max) = (it.min, it.max);
        rows.push(row![
            it.name,
            it.state,
            format!("{} of {}", it.ready, it.size),
            GroupSize { min, max },
            percent_cell(it.busy_percent),
            percent_cell((min < max).then_some(it.busy_target.into())),
            or_dash(it.addresses.as_ref()),
            it.manager
        ]);
    }
    table::write(f, &rows)
}

fn write_members(f: &mut fmt::Formatter<'_>, groups: &[GroupStatus]) -> fmt::Result {
    let mut rows = table::headed("MEMBER | BOARD | ADDRESS | STATE");
    for it in groups.iter().flat_map(|it| &it.members) {
        let (board, address) = (or_dash(it.board.as_ref()), or_dash(it.address.as_ref()));
        rows.push(row![it.guest, board, address, it.state_text()]);
    }
    table::write_section(f, &rows)
}

/// The explanation that `why` gives.
impl Render for GroupStatus {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, state, ready) = (&self.name, &self.state, self.ready);
        let members = counted(self.size, "member");
        writeln!(f, "group {name}: {state}, {ready} of {members} ready")?;
        write_lines(f, "  ", self.note().or_else(|| self.reason.clone()))?;
        if self.to_replace > 0 {
            writeln!(
                f,
                "  {} left to replace; the restart continues when the newest member is ready",
                self.to_replace
            )?;
        }
        let (min, max, busy_target) = (self.min, self.max, self.busy_target);
        if min == max {
            writeln!(f, "  its size is fixed")?;
        } else {
            writeln!(
                f,
                "  it has {min} to {max} members, and grows when they are more than {busy_target} % busy"
            )?;
        }
        if let Some(busy) = self.busy_percent {
            writeln!(f, "  its members are {busy:.0} % busy now")?;
        }
        if let Some(addresses) = &self.addresses {
            writeln!(f, "  its members get their addresses from {addresses}")?;
        }
        if !self.services.is_empty() {
            let services = words::listed(&self.services, "and");
            writeln!(f, "  its members serve {services}")?;
        }
        writeln!(f, "  {}", words::managed_by(self.manager))?;
        write_members(f, std::slice::from_ref(self))
    }
}
