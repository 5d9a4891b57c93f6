//! A notification in the form that each kind of target expects. Whatever its words are, they stay text.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hearth_client::clock::{rfc3339, timestamp};
use hearth_pack::notify::{Mail, WebhookFormat};
use jiff::tz::TimeZone;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::kind::Severity;
use super::message::{Message, one_line};
use crate::encoding::to_json;

/// A cluster's name, with that of its lab.
const MAX_CLUSTER_BYTES: usize = 100;
/// The bytes in one encoded word. RFC 2047 allows 76 characters in a line that has one.
const WORD_BYTES: usize = 39;

/// A message with its origin. A webhook of the kind `json` gets exactly this.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Notification {
    /// The cluster's name.
    pub cluster: String,
    /// The name of its lab, if it is emulated.
    pub lab: Option<String>,
    /// When it was written, in UTC. It may be delivered much later, and after a crash twice.
    pub time: String,
    /// The same in milliseconds since 1970.
    pub unix_ms: u64,
    #[serde(flatten)]
    pub message: Message,
}

/// An HTTP request without its secrets. One without a body is a GET.
#[derive(Default)]
pub struct Request {
    pub headers: Vec<String>,
    pub body: Option<String>,
}

impl Notification {
    pub fn new(cluster: String, lab: Option<String>, unix_ms: u64, message: Message) -> Self {
        Self {
            cluster,
            lab,
            time: rfc3339(unix_ms),
            unix_ms,
            message,
        }
    }

    /// The title with the cluster's name, since one phone may watch many.
    pub fn headline(&self) -> String {
        let origin = match &self.lab {
            Some(lab) => format!("{} (lab {lab})", self.cluster),
            None => self.cluster.clone(),
        };
        let origin = one_line(&origin, MAX_CLUSTER_BYTES);
        format!("{origin}: {}", self.message.title)
    }

    fn dated_text(&self) -> String {
        let time = timestamp(self.unix_ms).to_zoned_datetime(TimeZone::system());
        let time = time.strftime("%Y-%m-%d %H:%M:%S %Z");
        format!("{}\n\n{time}", self.message.text)
    }

    pub fn request(&self, format: WebhookFormat) -> Request {
        let json = || vec!["Content-Type: application/json".into()];
        let (headers, body) = match format {
            WebhookFormat::Json => (json(), to_json(self)),
            WebhookFormat::Slack => {
                let text = format!("{}\n{}", self.headline(), self.dated_text());
                // Links and mentions are between angle brackets, and `mrkdwn` turns all other markup off.
                let text = text
                    .replace('&', "&amp;")
                    .replace('<', "&lt;")
                    .replace('>', "&gt;");
                let body = json!({ "text": text, "mrkdwn": false, "unfurl_links": false });
                (json(), body.to_string())
            }
            WebhookFormat::Ntfy => {
                let (priority, tag) = match self.message.severity {
                    Severity::Critical => ("urgent", "rotating_light"),
                    Severity::Warning => ("high", "warning"),
                    Severity::Info => ("default", "white_check_mark"),
                };
                let headers = vec![
                    "Content-Type: text/plain; charset=utf-8".into(),
                    format!("Title: {}", header_text(&self.headline(), " ")),
                    format!("Priority: {priority}"),
                    format!("Tags: {tag}"),
                ];
                (headers, self.dated_text())
            }
        };
        Request {
            headers,
            body: Some(body),
        }
    }

    /// The mail with its headers, as `sendmail` reads it.
    pub fn mail(&self, mail: &Mail) -> String {
        let from = mail.from.as_ref().map(|it| format!("From: {it}\n"));
        format!(
            "{}To: {}\nSubject: {}\nAuto-Submitted: auto-generated\nMIME-Version: 1.0\n\
             Content-Type: text/plain; charset=utf-8\nContent-Transfer-Encoding: 8bit\n\n{}\n",
            from.unwrap_or_default(),
            mail.to.join(",\n "),
            header_text(&self.headline(), "\n "),
            self.dated_text()
        )
    }
}

/// `text` as it is if it is plain ASCII, or else as encoded words (RFC 2047) with `separator` between them.
fn header_text(text: &str, separator: &str) -> String {
    if text.bytes().all(|it| (b' '..=b'~').contains(&it)) && !text.contains("=?") {
        return text.into();
    }
    let (mut words, mut rest) = (Vec::new(), text);
    while !rest.is_empty() {
        let (word, after) = rest.split_at(rest.floor_char_boundary(WORD_BYTES));
        words.push(format!("=?UTF-8?B?{}?=", STANDARD.encode(word)));
        rest = after;
    }
    words.join(separator)
}
