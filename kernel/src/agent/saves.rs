//! Guests that are saved to a tool's file while they run. The cluster state has nothing to do with it: a file is no copy that could have effects.

use core::net::Ipv4Addr;

use cluster_proto::agent::peers::Destination;
use cluster_proto::bulk::frame::Name;
use cluster_proto::ids::{Epoch, Era, GuestId, MigrationId, Span};
use cluster_proto::service::Unsaved;
use cluster_proto::state::types::Reason;
use el2_hyp::host::Host;

use super::backups;
use super::state::AgentHost;
use crate::clock::now;
use crate::guests;
use crate::info;
use crate::migration::ends::{self, End};
use crate::migration::stream::Way;
use crate::migration::{Departure, SAVE_LIMITS, To, lanes};
use crate::volumes::moment;

/// A tool that was told to wait asks again within this.
const ASKS_AGAIN: Span = Span::millis(2_000);

impl<H: Host> AgentHost<'_, H> {
    /// A tool wants a guest saved, and repeats that to hear how it ended. What there is to say, if anything.
    pub(super) fn save_guest(&mut self, name: Name, at: Destination) -> Option<Unsaved> {
        let Some(place) = self.state.slot_of(name.guest, name.epoch) else {
            return Some(Unsaved::NotHere);
        };
        let known = self.state.copies[place].and_then(|copy| copy.save);
        if let Some((_, why)) = known.filter(|known| known.0 == name.id) {
            return why;
        }
        let why = self.begin_save(place, name, at).err();
        // One that is only to be asked for again later has no end.
        if let Some(copy) = &mut self.state.copies[place]
            && why != Some(Unsaved::Busy)
        {
            copy.save = Some((name.id, why));
        }
        why
    }

    /// Begins to save a guest to the file of a tool.
    fn begin_save(&mut self, place: usize, name: Name, at: Destination) -> Result<(), Unsaved> {
        let (Some(secret), Destination::One(peer)) = (&self.state.secret, at) else {
            return Err(Unsaved::NotHere);
        };
        let slot = guests::find(place).ok_or(Unsaved::NotHere)?;
        let ordered = self.state.copies[place].is_some_and(|copy| copy.migration.is_some());
        if ordered || lanes::count().0 >= lanes::MAX_DEPARTURES {
            return Err(Unsaved::Busy);
        }
        if !slot.guest.has_all_in_record() && !moment::awaits(name.id) {
            return Err(Unsaved::Pinned);
        }
        if let Some(copy) = &mut self.state.copies[place]
            && core::mem::replace(&mut copy.reserved_until, now().after(ASKS_AGAIN)) <= now()
        {
            backups::renew(place);
        }
        guests::begin_copy_with_volumes(place).map_err(|why| match why {
            guests::Stays::NotRunning => Unsaved::NotHere,
            guests::Stays::Frozen => Unsaved::Frozen,
            guests::Stays::Copied => Unsaved::Busy,
            guests::Stays::Pinned => Unsaved::Pinned,
        })?;
        info!(
            "guest {} is saved to a file at {}",
            slot.guest.name,
            Ipv4Addr::from(peer.address)
        );
        let way = Way::new(place, secret.stream(Era::BLANK, name), peer);
        ends::open(End::Departure(Departure::new(way, To::File, SAVE_LIMITS)));
        Ok(())
    }

    /// Why a guest was not saved: its tool asks.
    pub(super) fn note_unsaved(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        id: MigrationId,
        why: Unsaved,
    ) {
        if let Some(place) = self.state.slot_of(guest, epoch)
            && let Some(copy) = &mut self.state.copies[place]
            && copy.save.is_some_and(|save| save.0 == id)
        {
            copy.save = Some((id, Some(why)));
        }
    }

    /// A guest that is frozen is not saved on.
    pub(super) fn end_save(&mut self, place: usize) {
        if let Some(Name { guest, epoch, id }) = lanes::saves(place) {
            self.note_unsaved(guest, epoch, id, Unsaved::Frozen);
            lanes::abandon_all(place);
        }
    }
}

/// Why a guest was not saved, as its tool is told.
pub(super) fn unsaved(reason: Reason) -> Unsaved {
    match reason {
        Reason::NotConverged => Unsaved::TooFast,
        Reason::CannotMove | Reason::Busy => Unsaved::NoRoom,
        Reason::Leaseless => Unsaved::Frozen,
        _ => Unsaved::Silent,
    }
}
