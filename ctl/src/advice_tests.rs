//! Every command that the product advises is one that the real parser accepts.

use std::fs;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use cluster_proto::state::types::Reason;

/// The folders whose sources have messages that quote commands.
const FOLDERS: [&str; 2] = [".", "../kernel/src"];
/// Fewer commands than this would mean that the search is broken.
const MIN_QUOTED: usize = 300;

/// The Rust files below `folder`, without those of tests.
fn sources(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if name.contains("tests") || name == "target" || name == "macros" {
            continue;
        } else if entry.path().is_dir() {
            found.extend(sources(&entry.path()));
        } else if name.ends_with(".rs") {
            found.push(entry.path());
        }
    }
    found
}

/// A source file without its tests.
fn product(source: &str) -> &str {
    source.split("#[cfg(test)]\nmod tests {").next().unwrap()
}

/// The commands that a source file has in backquotes, also where they continue on the next line.
fn quoted_commands(source: &str) -> Vec<String> {
    let quotes = product(source).split("`hearth ").skip(1);
    let command = |rest: &str| {
        let words = rest.split('`').next().unwrap().split_whitespace();
        Vec::from_iter(words.filter(|it| !["\\", "///", "//!", "//", "…"].contains(it))).join(" ")
    };
    quotes.map(command).collect()
}

/// The commands that a source file gives to `advice!`. They may get further options later.
fn advised_commands(source: &str) -> impl Iterator<Item = String> {
    let calls = product(source).split("advice!(").skip(1);
    calls.filter_map(|it| Some(it.split('"').nth(1)?.strip_prefix("hearth ")?.into()))
}

/// The string literals of a source file that quote a command, and are not given to `text!`.
fn untyped_literals(source: &str) -> Vec<String> {
    let lines = product(source)
        .lines()
        .filter(|it| !it.trim_start().starts_with("//"));
    let code = String::from_iter(lines.map(str::trim))
        .replace("\\\"", "")
        .replace("'\"'", "");
    let parts = Vec::from_iter(code.split('"'));
    let (pairs, _) = parts.as_chunks();
    let untyped = pairs
        .iter()
        .filter(|[before, literal]| literal.contains("`hearth ") && !before.ends_with("text!("));
    untyped.map(|[_, literal]| (*literal).into()).collect()
}

/// An example for a word that is a placeholder, such as `{guest}`, `{}M{options}` or `BOARD`.
fn filled(word: &str) -> &str {
    match word {
        "{command}" => "shutdown",
        "SIZE" => "1M",
        "PROBE" => "tcp:22",
        _ if word.starts_with('{') || word.chars().all(|it| it.is_ascii_uppercase()) => "1",
        _ => word.split('{').next().unwrap(),
    }
}

/// Why the parser refuses `command`, which lacks the program's name.
fn refusal(tool: &mut clap::Command, command: &str, may_grow: bool) -> Option<String> {
    let words = command.split(' ').flat_map(|it| filled(it).split(' '));
    let words = ["hearth"].into_iter().chain(words);
    let error = tool.try_get_matches_from_mut(words).err()?;
    // A sentence that fills nothing in may only name a command or an option, and leave its operands out.
    let is_mention = may_grow || !command.contains('{');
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
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let (mut quoted, mut refused) = (0, String::new());
    for path in FOLDERS.iter().flat_map(|it| sources(&root.join(it))) {
        let source = fs::read_to_string(&path).unwrap();
        let whole = quoted_commands(&source).into_iter().map(|it| (it, false));
        for (command, may_grow) in whole.chain(advised_commands(&source).map(|it| (it, true))) {
            quoted += 1;
            if let Some(why) = refusal(&mut tool, &command, may_grow) {
                refused += &format!("{}: `hearth {command}`: {why}\n", path.display());
            }
        }
    }
    assert!(refused.is_empty(), "{refused}");
    assert!(quoted >= MIN_QUOTED, "only {quoted} commands were found");
}

#[test]
fn the_libraries_quote_commands_only_as_advice() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let paths = ["client/src", "backup/src"]
        .iter()
        .flat_map(|it| sources(&root.join(it)));
    let untyped = paths.flat_map(|it| untyped_literals(&fs::read_to_string(it).unwrap()));
    // Scripts compare this `reason`, so it keeps its released wording.
    let reason = hearth_client::words::reason(Reason::PoolFull);
    assert_eq!(Vec::from_iter(untyped), [reason]);
}

#[test]
fn wrong_advice_is_found() {
    let source = "\"`hearth guest stopp {name}`, `hearth drain {name} \\\n --now`, `hearth volume force {name}`\"";
    let commands = quoted_commands(source);
    assert_eq!(commands[1], "drain {name} --now");
    let mut tool = crate::whole_command_line();
    for command in commands {
        assert!(refusal(&mut tool, &command, false).is_some(), "{command}");
    }
}
