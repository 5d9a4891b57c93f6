//! `hearth inventory`.

use hearth_client::{Code, Result, inventory, status};
use hearth_common::report::EXIT_CODES;

use super::{Output, Target};

const ABOUT: &str = "\
Give `ansible -i` an executable file with these two lines:

  #!/bin/sh
  exec hearth inventory --cluster /path/to/cluster.toml \"$@\"

The groups are hearth, no_address, board_NAME, group_NAME, service_NAME and state_STATE. Leave out --json, since \
Ansible would take its key \"ok\" for a group.";

/// Print the cluster's guests as a dynamic inventory for Ansible.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// Print all groups and guests; this is the default.
    #[arg(long)]
    list: bool,
    /// Print only the variables of this guest.
    #[arg(long, value_name = "NAME", conflicts_with = "list")]
    host: Option<String>,
    #[command(flatten)]
    target: Target,
}

/// Prints the inventory, or one guest's variables.
pub fn run(arguments: &Arguments) -> Result<Output> {
    let inventory = inventory::of(&status::query(&mut arguments.target.connect()?)?);
    let Some(name) = &arguments.host else {
        return Output::document(&inventory);
    };
    Output::document(inventory.meta.hostvars.get(name).ok_or_else(|| {
        Code::NotFound.error(text!(
            "there is no guest {name}: `hearth guest list` shows the guests"
        ))
    })?)
}
