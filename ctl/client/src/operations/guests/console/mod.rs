//! A guest's serial console. It follows the guest through migrations and failovers.

mod input;

use std::time::Duration;

use cluster_proto::ids::{BoardId, Epoch, GuestId};
use cluster_proto::service::ServiceMessage;
use cluster_proto::state::types::{Origin, Phase, Protection, Wanted};
use hearth_pack::secret;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::base::clock::Stopwatch;
use crate::cluster::key_guard::Use;
use crate::{Client, ClusterView, Code, Result, WithCode as _};
use input::Input;

/// The longest pause between two polls of an idle console, and the time that each waits for its reply.
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The pause just after input or output.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// When the board has been silent for this long, the cluster is asked where the guest is now.
const LOCATE_AFTER: Duration = Duration::from_millis(400);
/// How long [`read`] waits for a silent board.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Where [`read`] stops if a guest prints as fast as it is read. A board keeps less than this.
const MAX_READ_BYTES: usize = 256 << 10;

/// The output that a guest's board has kept.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ConsoleOutput {
    /// The guest's name.
    pub guest: String,
    /// Its board.
    pub board: String,
    /// The stream position after the last byte.
    pub position: u64,
    /// The output, with invalid UTF-8 replaced.
    pub said: String,
}

/// Returns the output that a guest's board has kept.
///
/// # Errors
/// The guest does not run, or its board does not answer.
pub fn read(client: &mut Client, guest: &str) -> Result<ConsoleOutput> {
    let mut console = Console::open(client, guest)?;
    let board = client.board_name(console.board);
    let mut output = Vec::new();
    while output.len() < MAX_READ_BYTES {
        match console.exchange(client)? {
            Reply::Output(bytes) if bytes.is_empty() => break,
            Reply::Output(bytes) => output.extend(bytes),
            Reply::Nothing if console.silence.elapsed() < READ_TIMEOUT => {}
            Reply::Elsewhere | Reply::Nothing => {
                let view = client.view()?;
                view.refuse_if_waiting(console.guest)?;
                if is_between_starts(&view, console.guest) {
                    return Err(Code::Conflict.error(text!(
                        "{guest} does not run, so it has no console. `hearth guest console {guest}` without options \
                         waits for its next start"
                    )));
                }
                return Err(Code::Busy.error(format!(
                    "{board} does not send the console's output: the guest may be starting or stopping, so try again"
                )));
            }
        }
    }
    Ok(ConsoleOutput {
        guest: guest.into(),
        board,
        position: console.position,
        said: String::from_utf8_lossy(&output).into_owned(),
    })
}

/// True if a guest has failed, and waits for its next start.
fn is_between_starts(view: &ClusterView, guest: GuestId) -> bool {
    let guest = view.state.guest(guest);
    guest.is_some_and(|it| {
        it.phase == Phase::Unowned && it.wanted == Wanted::Running && it.failures > 0
    })
}

/// The result of one [`Console::poll`].
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ConsoleUpdate {
    /// The guest's new output.
    pub output: Vec<u8>,
    /// Remarks for the user, such as that the guest has restarted.
    pub notices: Vec<String>,
}

/// An interactive console. The caller [pushes](Self::push) input and [polls](Self::poll) for output.
pub struct Console {
    name: String,
    guest: GuestId,
    board: BoardId,
    epoch: Epoch,
    /// The stream position of the next byte of output.
    position: u64,
    input: Input,
    /// The time since the board last answered.
    silence: Stopwatch,
    poll_delay: Duration,
}

/// A board's reply to a request for output.
enum Reply {
    Output(Vec<u8>),
    Elsewhere,
    Nothing,
}

impl Console {
    /// Attaches to a guest, starting at the oldest output that its board has kept. If the guest has failed and is to
    /// start again, the console shows that start.
    ///
    /// # Errors
    /// There is no such guest, it does not run, or no board answers.
    pub fn open(client: &mut Client, name: &str) -> Result<Self> {
        let view = client.view()?;
        let guest = view.guest_named(name)?;
        client.permit(&view, guest, Use::Reach)?;
        // Any board answers that the guest is elsewhere, and the console then looks for it until it runs.
        let board = view
            .owner(guest)
            .or(is_between_starts(&view, guest).then_some(view.source));
        let board = board.ok_or_else(|| {
            Code::Conflict.error(text!(
                "{name} does not run, so it has no console: `hearth why {name}`"
            ))
        })?;
        Ok(Self {
            name: name.into(),
            guest,
            board,
            epoch: view.state.epoch(guest),
            position: 0,
            input: Input::new(secret::random_number().code(Code::Failed)?),
            silence: client.stopwatch(),
            poll_delay: Duration::ZERO,
        })
    }

    /// Queues input for the guest.
    pub fn push(&mut self, keys: &[u8]) {
        self.input.push(keys);
        self.poll_delay = Duration::ZERO;
    }

    /// The number of queued bytes that the guest has not taken yet.
    pub fn pending_input(&self) -> usize {
        self.input.pending()
    }

