//! Connections of the operator's tool: one request each, and what becomes of it.

use std::io::{self, Read as _, Write as _};
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::Duration;

use lab_clock::Served;
use nix::sys::epoll::{EpollEvent, EpollFlags};
use nix::sys::socket::{getsockopt, sockopt};
use serde_json::{Value, json};

use super::super::protocol::{
    Ask, Condition, Done, Echo, Envelope, Found, KILLED, MAX_REQUEST, Opened, VERSION,
};
use super::super::station::Datagram;
use super::super::switch::pipe::Time;
use super::super::value;
use super::super::{datagrams, frames};
use super::{AccessPoint, Supervisor, Token};

/// Connections that a lab has at once.
const MAX_CLIENTS: usize = 64;
/// What of a console is sent at once, bytes.
const CHUNK: usize = 16 << 10;
/// Datagrams for a client that does not take them wait up to so much, bytes.
const MAX_WAITING: usize = 256 << 10;
/// A client that does not take its last answer within this does not get it.
const FAREWELL: Duration = Duration::from_secs(1);

/// A connection.
pub struct Client {
    stream: UnixStream,
    process: i32,
    inbox: Vec<u8>,
    outbox: Vec<u8>,
    mode: Mode,
    /// What epoll watches for.
    interest: EpollFlags,
}

/// What a connection is for.
#[derive(Debug)]
pub enum Mode {
    /// Its request has not come yet.
    Asking,
    /// Its answer has to wait.
    Waiting(Waiting),
    /// It is the console of a board, and has seen it up to that place.
    Console(usize, u64),
    /// It exchanges datagrams, by that access point.
    Datagrams(usize),
    /// It exchanges frames, with that MAC address.
    Frames([u8; 6]),
    /// It keeps the forward from this port open.
    Tunnel(SocketAddr),
    /// Its answer is on the way.
    Answered,
}

/// What an answer waits for.
#[derive(Debug)]
pub enum Waiting {
    /// The board's end.
    Ended(usize),
    /// The board's start.
    Running(usize),
    /// A text on the board's console, behind that place, until then.
    Text(usize, String, u64, Time),
    /// An echo, until then.
    Echo(std::net::Ipv4Addr, u64, Time),
    /// That moment.
    Moment(Time),
    /// The lab's end.
    Down,
}

/// How a request is answered.
#[derive(Debug)]
pub enum Reply {
    /// At once.
    Now(Value),
    /// Later.
    Later(Waiting),
    /// At once, and the connection stays open for another purpose.
    Open(Value, Mode),
}

impl Client {
    /// Its process, if it speaks with boards and so is to be served as they are. It may stop whenever it likes.
    pub fn served(&self) -> Option<Served> {
        let speaks = matches!(self.mode, Mode::Datagrams(_) | Mode::Frames(_));
        let process = u32::try_from(self.process).ok().filter(|_| speaks)?;
        Some(Served {
            process,
            may_stop: true,
        })
    }

    /// When its waiting ends.
    pub fn deadline(&self) -> Option<Time> {
        match &self.mode {
            Mode::Waiting(
                Waiting::Text(.., deadline)
                | Waiting::Echo(.., deadline)
                | Waiting::Moment(deadline),
            ) => Some(*deadline),
            _ => None,
        }
    }

    fn answer(&mut self, answer: Result<Value, String>) {
        let mut line = json!({ "ok": answer.is_ok() });
        if let Some(object) = line.as_object_mut() {
            match answer {
                Ok(Value::Object(fields)) => object.extend(fields),
                Ok(other) => drop(object.insert("answer".into(), other)),
                Err(trouble) => drop(object.insert("trouble".into(), trouble.into())),
            }
        }
        self.outbox.extend(line.to_string().bytes());
        self.outbox.push(b'\n');
        self.mode = Mode::Answered;
    }

