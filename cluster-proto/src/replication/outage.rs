//! How an owner outlasts a network outage, and the fence of its own board.

use super::owner::Owner;
use crate::bulk::Chunk;
use crate::ids::{Micros, Span};

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Takes `outage`, which has just passed, off every timeout that would drop a follower.
    #[cold]
    pub fn discount_outage(&mut self, now: Micros, outage: Span) {
        let postpone = |since: &mut Micros| *since = since.after(outage).min(now);
        for stream in self.peers.iter_mut().filter_map(|it| it.stream.as_mut()) {
            postpone(&mut stream.progress_at);
            postpone(&mut stream.disk_progress_at);
            stream.link.discount_outage(now, outage);
        }
        let waits = [self.membership.since.as_mut(), self.full.stalled_since()];
        waits.into_iter().flatten().for_each(postpone);
    }

    /// Continues in the next epoch, in which the guest resumes on this board with its requests in flight.
    ///
    /// Writes keep the first epoch in their positions, which stay unique. Followers keep the streams that they have
    /// accepted, but accept no new one of an old epoch, so the unanswered ones are opened again.
    #[cold]
    pub fn continue_in_next_epoch(&mut self) {
        self.disconnect_where(|it| it.status.is_none());
    }
}
