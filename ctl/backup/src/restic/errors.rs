//! Interprets what restic writes to its standard error.
//!
//! Its own verdict is no evidence: `check` says that the repository contains errors when a connection drops, and
//! `snapshots` then succeeds with an empty list. So damage has to be shown by what restic has read.

use std::fs;
use std::path::Path;

use hearth_client::{Code, Phrase, Text};

use super::is_id;

/// What ends the error for a full repository.
pub static NO_SPACE_ADVICE: Phrase = Phrase::new(|| {
    text!(": free some space there, or keep fewer backups and run `hearth backup prune`")
});
/// How many of restic's lines an error repeats.
const MAX_ERROR_LINES: usize = 4;
/// What restic says of bytes that it has read in full, and that are wrong.
const WRONG_BYTES: [&str; 8] = [
    "ciphertext verification failed",
    // A part of a file reads as zeros.
    "nonce is invalid",
    "decrypting blob",
    "decompressing blob",
    "Pack ID does not match",
    "unexpected pack id",
    "returned invalid hash",
    "wrong data returned",
];
/// What it says of data that is absent or cut short. A lost connection can look the same.
const MISSING_DATA: [&str; 7] = [
    // restic says so too when it lacks a blob of the parent.
    "at least one source file could not be read",
    "not found in",
    ": does not exist",
    "unexpected file size",
    "packs from index missing in repo",
    "invalid data returned",
    "too short",
];
/// What SFTP, HTTP and mounted file systems say when the other side has gone.
const LOST_CONNECTION: [&str; 17] = [
    "connection lost",
    "connection reset",
    "connection refused",
    "connection timed out",
    "broken pipe",
    "ssh command exited",
    "i/o timeout",
    "request timeout",
    "handshake timeout",
    "no route to host",
    "network is unreachable",
    "no such host",
    "host is down",
    "is not connected",
    "stale file handle",
    "stale NFS file handle",
    "HTTP response (5",
];

/// After these, restic goes on as if the files that it could not list were missing.
const FAILED_LISTING: [&str; 4] = ["List failed", "List(data) failed", "Decode: ", "readdirent"];

/// Where a repository is.
#[derive(Clone, Copy)]
pub(super) enum Place<'a> {
    Folder(&'a Path),
    Remote,
}

impl Place<'_> {
    /// True if its disk is no longer mounted, so that every file seems to be missing.
    fn has_vanished(self) -> bool {
        matches!(self, Self::Folder(it) if fs::read(it.join("config")).is_err())
    }

    /// True if a file that restic could not read is short or unreadable. Over a network, nothing tells that from a
    /// connection that was cut.
    fn confirms_bad_file(self, line: &str) -> bool {
        let Self::Folder(folder) = self else {
            return false;
        };
        let mut ids = line
            .split(|it: char| !it.is_ascii_hexdigit())
            .filter(|it| is_id(it));
        let is_unreadable = |id: &str| {
            let places = [
                format!("data/{}", &id[..2]),
                "index".into(),
                "snapshots".into(),
            ];
            places
                .iter()
                .map(|it| folder.join(it).join(id))
                .any(|it| it.exists() && fs::read(it).is_err())
        };
        line.contains("unexpected EOF")
            || line.contains("input/output error") && ids.any(is_unreadable)
    }
}

/// The lines about failures that restic has not retried.
fn final_lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|it| !it.contains(", retrying after "))
}

fn has_any(text: &str, phrases: &[&str]) -> bool {
    final_lines(text).any(|line| phrases.iter().any(|it| line.contains(it)))
}

/// True if a command with exit code 0 has not seen all of the repository.
pub(super) fn has_ended_early(text: &str) -> bool {
    has_any(text, &LOST_CONNECTION) || text.contains("could not load snapshots")
}

