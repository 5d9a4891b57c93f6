//! How busy boards are: each looks at itself every few seconds and tells all others. So the leader knows of all, and
//! whoever leads next does at once.
//!
//! Nothing is agreed about it, and nothing here rests on it. Boards that do not know of it are told nothing, and tell
//! nothing.
//!
//! A dead guest often spins, and so looks like one that needs more CPU time. Boards therefore name those, too.

use super::messages::encode_optional;
use super::{Agent, AgentHost};
use crate::ids::{BoardId, GuestSet, Micros};
use crate::service::ServiceMessage;
use crate::service::guest_health::{self, GuestHealthList};
use crate::service::load::{
    BoardLoad, LoadHistories, MAX_LOAD, PERIOD, STALE, Totals, record_period,
};
use crate::wire::auth::Authenticator;
use crate::wire::codec::whole;
use crate::wire::frame::Party;

/// What a board knows of loads.
#[derive(Debug)]
pub(super) struct Loads<const B: usize> {
    /// When it last took in what it knows.
    polled_at: Option<Micros>,
    /// When it looked at itself last, and what it had counted by then.
    last_sample: Option<(Micros, Totals)>,
    /// What boards said of themselves last, and when that came; its own is among them.
    reports: [Option<(Micros, BoardLoad)>; B],
    /// The guests that each board last named as dead or seemingly so, and when.
    unresponsive: [(Micros, GuestSet); B],
    /// Its own last minutes.
    history: LoadHistories,
}

impl<const B: usize> Loads<B> {
    /// Nothing.
    pub(super) const fn new() -> Self {
        Self {
            polled_at: None,
            last_sample: None,
            reports: [const { None }; B],
            unresponsive: [(Micros(0), GuestSet::EMPTY); B],
            history: LoadHistories::new(),
        }
    }

    /// This board's own last minutes.
    pub(super) fn history(&self) -> &LoadHistories {
        &self.history
    }

    /// What boards have said last, and when.
    pub(super) fn reports(&self) -> impl Iterator<Item = (BoardId, Micros, &BoardLoad)> {
        // B is at most 64.
        let reports = self.reports.iter().enumerate();
        reports.filter_map(|(at, reports)| {
            let (since, load) = reports.as_ref()?;
            Some((BoardId(at as u8), *since, load))
        })
    }

    /// What a board said last, unless that is stale.
    pub(super) fn recent(&self, board: BoardId, now: Micros) -> Option<&BoardLoad> {
        let (at, load) = self.reports.get(board.at())?.as_ref()?;
        (now.since(*at) < STALE).then_some(load)
    }

    /// The guests that are dead or seem so. A report lasts for several periods, since the next one may get lost.
    pub(super) fn unresponsive(&self, now: Micros) -> GuestSet {
        let recent = self
            .unresponsive
            .iter()
            .filter(|it| now.since(it.0) < STALE);
        recent.flat_map(|it| it.1.iter()).collect()
    }

    fn record_health(&mut self, board: BoardId, now: Micros, guests: &GuestHealthList) {
        if let Some(entry) = self.unresponsive.get_mut(board.at()) {
            *entry = (now, guests.iter().map(|it| it.guest).collect());
        }
    }

    fn record(&mut self, board: BoardId, now: Micros, load: BoardLoad) {
        if let Some(place) = self.reports.get_mut(board.at()) {
            *place = Some((now, load));
        }
    }
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    /// How busy a board was lately: this one, or another that tells it. Nothing of one that has been silent for a
    /// while.
    #[must_use]
    pub fn load(&self, board: BoardId) -> Option<&BoardLoad> {
        self.loads.recent(board, self.now)
    }

    /// Another board says how busy it is.
    pub(super) fn on_load_report(&mut self, from: Party, load: &[u8]) {
        if let (Party::Board(board), Ok(load)) = (from, whole(load))
            && board != self.node.board()
        {
            self.loads.record(board, self.now, load);
        }
    }

    /// Another board names its dead guests.
    pub(super) fn on_guest_health(&mut self, from: Party, guests: &[u8]) {
        if let (Party::Board(board), Ok(guests)) = (from, whole(guests)) {
            self.loads.record_health(board, self.now, &guests);
        }
    }

    pub(super) fn send_guest_health<H: AgentHost<B, G, D>>(
        &mut self,
        to: Party,
        guests: &GuestHealthList,
        host: &mut H,
    ) {
        let mut buffer = [0; guest_health::MAX_BYTES];
        let guests = encode_optional(Some(guests), &mut buffer);
        self.send_message(to, &ServiceMessage::GuestHealth { guests }, host);
    }

    /// Looks how busy boards are, when that is due, tells the others of this one, and does what follows.
    pub(super) fn poll_load<H: AgentHost<B, G, D>>(&mut self, host: &mut H) {
        let polled_at = self.loads.polled_at;
        if polled_at.is_some_and(|at| self.now.since(at) < PERIOD) {
            return;
        }
        self.loads.polled_at = Some(self.now);
        if let Some(load) = self.own_load(host) {
            let (own, health) = (self.node.board(), host.guest_health());

            let mut room = [0; MAX_LOAD];
            let encoded = encode_optional(Some(&load), &mut room);
            for board in self.node.live_boards().iter().filter(|it| *it != own) {
                self.send_message(
                    Party::Board(board),
                    &ServiceMessage::Load { load: encoded },
                    host,
                );
                if !health.is_empty() {
                    self.send_guest_health(Party::Board(board), &health, host);
                }
            }
            self.loads.record(own, self.now, load);
            self.loads.record_health(own, self.now, &health);
        }
        self.poll_balancer(host);
    }

    /// How busy this board was since it looked last; nothing of one that runs no guests.
    fn own_load<H: AgentHost<B, G, D>>(&mut self, host: &mut H) -> Option<BoardLoad> {
        let totals = host.totals()?;
        let (since, before) = self.loads.last_sample.replace((self.now, totals))?;
        let (_, totals) = self.loads.last_sample.as_ref()?;
        let load = BoardLoad::between(&before, totals, self.now.since(since));
        record_period(&mut self.loads.history, &load);
        Some(load)
    }
}
