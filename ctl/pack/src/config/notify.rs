//! `[[notify]]`: who is told of trouble.
//!
//! None of it goes into a package. URLs and tokens stand in files, which this module names and never reads.

use std::path::{Path, PathBuf};
use std::time::Duration;

use hearth_common::source::Problem;
use hearth_common::units::Unit;
use toml::de::DeTable;

use crate::config::syntax::keys::{Keys, Located};

/// The most `[[notify]]` tables.
pub const MAX_TARGETS: usize = 8;
/// The most recipients of one mail.
const MAX_RECIPIENTS: usize = 16;
const MAX_NAME_BYTES: usize = 40;
/// The longest mail address (RFC 5321).
const MAX_ADDRESS_BYTES: usize = 254;
const DEFAULT_SENDMAIL: &str = "/usr/sbin/sendmail";
const DEFAULT_HEARTBEAT_S: u32 = 60;
const HEARTBEAT_MIN_S: u32 = 10;
const HEARTBEAT_MAX_S: u32 = 24 * 3_600;

/// What a configuration says about notifications.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NotifyConfig {
    /// The tables, in the file's order. Their names differ.
    pub targets: Vec<NotifyTarget>,
}

/// One `[[notify]]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotifyTarget {
    /// What the log and the page call it, and what its queue is kept under. By default it is the kind.
    pub name: String,
    /// How it is reached.
    pub channel: Channel,
}

/// How a target is reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Channel {
    /// Each message is posted to a URL.
    Webhook(WebhookFormat, Endpoint),
    /// Each message is handed to `sendmail`.
    Mail(Mail),
    /// The URL is fetched at this interval, and gets no messages.
    Heartbeat(Duration, Endpoint),
}

impl Channel {
    /// The value of `kind`.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Webhook(WebhookFormat::Json, _) => "json",
            Self::Webhook(WebhookFormat::Ntfy, _) => "ntfy",
            Self::Webhook(WebhookFormat::Slack, _) => "slack",
            Self::Mail(_) => "mail",
            Self::Heartbeat(..) => "heartbeat",
        }
    }
}

/// What a webhook expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WebhookFormat {
    /// Hearth's own JSON object.
    Json,
    /// Plain text, with the title and the priority in headers.
    Ntfy,
    /// The JSON object of Slack's incoming webhooks.
    Slack,
}

/// The files with the secrets of an HTTP request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The file that holds the URL.
    pub url_file: PathBuf,
    /// The file that holds a bearer token.
    pub token_file: Option<PathBuf>,
}

/// Where mail goes. The addresses have no spaces or control characters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mail {
    /// The recipients; at least one.
    pub to: Vec<String>,
    /// The sender, unless `sendmail` is to choose it.
    pub from: Option<String>,
    /// The program.
    pub sendmail: PathBuf,
}

/// Takes the tables of notifications from the file's keys.
pub(crate) fn tables<'a, 'i>(keys: &mut Keys<'_, 'a, 'i>) -> Vec<Located<&'a DeTable<'i>>> {
    keys.tables("notify", "[[notify]]")
}

