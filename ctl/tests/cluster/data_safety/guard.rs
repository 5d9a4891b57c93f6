//! Asks the tool which commands, keys and files there are, and fails for each one that has no row.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::Step;
use super::rig::{CLUSTER, write_files};
use super::rows::{self, NO_ROW};
use crate::boards::hearth;

/// The tables of `cluster.toml`: the prefix of their keys, a line of the configuration, and what replaces it to put an
/// unknown key into that table.
const TABLES: [(&str, &str, &str); 14] = [
    ("", "[cluster]", "zzz = 1\n[cluster]"),
    ("cluster.", "[cluster]", "[cluster]\nzzz = 1"),
    ("board.", "[[board]]", "[[board]]\nzzz = 1"),
    ("witness.", "# end", "[[witness]]\nname = 'desk'\nzzz = 1"),
    ("guest.", "[[guest]]", "[[guest]]\nzzz = 1"),
    (
        "guest.",
        "kernel = 'kernel'",
        "firmware = 'kernel'\nzzz = 1",
    ),
    (
        "guest.cloud.",
        "kernel = 'kernel'",
        "firmware = 'kernel'\ncloud.zzz = 1",
    ),
    ("guest.nic.", "[[guest.nic]]", "[[guest.nic]]\nzzz = 1"),
    ("guest.disk.", "[[guest.disk]]", "[[guest.disk]]\nzzz = 1"),
    ("group.", "# end", "[[group]]\nzzz = 1"),
    ("group.", "# end", "[[group]]\nfirmware = 'kernel'\nzzz = 1"),
    ("group.nic.", "# end", "[[group]]\n[[group.nic]]\nzzz = 1"),
    ("group.disk.", "# end", "[[group]]\n[[group.disk]]\nzzz = 1"),
    ("service.", "# end", "[[service]]\nzzz = 1"),
];
const PACK: [&str; 6] = [
    "pack",
    "cluster.toml",
    "--board",
    "alpha",
    "-o",
    "alpha.cpio",
];

/// The commands at or below `words`, as their help lists them. One without a row stands for all below it.
fn commands(folder: &Path, words: &[&str]) -> Vec<String> {
    let help = hearth(folder, &[words, &["-h"]].concat()).stdout;
    let help = String::from_utf8(help).unwrap();
    let name = words.join(" ");
    let list = match words {
        // The first screen has several headings.
        [] => help.split_once("\nOptions:").map(|it| it.0),
        _ => help
            .split_once("\nCommands:\n")
            .and_then(|it| it.1.split("\n\n").next()),
    };
    let Some(list) = list.filter(|_| !exempt().contains(&name)) else {
        return vec![name];
    };
    let names = list
        .lines()
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let below = names.filter(|name| !["", "help"].contains(name));
    below
        .flat_map(|name| commands(folder, &[words, &[name]].concat()))
        .collect()
}

/// All keys, as the parser lists them when it meets an unknown one.
fn keys(folder: &Path) -> Vec<String> {
    let mut all = Vec::new();
    for (prefix, line, wrong) in TABLES {
        fs::write(
            folder.join("cluster.toml"),
            CLUSTER.replacen(line, wrong, 1),
        )
        .unwrap();
        let said = hearth(folder, &[&PACK[..], &["--json"]].concat()).stdout;
        let said = String::from_utf8(said).unwrap();
        let (_, list) = said.split_once("keys here are: ").expect(&said);
        let list = list.split('"').next().unwrap().split(", ");
        all.extend(list.map(|key| format!("{prefix}{key}")));
    }
    all
}

/// The configuration, and the files that the tool keeps beside it.
fn files(folder: &Path) -> Vec<String> {
    fs::write(folder.join("cluster.toml"), CLUSTER).unwrap();
    assert!(hearth(folder, &PACK).status.success());
    assert!(hearth(folder, &["key", "renew"]).status.success());
    let names = fs::read_dir(folder)
        .unwrap()
        .map(|it| it.unwrap().file_name());
    let names = names.map(|name| name.into_string().unwrap());
    names
        .filter(|it| it.starts_with("cluster."))
        .map(|it| format!("file {it}"))
        .collect()
}

fn listed(list: &str) -> impl Iterator<Item = String> {
    list.split(", ").map(String::from)
}

fn exempt() -> BTreeSet<String> {
    NO_ROW.iter().flat_map(|it| listed(it)).collect()
}

#[test]
fn every_command_key_and_file_has_a_row() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    write_files(folder);
    let all = [commands(folder, &[]), keys(folder), files(folder)].concat();
    let all: BTreeSet<_> = all.into_iter().collect();
    let covered = rows::all().flat_map(|row| listed(row.covers));
    let covered: BTreeSet<_> = covered.chain(exempt()).collect();
    let missing: Vec<_> = all.difference(&covered).collect();
    assert!(missing.is_empty(), "add a row in rows/ for {missing:?}");
    let unknown: Vec<_> = covered.difference(&all).collect();
    assert!(unknown.is_empty(), "the tool has no {unknown:?}");
}

#[test]
fn a_row_touches_what_it_claims_to_cover() {
    for row in rows::all() {
        let texts = row.steps.iter().map(|step| match *step {
            Step::Edit(old, new) => format!("cluster.toml {old} {new}"),
            Step::Write(file, _) | Step::Copy(_, file) | Step::Lose(file) => file.into(),
            Step::Run(line, _) | Step::Interrupted(line) => line.into(),
            Step::Refused(line, ..) | Step::Asks(line, ..) | Step::Offline(line, ..) => line.into(),
            _ => String::new(),
        });
        let texts = texts.collect::<Vec<_>>().join("\n");
        for claim in listed(row.covers) {
            let word = claim.strip_prefix("file ").or(claim.rsplit('.').next());
            assert!(texts.contains(word.unwrap()), "{}: {claim}", row.title);
        }
    }
}
