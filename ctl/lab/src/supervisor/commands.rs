//! What is done for each request.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;
use std::time::Duration;

use hearth_pack::Size;
use nix::sys::signal::Signal;
use serde_json::json;

use super::super::board::Board;
use super::super::disks;
use super::super::pcap::CaptureState;
use super::super::plan::{BoardKind, LAB_LINK};
use super::super::protocol::{
    Condition, ConsoleLog, DirectionState, KILLED, LinkState, LinksState, PAUSED, Request,
};
use super::super::switch::faults::Faults;
use super::super::switch::{Direction, Mac, PortId, Segment};
use super::super::value;
use super::Supervisor;
use super::clients::{Mode, Reply, Waiting, done};
use super::trials::copy;

/// The longest wait, milliseconds: a day.
const MAX_WAIT: u64 = 86_400_000;

impl Supervisor<'_> {
    /// Does what the client with this number wants.
    pub fn command(&mut self, client: u64, request: Request) -> Result<Reply, String> {
        if self.ending.is_some() && !matches!(request, Request::Down) {
            return Err(format!("lab {} is ending", self.plan.name));
        }
        match request {
            Request::List => Ok(Reply::Now(value(self.state()))),
            Request::Down => {
                self.end();
                Ok(Reply::Later(Waiting::Down))
            }
            Request::Kill { board } => {
                let board = self.board(&board)?;
                self.boards[board].signal(Signal::SIGKILL)?;
                // It stays off, and comes back as it was.
                self.end_trial(board);
                self.note(&format!("board {} {KILLED}", self.boards[board].plan.name));
                Ok(Reply::Later(Waiting::Ended(board)))
            }
            Request::Pause { board } => self.pause(&board, Signal::SIGSTOP, PAUSED),
            Request::Resume { board } => self.pause(&board, Signal::SIGCONT, "runs on"),
            Request::Restart {
                board,
                image,
                package,
            } => self.restart(&board, image, package),
            Request::EnlargeDisk { board, bytes } => self.enlarge_disk(&board, bytes),
            Request::Try {
                board,
                image,
                package,
                limit_ms,
            } => {
                let limit = Duration::from_millis(limit_ms.min(MAX_WAIT));
                self.try_out(&board, image.as_deref(), package.as_deref(), limit)
            }
            Request::Keep { board } => self.keep(&board),
            Request::Install { board, package } => self.install(&board, &package),
            Request::Add { board, package } => self.add_board(&board, &package),
            Request::Remove { board } => self.remove_board(&board),
            Request::SdCard { board, change } => self.change_sd_card(&board, change),
            Request::Plug { board, is_plugged } => self.plug_disk(&board, is_plugged),
            Request::Links => Ok(Reply::Now(value(self.links(self.switch.ports())))),
            Request::Faults {
                link,
                direction,
                switch,
                change,
            } => {
                let ports = self.ports_of(link.as_deref(), switch)?;
                self.set_faults(ports, direction, |faults| change.apply(faults))
            }
            Request::Heal {
                link,
                direction,
                switch,
            } => {
                let ports = self.ports_of(link.as_deref(), switch)?;
                self.set_faults(ports, direction, |_| Faults::default())
            }
            Request::Capture { file, link } => self.capture(file, link),
            Request::EndCapture { file } => {
                let ended = self.ports.end_captures(file.as_deref());
                match (ended.is_empty(), file) {
                    (true, Some(file)) => Err(format!("there is no capture to {}", file.display())),
                    _ => Ok(Reply::Now(json!({ "captures": ended }))),
                }
            }
            Request::Forward { listen, to } => {
                let to = self.endpoint(&to)?;
                let listen = self.forwarder.add(listen, to)?;
                self.forward = true;
                self.note(&format!("forward from {listen} to {to}"));
                Ok(Reply::Now(json!({ "listen": listen, "to": to })))
            }
            Request::Tunnel { to } => {
                let listen = self.forwarder.add((Ipv4Addr::LOCALHOST, 0).into(), to)?;
                let answer = json!({ "listen": listen });
                Ok(Reply::Open(answer, Mode::Tunnel(listen)))
            }
            Request::EndForward { listen } => match self.forwarder.remove(listen) {
                true => Ok(Reply::Now(done(format!(
                    "no forward from {listen} any more"
                )))),
                false => Err(format!(
                    "there is no forward from {listen}: `hearth lab list` shows them"
                )),
            },
            Request::Resolve { who } => Ok(Reply::Now(done(self.address(&who)?.to_string()))),
            Request::Ping { who, timeout_ms } => {
                let address = self.address(&who)?;
                let question = self.forwarder.ask(address, self.now())?;
                self.forward = true;
                Ok(Reply::Later(Waiting::Echo(
                    address,
                    question,
                    self.until(timeout_ms),
                )))
            }
            Request::Sleep { time_ms } => Ok(Reply::Later(Waiting::Moment(self.until(time_ms)))),
            Request::Events { after } => Ok(Reply::Now(value(self.journal.from(after)))),
            Request::Datagrams(ask) => self.open_datagrams(client, ask),
            Request::Frames { mac } => Ok(self.opened(0, Mode::Frames(mac))),
            Request::Console { who, board, lines } => self.console(&who, board.as_deref(), lines),
            Request::Log { board, lines } => {
                let said = &self.boards[self.board(&board)?].said;
                let bytes = said.read(said.last_lines(lines), usize::MAX);
                Ok(Reply::Now(value(ConsoleLog {
                    text: String::from_utf8_lossy(&bytes).into_owned(),
                    at: said.end(),
                })))
            }
            Request::Type { board, text } => self.type_text(&board, &text),
            Request::Wait {
                board,
                text,
                after,
                timeout_ms,
            } => {
                if text.is_empty() {
                    return Err("there is nothing to wait for: give a text".into());
                }
                let board = self.board(&board)?;
                let deadline = self.until(timeout_ms);
                Ok(Reply::Later(Waiting::Text(
                    board,
                    text,
                    after.unwrap_or(0),
                    deadline,
                )))
            }
        }
    }

    fn until(&self, timeout_ms: u64) -> super::Time {
        self.after(Duration::from_millis(timeout_ms.min(MAX_WAIT)))
    }

    /// The board or witness called so.
    pub fn board(&self, name: &str) -> Result<usize, String> {
        let is_meant = |board: &Board| board.plan.name == name && !board.is_removed;
        self.boards.iter().position(is_meant).ok_or_else(|| {
            let known =
                Vec::from_iter(self.state().boards.into_iter().map(|it| it.name)).join(", ");
            format!(
                "lab {} has no board {name}: its boards are {known}",
                self.plan.name
            )
        })
    }

    fn pause(&mut self, name: &str, signal: Signal, what: &str) -> Result<Reply, String> {
        let board = self.board(name)?;
        self.boards[board].signal(signal)?;
        self.note(&format!("board {name} {what}"));
        Ok(Reply::Now(done(format!("board {name} {what}"))))
    }

    fn restart(
        &mut self,
        name: &str,
        image: Option<PathBuf>,
        package: Option<PathBuf>,
    ) -> Result<Reply, String> {
        let board = self.board(name)?;
        // Whatever restarts a board ends its trial.
        self.end_trial(board);
        // It lies where those are that the lab has made.
        let package = copy(package.as_deref(), self.file(name, "cpio"))?;
        let taken = self.boards[board].plan.what.take(image, package);
        taken.map_err(|why| format!("{name} {why}"))?;
        self.start_again(board)
    }

    fn enlarge_disk(&mut self, name: &str, bytes: u64) -> Result<Reply, String> {
        let board = self.board(name)?;
        let disk = match &self.boards[board].plan.what {
            BoardKind::Emulated(board) => board.data_disk(),
            BoardKind::Witness(_) => None,
        };
        let Some(disk) = disk else {
            return Err(format!(
                "{name} has no disk; `disk_size` under [lab] gives each board one"
            ));
        };
        disks::enlarge(disk, bytes)?;
        let text = format!("the disk of board {name} has {}", Size(bytes));
        self.note(&text);
        Ok(Reply::Now(done(text)))
    }

    fn plug_disk(&mut self, name: &str, is_plugged: bool) -> Result<Reply, String> {
        let board = self.board(name)?;
        self.boards[board].plug(is_plugged)?;
        let state = if is_plugged {
            "plugged in"
        } else {
            "unplugged"
        };
        let text = format!("the USB disk of {name} is {state}");
        self.note(&text);
        Ok(Reply::Now(done(text)))
    }

    fn type_text(&mut self, name: &str, text: &str) -> Result<Reply, String> {
        let board = self.board(name)?;
        let entry = &mut self.boards[board];
        if matches!(entry.condition, Condition::Ended(_)) {
            return Err(entry.not_running());
        }
        let taken = entry.type_in(text.as_bytes());
        self.watch_console(board);
        if taken < text.len() {
            return Err(format!(
                "board {name} took {taken} of {} bytes: it does not read",
                text.len()
            ));
        }
        Ok(Reply::Now(done(format!("typed {taken} bytes"))))
    }

    /// The port of a link, or those of all, or of all of one switch.
    fn ports_of(&self, link: Option<&str>, switch: Option<Segment>) -> Result<Vec<PortId>, String> {
        let Some(name) = link else {
            let is_there = |port: &PortId| switch.is_none_or(|it| it == self.switch.segment(*port));
            let ports: Vec<_> = self.switch.ports().filter(is_there).collect();
            return match ports.is_empty() {
                true => Err(format!(
                    "no board of lab {} has a second NIC: its cluster's configuration has no `[[board.link]]`",
                    self.plan.name
                )),
                false => Ok(ports),
            };
        };
        let port = self.switch.find(name).ok_or_else(|| {
            let known: Vec<_> = self
                .switch
                .ports()
                .map(|port| self.switch.name(port))
                .collect();
            format!(
                "lab {} has no link {name}: its links are {}",
                self.plan.name,
                known.join(", ")
            )
        })?;
        Ok(vec![port])
    }

    fn links(&self, ports: impl IntoIterator<Item = PortId>) -> LinksState {
        let state = |port: PortId| {
            let direction = |direction| DirectionState {
                faults: self.switch.faults(port, direction),
                counters: self.switch.counters(port, direction),
            };
            let station = |mac: Mac| match self.ports.neighbour(mac) {
                Some(address) => format!("{mac} {address}"),
                None => mac.to_string(),
            };
            LinkState {
                name: self.switch.name(port).into(),
                from: direction(Direction::From),
                to: direction(Direction::To),
                coming_up: self.switch.is_negotiating(port) && !self.switch.is_cut(port),
                malformed: self.switch.malformed(port),
                untaken: self.ports.untaken(port),
                stations: self
                    .switch
                    .stations
                    .behind(port)
                    .into_iter()
                    .map(station)
                    .collect(),
            }
        };
        LinksState {
            links: ports.into_iter().map(state).collect(),
            moves: self.switch.stations.moves,
        }
    }

    fn set_faults(
        &mut self,
        ports: Vec<PortId>,
        direction: Option<Direction>,
        becomes: impl Fn(Faults) -> Faults,
    ) -> Result<Reply, String> {
        for &port in &ports {
            let was_cut = self.switch.is_cut(port);
            let mut said = Vec::new();
            let ways = Direction::BOTH.into_iter();
            for way in ways.filter(|way| direction.is_none_or(|wanted| wanted == *way)) {
                let before = self.switch.faults(port, way);
                let faults = becomes(before);
                self.switch.set_faults(port, way, faults);
                if faults != before {
                    said.push((way, faults.to_string()));
                }
            }
            if was_cut && !self.switch.is_cut(port) {
                self.switch.negotiate(self.now(), port);
            }
            self.show_carrier(port);
            let name = self.switch.name(port).to_string();
            match &said[..] {
                [(_, one), (_, other)] if one == other => self.note(&format!("link {name}: {one}")),
                _ => {
                    for (way, faults) in &said {
                        self.note(&format!("link {name} {}: {faults}", way.name()));
                    }
                }
            }
        }
        Ok(Reply::Now(value(self.links(ports))))
    }

    fn capture(&mut self, file: PathBuf, link: Option<String>) -> Result<Reply, String> {
        let port = match &link {
            Some(name) => self.ports_of(Some(name), None)?.first().copied(),
            None => None,
        };
        let what = link
            .as_ref()
            .map_or_else(|| "the switch".into(), |link| format!("link {link}"));
        let to = file.display().to_string();
        let state = CaptureState {
            file,
            link,
            frames: 0,
            trouble: None,
        };
        self.ports.capture(state, port)?;
        Ok(Reply::Now(done(format!(
            "frames of {what} go to {to} until `hearth lab capture --end`"
        ))))
    }

    /// The address of a station: as it stands, or what a guest of that name has told or is configured with.
    fn address(&self, who: &str) -> Result<Ipv4Addr, String> {
        let by_mac = || {
            self.ports
                .neighbour(Mac(crate::address::parse_mac(who).ok()?))
        };
        if let Some(address) = who.parse().ok().or_else(by_mac) {
            return Ok(address);
        }
        let guest = self.plan.guests.iter().find(|guest| guest.name == who);
        let guest = guest.ok_or_else(|| {
            format!(
                "`{who}` is neither an IPv4 address nor a guest or service that this lab has started with. For a newer \
                 one, give the address that `hearth why {who}` shows"
            )
        })?;
        let told = |mac: &[u8; 6]| self.ports.neighbour(Mac(*mac));
        guest.macs.iter().find_map(told).or(guest.address).ok_or_else(|| {
            format!("guest {who} has no known address on this network yet: give the address instead of the name")
        })
    }

    fn endpoint(&self, to: &str) -> Result<SocketAddrV4, String> {
        let help = || format!("`{to}` is not a guest and a port: write 10.0.0.5:6379 or web:6379");
        let (who, port) = to.rsplit_once(':').ok_or_else(help)?;
        let port = port.parse().map_err(|_| help())?;
        Ok(SocketAddrV4::new(self.address(who)?, port))
    }

    /// The board of that name, or the one where that guest is. Only a board that stands alone has the package's places
    /// for its guests, so only its console can be turned to one; in a cluster a guest takes whichever is free.
    fn console(&mut self, who: &str, on: Option<&str>, lines: usize) -> Result<Reply, String> {
        let place = self.plan.guests.iter().position(|guest| guest.name == who);
        let (board, keys) = match (self.board(who), place) {
            (Ok(board), _) => (board, Vec::new()),
            (Err(error), None) => {
                let guests: Vec<_> = self
                    .plan
                    .guests
                    .iter()
                    .map(|guest| guest.name.as_str())
                    .collect();
                return Err(match guests.is_empty() {
                    true => error,
                    false => format!("{error}, its guests {}", guests.join(", ")),
                });
            }
            (Err(_), Some(place)) => {
                let digit = (b'1'..=b'9').nth(place);
                let digit = digit.filter(|_| self.boards.len() == 1);
                let keys = digit.map_or_else(Vec::new, |digit| vec![self.plan.escape, digit]);
                (self.home(place, on)?, keys)
            }
        };
        let entry = &mut self.boards[board];
        let from = entry.said.last_lines(lines);
        entry.type_in(&keys);
        let answer = json!({ "console": entry.plan.name });
        self.watch_console(board);
        Ok(Reply::Open(answer, Mode::Console(board, from)))
    }

    /// The board on which a guest is: as told, where it was last heard, or where it starts.
    fn home(&self, place: usize, on: Option<&str>) -> Result<usize, String> {
        let guest = &self.plan.guests[place];
        if let Some(name) = on {
            return self.board(name);
        }
        let heard = guest
            .macs
            .iter()
            .find_map(|mac| self.switch.stations.last(Mac(*mac)));
        let heard = heard.filter(|port| self.switch.name(*port) != LAB_LINK);
        match heard {
            Some(port) => self.board(self.switch.name(port)),
            None => self.board(&guest.board),
        }
    }
}
