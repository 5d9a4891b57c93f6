//! Looks at a lab's cluster as an operator's tool does, for a trace and for scripts: who leads, who owns a guest.
//!
//! All boards are asked at once what they say of themselves. The leader is whoever says so in the newest term; the
//! cluster state is read from the board that knows most of it, and only when it has grown.

use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;
use std::time::Duration;

use cluster_proto::client::{Question, Reply, gather};
use cluster_proto::ids::{BoardId, Era, Micros, Term};
use cluster_proto::node::FrameKey;
use cluster_proto::state::page::Cursor;
use cluster_proto::state::types::{Phase, Protection};
use cluster_proto::wire::message::{Role, Status};
use hearth_common::wire::{PORT, Wire};
use hearth_convert::manifest::open_package;
use hearth_pack::FullClusterState;
use lab_clock::Instant;

use super::board_client::BoardClient;
use super::trace::View;
use crate::LabWire;

/// Between two looks at the cluster.
pub const LOOK: Duration = Duration::from_millis(50);
/// How long boards are waited for that may be off. On a machine that has much else to do an answer takes some
/// milliseconds.
const TIMEOUT: Duration = Duration::from_millis(60);
/// How long a page of the cluster state is waited for, from a board that has just answered.
const PAGE: Duration = Duration::from_millis(500);
/// Pages of a cluster state that are asked for before it is given up: it changes faster than it can be read.
const MAX_PAGES: usize = 200;
/// How long the lookup of a name waits for a cluster that is still starting.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest wait.
const LEAST: Duration = Duration::from_millis(1);

/// A board as the package describes it, and the conversation with it.
struct BoardEndpoint {
    id: BoardId,
    name: String,
    address: SocketAddrV4,
    client: BoardClient,
}

/// Whoever looks at a cluster.
pub struct Viewer {
    /// The keys that boards may take: first the one in use, then, while the cluster's key is changed, the other.
    keys: Vec<FrameKey>,
    wire: LabWire,
    began: Instant,
    boards: Vec<BoardEndpoint>,
    cluster_state: Box<FullClusterState>,
    /// The history that the cluster state belongs to.
    era: Era,
    /// Whether the last look found a leader, and the cluster state was as new as any board's.
    is_current: bool,
}

impl Viewer {
    /// Looks at the cluster of a lab, which it knows from a package in the lab's folder. `None` if its boards are in no
    /// cluster.
    ///
    /// # Errors
    /// If the lab does not tell, or its packages cannot be read.
    pub fn of_lab(lab: &str) -> Result<Option<Self>, String> {
        let (folder, boards) = crate::packages(lab)?;
        let mut packages: Vec<_> = boards
            .iter()
            .map(|board| folder.join(format!("{board}.cpio")))
            .collect();
        // Boards that came later, or have other numbers now, are in the newest edition.
        packages.sort_by_key(|path| std::cmp::Reverse(edition(path)));
        let Some(newest) = packages.first() else {
            return Ok(None);
        };
        let wire = LabWire::connect(lab, crate::Ask::default())?;
        Self::of_package(wire, newest)
    }

    /// Looks at the cluster that a package is for.
    fn of_package(wire: LabWire, path: &Path) -> Result<Option<Self>, String> {
        let trouble = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
        let archive = match fs::read(path) {
            Ok(archive) => archive,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(trouble(&error)),
        };
        let mut converted = Vec::new();
        let package = open_package(&archive, &mut converted).map_err(|error| trouble(&error))?;
        let Some(key) = package.key() else {
            return Ok(None);
        };
        let manifest = package.manifest();
        let with_tag = |key| FrameKey::new(key, manifest.summary().cluster.as_str());
        let keys = package.settings().former_key.into_iter().chain([key]);
        let keys: Vec<_> = keys.map(with_tag).collect();
        let mut boards = Vec::new();
        for (at, board) in manifest.boards().enumerate() {
            let Some(address) = board.address else {
                continue;
            };
            // A manifest has at most 16 boards.
            let id = BoardId(at as u8);
            boards.push(BoardEndpoint {
                id,
                name: board.name.as_str().to_string(),
                address: SocketAddrV4::new(address.address(), PORT),
                client: BoardClient::new(&keys[0], id)?,
            });
        }
        if boards.is_empty() {
            return Ok(None);
        }
        Ok(Some(Self {
            wire,
            keys,
            began: Instant::now(),
            boards,
            cluster_state: Box::new(FullClusterState::new()),
            era: Era::BLANK,
            is_current: false,
        }))
    }

