//! The first screen of `hearth --help`, which lists the commands by task. clap can only list them under one heading.

use clap::Command;

/// Each heading with its commands, the everyday ones first.
pub const TASKS: [(&str, &[&str]); 7] = [
    (
        "Everyday",
        &[
            "status", "guest", "compose", "apply", "why", "events", "top", "web",
        ],
    ),
    ("Try it on this machine", &["up", "down", "lab", "drill"]),
    ("Storage and backups", &["volume", "image", "backup"]),
    (
        "Availability and scaling",
        &["migrate", "protect", "scale", "balance", "service", "group"],
    ),
    (
        "Set up and maintain boards",
        &[
            "new", "flash", "pack", "witness", "upgrade", "drain", "undrain", "disarm", "arm",
            "board", "renumber", "shutdown", "key",
        ],
    ),
    (
        "Monitoring and automation",
        &["server", "serve", "token", "notify", "metrics", "inventory"],
    ),
    (
        "Recovery and other tools",
        &[
            "config",
            "reform",
            "report",
            "show",
            "symbolize",
            "completions",
            "manual",
        ],
    ),
];

/// Gives `tool` that screen. Its commands must have been built, since they have no descriptions before.
pub fn by_task(tool: Command) -> Command {
    let (heading, literal) = (
        tool.get_styles().get_header(),
        tool.get_styles().get_literal(),
    );
    let width = tool
        .get_subcommands()
        .map(|it| it.get_name().len())
        .max()
        .unwrap_or(0);
    let mut template = String::from("{about}\n\n{usage-heading} {usage}\n");
    for (task, names) in TASKS {
        template += &format!("\n{heading}{task}:{heading:#}\n");
        for name in names {
            let about = tool.find_subcommand(name).and_then(Command::get_about);
            let about = about.cloned().unwrap_or_default();
            template += &format!("  {literal}{name:width$}{literal:#}  {about}\n");
        }
    }
    template += &format!(
        "\nAdd --help to a command to see its options.\n\n{heading}Options:{heading:#}\n{{options}}{{after-help}}"
    );
    tool.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn every_command_is_listed_once() {
        let tool = crate::Arguments::command();
        let mut commands = Vec::from_iter(tool.get_subcommands().map(Command::get_name));
        let mut listed = TASKS.map(|it| it.1).concat();
        commands.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, commands);
    }
}