/// True if the text shows that data is wrong, or is missing unless the connection was lost.
pub(super) fn shows_damage(text: &str) -> bool {
    let names_absent_pack = |line: &str| {
        ["<data/", "u003cdata/"].iter().any(|it| line.contains(it))
            && ["not found", "no such file", "does not exist"]
                .iter()
                .any(|it| line.contains(it))
    };
    has_any(text, &WRONG_BYTES)
        || has_any(text, &MISSING_DATA)
        || final_lines(text).any(names_absent_pack)
}

/// Turns restic's fatal error back into text. Recent releases wrap it in JSON.
pub(super) fn unwrap_fatal_error(errors: &str) -> String {
    let unwrap = |line: &str| {
        let json: serde_json::Value = serde_json::from_str(line).unwrap_or_default();
        match json["message"].as_str() {
            Some(message) if json["message_type"] == "exit_error" => format!("{message}\n"),
            _ => line.into(),
        }
    };
    errors.split_inclusive('\n').map(unwrap).collect()
}

/// The code of a failure, and what to do about it. Only recent releases of restic have distinct exit codes.
pub(super) fn diagnose(text: &str, place: Place<'_>) -> (Code, Text) {
    const CHECK_CREDENTIALS: &str = ": check the user name and password for that server";
    let has = |parts: &[&str]| parts.iter().any(|it| text.contains(it));
    let is_denied = has(&["(401)", "(403)"]);
    if has(&["repository is already locked"]) {
        (Code::Busy, ": try again when that program has ended".into())
    } else if has(&["wrong password"]) {
        (
            Code::Refused,
            ": `password_file` must name the file that this repository was created with".into(),
        )
    } else if has(&["no space left", "disk quota exceeded"]) {
        (Code::NoSpace, Text::from(&NO_SPACE_ADVICE))
    } else if has(&["already exists", "already initialized"]) {
        (Code::AlreadyExists, "".into())
    } else if is_denied && has(&["create repository at"]) {
        (Code::Failed, CHECK_CREDENTIALS.into())
    } else if is_denied && has(&["unable to open config file"]) {
        (Code::Unreachable, CHECK_CREDENTIALS.into())
    } else if has(&["unable to start the sftp"]) {
        (
            Code::Unreachable,
            ": check that the host is on and can be reached. If it is, log in once with `ssh`, accept its host key, \
             and check that no password is needed".into(),
        )
    } else if has(&["Is there a repository at", "unable to open repo"]) {
        (
            Code::Unreachable,
            text!(
                ": check that it is mounted or can be reached; `hearth backup init` creates a new one"
            ),
        )
    } else if !has_any(text, &WRONG_BYTES)
        && (has_any(text, &LOST_CONNECTION)
            || has_any(text, &FAILED_LISTING)
            || place.has_vanished() && shows_damage(text))
    {
        (
            Code::Unreachable,
            ": the connection was lost. Check that the repository can be reached, and try again"
                .into(),
        )
    } else if shows_damage(text) || final_lines(text).any(|it| place.confirms_bad_file(it)) {
        (Code::Damaged, ": the repository is damaged".into())
    } else if has(&["unexpected EOF", "input/output error"]) {
        (
            Code::Unreachable,
            ": it could not be read to the end. Check its disk and its connection, and try again"
                .into(),
        )
    } else {
        (Code::Failed, "".into())
    }
}

