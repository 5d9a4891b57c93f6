//! `hearth group`.

use clap::{ArgGroup, Args, value_parser};
use cluster_proto::state::types::Name;
use hearth_client::connection::parse_name;
use hearth_client::groups::{self, DeleteGroupRequest, GroupRequest, SizeRange};
use hearth_client::{Client, Plan as _, Result, Wait};
use hearth_common::report::EXIT_CODES;
use hearth_pack::parse::{self, GroupSize, Ipv4Range};

use super::execute::declined;
use super::{Output, Prompt, Target, WaitOptions, confirmed, execute};

const ABOUT: &str = "\
Examples:
  hearth group list                           list all groups and their members
  hearth group web --size 2..5 --busy 70      change group web, or create it from guest web
  hearth group web --from web-next --restart  replace its members with copies of another guest

Members are called web-1, web-2 and so on, and run on different boards where that is possible. They have the copied \
guest's configuration and images, not its memory or what it has written. --restart and --delete wait unless you give \
--no-wait; other changes wait with --wait.";

const DELETE: Prompt = Prompt {
    question: "Delete the group?",
    unattended: "--yes deletes the group and these guests",
};

const CHANGE: Prompt = Prompt {
    question: "Change the group?",
    unattended: "--yes lets the group delete these volumes",
};

/// Manage groups: copies of a guest, whose number follows their load.
#[derive(Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
#[command(group = ArgGroup::new("change").multiple(true).requires("name"))]
#[command(mut_group("WaitOptions", |it| it.requires("name")))]
pub struct Arguments {
    /// The group. Without options it is only shown; `list`, or no name, shows all.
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
    target: Target,
}

impl Arguments {
    fn only_lists(&self) -> bool {
        let sets = self.size.is_some()
            || self.busy.is_some()
            || self.addresses.is_some()
            || self.from.is_some();
        !(sets || self.restart || self.delete || self.wait.resolve(Wait::No).waits())
    }
}

/// Lists groups, or changes one.
pub fn run(arguments: &Arguments) -> Result<Output> {
    let target = &arguments.target;
    target.source().require_cluster()?;
    match arguments.name.as_deref() {
        Some(name) if arguments.delete => target.change(|client| delete(client, name, arguments)),
        Some(name) if !arguments.only_lists() => {
            target.change(|client| change(client, name, arguments))
        }
        name => target.query(|client| {
            // `list` is the verb of other commands, unless a group has that name.
            let is_verb = name == Some("list") && client.view()?.group_named("list").is_err();
            groups::list(client, name.filter(|_| !is_verb))
        }),
    }
}

fn change(client: &mut Client, name: &str, arguments: &Arguments) -> Result<Output> {
    let request = GroupRequest {
        name: name.into(),
        size: arguments
            .size
            .map(|GroupSize { min, max }| SizeRange { min, max }),
        busy_percent: arguments.busy,
        addresses: arguments.addresses.map(|it| it.to_string()),
        from: arguments.from.clone(),
        restart: arguments.restart,
        wait: arguments.wait.resolve_unlimited_if(arguments.restart),
    };
    let plan = groups::plan_change(client, &request)?;
    let losses = plan.preview().destroys;
    if !losses.is_empty() && !confirmed(&losses, CHANGE, arguments.yes)? {
        return Ok(declined());
    }
    Ok(Output::done(&execute(client, plan, request.wait)?))
}

fn delete(client: &mut Client, name: &str, arguments: &Arguments) -> Result<Output> {
    let request = DeleteGroupRequest {
        name: name.into(),
        wait: arguments.wait.resolve(Wait::Unlimited),
    };
    let plan = groups::plan_delete(client, &request)?;
    if !confirmed(&plan.preview().destroys, DELETE, arguments.yes)? {
        return Ok(declined());
    }
    Ok(Output::done(&execute(client, plan, request.wait)?))
}
