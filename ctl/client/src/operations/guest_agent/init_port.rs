//! Exchanges messages with the init of a container guest, by way of whichever board runs it.

use std::time::Duration;

use cluster_proto::ids::{BoardId, Epoch, GuestId};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::guest_agent::{
    GuestAgentCommand, GuestAgentRequest, GuestAgentStatus, MessagePart, PAGE_BYTES,
};
use cluster_proto::state::types::{Origin, Phase};
use hearth_init_protocol::report::Report;
use hearth_init_protocol::stream::{MAX_MESSAGE_BYTES, Reply, Request};

use super::port::POLL_INTERVAL;
use crate::cluster::key_guard::Use;
use crate::operations::volumes::task::new_job_id;
use crate::{Client, ClusterView, Code, Result};

/// Long enough for a snapshot's freeze, or a failover to the standby.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(45);
/// The shortest pause between two questions. It grows with the wait, up to [`POLL_INTERVAL`].
const MIN_PAUSE: Duration = Duration::from_millis(1);
/// The board is asked again when it has sent nothing for so long.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// The guest is looked for again when its board has not had the message for so long.
const SEARCH_INTERVAL: Duration = Duration::from_millis(300);

const _: () = assert!(MAX_MESSAGE_BYTES == el2_hyp::guest_agent::MAX_MESSAGE_BYTES);

/// The way to the init of one container guest. It stays usable after any error.
#[derive(Clone, Debug)]
pub struct InitPort {
    guest: GuestId,
    name: String,
    location: Option<Location>,
    timeout: Duration,
}

/// Where a guest ran when it was last looked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Location {
    board: BoardId,
    epoch: Epoch,
    /// It is leaving this board for another, or has yet to resume here.
    is_moving: bool,
    /// It has booted in this epoch.
    is_fresh: bool,
}

impl InitPort {
    /// Sends nothing yet, so the guest need not run.
    ///
    /// # Errors
    /// [`Code::Conflict`] if it is not a container guest.
    pub fn open(view: &ClusterView, guest: GuestId) -> Result<Self> {
        let name = view.guest_name(guest);
        if !view.state.is_container(guest) {
            return Err(Code::Conflict.error(text!(
                "{name} is not a container guest: use `hearth guest console {name}`"
            )));
        }
        let mut port = Self {
            guest,
            name,
            location: None,
            timeout: DEFAULT_TIMEOUT,
        };
        port.location = port.locate(view).ok();
        Ok(port)
    }

    /// Sets how long one exchange may take.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sends a request until it is answered, even across a migration. The init may get it more than once.
    ///
    /// # Errors
    /// - [`Code::Conflict`] if the guest does not run, or has rebooted while a command was being started.
    /// - [`Code::NotFound`] if it has been deleted or renamed.
    /// - [`Code::Busy`] if its init has not started yet.
    /// - [`Code::InvalidRequest`] if the request is too long, and [`Code::Damaged`] if the answer is unreadable.
    /// - [`Code::Timeout`] and [`Code::Cancelled`], after which the request may still have been carried out.
    pub fn exchange(&mut self, client: &mut Client, request: &Request) -> Result<Reply> {
        let name = self.name.clone();
        let text = request.encode().ok_or_else(|| {
            Code::InvalidRequest.error(format!(
                "the request to {name} is too long: pass long arguments as standard input"
            ))
        })?;
        let mut message = Message::new(self.guest, text)?;
        let (started, mut search_at) = (client.stopwatch(), client.deadline(SEARCH_INTERVAL));
        let mut first_epoch = None;
        while !client.is_cancelled() {
            let location = self.location.map_or_else(|| self.search(client), Ok)?;
            let has_rebooted =
                *first_epoch.get_or_insert(location.epoch) != location.epoch && location.is_fresh;
            // The new init would not recognise a command that its predecessor has run.
            if has_rebooted && matches!(request, Request::Start(_)) {
                return Err(Code::Conflict.error(format!("{name} has restarted, and the command may or may not have run: check that before you repeat it")));
            }
            let status = message.poll(client, location)?;
            match status {
                Some(GuestAgentStatus::Done | GuestAgentStatus::Refused) => {
                    let reply = str::from_utf8(&message.answer).ok().and_then(Reply::decode);
                    return reply.ok_or_else(|| Code::Damaged.error(text!(
                        "the init of {name} has sent an unreadable answer: see `hearth guest console {name}`")));
                }
                Some(GuestAgentStatus::Pending | GuestAgentStatus::Busy) => {
                    search_at = client.deadline(SEARCH_INTERVAL)
                }
                Some(GuestAgentStatus::Absent) => {
                    let has_stayed = self.search(client)? == location && !location.is_moving;
                    if has_stayed {
                        return Err(Code::Busy.error(text!(
                            "the init of {name} has not started yet: try again, or see `hearth guest console \
                             {name}`")));
                    }
                }
                _ if search_at.has_passed() => {
                    self.search(client)?;
                    search_at = client.deadline(SEARCH_INTERVAL);
                }
                _ => {}
            }
            if started.elapsed() >= self.timeout {
                return Err(Code::Timeout.error(text!(
                    "the init of {name} does not answer: see `hearth why {name}`"
                )));
            }
            client.sleep((started.elapsed() / 4).clamp(MIN_PAUSE, POLL_INTERVAL));
        }
        Err(Code::Cancelled.error(format!("cancelled while waiting for {name}")))
    }

    fn search(&mut self, client: &mut Client) -> Result<Location> {
        let found = match (client.view(), self.location) {
            // A brief outage must not end a command.
            (Err(error), Some(last))
                if matches!(error.code, Code::Busy | Code::Unreachable | Code::Timeout) =>
            {
                Ok(last)
            }
            (view, _) => self.locate(&view?),
        };
        self.location = found.as_ref().ok().copied();
        found
    }

