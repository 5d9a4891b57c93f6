//! Shares guests' consoles: one thread polls each guest's board, however many sockets are attached.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::body::Bytes;
use hearth_client::guests::console::Console;
use hearth_client::key_guard::Authority;
use hearth_client::{Client, Result};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::{broadcast, mpsc};

use crate::app::App;
use crate::error::{ApiError, ApiResult};
use crate::limits::{MAX_CONSOLES, SCROLLBACK_BYTES};
use crate::threads::{lock, spawn};

/// The pieces of output that a socket may lag behind, each of at most one datagram.
const OUTPUT_QUEUE: usize = 1_024;
/// The messages of input that wait until the guest has read earlier ones.
pub const INPUT_QUEUE: usize = 4;
/// How often input is looked for between two polls.
pub const INPUT_INTERVAL: Duration = Duration::from_millis(10);
/// How long queued input gets to reach the guest after the last socket has closed.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause while a guest has no console.
const IDLE_PAUSE: Duration = Duration::from_millis(250);

/// A text message on a console's WebSocket.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ConsoleMessage {
    /// Where the guest is now. Input is dropped while it has no board.
    Location { board: Option<String> },
    /// A remark for the user, such as that input was lost in a reboot.
    Notice { text: String },
}

#[derive(Clone)]
pub enum Output {
    Bytes(Bytes),
    Message(ConsoleMessage),
}

/// One socket's connection to a console.
pub struct Attachment {
    /// What has happened before it was attached.
    pub backlog: Vec<Output>,
    pub output: broadcast::Receiver<Output>,
    pub input: mpsc::Sender<Bytes>,
}

struct Shared {
    scrollback: VecDeque<u8>,
    board: Option<String>,
    output: broadcast::Sender<Output>,
    input: mpsc::Sender<Bytes>,
}

/// Operators do not share an admin's console, since its guest's name could pass to the server guest.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    guest: String,
    authority: Authority,
}

/// The open consoles.
#[derive(Default)]
pub struct Consoles(Mutex<HashMap<Key, Shared>>);

/// Attaches to a guest's console, whether the guest runs or not.
pub fn attach(app: &Arc<App>, guest: &str, authority: Authority) -> ApiResult<Attachment> {
    let key = &Key {
        guest: guest.to_string(),
        authority,
    };
    let mut open = lock(&app.consoles.0);
    if !open.contains_key(key) {
        if open.len() >= MAX_CONSOLES {
            return Err(ApiError::too_many(format!(
                "the consoles of {MAX_CONSOLES} guests are open: close one"
            )));
        }
        let (input, typed) = mpsc::channel(INPUT_QUEUE);
        let relay = Relay {
            app: app.clone(),
            key: key.clone(),
            typed,
            session: None,
        };
        spawn("console", move || relay.run())
            .map_err(|error| ApiError::internal(format!("cannot start a thread: {error}")))?;
        let shared = Shared {
            scrollback: VecDeque::new(),
            board: None,
            output: broadcast::Sender::new(OUTPUT_QUEUE),
            input,
        };
        open.insert(key.clone(), shared);
    }
    let shared = &open[key];
    let board = shared.board.clone();
    Ok(Attachment {
        backlog: vec![
            Output::Message(ConsoleMessage::Location { board }),
            Output::Bytes(shared.scrollback.iter().copied().collect()),
        ],
        output: shared.output.subscribe(),
        input: shared.input.clone(),
    })
}

impl Consoles {
    fn publish(&self, key: &Key, output: Output) {
        let mut open = lock(&self.0);
        let Some(shared) = open.get_mut(key) else {
            return;
        };
        match &output {
            Output::Bytes(bytes) => {
                shared.scrollback.extend(bytes);
                let excess = shared.scrollback.len().saturating_sub(SCROLLBACK_BYTES);
                shared.scrollback.drain(..excess);
            }
            Output::Message(ConsoleMessage::Location { board }) if *board == shared.board => return,
            Output::Message(ConsoleMessage::Location { board }) => shared.board.clone_from(board),
            Output::Message(ConsoleMessage::Notice { .. }) => {}
        }
        // If the last socket has just gone, the relay ends in its next round.
        let _ = shared.output.send(output);
    }

