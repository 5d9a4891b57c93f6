//! `hearth group`: copies of one guest, whose number follows their load.
//!
//! This file has the command line. [`operations`] plans changes and [`follow`] waits for them. [`view`] and [`roll`]
//! work out the status, and [`text`] prints it.

mod follow;
pub mod operations;
mod roll;
#[cfg(test)]
mod tests;
pub mod text;
pub mod view;

use clap::{ArgGroup, Args, value_parser};
use cluster_proto::state::types::Name;
use hearth_common::interrupt::Interrupt;
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use hearth_pack::parse::{self, GroupSize, Ipv4Range};

use super::addresses::LearnedAddressTable;
use super::agreed::{Prompt, confirmed};
use super::naming::parse_name;
use super::orders::{Done, Waited};
use super::reach::Target;
use super::session::Session;
use super::waiting::{self, WaitOptions};
pub use follow::follow_roll;
use operations::{GroupRequest, plan_change, plan_delete};
use text::GroupList;
use view::GroupStatus;

const ABOUT: &str = "\
Examples:
  hearth group                                list all groups and their members
  hearth group web --size 2..5 --busy 70      change group web, or create it from guest web
  hearth group web --from web-next --restart  replace its members with copies of another guest

Members are called web-1, web-2 and so on, and run on different boards where that is possible. They have the copied \
guest's configuration and images, not its memory or what it has written. --restart and --delete wait unless you give \
--no-wait; other changes wait with --wait.";

const DELETE: Prompt = Prompt {
    question: "Delete the group?",
    unattended: "--yes deletes the group and these guests",
};

/// List, create, resize, restart and delete groups: copies of a guest, whose number follows their load.
#[derive(Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
#[command(group = ArgGroup::new("change").multiple(true).requires("name"))]
#[command(mut_group("WaitOptions", |it| it.requires("name")))]
pub struct Arguments {
    /// The group. Without options it is only shown.
    #[arg(value_parser = parse_name)]
    name: Option<Name>,
    /// How many members it has: a number, or a range such as 2..5.
    #[arg(long, group = "change", value_parser = parse::size)]
    size: Option<GroupSize>,
    /// Grow when the members use more than this share of their vCPUs; 70 for a new group.
    #[arg(long, group = "change", value_name = "PERCENT", value_parser = value_parser!(u8).range(1..=100))]
    busy: Option<u8>,
    /// The addresses of the members' first NICs, such as 192.168.1.21-192.168.1.29/24.
    #[arg(long, group = "change", value_name = "RANGE", value_parser = parse::range)]
    addresses: Option<Ipv4Range>,
    /// The guest that new members are copies of; for a new group, the guest with its name by default.
    #[arg(long, group = "change", value_name = "GUEST")]
    from: Option<String>,
    /// Replace the members one at a time, continuing only when the new one is healthy.
    #[arg(long, group = "change")]
    restart: bool,
    /// Delete the group and its members.
    #[arg(long, requires = "name", conflicts_with = "change")]
    delete: bool,
    /// Do not ask before deleting.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    wait: WaitOptions,
    #[command(flatten)]
    reach: Target,
}

impl Arguments {
    fn only_lists(&self) -> bool {
        let sets = self.size.is_some()
            || self.busy.is_some()
            || self.addresses.is_some()
            || self.from.is_some();
        !(sets || self.restart || self.delete || self.wait.waits(false))
    }
}

/// Lists groups, or changes one.
///
/// # Errors
/// A check fails, the cluster refuses, nobody answers, or what was waited for has not happened.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    arguments.reach.require_several_boards("group")?;
    match &arguments.name {
        Some(name) if !arguments.only_lists() => arguments
            .reach
            .order(|client| change(client, name, arguments)),
        name => list(&mut arguments.reach.connect()?, name.as_deref()),
    }
}

fn list(client: &mut Session, name: Option<&str>) -> Result<Answer, Failure> {
    let view = client.view()?;
    let mut groups = GroupStatus::ask(client, &view)?;
    if let Some(name) = name {
        view.group_named(name)?;
        groups.retain(|it| it.name == name);
    }
    Ok(GroupList { groups }.into())
}

fn change(client: &mut Session, name: &Name, arguments: &Arguments) -> Result<Answer, Failure> {
    let view = client.view()?;
    let plan = if arguments.delete {
        if !confirmed(&plan_delete(&view, name)?.destroys, DELETE, arguments.yes)? {
            return Ok(Done::new("nothing was changed").into());
        }
        // Another group may have taken its slot while the question was open.
        plan_delete(&client.view()?, name)?
    } else {
        let request = GroupRequest {
            name: name.clone(),
            size: arguments.size,
            busy_percent: arguments.busy,
            addresses: arguments.addresses,
            from: arguments.from.clone(),
            restart: arguments.restart,
        };
        let learned = LearnedAddressTable::ask(client, &view)?;
        plan_change(&client.outline, &view, &learned, &request)?
    };
    let done = plan.execute(client)?;
    if !arguments.wait.waits(arguments.restart || arguments.delete) {
        return Ok(Done::new(done).into());
    }
    let waited = match client.view()?.state.group_named(name) {
        Some(group) => follow_roll(
            client,
            &Interrupt::catch()?,
            group,
            arguments.wait.timeout(),
        )?,
        None => Waited::Complete,
    };
    let goal = match client.view()?.state.group_named(name) {
        Some(_) => format!("all members of {name} are ready"),
        None => format!("{name} and its members are gone"),
    };
    waiting::answer(&done, &goal, waited)
}
