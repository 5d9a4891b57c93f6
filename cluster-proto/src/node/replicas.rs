//! Replicated volumes of guests that run here: the owner asks for another in-sync set, until the cluster state has
//! answered (`docs/concepts/replication.md`).

use super::{Node, Sink};
use crate::ids::{Epoch, GuestId, Micros};
use crate::limits::{REPLICA_WAIT, REPORT_GAP};
use crate::state::types::{Observation, Replica, SetChange};
use crate::wire::auth::Authenticator;
use crate::wire::message::{Message, Report, Role};

/// A change of a guest's in-sync set for which this board asks.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct SetRequest {
    guest: GuestId,
    epoch: Epoch,
    change: SetChange,
    /// When it is to be asked for again.
    retry_at: Micros,
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Has this board's copy of `guest` in `epoch` ask for another in-sync set. It asks until the generation has
    /// changed, by this or by something else, or the epoch is over. Another question takes the place of one that has no
    /// answer yet.
    pub fn request_in_sync_set(
        &mut self,
        now: Micros,
        (guest, epoch): (GuestId, Epoch),
        change: SetChange,
        out: &mut dyn Sink,
    ) {
        self.advance_clock(now, out);
        let asked = SetRequest {
            guest,
            epoch,
            change,
            retry_at: self.now,
        };
        match self.set_requests.iter_mut().find(|it| it.guest == guest) {
            Some(known) if (known.epoch, &known.change) == (epoch, &asked.change) => {}
            Some(known) => (*known, self.dirty) = (asked, true),
            // There are no more guests with such volumes here.
            None => self.dirty |= self.set_requests.push(asked).is_ok(),
        }
        self.finish_input(out);
    }

    /// Whether a guest is not to start yet, since none of the replicas that are in has been up all the time, and one
    /// that is out may have been: it may be back in a moment. One that is about to join is waited for in any case,
    /// since only it can show that another disk has gone back in time.
    pub(super) fn awaits_replica(&mut self, id: GuestId) -> bool {
        let set = self.cluster_state.replicas(id);
        // Placement passes over an awaited board, whose disk may have the newest copy.
        if set.is_some_and(|it| !(it.boards & self.outage.awaited()).is_empty()) {
            return true;
        }
        let members = || set.into_iter().flat_map(|set| &set.in_sync);
        let is_away = |replica: &Replica| {
            let entry = self.cluster_state.board(replica.board);
            let peer = self.peers.get(replica.board.at());
            let heard = peer.map_or(0, |peer| peer.incarnation.0);
            let lives = [0, replica.incarnation.0].contains(&heard);
            let is_joining = replica.board == self.board
                || peer.is_some_and(|it| it.detector.is_alive(self.now));
            entry.is_some_and(|it| {
                it.tenure.0 == 0 && (is_joining || lives && it.incarnation == replica.incarnation)
            })
        };
        if members().any(|it| self.cluster_state.is_intact(it)) || !members().any(is_away) {
            self.replica_wait_since[id.at()] = Micros(0);
            return false;
        }
        // The wait is timed by a clock that stands still during outages.
        let outages = self.outage_time();
        let since = &mut self.replica_wait_since[id.at()];
        if *since == Micros(0) {
            *since = Micros(self.now.0.saturating_sub(outages.0));
        }
        let until = since.after(outages).after(self.timing.scaled(REPLICA_WAIT));
        !self.is_due(until)
    }

    /// Gives each guest that has resumed on its own board the whole wait for a replica the next time.
    pub(super) fn reset_replica_waits(&mut self) {
        for (id, since) in (0..).map(GuestId).zip(&mut self.replica_wait_since) {
            if *since != Micros(0)
                && self.cluster_state.is_live(id)
                && !self.cluster_state.awaits_board(id)
            {
                *since = Micros(0);
            }
        }
    }

    pub(super) fn retry_set_requests(&mut self, out: &mut dyn Sink) {
        let state = &self.cluster_state;
        self.set_requests.retain(|asked| {
            let generation = state.replicas(asked.guest).map(|it| it.generation);
            let is_current = state.epoch(asked.guest) == asked.epoch
                && state.replica_writer(asked.guest).is_some();
            is_current && generation == Some(asked.change.from)
        });
        for at in 0..self.set_requests.len() {
            let Some(asked) = self
                .set_requests
                .get_mut(at)
                .filter(|it| it.retry_at <= self.now)
            else {
                continue;
            };
            asked.retry_at = self.now.after(REPORT_GAP);
            let report = Report {
                era: self.era,
                guest: asked.guest,
                epoch: asked.epoch,
                seen: Observation::Replicated {
                    change: asked.change.clone(),
                },
            };
            match self.report_to() {
                Some(leader) => self.send_board(leader, &Message::Report(report), out),
                None if self.role == Role::Leader => self.on_report(&report, out),
                None => {}
            }
        }
    }
}
