//! Renders the command line as `docs/reference/cli.md`, and tests that the page is current.

use clap::{Arg, Command, CommandFactory as _};
use hearth_common::report::EXIT_CODES;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/cli.md");
const UPDATE: &str = "HEARTH_UPDATE_DOCS=1 cargo test -p hearth --lib manual";

/// Help text as one line of Markdown, safe inside a table.
fn inline(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    line.replace('|', "\\|")
}

/// Breaks long lines at spaces, since a code block does not wrap by itself.
fn wrap(text: &str) -> String {
    const WIDTH: usize = 120;
    let mut lines = Vec::new();
    for mut line in text.lines() {
        while line.len() > WIDTH
            && let Some(space) = line.as_bytes()[..=WIDTH]
                .iter()
                .rposition(|byte| *byte == b' ')
        {
            lines.push(line[..space].trim_end());
            line = &line[space + 1..];
        }
        lines.push(line);
    }
    lines.join("\n")
}

/// The table row of one argument.
fn row(arg: &Arg) -> String {
    let mut name = format!("`{arg}`");
    if let (Some(short), Some(_)) = (arg.get_short(), arg.get_long()) {
        name = format!("`-{short}`, {name}");
    }
    let help = arg.get_long_help().or(arg.get_help());
    let mut help = help.map(ToString::to_string).unwrap_or_default();
    help.truncate(help.trim_end_matches('.').len());
    let mut note = |label: &str, values: Vec<String>| {
        if !values.is_empty() {
            help += &format!(". {label}: `{}`", values.join("`, `"));
        }
    };
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values();
        note(
            "Values",
            values
                .iter()
                .map(|value| value.get_name().to_owned())
                .collect(),
        );
        let defaults = arg.get_default_values().iter();
        note(
            "Default",
            defaults.map(|value| value.display().to_string()).collect(),
        );
    }
    note(
        "Environment",
        arg.get_env()
            .iter()
            .map(|name| name.display().to_string())
            .collect(),
    );
    let aliases = arg.get_all_aliases().unwrap_or_default();
    note(
        "Alias",
        aliases.iter().map(|alias| format!("--{alias}")).collect(),
    );
    format!("| {} | {} |\n", inline(&name), inline(&help))
}

fn table(rows: &[String]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    format!("\n| argument | meaning |\n|---|---|\n{}", rows.concat())
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command
        .get_subcommands()
        .filter(|sub| !sub.is_hide_set() && sub.get_name() != "help")
}

/// A linked list of the subcommands of `command`, which is typed as `path`.
fn index(command: &Command, path: &str) -> String {
    let mut text = String::new();
    for sub in subcommands(command) {
        if text.is_empty() {
            text += "\n| command | purpose |\n|---|---|\n";
        }
        let name = sub.get_name();
        let about = sub.get_about().map(ToString::to_string).unwrap_or_default();
        text += &format!(
            "| [`{name}`](#{}-{name}) | {} |\n",
            path.replace(' ', "-"),
            inline(&about)
        );
    }
    text
}

/// The sections of `command` and its subcommands. A link replaces `cluster_rows` where a command has all of them.
fn section(command: &Command, parent: &str, cluster_rows: &[String]) -> String {
    let path = format!("{parent} {}", command.get_name());
    let mut text = format!("\n{} {path}\n", "#".repeat(path.split(' ').count()));
    if let Some(about) = command.get_long_about().or(command.get_about()) {
        text += &format!("\n{}.\n", about.to_string().trim_end_matches('.'));
    }
    text += &format!("\n```text\n{}\n```\n", command.clone().render_usage());
    for alias in command.get_all_aliases() {
        text += &format!("\nAlias: `{parent} {alias}`.\n");
    }
    let mut rows: Vec<_> = command
        .get_arguments()
        .filter(|arg| {
            !arg.is_hide_set() && !matches!(arg.get_long(), Some("help" | "json" | "verbose"))
        })
        .map(row)
        .collect();
    if cluster_rows.iter().all(|row| rows.contains(row)) {
        rows.retain(|row| !cluster_rows.contains(row));
        text += "\nTakes the [cluster options](#cluster-options).\n";
    }
    text += &table(&rows);
    let details = command.get_after_long_help().or(command.get_after_help());
    let details = details
        .map(ToString::to_string)
        .unwrap_or_default()
        .replace(EXIT_CODES, "");
    if !details.trim().is_empty() {
        text += &format!("\n```text\n{}\n```\n", wrap(details.trim()));
    }
    text += &index(command, &path);
    for sub in subcommands(command) {
        text += &section(sub, &path, cluster_rows);
    }
    text
}

fn render(mut tool: Command) -> String {
    tool.build();
    let global_rows: Vec<_> = tool.get_arguments().map(row).collect();
    // The only options of `status` under a heading are those that select the cluster.
    let status = tool.find_subcommand("status").expect("the status command");
    let cluster_rows: Vec<_> = status
        .get_arguments()
        .filter(|arg| arg.get_help_heading().is_some())
        .map(row)
        .collect();
    let mut text = format!(
        "# Commands\n\n<!-- Generated from the tool's help by: {UPDATE} -->\n\n\
         [Output and errors](output.md) explains JSON, exit codes and error codes.\n\
         {}\n## Global options\n{}\n## Cluster options\n{}",
        index(&tool, "hearth"),
        table(&global_rows),
        table(&cluster_rows),
    );
    for command in subcommands(&tool) {
        text += &section(command, "hearth", &cluster_rows);
    }
    text
}

#[test]
fn the_command_reference_is_current() {
    let rendered = render(crate::Arguments::command());
    super::assert_current(PAGE, &rendered);
}