    fn is_used(&self, key: &Key) -> bool {
        (lock(&self.0).get(key)).is_some_and(|it| it.output.receiver_count() > 0)
    }

    /// Closes a console if no socket is attached, and returns whether it has.
    fn close_if_unused(&self, key: &Key) -> bool {
        let mut open = lock(&self.0);
        let is_unused = open
            .get(key)
            .is_none_or(|it| it.output.receiver_count() == 0);
        if is_unused {
            open.remove(key);
        }
        is_unused
    }
}

/// Moves bytes between one guest and its sockets.
struct Relay {
    app: Arc<App>,
    key: Key,
    typed: mpsc::Receiver<Bytes>,
    /// The client, the console, and the generation of the configuration that the client has.
    session: Option<(Client, Console, u64)>,
}

impl Relay {
    fn run(mut self) {
        let (mut last_error, mut used_at) = (None, Instant::now());
        loop {
            let error = self.step().err().map(|it| it.to_string());
            if error.is_some() {
                self.session = None;
                std::thread::sleep(IDLE_PAUSE);
            }
            if let Some(text) = error.clone().filter(|_| error != last_error) {
                self.publish(Output::Message(ConsoleMessage::Notice { text }));
            }
            last_error = error;
            // What was typed just before the last socket closed gets a moment to reach the guest, and no more.
            if self.app.consoles.is_used(&self.key) {
                used_at = Instant::now();
            } else if (!self.has_input() || used_at.elapsed() > FLUSH_TIMEOUT)
                && self.app.consoles.close_if_unused(&self.key)
            {
                return;
            }
        }
    }

    fn client(&self) -> Result<Client> {
        let mut client = self.app.connector.client()?;
        client.restrict(self.key.authority);
        Ok(client)
    }

    fn has_input(&self) -> bool {
        !self.typed.is_empty() || (self.session.as_ref()).is_some_and(|it| it.1.pending_input() > 0)
    }

    fn publish(&self, output: Output) {
        self.app.consoles.publish(&self.key, output);
    }

    /// The guest's board by the last known status.
    fn board(&self) -> Option<String> {
        let latest = self.app.monitor.latest();
        let mut guests = latest.overview.status.iter().flat_map(|it| &it.guests);
        guests.find(|it| it.name == self.key.guest)?.board.clone()
    }

    fn step(&mut self) -> Result<()> {
        let Some(board) = self.board() else {
            // The guest will boot before it prints anything more, so its next output starts from the beginning.
            self.session = None;
            self.publish(Output::Message(ConsoleMessage::Location { board: None }));
            while self.typed.try_recv().is_ok() {}
            std::thread::sleep(IDLE_PAUSE);
            return Ok(());
        };
        let generation = self.app.connector.generation();
        let (mut client, mut console) = match self.session.take() {
            Some((client, console, of)) if of == generation => (client, console),
            Some((_, console, _)) => (self.client()?, console),
            None => {
                // Input must not wait for a console that may never open, and reach the guest much later.
                while self.typed.try_recv().is_ok() {}
                let mut client = self.client()?;
                let console = Console::open(&mut client, &self.key.guest)?;
                (client, console)
            }
        };
        let board = Some(board);
        self.publish(Output::Message(ConsoleMessage::Location { board }));
        self.wait_for_input(&mut console);
        let update = console.poll(&mut client)?;
        for text in update.notices {
            self.publish(Output::Message(ConsoleMessage::Notice { text }));
        }
        if !update.output.is_empty() {
            self.publish(Output::Bytes(update.output.into()));
        }
        self.session = Some((client, console, generation));
        Ok(())
    }

    /// Waits until the next poll is due, which input makes it at once.
    fn wait_for_input(&mut self, console: &mut Console) {
        let mut waited = Duration::ZERO;
        loop {
            while !console.is_input_full()
                && let Ok(keys) = self.typed.try_recv()
            {
                console.push(&keys);
            }
            if waited >= console.poll_delay() {
                return;
            }
            std::thread::sleep(INPUT_INTERVAL);
            waited += INPUT_INTERVAL;
        }
    }
}
