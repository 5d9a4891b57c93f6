//! Every command that the product advises is one that the real parser accepts.

use std::fs;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use hearth_client::{ActionId, Advice};

/// The folders whose sources have messages that quote commands.
const FOLDERS: [&str; 2] = [".", "../kernel/src"];
/// Fewer commands than this would mean that the search is broken.
const MIN_QUOTED: usize = 300;

/// The Rust files below `folder`, without those of tests.
fn sources(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if name.contains("tests") || name == "target" {
            continue;
        } else if entry.path().is_dir() {
            found.extend(sources(&entry.path()));
        } else if name.ends_with(".rs") {
            found.push(entry.path());
        }
    }
    found
}

/// The commands that a source file has in backquotes, also where they continue on the next line.
fn quoted_commands(source: &str) -> Vec<String> {
    let product = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let quotes = product.split("`hearth ").skip(1);
    let command = |rest: &str| {
        let words = rest.split('`').next().unwrap().split_whitespace();
        Vec::from_iter(words.filter(|it| !["\\", "///", "//!", "//", "…"].contains(it))).join(" ")
    };
    quotes.map(command).collect()
}

/// An example for a word that is a placeholder, such as `{guest}`, `{}M{options}` or `BOARD`.
fn filled(word: &str) -> &str {
    match word {
        "{command}" => "shutdown",
        "{name}{options}" => "1 --size 1M",
        "SIZE" => "1M",
        "PROBE" => "tcp:22",
        _ if word.starts_with('{') || word.chars().all(|it| it.is_ascii_uppercase()) => "1",
        _ => word.split('{').next().unwrap(),
    }
}

/// Why the parser refuses `command`, which lacks the program's name.
fn refusal(tool: &mut clap::Command, command: &str) -> Option<String> {
    let words = command.split(' ').flat_map(|it| filled(it).split(' '));
    let words = ["hearth"].into_iter().chain(words);
    let error = tool.try_get_matches_from_mut(words).err()?;
    // A sentence that fills nothing in may only name a command or an option, and leave its operands out.
    let is_mention = !command.contains('{');
    let is_incomplete = matches!(
        error.kind(),
        ErrorKind::MissingRequiredArgument
            | ErrorKind::MissingSubcommand
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    ) || error.to_string().contains("a value is required");
    let is_help = matches!(
        error.kind(),
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion
    );
    (!(is_help || is_mention && is_incomplete)).then(|| error.to_string())
}

#[test]
fn all_advice_parses() {
    let mut tool = crate::whole_command_line();
    let has_subject = |it| !matches!(it, ActionId::Upgrade | ActionId::RepairBackups);
    let typed =
        (ActionId::ALL.iter()).map(|it| Advice::new(*it, has_subject(*it).then_some("web")));
    for advice in typed.chain([Advice::new(ActionId::Arm, None)]) {
        let parsed = tool.try_get_matches_from_mut(advice.command.split(' '));
        assert!(parsed.is_ok(), "{advice}: {parsed:?}");
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let (mut quoted, mut refused) = (0, String::new());
    for path in FOLDERS.iter().flat_map(|it| sources(&root.join(it))) {
        for command in quoted_commands(&fs::read_to_string(&path).unwrap()) {
            quoted += 1;
            if let Some(why) = refusal(&mut tool, &command) {
                refused += &format!("{}: `hearth {command}`: {why}\n", path.display());
            }
        }
    }
    assert!(refused.is_empty(), "{refused}");
    assert!(quoted >= MIN_QUOTED, "only {quoted} commands were found");
}

#[test]
fn wrong_advice_is_found() {
    let source = "\"`hearth guest stopp {name}`, `hearth drain {name} \\\n --now`, `hearth volume force {name}`\"";
    let commands = quoted_commands(source);
    assert_eq!(commands[1], "drain {name} --now");
    let mut tool = crate::whole_command_line();
    for command in commands {
        assert!(refusal(&mut tool, &command).is_some(), "{command}");
    }
}
