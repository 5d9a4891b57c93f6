//! Interprets what restic writes to its standard error.

use hearth_client::{Code, Phrase, Text};

/// What ends the error for a full repository.
pub static NO_SPACE_ADVICE: Phrase = Phrase::new(|| {
    text!(": free some space there, or keep fewer backups and run `hearth backup prune`")
});
/// How many of restic's lines an error repeats.
const MAX_ERROR_LINES: usize = 4;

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
pub(super) fn diagnose(text: &str) -> (Code, Text) {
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
    } else if has(&[
        "ciphertext verification failed",
        // A part of a file reads as zeros.
        "nonce is invalid",
        "decrypting blob",
        "decompressing blob",
        // restic says so too when it lacks a blob of the parent.
        "at least one source file could not be read",
        "not found in",
        "repository contains errors",
        "packs from index missing in repo",
        "invalid data returned",
        "LoadIndex returned errors",
    ]) || has(&["<data/", "u003cdata/"])
        && has(&[
            "not found",
            "no such file",
            "does not exist",
            "unexpected EOF",
            "too short",
            "input/output error",
        ])
    {
        (Code::Damaged, ": the repository is damaged".into())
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
        assert_eq!(diagnose(text).0, Code::NoSpace);
    }

    #[test]
    fn a_fatal_error_in_json_is_shown_as_text() {
        let json = r#"{"message_type":"exit_error","code":1,"message":"Fatal: unable to start the sftp session"}"#;
        let text = unwrap_fatal_error(&format!("a warning\n{json}\n"));
        assert_eq!(
            summarize(&text).unwrap(),
            "a warning; Fatal: unable to start the sftp session"
        );
        assert!(diagnose(&text).1.contains("host key"));
    }

    #[test]
    fn a_server_that_rejects_the_credentials_is_not_taken_for_a_missing_repository() {
        let text = "Fatal: unable to open config file: unexpected HTTP response (401): 401 Unauthorized\n\
                    Is there a repository at the following location?\n";
        assert!(diagnose(text).1.contains("user name and password"));
    }
}