    /// What is so now; nothing if no board answers.
    ///
    /// # Errors
    /// If the wire is broken.
    pub fn observe(&mut self, guest: &str) -> Result<Option<View>, String> {
        let heard = self.query_all()?;
        self.is_current = false;
        if heard.len() * 2 <= self.boards.len() && self.keys.len() > 1 {
            // Most boards may take the other key by now.
            self.keys.rotate_left(1);
            for place in &mut self.boards {
                place.client = BoardClient::new(&self.keys[0], place.id)?;
            }
            return Ok(None);
        }
        let Some((knows, status)) = heard
            .iter()
            .max_by_key(|(_, status)| (status.era, status.commit))
        else {
            return Ok(None);
        };
        let (era, commit) = (status.era, status.commit);
        // A cluster that was founded again begins to count again.
        if (self.era != era || self.cluster_state.index < commit)
            && self.read_cluster_state(*knows)?
        {
            self.era = era;
            self.follow_numbers()?;
        }
        let view = self.view(&heard, guest);
        self.is_current =
            view.leader.is_some() && self.era == era && self.cluster_state.index >= commit;
        Ok(Some(view))
    }

    /// Whether the guest was to be protected at the last look.
    pub fn is_protected(&self, guest: &str) -> bool {
        let found = self.cluster_state.guests().find(|it| it.2.name == guest);
        found.is_some_and(|it| self.cluster_state.protection_state(it.0).wanted != Protection::None)
    }

    /// The configured address of the guest or service with this name, if the cluster has one and answers.
    pub fn address_of(&mut self, name: &str) -> Option<Ipv4Addr> {
        let has_members = |view: View| Ok((!view.members.is_empty()).then_some(()));
        self.wait_for(name, LOOKUP_TIMEOUT, has_members).ok()?;
        let state = &self.cluster_state;
        let address = match state.guests().find(|it| it.2.name == name) {
            Some((guest, ..)) => state.definition(guest).addresses().next()?.0.address,
            None => state.service(state.service_named(name)?)?.spec.address,
        };
        Some(address.into())
    }

    /// A board that was replaced has the name and address of the former one, and a number of its own.
    fn follow_numbers(&mut self) -> Result<(), String> {
        for (id, board) in self.cluster_state.boards() {
            let known = self.boards.iter().any(|it| it.id == id);
            let mut places = self.boards.iter_mut();
            if let Some(place) = places.find(|it| !known && it.name == board.name.as_str()) {
                (place.id, place.client) = (id, BoardClient::new(&self.keys[0], id)?);
            }
        }
        Ok(())
    }

    /// Looks until it finds what it looks for.
    ///
    /// # Errors
    /// If that takes too long, the wire is broken, or `found` fails.
    pub fn wait_for<T>(
        &mut self,
        guest: &str,
        timeout: Duration,
        mut found: impl FnMut(View) -> Result<Option<T>, String>,
    ) -> Result<T, String> {
        let late = Instant::now() + timeout;
        let mut last = View::default();
        while Instant::now() < late {
            if let Some(view) = self.observe(guest)? {
                last = view.clone();
                if let Some(found) = found(view)? {
                    return Ok(found);
                }
            }
            std::thread::sleep(LOOK);
        }
        Err(format!("timed out; last seen: {last}"))
    }

    /// Whether the last look found a leader, and knew of all that is agreed.
    pub fn is_current(&self) -> bool {
        self.is_current
    }

    fn view(&self, heard: &[(BoardId, Status)], guest: &str) -> View {
        let newest = heard.iter().map(|(_, status)| (status.era, status.term));
        let newest = newest.max();
        let leads = |(_, status): &&(BoardId, Status)| {
            status.role == Role::Leader && Some((status.era, status.term)) == newest
        };
        // A board that came later is in no package of the first ones, and is not asked: who follows it says so.
        let is_asked = |board: BoardId| self.boards.iter().any(|it| it.id == board);
        let followed = || {
            let newest = |it: &&(BoardId, Status)| Some((it.1.era, it.1.term)) == newest;
            let mut leaders = heard.iter().filter(newest).filter_map(|it| it.1.leader);
            leaders.find(|leader| !is_asked(*leader))
        };
        let state = &self.cluster_state;
        let mut guests = state
            .guests
            .iter()
            .filter_map(|slot| Some((slot, slot.guest.as_ref()?)));
        let mut view = View {
            leader: heard
                .iter()
                .find(leads)
                .map(|(board, _)| *board)
                .or_else(followed)
                .and_then(|board| self.name(board)),
            term: newest.map_or(0, |(_, Term(term))| term),
            ..View::default()
        };
        if let Some((place, guest)) = guests.find(|it| it.1.name.as_str() == guest) {
            view.era = self.era.nonce;
            view.epoch = place.epoch.0;
            (view.phase, view.owner) = match guest.phase {
                Phase::Unowned => ("unowned".into(), None),
                Phase::Starting => ("starting".into(), self.name(guest.owner)),
                Phase::Running => ("running".into(), self.name(guest.owner)),
                Phase::Leaving => ("leaving".into(), self.name(guest.owner)),
            };
        } else if let Some(service) = state.service_named(guest) {
            view.owner = state.announcer(service).and_then(|board| self.name(board));
            view.phase = view.owner.as_ref().map_or("unowned", |_| "running").into();
            view.healthy = state.service(service).map(|it| it.healthy.len());
        }
        for (at, board) in state.boards.iter().enumerate() {
            if board.as_ref().is_some_and(|board| board.tenure.0 != 0) {
                // There are BOARDS of them.
                view.members.extend(self.name(BoardId(at as u8)));
            }
        }
        view
    }