    /// Writes what waits; false when the client is gone.
    fn write(&mut self) -> bool {
        while !self.outbox.is_empty() {
            match self.stream.write(&self.outbox) {
                Ok(length) => drop(self.outbox.drain(..length)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return true,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return false,
            }
        }
        !matches!(self.mode, Mode::Answered)
    }
}

/// That it was done.
pub fn done(what: impl Into<String>) -> Value {
    value(Done::new(what))
}

impl Supervisor<'_> {
    /// Takes connections that wait.
    pub fn accept(&mut self) {
        while let Some(Ok((stream, _))) = self.listener.as_ref().map(UnixListener::accept) {
            // An abstract socket has no permissions: whoever is on this machine may connect.
            let own = nix::unistd::geteuid().as_raw();
            let theirs = getsockopt(&stream.as_fd(), sockopt::PeerCredentials);
            let welcome = theirs.ok().filter(|it| it.uid() == own || it.uid() == 0);
            let Some(theirs) = welcome else {
                continue;
            };
            if self.clients.len() == MAX_CLIENTS || stream.set_nonblocking(true).is_err() {
                continue;
            }
            let number = self.next_client;
            self.next_client += 1;
            let interest = EpollFlags::EPOLLIN;
            let event = EpollEvent::new(interest, Token::Client(number).number());
            if self.epoll.add(&stream, event).is_ok() {
                let client = Client {
                    stream,
                    process: theirs.pid(),
                    inbox: Vec::new(),
                    outbox: Vec::new(),
                    mode: Mode::Asking,
                    interest,
                };
                self.clients.insert(number, client);
            }
        }
    }

    /// A client has sent something, takes something, or is gone.
    pub fn on_client(&mut self, number: u64, flags: EpollFlags) {
        self.news = true;
        if flags.intersects(EpollFlags::EPOLLIN | EpollFlags::EPOLLHUP | EpollFlags::EPOLLERR)
            && !self.read_client(number)
        {
            self.drop_client(number);
        }
    }

    /// Reads what a client sends; false when it is gone.
    fn read_client(&mut self, number: u64) -> bool {
        let now = self.now();
        let Some(client) = self.clients.get_mut(&number) else {
            return true;
        };
        let mut chunk = [0; CHUNK];
        // What a board cannot take yet stays where it is.
        if matches!(client.mode, Mode::Console(board, _) if self.boards[board].is_typing()) {
            return true;
        }
        let length = match client.stream.read(&mut chunk) {
            Ok(0) => return false,
            Ok(length) => length,
            Err(error) => {
                let again = [io::ErrorKind::WouldBlock, io::ErrorKind::Interrupted];
                return again.contains(&error.kind());
            }
        };
        match client.mode {
            Mode::Console(board, _) => {
                self.boards[board].type_in(&chunk[..length]);
                self.watch_console(board);
            }
            Mode::Asking => {
                client.inbox.extend(&chunk[..length]);
                self.take_request(number);
            }
            Mode::Datagrams(access_point) => {
                client.inbox.extend(&chunk[..length]);
                return self.send_datagrams(number, access_point);
            }
            Mode::Frames(_) => {
                client.inbox.extend(&chunk[..length]);
                while let Some(frame) = frames::take(&mut client.inbox) {
                    self.switch
                        .input(now, self.forwarder_port, &frame, &mut self.ports);
                }
            }
            // It has asked; there is nothing more to say.
            Mode::Waiting(_) | Mode::Tunnel(_) | Mode::Answered => {}
        }
        true
    }

    fn take_request(&mut self, number: u64) {
        let Some(client) = self.clients.get_mut(&number) else {
            return;
        };
        let Some(end) = client.inbox.iter().position(|byte| *byte == b'\n') else {
            if client.inbox.len() > MAX_REQUEST {
                client.answer(Err(format!("a request has at most {MAX_REQUEST} bytes")));
            }
            return;
        };
        let request = parse(&client.inbox[..end]);
        let typed = client.inbox.split_off(end + 1);
        client.inbox.clear();
        let reply = request.and_then(|request| self.command(number, request));
        let Some(client) = self.clients.get_mut(&number) else {
            return;
        };
        match reply {
            Ok(Reply::Now(answer)) => client.answer(Ok(answer)),
            Ok(Reply::Later(waiting)) => client.mode = Mode::Waiting(waiting),
            Ok(Reply::Open(answer, mode)) => {
                client.answer(Ok(answer));
                client.mode = mode;
            }
            Err(trouble) => client.answer(Err(trouble)),
        }
        if let Mode::Console(board, _) = client.mode {
            self.boards[board].type_in(&typed);
            self.watch_console(board);
        }
    }