/// Reads them. Paths start from `folder`.
pub(crate) fn read(
    tables: &[Located<&DeTable<'_>>],
    folder: &Path,
    problems: &mut Vec<Problem>,
) -> NotifyConfig {
    let mut targets: Vec<NotifyTarget> = Vec::new();
    for table in tables.iter().take(MAX_TARGETS) {
        let mut keys = Keys::of(table, "[[notify]]", problems);
        let name = keys.parsed("name", "name = \"phone\"", parse_name);
        let Some(channel) = read_channel(&mut keys, folder) else {
            continue;
        };
        let name = name.map_or(channel.kind().into(), |it| it.value);
        if targets.iter().any(|it| it.name == name) {
            let message = format!("another [[notify]] is called {name}");
            keys.problem(table.span.clone(), message, "give each its own `name`");
        }
        keys.finish();
        targets.push(NotifyTarget { name, channel });
    }
    if let Some(surplus) = tables.get(MAX_TARGETS) {
        let message = format!("there are more than {MAX_TARGETS} [[notify]] tables");
        let help = "remove some; one mail can have several recipients";
        problems.push(Problem::at(surplus.span.clone(), message, help));
    }
    NotifyConfig { targets }
}

fn read_channel(keys: &mut Keys<'_, '_, '_>, folder: &Path) -> Option<Channel> {
    const EXAMPLE: &str = "kind = \"ntfy\"";
    for (key, file) in [("url", "url_file"), ("token", "token_file")] {
        let help =
            format!("it is a secret: put it into a file of its own, and name that with `{file}`");
        keys.without_quoting(key, |it| it.refuse(key, &help));
    }
    keys.require("kind", EXAMPLE);
    let kind = keys.text("kind", EXAMPLE)?;
    let format = match kind.value {
        "json" => WebhookFormat::Json,
        "ntfy" => WebhookFormat::Ntfy,
        "slack" => WebhookFormat::Slack,
        "mail" => return read_mail(keys, folder).map(Channel::Mail),
        "heartbeat" => {
            let range = HEARTBEAT_MIN_S..=HEARTBEAT_MAX_S;
            let interval = keys.amount("interval", Unit::SECONDS, range, "interval = \"1m\"");
            let seconds = interval.map_or(DEFAULT_HEARTBEAT_S, |it| it.value);
            let endpoint = read_endpoint(keys, folder)?;
            return Some(Channel::Heartbeat(
                Duration::from_secs(seconds.into()),
                endpoint,
            ));
        }
        _ => {
            let help = "write \"ntfy\", \"slack\", \"json\", \"mail\" or \"heartbeat\"";
            keys.problem(kind.span, "this kind of notification is unknown", help);
            return None;
        }
    };
    Some(Channel::Webhook(format, read_endpoint(keys, folder)?))
}

fn read_endpoint(keys: &mut Keys<'_, '_, '_>, folder: &Path) -> Option<Endpoint> {
    keys.require("url_file", "url_file = \"phone.url\"");
    let mut file = |key| {
        let path = keys.without_quoting(key, |it| {
            it.parsed(key, &format!("{key} = \"FILE\""), parse_path)
        })?;
        Some(folder.join(path.value))
    };
    let (url_file, token_file) = (file("url_file"), file("token_file"));
    Some(Endpoint {
        url_file: url_file?,
        token_file,
    })
}

fn read_mail(keys: &mut Keys<'_, '_, '_>, folder: &Path) -> Option<Mail> {
    const EXAMPLE: &str = "to = \"me@example.org\"";
    keys.require("to", EXAMPLE);
    let to = keys.parsed_list("to", EXAMPLE, parse_address);
    let from = keys.parsed("from", "from = \"hearth@example.org\"", parse_address);
    let sendmail = keys.parsed("sendmail", "sendmail = \"/usr/bin/msmtp\"", parse_path);
    let to: Vec<_> = to?.into_iter().map(|it| it.value).collect();
    if !(1..=MAX_RECIPIENTS).contains(&to.len()) {
        let help = format!("give 1 to {MAX_RECIPIENTS} addresses");
        keys.table_problem("`to` is empty or too long", help);
    }
    // A path without a slash would be looked up in PATH.
    let program = |path: Located<PathBuf>| Path::new(".").join(folder).join(path.value);
    Some(Mail {
        to,
        from: from.map(|it| it.value),
        sendmail: sendmail.map_or(DEFAULT_SENDMAIL.into(), program),
    })
}

fn parse_name(text: &str) -> Result<String, String> {
    let is_plain = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'-';
    match (1..=MAX_NAME_BYTES).contains(&text.len()) && text.bytes().all(is_plain) {
        true => Ok(text.into()),
        false => Err(format!(
            "this is not a name: give up to {MAX_NAME_BYTES} lower-case letters, digits and hyphens"
        )),
    }
}

/// Errors name files, so a URL must not be taken for one.
fn parse_path(text: &str) -> Result<PathBuf, String> {
    match text.is_empty() || text.contains("://") || text.contains(char::is_control) {
        true => Err("this is not a file's path: name the file, not what is in it".into()),
        false => Ok(text.into()),
    }
}

/// An address goes into a header and the arguments of `sendmail`, where it must not be an option, a file or a pipe.
fn parse_address(text: &str) -> Result<String, String> {
    let is_plain = |it: u8| it.is_ascii_alphanumeric() || b"@._+-='".contains(&it);
    let starts_well = text.starts_with(|it: char| it.is_ascii_alphanumeric() || it == '_');
    match starts_well && text.len() <= MAX_ADDRESS_BYTES && text.bytes().all(is_plain) {
        true => Ok(text.into()),
        false => Err(format!(
            "{text:?} is not a mail address: write it like me@example.org, without a name"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> (Vec<NotifyTarget>, String) {
        let (document, mut problems) = (DeTable::parse(text).unwrap(), Vec::new());
        let tables = tables(&mut Keys::new(
            document.get_ref(),
            0..0,
            "the file",
            &mut problems,
        ));
        let config = read(&tables, Path::new("/site"), &mut problems);
        let lines = problems
            .iter()
            .map(|it| format!("{}: {}\n", it.message, it.help));
        (config.targets, lines.collect())
    }

    #[test]
    fn targets_have_defaults() {
        let (targets, problems) = parse(
            "notify = [{ kind = 'ntfy', name = 'phone', url_file = 'a', token_file = '/b' },
                       { kind = 'mail', to = 'root' }, { kind = 'heartbeat', url_file = 'c' }]",
        );
        assert_eq!(problems, "");
        let names: Vec<_> = targets.iter().map(|it| it.name.as_str()).collect();
        assert_eq!(names, ["phone", "mail", "heartbeat"]);
        let endpoint = Endpoint {
            url_file: "/site/a".into(),
            token_file: Some("/b".into()),
        };
        assert_eq!(
            targets[0].channel,
            Channel::Webhook(WebhookFormat::Ntfy, endpoint)
        );
        assert!(
            matches!(&targets[1].channel, Channel::Mail(it) if it.sendmail == Path::new(DEFAULT_SENDMAIL))
        );
        assert!(matches!(targets[2].channel, Channel::Heartbeat(it, _) if it.as_secs() == 60));
    }

    #[test]
    fn slips_are_pointed_out_but_hold_up_nothing_essential() {
        for slip in [
            "[[notfy]]",
            "[backups]",
            "[[notify]]",
            "[backup]\nkeep_dayly = 1",
        ] {
            let source = hearth_common::source::Source {
                path: "/site/cluster.toml".into(),
                text: format!("[cluster]\nname = 'home'\n[[board]]\nname = 'alpha'\n{slip}"),
            };
            assert!(crate::outline(&source).is_err(), "{slip}");
            assert!(crate::essential_outline(&source).is_ok(), "{slip}");
        }
    }

    #[test]
    fn a_line_with_a_secret_is_not_quoted() {
        for key in ["url", "token", "url_file", "token_file"] {
            let text = format!("kind = 'slack'\n{key} = 'https://h/SECRET'");
            let (table, mut problems) = (DeTable::parse(&text).unwrap(), Vec::new());
            read_channel(
                &mut Keys::new(table.get_ref(), 0..0, "[[notify]]", &mut problems),
                Path::new("."),
            );
            let is_named = |it: &Problem| it.span.is_none() && it.message.contains(key);
            assert!(problems.iter().any(is_named), "{problems:?}");
        }
    }

    #[test]
    fn mistakes_are_named_without_repeating_a_url() {
        let too_many = "{ kind = 'mail', to = 'a' },".repeat(MAX_TARGETS + 1);
        for (tables, expected) in [
            (
                "{ kind = 'slack', url = 'https://h/SECRET' }",
                "name that with `url_file`",
            ),
            (
                "{ kind = 'slack', url_file = 'https://h/SECRET' }",
                "not a file's path",
            ),
            (
                "{ kind = 'https://h/SECRET' }",
                "kind of notification is unknown",
            ),
            ("{ url_file = 'a' }", "has no `kind`"),
            (
                "{ kind = 'json', url_file = 'a', to = 'b' }",
                "has no key `to`",
            ),
            ("{ kind = 'mail', to = [] }", "`to` is empty"),
            ("{ kind = 'mail', to = '-oQ' }", "not a mail address"),
            (
                "{ kind = 'mail', to = \"a@b\\nBcc: c@d\" }",
                "not a mail address",
            ),
            (
                "{ kind = 'heartbeat', url_file = 'a', interval = '1s' }",
                "out of range",
            ),
            (&too_many, "another [[notify]] is called mail"),
            (&too_many, "more than 8"),
        ] {
            let problems = parse(&format!("notify = [{tables}]")).1;
            assert!(
                problems.contains(expected) && !problems.contains("SECRET"),
                "{tables}: {problems}"
            );
        }
    }
}