/// The first distinct lines of restic's errors, as one line of plain text.
pub(super) fn summarize(text: &str) -> Option<String> {
    let mut lines: Vec<String> = Vec::new();
    for line in text
        .lines()
        .take_while(|it| !it.starts_with("Is there a repository"))
    {
        // Each retry repeats its cause behind another delay, and a stack trace may follow.
        let line = line
            .split_once(", retrying after ")
            .map_or(line, |(_, rest)| {
                rest.split_once(": ").map_or(rest, |it| it.1)
            });
        let is_trace = line.starts_with(['\t', ' ']) || !line.trim().contains(' ');
        let line = line.trim().replace(char::is_control, " ");
        if !is_trace && !lines.contains(&line) && lines.len() < MAX_ERROR_LINES {
            lines.push(line);
        }
    }
    (!lines.is_empty()).then(|| lines.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_and_stack_traces_are_left_out_of_an_error() {
        let text = "Save(<data/1>) returned error, retrying after 1s: no space left on device\n\
                    Save(<data/2>) returned error, retrying after 2s: no space left on device\n\
                    Fatal: unable to save\nmain.runBackup\n\t/cmd/restic/cmd_backup.go:1 +0x1\n";
        assert_eq!(
            summarize(text).unwrap(),
            "no space left on device; Fatal: unable to save"
        );
        assert_eq!(diagnose(text, Place::Remote).0, Code::NoSpace);
    }

    /// The lines are those of restic 0.14 and 0.18.
    #[test]
    fn only_what_was_read_counts_as_damage() {
        for (line, code) in [
            (
                "pack 6df1 failed to download: StreamPack: connection lost",
                Code::Unreachable,
            ),
            (
                "Load(<data/6df1>, 31, 0) failed: ssh command exited: signal: terminated",
                Code::Unreachable,
            ),
            (
                "pack 6df1 failed to download: StreamPack: ReadFull: unexpected EOF",
                Code::Unreachable,
            ),
            (
                "error loading index b4ff: invalid data returned\nerror: connection lost",
                Code::Unreachable,
            ),
            (
                "Load(<index/b4ff>) returned error, retrying after 1s: invalid data returned",
                Code::Failed,
            ),
            (
                "Pack ID does not match, want 6df1, got bba9\nerror: connection lost",
                Code::Damaged,
            ),
            (
                "pack 6df1: unexpected file size: got 10, expected 31",
                Code::Damaged,
            ),
            ("pack 6df1: does not exist", Code::Damaged),
            (
                "List failed, server response: 502 Bad Gateway\npack 6df1: does not exist",
                Code::Unreachable,
            ),
            (
                "error: load <snapshot/cbf9>: invalid data returned",
                Code::Damaged,
            ),
        ] {
            let text = format!("{line}\nFatal: repository contains errors\n");
            assert_eq!(diagnose(&text, Place::Remote).0, code, "{line}");
        }
    }

    #[test]
    fn a_folder_that_has_been_unmounted_lacks_no_packs() {
        let folder = tempfile::tempdir().unwrap();
        let code = || diagnose("pack 6df1: does not exist", Place::Folder(folder.path())).0;
        assert_eq!(code(), Code::Unreachable);
        fs::write(folder.path().join("config"), "").unwrap();
        assert_eq!(code(), Code::Damaged);
    }

    #[test]
    fn success_after_a_lost_connection_is_none_unless_a_retry_has_worked() {
        assert!(has_ended_early(
            "could not load snapshots: ssh command exited: signal: terminated"
        ));
        assert!(has_ended_early(
            "could not load snapshot cbf9c0d2: connection lost"
        ));
        assert!(!has_ended_early(
            "Load(<data/6df1>) returned error, retrying after 1s: connection reset by peer"
        ));
    }

    #[test]
    fn a_fatal_error_in_json_is_shown_as_text() {
        let json = r#"{"message_type":"exit_error","code":1,"message":"Fatal: unable to start the sftp session"}"#;
        let text = unwrap_fatal_error(&format!("a warning\n{json}\n"));
        assert_eq!(
            summarize(&text).unwrap(),
            "a warning; Fatal: unable to start the sftp session"
        );
        assert!(diagnose(&text, Place::Remote).1.contains("host key"));
    }

    #[test]
    fn a_server_that_rejects_the_credentials_is_not_taken_for_a_missing_repository() {
        let text = "Fatal: unable to open config file: unexpected HTTP response (401): 401 Unauthorized\n\
                    Is there a repository at the following location?\n";
        assert!(
            diagnose(text, Place::Remote)
                .1
                .contains("user name and password")
        );
    }
}
