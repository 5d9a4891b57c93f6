//! What must hold in every situation of the model.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use cluster_proto::ids::{BoardId, Epoch, Era, GuestId};
use cluster_proto::state::types::{EventKind, Phase, Reason};
use cluster_proto::wire::message::Role;

use super::{GUESTS, Situation, VOTERS};
use crate::known::Known;

impl Situation {
    /// Looks for a property that does not hold, now that `board` has done something. `before` is what it knew until
    /// then.
    pub(super) fn check(&mut self, board: usize, before: &Known) {
        let node = self.stations[board].node.clone();
        if node.era() != before.era && node.role() == Role::Leader && self.is_new(node.era()) {
            let mut others = (0..VOTERS).filter(|other| *other != board);
            if others.any(|other| self.remembered(other).is_some_and(|it| it.outdoes(before))) {
                self.violation = Some("newest state");
            }
        }
        if node.counters().contradictions > 0 {
            self.violation = Some("agreement");
        }
        if node.role() == Role::Leader {
            let leaders = Arc::make_mut(&mut self.leaders);
            if *leaders
                .entry((node.era(), node.term().0))
                .or_insert(board as u8)
                != board as u8
            {
                self.violation = Some("one leader a term");
            }
        }
        let mut index = node.commit();
        while let Some(entry) = node.entry(index) {
            let mut hasher = DefaultHasher::new();
            entry.hash(&mut hasher);
            let sum = hasher.finish();
            let place = (node.era(), index.0);
            match self.agreed.get(&place) {
                Some(agreed) if *agreed == sum => break,
                Some(_) => {
                    self.violation = Some("agreement");
                    break;
                }
                None => {
                    Arc::make_mut(&mut self.agreed).insert(place, sum);
                }
            }
            index = index.previous();
        }
        for guest in 0..GUESTS {
            self.check_guest(board, guest);
        }
    }

    /// True if some board has applied an entry that recorded this event.
    pub(super) fn has_event(&self, what: EventKind, reason: Reason) -> bool {
        let states = self.stations.iter().map(|it| it.node.cluster_state());
        let mut events = states.flat_map(|it| it.events.iter());
        events.any(|it| (it.what, it.reason) == (what, reason))
    }

    /// Whether nobody has led in this history: its founder does so at once.
    fn is_new(&self, era: Era) -> bool {
        let mut led = self.leaders.range((era, 0)..=(era, u64::MAX));
        led.next().is_none()
    }

    /// What a board knows, or has on its disk: that is as quick as the board here.
    fn remembered(&self, board: usize) -> Option<Known> {
        let station = &self.stations[board];
        (station.on || station.disk.is_some()).then(|| Known::of(&*station.node))
    }

    fn effective(&self, board: usize, guest: usize) -> Option<Epoch> {
        let station = &self.stations[board];
        let (epoch, frozen) = station.copies[guest]?;
        let permit = station
            .node
            .permit(GuestId(guest as u16), self.clock(board).local(self.now))?;
        (station.on && !frozen && permit.epoch() == epoch).then_some(epoch)
    }

    fn check_guest(&mut self, board: usize, guest: usize) {
        let Some(epoch) = self.effective(board, guest) else {
            return;
        };
        if self.started_on[guest] != board {
            self.violation = Some("newest memory");
        }
        let others = (0..VOTERS).filter(|&other| other != board);
        if others
            .clone()
            .any(|other| self.effective(other, guest).is_some())
        {
            self.violation = Some("one copy");
        }
        let id = GuestId(guest as u16);
        for other in others {
            let station = &self.stations[other];
            let state = station.node.cluster_state();
            if station.on
                && station.node.era() == self.stations[board].node.era()
                && state.epoch(id) >= epoch
            {
                let owner = state
                    .guest(id)
                    .filter(|guest| guest.phase != Phase::Unowned)
                    .map(|guest| guest.owner);
                if state.epoch(id) > epoch || owner != Some(BoardId(board as u8)) {
                    self.violation = Some("ownership");
                }
            }
        }
    }
}