    fn name(&self, board: BoardId) -> Option<String> {
        // A board that came later is in no package of the first ones.
        if let Some(known) = self.cluster_state.board(board) {
            return Some(known.name.to_string());
        }
        let found = self.boards.iter().find(|it| it.id == board);
        found.map(|it| it.name.clone())
    }

    /// What every board says of itself; those that are off say nothing.
    fn query_all(&mut self) -> Result<Vec<(BoardId, Status)>, String> {
        let mut heard: Vec<(BoardId, Status)> = Vec::new();
        for at in 0..self.boards.len() {
            let board = self.boards[at].id;
            self.begin(at, Question::Peers { board })?;
        }
        let until = Instant::now() + TIMEOUT;
        while heard.len() < self.boards.len() && Instant::now() < until {
            self.turn(until, |board, reply| {
                if let Reply::Peers(status, _) = reply {
                    heard.push((board, status));
                }
            })?;
        }
        Ok(heard)
    }

    /// Reads the cluster state, page by page; says whether it is read. If that is not to be had now, it stays as it
    /// was, or becomes whole with the next look.
    fn read_cluster_state(&mut self, from: BoardId) -> Result<bool, String> {
        let Some(at) = self.boards.iter().position(|it| it.id == from) else {
            return Ok(false);
        };
        let mut state = Box::new(FullClusterState::new());
        let mut next = Cursor::START;
        for _ in 0..MAX_PAGES {
            let question = Question::Show { from: next };
            self.begin(at, question)?;
            let until = Instant::now() + PAGE;
            let mut read = None;
            while read.is_none() && Instant::now() < until {
                self.turn(until, |_, reply| {
                    if let Reply::Page(head, page) = reply {
                        read = Some(gather(&mut state, &head, page));
                    }
                })?;
            }
            match read {
                Some(Some(cursor)) => next = cursor,
                Some(None) => {
                    self.cluster_state = state;
                    return Ok(true);
                }
                None => return Ok(false),
            }
        }
        Ok(false)
    }

    /// Asks a board.
    fn begin(&mut self, at: usize, question: Question) -> Result<(), String> {
        let mut out = Out::default();
        let now = self.now();
        self.boards[at].client.ask(now, question, &mut out.sink());
        self.send(at, out)
    }

    /// Takes what comes next, or asks again what is due to be.
    fn turn(
        &mut self,
        until: Instant,
        mut take: impl FnMut(BoardId, Reply<'_>),
    ) -> Result<(), String> {
        let now = self.now();
        let due = self.boards.iter().filter_map(|it| it.client.deadline());
        let due = due.map(|due| due.0).min().unwrap_or(u64::MAX);
        let left = until.saturating_duration_since(Instant::now());
        let wait = Duration::from_micros(due.saturating_sub(now.0)).min(left);
        let came = self.wire.receive(wait.max(LEAST));
        let now = self.now();
        if let Some((from, datagram)) = came.map_err(|error| gone(&error))?
            && let Some(at) = self.boards.iter().position(|it| it.address == from)
        {
            let mut out = Out::default();
            let BoardEndpoint { id, client, .. } = &mut self.boards[at];
            if let Some(reply) = client.receive(now, &datagram, &mut [0; _], &mut out.sink()) {
                take(*id, reply);
            }
            return self.send(at, out);
        }
        for at in 0..self.boards.len() {
            let mut out = Out::default();
            self.boards[at].client.tick(now, &mut out.sink());
            self.send(at, out)?;
        }
        Ok(())
    }

    fn now(&self) -> Micros {
        // 584,000 years fit.
        Micros(self.began.elapsed().as_micros() as u64)
    }

    /// Sends what the conversation with a board wants sent.
    fn send(&mut self, at: usize, out: Out) -> Result<(), String> {
        let to = self.boards[at].address;
        for frame in out.0 {
            self.wire.send(to, &frame).map_err(|error| gone(&error))?;
        }
        Ok(())
    }
}

/// Of which edition of its configuration a package is, and whether it has a former key, too, as far as it can be read.
fn edition(path: &Path) -> Option<(u32, bool)> {
    let archive = fs::read(path).ok()?;
    let mut converted = Vec::new();
    let package = open_package(&archive, &mut converted).ok()?;
    let settings = package.settings();
    Some((settings.edition, settings.former_key.is_some()))
}

fn gone(error: &std::io::Error) -> String {
    format!("the lab is gone: {error}")
}

/// Frames that a conversation wants sent.
#[derive(Default)]
struct Out(Vec<Vec<u8>>);

impl Out {
    fn sink(&mut self) -> impl FnMut(BoardId, &[u8]) {
        move |_, frame| self.0.push(frame.to_vec())
    }
}