    fn locate(&self, view: &ClusterView) -> Result<Location> {
        let name = self.name.as_str();
        let guest = view.state.guest(self.guest).filter(|it| it.name == name);
        let guest = guest
            .ok_or_else(|| Code::NotFound.error(format!("{name} has been deleted or renamed")))?;
        if !matches!(guest.phase, Phase::Starting | Phase::Running) {
            return Err(
                Code::Conflict.error(text!("{name} is not running: see `hearth why {name}`"))
            );
        }
        let is_fresh = matches!(guest.origin, Origin::Fresh {});
        let is_arriving = guest.phase == Phase::Starting && !is_fresh;
        Ok(Location {
            board: guest.owner,
            epoch: view.state.epoch(self.guest),
            is_moving: guest.moving.is_some() || is_arriving,
            is_fresh,
        })
    }
}

/// Asks the inits of these guests for their reports, all at once. Those that have not answered in time are left out.
pub(crate) fn ask_reports(
    client: &mut Client,
    view: &ClusterView,
    guests: impl IntoIterator<Item = GuestId>,
    timeout: Duration,
) -> Result<Vec<(GuestId, Report)>> {
    let request = Request::Report.encode().expect("one byte fits");
    let mut open = Vec::new();
    for guest in guests
        .into_iter()
        .filter(|it| client.permit(view, *it, Use::Reach).is_ok())
    {
        let location = InitPort::open(view, guest).ok().and_then(|it| it.location);
        if let Some(location) = location.filter(|it| view.report(it.board).is_some()) {
            open.push((Message::new(guest, request.clone())?, location));
        }
    }
    let (started, mut reports) = (client.stopwatch(), Vec::new());
    loop {
        let mut silent = Vec::new();
        for (mut message, location) in std::mem::take(&mut open) {
            if silent.contains(&location.board) {
                open.push((message, location));
                continue;
            }
            match message.poll(client, location)? {
                Some(GuestAgentStatus::Done | GuestAgentStatus::Refused) => {
                    let answer = str::from_utf8(&message.answer).ok();
                    if let Some(Reply::Report(report)) = answer.and_then(Reply::decode) {
                        reports.push((message.guest, report));
                    }
                }
                Some(GuestAgentStatus::Absent | GuestAgentStatus::Silent) => {}
                status => {
                    silent.extend(status.is_none().then_some(location.board));
                    open.push((message, location));
                }
            }
        }
        if open.is_empty() || started.elapsed() >= timeout || client.is_cancelled() {
            return Ok(reports);
        }
        client.sleep((started.elapsed() / 4).clamp(MIN_PAUSE, POLL_INTERVAL));
    }
}

/// A request in flight, and as much of its answer as has arrived.
struct Message {
    guest: GuestId,
    token: u64,
    text: String,
    must_send: bool,
    answer: Vec<u8>,
    /// The board and serial number of that answer. A repeated request may get a different one.
    source: Option<(BoardId, u32)>,
}

impl Message {
    fn new(guest: GuestId, text: String) -> Result<Self> {
        Ok(Self {
            guest,
            token: new_job_id()?,
            text,
            must_send: true,
            answer: Vec::new(),
            source: None,
        })
    }

    /// Asks the board once. Returns `Done` only when the answer is complete, and `None` if the board is silent.
    fn poll(&mut self, client: &mut Client, at: Location) -> Result<Option<GuestAgentStatus>> {
        let (guest, token, epoch) = (self.guest, self.token, at.epoch);
        if std::mem::take(&mut self.must_send) {
            let length = self.text.len() as u16;
            for (index, page) in (0..).zip(self.text.as_bytes().chunks(PAGE_BYTES)) {
                let part = MessagePart {
                    token,
                    length,
                    index,
                };
                client.send(
                    at.board,
                    &ServiceMessage::TellInit {
                        guest,
                        epoch,
                        part,
                        page,
                    },
                )?;
            }
        }
        let request = GuestAgentRequest {
            command: GuestAgentCommand::Stream,
            token,
            offset: self.answer.len() as u16,
        };
        client.send(at.board, &ServiceMessage::AskGuestAgent { guest, request })?;
        self.receive(client, at.board)
    }

    fn receive(&mut self, client: &mut Client, board: BoardId) -> Result<Option<GuestAgentStatus>> {
        let (mut deadline, mut progress) = (client.deadline(RETRY_INTERVAL), None);
        while !deadline.has_passed() {
            let Some((from, bytes)) = client.receive(RETRY_INTERVAL)? else {
                continue;
            };
            let Ok(ServiceMessage::GuestAgent {
                request,
                status,
                serial,
                page,
            }) = ServiceMessage::get(&bytes)
            else {
                continue;
            };
            if (from, request.token) != (board, self.token) {
                continue;
            }
            if status != GuestAgentStatus::Done {
                self.answer.clear();
                self.must_send = status == GuestAgentStatus::Lost;
                return Ok(Some(status));
            }
            if self.source.replace((board, serial)) != Some((board, serial)) {
                self.answer.clear();
            }
            // Pages behind a gap are dropped, and the next question begins at that gap.
            if usize::from(request.offset) == self.answer.len() {
                self.answer.extend(page);
                if page.len() < PAGE_BYTES || self.answer.len() >= MAX_MESSAGE_BYTES {
                    return Ok(Some(status));
                }
                (deadline, progress) = (
                    client.deadline(RETRY_INTERVAL),
                    Some(GuestAgentStatus::Pending),
                );
            }
        }
        Ok(progress)
    }
}
