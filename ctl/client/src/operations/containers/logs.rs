//! Reads a container's log. It is on the data volume, so an offset stays valid across restarts and migrations.

use std::time::Duration;

use cluster_proto::ids::Epoch;
use hearth_init_protocol::stream::{LogPage, LogStart, Reply, Request};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::health::may_have_ended;
use super::{ContainerEnd, is_unavailable, unexpected};
use crate::operations::guest_agent::InitPort;
use crate::{Client, Code, Error, Result, Text};

/// Where [`LogReader::read`] stops. The init keeps less than this.
pub const MAX_LOG_READ_BYTES: usize = 2 << 20;
/// The most messages of one [`LogReader::read`], since a hostile init may send a byte at a time.
const MAX_READ_PAGES: usize = 512;
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Asks for a container's output, in which the init has masked its secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "ContainerLogRequest")]
pub struct LogRequest {
    /// The guest's name.
    pub guest: String,
    /// Begin so many lines before the end, instead of at the oldest line that is kept.
    pub tail: Option<u32>,
    /// Begin at the `offset` of an earlier answer. This overrides `tail`.
    pub offset: Option<u64>,
    /// Read the log that this snapshot has, such as `failed-update`.
    pub snapshot: Option<String>,
}

impl LogRequest {
    /// Asks for all that is kept.
    pub fn new(guest: impl Into<String>) -> Self {
        Self {
            guest: guest.into(),
            ..Self::default()
        }
    }
}

/// A part of a container's output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ContainerLog {
    /// The guest's name.
    pub guest: String,
    /// The output, with invalid UTF-8 replaced. It may contain escape sequences.
    pub text: String,
    /// Where the next request continues; `null` if the container does not run.
    pub offset: Option<u64>,
    /// Remarks for the user, such as that the container has ended.
    pub notices: Vec<Text>,
}

/// The result of one [`LogReader::poll`].
#[derive(Debug, Default)]
pub struct LogUpdate {
    /// New output.
    pub output: Vec<u8>,
    /// Remarks for the user.
    pub notices: Vec<Text>,
    /// Nothing more can be read for now.
    pub is_at_end: bool,
}

/// Follows a container's output.
pub struct LogReader {
    name: String,
    port: InitPort,
    next: LogStart,
    /// Why the last poll did not reach the init.
    pub(crate) outage: Option<Error>,
    /// The epoch of the last end that was reported.
    reported_end: Option<Epoch>,
    pub(crate) has_read: bool,
}

impl LogReader {
    /// Prepares to read the log of a guest, which need not run.
    ///
    /// # Errors
    /// There is no such guest, it is not a container, the client may not read its output, or no board answers.
    pub fn open(client: &mut Client, request: &LogRequest) -> Result<Self> {
        let (view, name) = (client.view()?, request.guest.clone());
        let guest = view.guest_named(&name)?;
        if !client.may_read_output(&view, guest) {
            return Err(Code::Forbidden.error(format!("your role may not read the log of {name}")));
        }
        Ok(Self {
            name,
            port: InitPort::open(&view, guest)?.with_timeout(PAGE_TIMEOUT),
            next: match (request.offset, request.tail) {
                (None, Some(lines)) => LogStart::Tail(lines),
                (offset, _) => LogStart::Offset(offset.unwrap_or(0)),
            },
            outage: None,
            reported_end: None,
            has_read: false,
        })
    }

    /// Returns all that is new, up to about [`MAX_LOG_READ_BYTES`].
    ///
    /// # Errors
    /// As for [`Self::poll`].
    pub fn read(&mut self, client: &mut Client) -> Result<ContainerLog> {
        let (mut output, mut notices) = (Vec::new(), Vec::new());
        for _ in 0..MAX_READ_PAGES {
            let update = self.poll(client)?;
            output.extend(update.output);
            notices.extend(update.notices);
            if update.is_at_end || output.len() >= MAX_LOG_READ_BYTES {
                break;
            }
        }
        Ok(ContainerLog {
            guest: self.name.clone(),
            text: String::from_utf8_lossy(&output).into_owned(),
            offset: match self.next {
                LogStart::Offset(offset) if self.has_read => Some(offset),
                _ => None,
            },
            notices,
        })
    }

    /// Fetches the next page.
    ///
    /// # Errors
    /// The guest no longer exists, or the poll is cancelled. A guest that is stopped or out of reach is only a notice.
    pub fn poll(&mut self, client: &mut Client) -> Result<LogUpdate> {
        match self.port.exchange(client, &Request::Log(self.next)) {
            Ok(Reply::Log(page)) => Ok(self.advance(page)),
            Ok(other) => Err(unexpected(&self.name, &other)),
            Err(error) if is_unavailable(&error) => self.explain_outage(client, error),
            Err(error) => Err(error),
        }
    }

    fn advance(&mut self, page: LogPage) -> LogUpdate {
        let notice = match self.next {
            LogStart::Offset(asked @ 1..) if page.offset > asked => Some(text!(
                "{} bytes were overwritten before they could be read",
                page.offset - asked
            )),
            LogStart::Offset(asked) if page.offset < asked => {
                Some("the log was cut short by a crash or a rollback".into())
            }
            _ => None,
        };
        let next = page.offset.saturating_add(page.bytes.len() as u64);
        (self.next, self.outage, self.has_read) = (LogStart::Offset(next), None, true);
        LogUpdate {
            is_at_end: page.bytes.is_empty() || next >= page.end,
            output: page.bytes,
            notices: Vec::from_iter(notice),
        }
    }

    /// Reports each outage and each end once.
    fn explain_outage(&mut self, client: &mut Client, error: Error) -> Result<LogUpdate> {
        let mut update = LogUpdate {
            is_at_end: true,
            ..LogUpdate::default()
        };
        let name = &self.name;
        match self.new_end(client)? {
            // The log will have these lines too, so they must not become output twice.
            Some((epoch, end)) if self.has_read => {
                self.reported_end = Some(epoch);
                update.notices.push(text!("the container of {name} {end}"));
            }
            Some((epoch, end)) => {
                self.reported_end = Some(epoch);
                let skipped = match self.next {
                    LogStart::Tail(lines) => end.last_lines.len().saturating_sub(lines as usize),
                    LogStart::Offset(_) => 0,
                };
                let lines = end.last_lines[skipped..].iter();
                update.output = lines.flat_map(|it| it.bytes().chain(*b"\n")).collect();
                update
                    .notices
                    .push(text!("the container of {name} {}", end.outcome()));
            }
            None if self.outage.is_none() => update.notices.push(error.message.clone()),
            None => {}
        }
        self.outage = Some(error);
        Ok(update)
    }

    fn new_end(&self, client: &mut Client) -> Result<Option<(Epoch, ContainerEnd)>> {
        let Ok(view) = client.view() else {
            return Ok(None);
        };
        let guest = view.guest_named(&self.name)?;
        if !may_have_ended(&view, guest) {
            return Ok(None);
        }
        Ok(ContainerEnd::ask(client, &view, guest)?.filter(|it| Some(it.0) != self.reported_end))
    }
}
