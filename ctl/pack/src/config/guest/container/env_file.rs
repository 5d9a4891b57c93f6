//! Environment files, as `docker run --env-file` reads them. Any part of one may be a secret, so no error quotes it.

use std::collections::BTreeMap;
use std::path::Path;

use hearth_common::source::decode;
use hearth_init_protocol::settings::MAX_SETTINGS_BYTES;

use crate::config::guest::cloud::read_file;

/// Reads the variables in a file.
///
/// # Errors
/// It cannot be read or is too large, or [`parse_env_file`] refuses it.
pub fn read_env_file(path: &Path) -> Result<BTreeMap<String, String>, String> {
    let bytes = read_file(path, MAX_SETTINGS_BYTES as u64)?;
    parse_env_file(&bytes).map_err(|why| format!("in {}, {why}", path.display()))
}

/// Parses lines of `NAME=value`. A value is the rest of its line, with any quotes and spaces, and the last one counts.
///
/// # Errors
/// A line is malformed. So is a name alone, for which Docker would take the value from its own environment.
pub fn parse_env_file(bytes: &[u8]) -> Result<BTreeMap<String, String>, String> {
    let text = decode(bytes)
        .filter(|it| !it.contains('\0'))
        .ok_or("the text is not valid UTF-8: save it as UTF-8")?;
    let text = text.replace("\r\n", "\n");
    // Files that were joined have a byte order mark in the middle.
    let is_blank = |it: char| it.is_whitespace() || it == '\u{feff}';
    let mut variables = BTreeMap::new();
    for (number, line) in (1..).zip(
        text.split(['\n', '\r'])
            .map(|it| it.trim_start_matches(is_blank)),
    ) {
        match line.split_once('=') {
            _ if line.is_empty() || line.starts_with('#') => {}
            Some((name, value)) if is_variable_name(name) => {
                variables.insert(name.into(), value.into());
            }
            Some(_) => {
                return Err(format!(
                    "line {number} has an invalid name: write NAME=value, without `export` or a space before the ="
                ));
            }
            None => {
                return Err(format!(
                    "line {number} has no value: write NAME=value on a single line"
                ));
            }
        }
    }
    Ok(variables)
}

/// Names the variables of a `file` that a shell or Docker Compose would read differently.
pub fn env_file_warning(file: &str, variables: &BTreeMap<String, String>) -> Option<String> {
    let is_ambiguous = |value: &str| {
        value.starts_with(['"', '\'']) || value.contains(" #") || value.trim() != value
    };
    let ambiguous = variables.iter().filter(|it| is_ambiguous(it.1));
    let names = Vec::from_iter(ambiguous.map(|it| it.0.as_str())).join(", ");
    (!names.is_empty()).then(|| {
        format!(
            "as with `docker run`, quotes, outer spaces and comments are part of a value. Check {names} in {file}"
        )
    })
}

pub(super) fn is_variable_name(name: &str) -> bool {
    !name.is_empty()
        && !name.contains(|it: char| it == '=' || it.is_whitespace() || it.is_control())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "# a comment\n\n  A=first\nB=\"x = y\" # kept \nEMPTY=\nA=grün";

    #[test]
    fn every_encoding_and_line_ending_gives_the_same_variables() {
        let expected = [("A", "grün"), ("B", "\"x = y\" # kept "), ("EMPTY", "")];
        let expected = BTreeMap::from(expected.map(|it| (it.0.to_string(), it.1.to_string())));
        let windows = format!("\u{feff}{}\r\n", FILE.replace('\n', "\r\n"));
        for bytes in [
            Vec::from(FILE),
            FILE.replace('\n', "\r").into(),
            windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            windows.repeat(2).into(),
        ] {
            assert_eq!(parse_env_file(&bytes).unwrap(), expected);
        }
    }

    #[test]
    fn values_that_a_shell_would_read_differently_are_named() {
        let warning = |text: &[u8]| env_file_warning("db.env", &parse_env_file(text).unwrap());
        assert_eq!(warning(b"A=it's a#b\r\nB="), None);
        let text = warning(b"A='x'\nB=\"x\"\nC=x \nD= x\nE=x # y\nF=x").unwrap();
        assert!(text.ends_with("Check A, B, C, D, E in db.env"), "{text}");
    }

    #[test]
    fn errors_quote_nothing_from_the_file() {
        for (line, reason) in [
            (&b"hunter2"[..], "line 2 has no value"),
            (b"export A=hunter2", "line 2 has an invalid name"),
            (b"hunter2 = x", "line 2 has an invalid name"),
            (b"=hunter2", "line 2 has an invalid name"),
            (b"A=hunter2\xfc", "UTF-8"),
            (b"A=hunter2\0", "UTF-8"),
        ] {
            let error = parse_env_file(&[b"B=1\r\n", line].concat()).unwrap_err();
            assert!(
                error.contains(reason) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }
}
