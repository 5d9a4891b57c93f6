//! Which board announces each service address.

use cluster_proto::ids::{BoardId, BoardSet, Index, ServiceId};

use super::ClusterState;
use super::events::EventKind;
use crate::journal::frozen::codec::record;
use crate::journal::frozen::limits::SERVICES;

record! {
    /// A board's right to announce an address while it has a lease.
    #[derive(Copy)]
    Announcement {
        address: [u8; 4],
        vlan: Option<u16>,
        board: BoardId,
        revoked: Option<Index>,
    }
}

impl Announcement {
    /// True if `board`, having applied the log up to `applied`, knows that it has lost this address.
    pub(crate) fn is_released_by(&self, board: BoardId, applied: Index) -> bool {
        self.board == board && self.revoked.is_some_and(|at| at <= applied)
    }
}

impl ClusterState {
    /// The announcement of a service's address, even if it is revoked.
    pub fn announcement(&self, id: ServiceId) -> Option<&Announcement> {
        let spec = &self.service(id)?.spec;
        self.announcements
            .iter()
            .find(|it| spec.is_at(it.address, it.vlan))
    }

    /// True if `board` announces an address, or has yet to confirm that it stopped.
    pub(crate) fn may_be_announcing(&self, board: BoardId) -> bool {
        self.announcements.iter().any(|it| it.board == board)
    }

    /// Gives every address an announcer, and begins the hand-overs that are due.
    pub(super) fn reconcile_announcers(&mut self) {
        let preferred = self.preferred_announcers();
        for at in 0..self.announcements.len() {
            let Announcement {
                address,
                vlan,
                board,
                ..
            } = self.announcements[at];
            if !preferred.has(board) || !self.services().any(|it| it.1.spec.is_at(address, vlan)) {
                self.announcements[at].revoked.get_or_insert(self.index);
            }
        }
        for id in (0..SERVICES as u8).map(ServiceId) {
            self.assign_announcer(id, preferred);
        }
        self.rebalance_announcers(preferred);
    }

    /// The best of the boards that are in. A disarmed board is avoided because no fence would free its addresses.
    fn preferred_announcers(&self) -> BoardSet {
        let ranked = || {
            let boards = self.boards().filter(|it| it.1.tenure.0 != 0);
            boards.map(|(id, it)| (id, [self.unreachable.has(id), it.drained, it.disarmed]))
        };
        let best = ranked().map(|it| it.1).min();
        ranked()
            .filter(|it| Some(it.1) == best)
            .map(|it| it.0)
            .collect()
    }

    fn announced_by(&self, board: BoardId) -> usize {
        let current = self.announcements.iter().filter(|it| it.revoked.is_none());
        current.filter(|it| it.board == board).count()
    }

    fn assign_announcer(&mut self, id: ServiceId, preferred: BoardSet) {
        let Some(service) = self.service(id).filter(|_| self.announcement(id).is_none()) else {
            return;
        };
        let Some(board) = preferred.iter().min_by_key(|it| self.announced_by(*it)) else {
            return;
        };
        let (address, vlan) = (service.spec.address, service.spec.vlan);
        let announcement = Announcement {
            address,
            vlan,
            board,
            revoked: None,
        };
        // If revoked addresses of deleted services fill the table, this one waits for their release.
        if self.announcements.push(announcement).is_err() {
            return;
        }
        for sharer in (0..SERVICES as u8).map(ServiceId) {
            if self
                .service(sharer)
                .is_some_and(|it| it.spec.is_at(address, vlan))
            {
                self.record_service_event(EventKind::Announced, sharer, Some(board));
            }
        }
    }

    /// Takes one address from the busiest board if another has at least two fewer.
    fn rebalance_announcers(&mut self, preferred: BoardSet) {
        // A hand-over in flight may even things out.
        let is_in_flight =
            |it: &Announcement| it.revoked.is_some() && !self.unreachable.has(it.board);
        if self.announcements.iter().any(is_in_flight) {
            return;
        }
        let counts = || preferred.iter().map(|it| (self.announced_by(it), it));
        let fewest = counts().min().map_or(SERVICES, |it| it.0);
        if let Some((_, busiest)) = counts().max().filter(|it| it.0 > fewest + 1)
            && let Some(last) = self
                .announcements
                .iter_mut()
                .rfind(|it| it.board == busiest)
        {
            last.revoked.get_or_insert(self.index);
        }
    }
}