    /// Joins a client to a station.
    pub fn open_datagrams(&mut self, number: u64, ask: Ask) -> Result<Reply, String> {
        let access_point = self.access_point(ask.witness.as_deref())?;
        let demux = &mut self.access_points[access_point].demux;
        let port = demux.open(number, ask.port, ask.groups)?;
        Ok(self.opened(port, Mode::Datagrams(access_point)))
    }

    /// The reply after which a connection carries datagrams or frames.
    pub fn opened(&self, port: u16, mode: Mode) -> Reply {
        let clock = self.clock.path();
        Reply::Open(value(Opened { port, clock }), mode)
    }

    /// The access point of a witness, or of everybody else.
    fn access_point(&self, witness: Option<&str>) -> Result<usize, String> {
        let Some(name) = witness else {
            return Ok(0);
        };
        let port = self.switch.find(name);
        let access_point = self.access_points.iter().position(|access_point| {
            Some(access_point.port) == port && access_point.port != self.forwarder_port
        });
        access_point.ok_or_else(|| format!("lab {} has no witness {name}", self.plan.name))
    }

    /// Sends the datagrams that a client has given whole; whether they were any.
    fn send_datagrams(&mut self, number: u64, access_point: usize) -> bool {
        let now = self.now();
        let AccessPoint { station, demux, .. } = &mut self.access_points[access_point];
        let (Some(client), Some(port)) = (self.clients.get_mut(&number), demux.port(number)) else {
            return false;
        };
        loop {
            match datagrams::take(&mut client.inbox) {
                Ok(Some((to, payload))) => {
                    // As on any network, the sender is not told what can never arrive.
                    if let Err(trouble) = station.send(now, port, to, &payload) {
                        eprintln!("datagram to {to}: {trouble}");
                    }
                }
                Ok(None) => return true,
                Err(_) => return false,
            }
        }
    }

    /// Gives a datagram that came to those who take it, as far as they have room.
    pub fn hand_out(&mut self, takers: Vec<u64>, datagram: &Datagram<'_>) {
        for number in takers {
            if let Some(client) = self.clients.get_mut(&number)
                && client.outbox.len() < MAX_WAITING
            {
                datagrams::put(&mut client.outbox, datagram.from, datagram.payload);
            }
        }
    }

    /// Gives a frame of the lab's own link to the clients that it is addressed to, unless their queue is full.
    pub fn hand_out_frame(&mut self, frame: &[u8]) {
        for client in self.clients.values_mut() {
            if let Mode::Frames(mac) = &client.mode
                && (frame.starts_with(mac) || frame.starts_with(&[0xff; 6]))
                && client.outbox.len() < MAX_WAITING
            {
                frames::put(&mut client.outbox, frame);
            }
        }
    }

    fn drop_client(&mut self, number: u64) {
        for access_point in &mut self.access_points {
            access_point.demux.close(number);
        }
        match self.clients.remove(&number).map(|it| it.mode) {
            Some(Mode::Waiting(Waiting::Echo(_, question, _))) => self.forwarder.forget(question),
            Some(Mode::Tunnel(listen)) => self.forwarder.stop_listening(listen),
            _ => {}
        }
    }

    /// Answers those whose waiting is over.
    pub fn settle(&mut self, now: Time) {
        let mut clients = std::mem::take(&mut self.clients);
        for client in clients.values_mut() {
            if let Mode::Waiting(waiting) = &mut client.mode
                && let Some(answer) = self.outcome(waiting, now)
            {
                client.answer(answer);
            }
        }
        self.clients = clients;
    }

