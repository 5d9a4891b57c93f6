//! Groups as text: the tables of `group` and `status`, and the explanation of `why`.

use std::fmt;

use hearth_client::groups::{GroupList, GroupStatus};
use hearth_client::words;
use hearth_common::plural::counted;
use hearth_pack::parse::GroupSize;

use super::table::{self, or_dash, percent_cell};
use super::{Render, row};

impl Render for GroupList {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.groups.is_empty() {
            return writeln!(f, "no groups");
        }
        write_groups(f, &self.groups)?;
        write_members(f, &self.groups)?;
        writeln!(f)?;
        let mut remarks = self
            .groups
            .iter()
            .filter_map(|it| it.trouble().or_else(|| it.note()));
        remarks.try_for_each(|remark| writeln!(f, "{remark}"))
    }
}

/// Writes a table with a row for each group.
pub fn write_groups(f: &mut fmt::Formatter<'_>, groups: &[GroupStatus]) -> fmt::Result {
    let mut rows = vec![row![
        "GROUP",
        "STATE",
        "READY",
        "SIZE",
        "BUSY",
        "TARGET",
        "ADDRESSES",
        "MANAGER"
    ]];
    rows.extend(groups.iter().map(|it| {
        let (ready, size) = (
            format!("{} of {}", it.ready, it.size),
            GroupSize {
                min: it.min,
                max: it.max,
            },
        );
        let target = percent_cell((it.min < it.max).then_some(it.busy_target.into()));
        row![
            it.name,
            it.state,
            ready,
            size,
            percent_cell(it.busy_percent),
            target,
            or_dash(&it.addresses),
            it.manager
        ]
    }));
    table::write(f, &rows)
}

fn write_members(f: &mut fmt::Formatter<'_>, groups: &[GroupStatus]) -> fmt::Result {
    if groups.iter().all(|it| it.members.is_empty()) {
        return Ok(());
    }
    let mut rows = vec![row!["MEMBER", "BOARD", "ADDRESS", "STATE"]];
    let members = groups.iter().flat_map(|it| &it.members);
    rows.extend(members.map(|it| {
        row![
            it.guest,
            or_dash(&it.board),
            or_dash(&it.address),
            it.state_text()
        ]
    }));
    writeln!(f)?;
    table::write(f, &rows)
}

/// The explanation that `why` gives.
impl Render for GroupStatus {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            name,
            state,
            ready,
            size,
            min,
            max,
            busy_target,
            ..
        } = self;
        writeln!(
            f,
            "group {name}: {state}, {ready} of {} ready",
            counted(size, "member")
        )?;
        if let Some(remark) = self.note().or_else(|| self.reason.clone()) {
            writeln!(f, "  {remark}")?;
        }
        if self.to_replace > 0 {
            writeln!(
                f,
                "  {} left to replace; the restart continues when the newest member is ready",
                self.to_replace
            )?;
        }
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
            writeln!(
                f,
                "  its members serve {}",
                words::listed(&self.services, "and")
            )?;
        }
        writeln!(f, "  {}", words::managed_by(self.manager))?;
        write_members(f, std::slice::from_ref(self))
    }
}
