//! Checks an operator's own user data. cloud-init reads it only at the first boot, and ignores what it cannot parse, so
//! a mistake leaves a guest that nobody can log in to.

use std::collections::BTreeMap;

use hearth_common::source::decode;
use serde::de::IgnoredAny;
use serde_saphyr::DuplicateKeyPolicy;

use super::ssh_keys::is_private;

const MARKER: &str = "#cloud-config";
/// The first lines of the formats that are not checked.
const OTHER_MARKERS: [&str; 6] = [
    "#cloud-config-archive",
    "#cloud-config-jsonp",
    "#include",
    "#part-handler",
    "## template:",
    "#alpine-config",
];
/// cloud-init takes a file for a MIME archive if it has that header within so many characters.
const MIME_HEADER_WITHIN: usize = 4096;
const SCRIPT_MARKERS: [&str; 2] = ["#!", "#cloud-boothook"];
/// Keys by which a file without a marker is known to be meant for cloud-init. Talos and others take other formats.
const USUAL_KEYS: [&str; 11] = [
    "bootcmd",
    "chpasswd",
    "package_update",
    "package_upgrade",
    "packages",
    "password",
    "runcmd",
    "ssh_authorized_keys",
    "ssh_pwauth",
    "users",
    "write_files",
];

/// The bytes for the seed: UTF-8 without a byte order mark, and for a script without carriage returns.
///
/// # Errors
/// What is wrong, to follow the file's name. It never quotes the file, which may hold secrets.
pub fn checked(bytes: Vec<u8>) -> Result<Vec<u8>, String> {
    let Some(text) = decode(&bytes) else {
        // Any other file that is not text may be compressed.
        return match bytes.trim_ascii_start().starts_with(MARKER.as_bytes()) {
            true => Err("is not UTF-8: save it as that".into()),
            false => Ok(bytes),
        };
    };
    let first = text.trim_start().lines().next().unwrap_or_default();
    let begins_with = |markers: &[&str]| {
        markers
            .iter()
            .any(|it| first.to_lowercase().starts_with(it))
    };
    if is_private(first) {
        return Err(format!(
            "is a private key: name a file that begins with {MARKER}"
        ));
    }
    if begins_with(&SCRIPT_MARKERS) {
        return Ok(text.replace("\r\n", "\n").into());
    }
    let start = String::from_iter(text.chars().take(MIME_HEADER_WITHIN)).to_lowercase();
    if begins_with(&OTHER_MARKERS) || start.contains("mime-version:") {
        return Ok(text.into());
    }
    if begins_with(&[MARKER]) {
        check_yaml(&text)?;
    } else if text.lines().any(|line| {
        line.split_once(':')
            .is_some_and(|it| USUAL_KEYS.contains(&it.0))
    }) {
        return Err(format!(
            "would be ignored by cloud-init: make {MARKER} its first line"
        ));
    }
    Ok(text.into())
}

fn check_yaml(text: &str) -> Result<(), String> {
    let options = serde_saphyr::options! {
        duplicate_keys: DuplicateKeyPolicy::LastWins,
        ignore_binary_tag_for_string: true,
    };
    let parsed =
        serde_saphyr::from_str_with_options::<Option<BTreeMap<String, IgnoredAny>>>(text, options);
    parsed.map(drop).map_err(|error| {
        let line = error.location().map(|it| format!(" at line {}", it.line())).unwrap_or_default();
        format!("is not a mapping in valid YAML{line}, so cloud-init would ignore it: check it, and indent with spaces")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const USERS: &str = "users:\n  - name: anna\n";

    fn seeded(text: &str) -> Result<String, String> {
        checked(text.into()).map(|it| String::from_utf8(it).unwrap())
    }

    #[test]
    fn what_cloud_init_would_ignore_is_refused() {
        for (text, expected) in [
            (USERS.into(), "first line"),
            (format!("# cloud-config\n{USERS}"), "first line"),
            (format!("---\n#cloud-config\n{USERS}"), "first line"),
            (
                "#cloud-config\nusers:\n\t- name: anna\n".into(),
                "at line 3",
            ),
            ("#cloud-config\npassword: [secret\n".into(), "valid YAML"),
            ("#cloud-config\n- users\n".into(), "not a mapping"),
        ] {
            let why = seeded(&text).unwrap_err();
            assert!(
                why.contains(expected) && !why.contains("secret"),
                "{text}: {why}"
            );
        }
    }

    #[test]
    fn other_formats_are_taken_as_they_are() {
        for text in [
            "#cloud-config\n",
            "#cloud-config\r\na: 1\r\na: &b [0644, yes]\r\nc: *b\r\nd: !!binary /w==\r\n",
            "version: v1alpha1\nmachine:\n  type: worker\n",
            "#alpine-config\npackages: [vim]\n",
            "From nobody\nMIME-Version: 1.0\n\nusers: []\n",
            "{ \"ignition\": {} }",
            "## template: jinja\n#cloud-config\n{% if a %}\nusers: []\n{% endif %}\n",
        ] {
            assert_eq!(seeded(text).unwrap(), text);
        }
        assert_eq!(checked(vec![0x1f, 0x8b, 8]).unwrap(), [0x1f, 0x8b, 8]);
    }

    #[test]
    fn a_file_from_windows_works_like_a_clean_one() {
        let clean = format!("{MARKER}\n{USERS}");
        assert_eq!(seeded(&format!("\u{feff}{clean}")).unwrap(), clean);
        let utf16 = format!("\u{feff}{clean}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        assert_eq!(checked(utf16).unwrap(), clean.as_bytes());
        assert_eq!(
            seeded("#!/bin/sh\r\ntrue\r\n").unwrap(),
            "#!/bin/sh\ntrue\n"
        );
    }
}