    /// What has become of what a client waits for.
    fn outcome(&mut self, waiting: &mut Waiting, now: Time) -> Option<Result<Value, String>> {
        match waiting {
            Waiting::Ended(board) => {
                let board = &self.boards[*board];
                let ended = matches!(board.condition, Condition::Ended(_));
                ended.then(|| Ok(done(format!("board {} {KILLED}", board.plan.name))))
            }
            Waiting::Running(board) if !self.revive[*board] => {
                let board = &self.boards[*board];
                match board.failed_start() {
                    Some(why) => Some(Err(why)),
                    None if board.condition == Condition::Starting => None,
                    None => Some(Ok(done(format!("board {} runs", board.plan.name)))),
                }
            }
            Waiting::Running(_) => None,
            Waiting::Text(board, text, from, deadline) => {
                let board = &self.boards[*board];
                let name = &board.plan.name;
                if let Some((at, line)) = board.said.find(*from, text) {
                    return Some(Ok(value(Found { line, at })));
                }
                // The text may have begun to come.
                *from = (*from).max(board.said.end().saturating_sub(text.len() as u64));
                if let Condition::Ended(how) = &board.condition {
                    return Some(Err(format!(
                        "board {name} has ended ({how}) before it said `{text}`"
                    )));
                }
                let late = format!(
                    "board {name} has not said `{text}` in time: `hearth lab log {name}` shows what it said"
                );
                (now >= *deadline).then_some(Err(late))
            }
            Waiting::Echo(address, question, deadline) => {
                let address = *address;
                if let Some(took) = self.forwarder.answer(*question, now) {
                    let micros = took / 1000;
                    return Some(Ok(value(Echo { address, micros })));
                }
                if now < *deadline {
                    return None;
                }
                self.forwarder.forget(*question);
                Some(Err(format!(
                    "{address} does not answer: `hearth lab links` shows who was heard on which link"
                )))
            }
            Waiting::Moment(moment) => (now >= *moment).then(|| Ok(done("the time has passed"))),
            Waiting::Down => None,
        }
    }

    /// Gives all clients what they can take, and lets those go that have all.
    pub fn serve_clients(&mut self) {
        let numbers: Vec<_> = self.clients.keys().copied().collect();
        for number in numbers {
            if !self.serve(number) {
                self.drop_client(number);
            }
        }
    }

    fn serve(&mut self, number: u64) -> bool {
        let Some(client) = self.clients.get_mut(&number) else {
            return true;
        };
        let mut typing = false;
        loop {
            if !client.write() {
                return false;
            }
            let Mode::Console(board, place) = &mut client.mode else {
                break;
            };
            let board = &self.boards[*board];
            typing = board.is_typing();
            if !client.outbox.is_empty() || *place >= board.said.end() {
                break;
            }
            let lost = board.said.start().saturating_sub(*place);
            if lost > 0 {
                let note = format!("\r\n[{lost} bytes were too fast for this terminal]\r\n");
                client.outbox.extend(note.bytes());
                *place = board.said.start();
            }
            let chunk = board.said.read(*place, CHUNK);
            *place += chunk.len() as u64;
            client.outbox.extend(chunk);
        }
        let mut interest = EpollFlags::empty();
        interest.set(EpollFlags::EPOLLIN, !typing);
        interest.set(EpollFlags::EPOLLOUT, !client.outbox.is_empty());
        if interest != client.interest {
            client.interest = interest;
            let event = &mut EpollEvent::new(interest, Token::Client(number).number());
            return self.epoll.modify(&client.stream, event).is_ok();
        }
        true
    }

    /// The lab has ended: tells those who wait for that, and the others that nothing comes any more.
    pub fn notify_shutdown(&mut self) {
        let name = self.plan.name.clone();
        for client in self.clients.values_mut() {
            match client.mode {
                Mode::Waiting(Waiting::Down) => {
                    client.answer(Ok(done(format!("lab {name} is down"))))
                }
                Mode::Waiting(_) => client.answer(Err(format!("lab {name} has ended"))),
                _ => {}
            }
            let blocking = client.stream.set_nonblocking(false);
            let _ = blocking.and_then(|()| client.stream.set_write_timeout(Some(FAREWELL)));
            // Who does not listen misses it.
            let _ = client.stream.write_all(&client.outbox);
        }
    }
}

/// Reads a request.
fn parse(line: &[u8]) -> Result<super::super::protocol::Request, String> {
    let version = serde_json::from_slice::<Value>(line)
        .map_err(|error| format!("the request is not JSON: {error}"))?["hearth_lab"]
        .as_u64();
    if version != Some(VERSION.into()) {
        return Err(format!(
            "the lab speaks version {VERSION}, the request's is {}: use the `hearth` that the lab was started with",
            version.map_or("missing".into(), |version| version.to_string())
        ));
    }
    serde_json::from_slice::<Envelope>(line)
        .map(|envelope| envelope.request)
        .map_err(|error| format!("the request is not understood: {error}"))
}