    /// Whether the caller should hold further input back.
    pub fn is_input_full(&self) -> bool {
        self.input.is_full()
    }

    /// How long to wait for input before the next poll. It grows while the console is idle.
    pub fn poll_delay(&self) -> Duration {
        self.poll_delay
    }

    /// Sends queued input, and fetches new output.
    ///
    /// # Errors
    /// The transport has failed, or the guest no longer exists. A silent board is not an error, since the
    /// guest may fail over.
    pub fn poll(&mut self, client: &mut Client) -> Result<ConsoleUpdate> {
        let mut update = ConsoleUpdate::default();
        let pending = self.input.pending();
        match self.exchange(client)? {
            Reply::Output(bytes) => {
                let has_typed = self.input.pending() < pending;
                self.poll_delay = match bytes.is_empty() && !has_typed {
                    true => (2 * self.poll_delay).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL),
                    false => Duration::ZERO,
                };
                update.output = bytes;
            }
            Reply::Nothing if self.silence.elapsed() < LOCATE_AFTER => {}
            Reply::Elsewhere | Reply::Nothing => {
                self.locate(client, &mut update.notices)?;
                (self.silence, self.poll_delay) = (client.stopwatch(), MAX_POLL_INTERVAL);
            }
        }
        Ok(update)
    }

    /// Finds the guest's present board. Output continues at the same position after a migration or failover, and from
    /// the start after a reboot.
    fn locate(&mut self, client: &mut Client, notices: &mut Vec<String>) -> Result<()> {
        let name = &self.name.clone();
        let Ok(view) = client.view() else {
            return Ok(());
        };
        // The console is addressed by the guest's number, which the next new guest may get.
        let id = self.guest;
        let is_same = view.guest_named(name).ok() == Some(id);
        let Some(guest) = view.state.guest(id).filter(|_| is_same) else {
            return Err(Code::NotFound.error(format!("{name} was deleted or renamed")));
        };
        let epoch = view.state.epoch(id);
        if guest.phase == Phase::Unowned || (guest.owner, epoch) == (self.board, self.epoch) {
            return Ok(());
        }
        self.settle_input(client);
        let has_resumed = matches!(guest.origin, Origin::Arrived { .. } | Origin::Kept {});
        // A snapshot's output ends before the position that was read here.
        let is_rolled_back = view.has_failed_over(id)
            && view.state.protection_state(id).wanted == Protection::Snapshot;
        if is_rolled_back {
            notices.push(format!(
                "{name} resumes from its snapshot; this is its output up to then"
            ));
        }
        if is_rolled_back || !(has_resumed && epoch.0 == self.epoch.0 + 1) {
            self.position = 0;
            let dropped = self.input.discard();
            if dropped > 0 {
                notices.push(format!(
                    "{name} has restarted; {dropped} bytes of input were dropped"
                ));
            }
        }
        (self.board, self.epoch) = (guest.owner, epoch);
        Ok(())
    }

    /// Asks the board that the guest has left what it took last, so that the next board is not sent that again.
    fn settle_input(&mut self, client: &mut Client) {
        // Acknowledgements that have come already may be out of date.
        while client.try_receive().is_some() {}
        if self.input.pending() > 0 {
            let probe = self.input.probe(self.guest);
            let ack = client.query(self.board, &probe, |it| match it {
                ServiceMessage::InputAck { stream, next } => Some((stream, next)),
                _ => None,
            });
            // A lost board cannot answer, and its guest resumes from before that input anyway.
            if let Ok(Some((stream, next))) = ack {
                self.input.acknowledge(stream, next);
            }
        }
    }

    /// Offers pending input, requests new output, and waits briefly for the reply.
    fn exchange(&mut self, client: &mut Client) -> Result<Reply> {
        let (guest, from) = (self.guest, self.position);
        if let Some(request) = self.input.request(guest) {
            client.send(self.board, &request)?;
        }
        client.send(self.board, &ServiceMessage::Listen { guest, from })?;
        let until = client.deadline(MAX_POLL_INTERVAL);
        loop {
            let left = until.remaining();
            if left.is_zero() {
                return Ok(Reply::Nothing);
            }
            let Some((board, bytes)) = client.receive(left)? else {
                continue;
            };
            match ServiceMessage::get(&bytes) {
                Ok(ServiceMessage::Said { guest, from, bytes })
                    if guest == self.guest && board == self.board && from >= self.position =>
                {
                    self.position = from + bytes.len() as u64;
                    self.silence = client.stopwatch();
                    return Ok(Reply::Output(bytes.to_vec()));
                }
                Ok(ServiceMessage::InputAck { stream, next }) if board == self.board => {
                    self.input.acknowledge(stream, next);
                }
                Ok(ServiceMessage::Elsewhere { guest })
                    if guest == self.guest && board == self.board =>
                {
                    return Ok(Reply::Elsewhere);
                }
                _ => {}
            }
        }
    }
}
