//! Guests that are saved to a tool's file while they run. The cluster state has nothing to do with it: a file is no
//! copy that could have effects.

use core::net::Ipv4Addr;

use cluster_proto::agent::peers::Destination;
use cluster_proto::bulk::frame::StreamId;
use cluster_proto::ids::{Epoch, Era, GuestId, MigrationId, Span};
use cluster_proto::service::SaveRefusal;
use cluster_proto::state::types::Reason;
use el2_hyp::host::Host;

use super::standbys;
use super::state::AgentHost;
use crate::clock::now;
use crate::guests;
use crate::info;
use crate::migration::stream::Route;
use crate::migration::tasks::{self, StreamTask};
use crate::migration::{Departure, SAVE_LIMITS, Target, inbox};
use crate::volumes::snapshot;

/// A tool that was told to wait asks again within this.
const ASKS_AGAIN: Span = Span::millis(2_000);

impl<H: Host> AgentHost<'_, H> {
    /// A tool wants a guest saved, and repeats that to hear how it ended. What there is to say, if anything.
    pub(super) fn save_guest(&mut self, name: StreamId, at: Destination) -> Option<SaveRefusal> {
        let Some(place) = self.state.slot_of(name.guest, name.epoch) else {
            return Some(SaveRefusal::NotHere);
        };
        let known = self.state.copies[place].and_then(|copy| copy.save);
        if let Some((_, why)) = known.filter(|known| known.0 == name.id) {
            return why;
        }
        let why = self.begin_save(place, name, at).err();
        // One that is only to be asked for again later has no end.
        if let Some(copy) = &mut self.state.copies[place]
            && why != Some(SaveRefusal::Busy)
        {
            copy.save = Some((name.id, why));
        }
        why
    }

    /// Begins to save a guest to the file of a tool.
    fn begin_save(
        &mut self,
        place: usize,
        name: StreamId,
        at: Destination,
    ) -> Result<(), SaveRefusal> {
        let (Some(secret), Destination::One(peer)) = (&self.state.secret, at) else {
            return Err(SaveRefusal::NotHere);
        };
        let slot = guests::find(place).ok_or(SaveRefusal::NotHere)?;
        let ordered = self.state.copies[place].is_some_and(|copy| copy.migration.is_some());
        if ordered || inbox::count().0 >= inbox::MAX_DEPARTURES {
            return Err(SaveRefusal::Busy);
        }
        if !slot.guest.has_all_in_record() && !snapshot::awaits(name.id) {
            return Err(SaveRefusal::Pinned);
        }
        if let Some(copy) = &mut self.state.copies[place]
            && core::mem::replace(&mut copy.reserved_until, now().after(ASKS_AGAIN)) <= now()
        {
            standbys::replace_standby(place);
        }
        guests::begin_copy_with_volumes(place).map_err(|why| match why {
            guests::CopyError::NotRunning => SaveRefusal::NotHere,
            guests::CopyError::Frozen => SaveRefusal::Frozen,
            guests::CopyError::Copied => SaveRefusal::Busy,
            guests::CopyError::Pinned => SaveRefusal::Pinned,
        })?;
        info!(
            "guest {} is saved to a file at {}",
            slot.guest.name,
            Ipv4Addr::from(peer.address)
        );
        let way = Route::new(place, secret.stream(Era::BLANK, name), peer);
        tasks::open(StreamTask::Departure(Departure::new(
            way,
            Target::File,
            SAVE_LIMITS,
        )));
        Ok(())
    }

    /// Why a guest was not saved: its tool asks.
    pub(super) fn note_save_failure(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        id: MigrationId,
        why: SaveRefusal,
    ) {
        if let Some(place) = self.state.slot_of(guest, epoch)
            && let Some(copy) = &mut self.state.copies[place]
            && copy.save.is_some_and(|save| save.0 == id)
        {
            copy.save = Some((id, Some(why)));
        }
    }

    /// A guest that is frozen is not saved on.
    pub(super) fn cancel_save(&mut self, place: usize) {
        if let Some(StreamId { guest, epoch, id }) = inbox::save_stream(place) {
            self.note_save_failure(guest, epoch, id, SaveRefusal::Frozen);
            inbox::cancel_any(place);
        }
    }
}

/// Why a guest was not saved, as its tool is told.
pub(super) fn save_failure(reason: Reason) -> SaveRefusal {
    match reason {
        Reason::NotConverged => SaveRefusal::TooFast,
        Reason::CannotMove | Reason::Busy => SaveRefusal::NoRoom,
        Reason::Leaseless => SaveRefusal::Frozen,
        _ => SaveRefusal::Silent,
    }
}
