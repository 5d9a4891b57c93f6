//! Keeps private files out of `git add -A`, by appending to the `.gitignore` beside them.
//!
//! No line is ever changed or removed. Nothing is written outside Git's working trees and configurations' folders. The
//! latter count because they often become a working tree later.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use nix::libc::O_NOFOLLOW;

use super::folder_of;

const IGNORE_FILE: &str = ".gitignore";
const EVERYTHING: &str = "*";
/// It shows that a folder has got its [`USUAL_NAMES`], so a line that the user deletes does not come back.
const HEADING: &str = "# Hearth: secrets and guests' data.";
/// What the tool or the user may have put into a configuration's folder before the tool listed each file.
const USUAL_NAMES: &str = "*.key *.key.* *.env *.url *.token *.pem *.cpio *.img *.raw *.qcow2 *.hearth *.pcap *.log \
                           *.secrets/ *.server/ *.firmware/ *.backups/ .hearth-* hearth-report-*";

/// Has Git ignore the usual private files beside a configuration and below it.
///
/// # Errors
/// The `.gitignore` cannot be written.
pub fn protect_configuration(configuration: &Path) -> io::Result<()> {
    let folder = folder_of(configuration);
    let rules = read(folder);
    if rules.contains(HEADING) {
        return Ok(());
    }
    let lines = Vec::from_iter([HEADING].into_iter().chain(USUAL_NAMES.split(' ')));
    append(folder, &rules, &lines.join("\n"))
}

/// Has Git ignore this file or folder, which need not exist yet.
///
/// # Errors
/// The `.gitignore` beside it cannot be written.
pub fn ignore(path: &Path) -> io::Result<()> {
    let Some(name) = path.file_name() else {
        return Ok(());
    };
    let name = name.to_string_lossy();
    let escape = |letter: char| match letter {
        '\\' | '*' | '?' | '[' | ' ' => format!("\\{letter}"),
        // A line cannot hold these, or bytes that are not UTF-8.
        '\n' | '\r' | char::REPLACEMENT_CHARACTER => "*".into(),
        _ => letter.into(),
    };
    let pattern = format!("/{}", String::from_iter(name.chars().map(escape)));
    add_rule(folder_of(path), &name, &pattern)
}

pub(super) fn ignore_prefix(folder: &Path, prefix: &str) -> io::Result<()> {
    add_rule(folder, prefix, &format!("{prefix}*"))
}

pub(super) fn ignore_contents(new_folder: &Path) -> io::Result<()> {
    append(new_folder, "", EVERYTHING)
}

fn add_rule(folder: &Path, name: &str, pattern: &str) -> io::Result<()> {
    let rules = read(folder);
    match !is_decided(&rules, name, pattern) && may_be_committed(folder) {
        true => append(folder, &rules, pattern),
        false => Ok(()),
    }
}

/// True if these rules certainly ignore `name`, or if the user has made an exception for that very name.
fn is_decided(rules: &str, name: &str, pattern: &str) -> bool {
    let is_exact = |rule: &str| rule.trim_start_matches('/') == pattern.trim_start_matches('/');
    let is_plain = |rule: &str| !rule.contains(['*', '?', '[', '\\']);
    // The last rule that matches counts.
    for rule in rules.lines().rev() {
        match rule.strip_prefix('!') {
            Some(exception) if is_exact(exception) => return true,
            // It may match.
            Some(exception) if !is_plain(exception) => return false,
            Some(_) => {}
            None => {
                let suffix = rule.strip_prefix('*').filter(|it| is_plain(it));
                let prefix = rule
                    .strip_suffix('*')
                    .filter(|it| is_plain(it) && !it.starts_with('#'));
                if is_exact(rule)
                    || suffix.is_some_and(|it| name.ends_with(it))
                    || prefix.is_some_and(|it| name.starts_with(it))
                {
                    return true;
                }
            }
        }
    }
    false
}

/// True inside a working tree or a configuration's folder, unless all of a folder around it is ignored.
///
/// A folder that is missing is the caller's error to report.
fn may_be_committed(folder: &Path) -> bool {
    let Ok(folder) = folder.canonicalize() else {
        return false;
    };
    for ancestor in folder.ancestors() {
        let rules = read(ancestor);
        if rules.lines().last() == Some(EVERYTHING) {
            return false;
        }
        if rules.contains(HEADING)
            || [".git", "cluster.toml"]
                .iter()
                .any(|it| ancestor.join(it).exists())
        {
            return true;
        }
    }
    false
}

fn read(folder: &Path) -> String {
    let path = folder.join(IGNORE_FILE);
    // Reading a pipe would block.
    let bytes = path.is_file().then(|| fs::read(path).ok()).flatten();
    String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()
}

fn append(folder: &Path, rules: &str, lines: &str) -> io::Result<()> {
    let path = folder.join(IGNORE_FILE);
    let separator = if rules.is_empty() || rules.ends_with('\n') {
        ""
    } else {
        "\n"
    };
    // Git does not follow such a link either.
    let file = File::options()
        .create(true)
        .append(true)
        .custom_flags(O_NOFOLLOW)
        .open(&path);
    let written = file.and_then(|mut it| it.write_all(format!("{separator}{lines}\n").as_bytes()));
    written.map_err(|error| {
        let why = format!(
            "{} must list it, and cannot be written ({error})",
            path.display()
        );
        io::Error::new(error.kind(), why)
    })
}
