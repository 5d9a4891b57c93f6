//! Maps the state of 0.3.0 to today's.
//!
//! A record whose encoding has not changed is transcoded: encoded as it was, and decoded as it is. When the core
//! changes such a record, it has to be mapped field by field here. `guests` does that for guests and their volumes.

mod backups;
mod guests;

use cluster_proto::limits::{IMAGES, IMAGES_PER_GUEST};
use cluster_proto::manifest::ManifestView;
use cluster_proto::state::types::{Event, Group, Service};
use cluster_proto::state::{ClusterState, Ring};
use cluster_proto::wire::codec::{Malformed, Wire, Writer, whole};

use super::frozen::frame::VERSION_9;
use super::frozen::state as old;

/// No record of 0.3.0 is longer than a frame.
const RECORD_BYTES: usize = 1_400;

/// Replaces `state` by `old`. If that does not fit or decode, `state` is left as it is. The `manifest` supplies the
/// devices of its guests, which 0.1.0 did not record.
pub(super) fn convert<const B: usize, const G: usize, const D: usize>(
    old: &mut old::ClusterState,
    manifest: Option<&ManifestView<'_>>,
    state: &mut ClusterState<B, G, D>,
) -> Result<(), Malformed> {
    old.require_version(VERSION_9);
    // There is no room for a second state, so a dry run finds any failure before the first change.
    Pass { writes: false }.map_state(old, manifest, state)?;
    state.clear();
    Pass { writes: true }.map_state(old, manifest, state)?;
    Ok(())
}

#[inline(never)]
fn transcode<T: Wire>(value: &impl Wire) -> Result<T, Malformed> {
    let mut buffer = [0; RECORD_BYTES];
    let mut to = Writer::new(&mut buffer);
    value.put(&mut to).map_err(|_| Malformed::Long)?;
    whole(to.bytes())
}

fn require(fits: bool) -> Result<(), Malformed> {
    fits.then_some(()).ok_or(Malformed::Range)
}

fn map_event(event: &old::events::Event) -> Result<Event, Malformed> {
    Ok(Event {
        index: event.index,
        what: transcode(&event.what)?,
        reason: transcode(&event.reason)?,
        board: event.board,
        guest: event.guest,
        name: transcode(&event.name)?,
        epoch: event.epoch,
        cap: event.cap,
        service: event.service,
        size: event.size,
    })
}

/// One pass over the old state: a dry run, or the one that writes.
#[derive(Clone, Copy)]
struct Pass {
    writes: bool,
}

impl Pass {
    #[inline(never)]
    fn map_state<const B: usize, const G: usize, const D: usize>(
        self,
        old: &old::ClusterState,
        manifest: Option<&ManifestView<'_>>,
        state: &mut ClusterState<B, G, D>,
    ) -> Result<(), Malformed> {
        // The pattern names every field, so that none is forgotten.
        let old::ClusterState {
            index,
            term,
            seats,
            seats_at,
            disarmed,
            boards,
            events,
            answers,
            marks,
            rejoin_grace_ms,
            backup_damage_at,
            verification,
            granted_guest,
            services,
            announcements,
            unreachable,
            groups,
            // Boards find what is left of these volumes, and report it as foreign.
            discarded: _,
            configuration,
            cluster_shutdown,
            // See `map_guests`.
            guests: _,
            outfits: _,
            options: _,
            policies: _,
            checks: _,
            additions: _,
            extra_guest_slots: _,
            volumes: _,
            // See `map_storage`.
            images: _,
            disks: _,
            // See `map_settings`.
            terms: _,
            placements: _,
        } = old;
        self.set(&mut state.index, index)?;
        self.set(&mut state.term, term)?;
        self.set(&mut state.membership, seats)?;
        self.set(&mut state.membership_at, seats_at)?;
        self.set(&mut state.disarmed, disarmed)?;
        self.set_slots(&mut state.boards, boards)?;
        self.push_all(&mut state.events, events.iter().map(map_event))?;
        self.push_all(&mut state.answers, answers.iter().map(transcode))?;
        self.push_all(&mut state.timestamps, marks.iter().map(transcode))?;
        self.set(&mut state.rejoin_grace_ms, rejoin_grace_ms)?;
        self.set(&mut state.backup_damage_at, backup_damage_at)?;
        self.set(
            &mut state.verification,
            &backups::map_verification(verification),
        )?;
        self.set(&mut state.granted_guest, granted_guest)?;
        for (at, service) in services.iter().enumerate() {
            let Some(service) = service else { continue };
            let service = Service {
                spec: transcode(&service.spec)?,
                uid: state.new_uid(&service.spec.name),
                revision: service.revision,
                healthy: transcode(&service.healthy)?,
                draining: transcode(&service.draining)?,
            };
            self.put(&mut state.services, at, service)?;
        }
        self.set(&mut state.announcements, announcements)?;
        self.set(&mut state.unreachable, unreachable)?;
        for (at, group) in groups.iter().enumerate() {
            let Some(group) = group else { continue };
            let group = Group {
                spec: transcode(&group.spec)?,
                uid: state.new_uid(&group.spec.name),
                template: group.template,
                size: group.size,
                members: transcode(&group.members)?,
                outdated: transcode(&group.outdated)?,
                replacing: transcode(&group.replacing)?,
                retiring: transcode(&group.retiring)?,
                warm: transcode(&group.warm)?,
                deleting: group.deleting,
            };
            self.put(&mut state.groups, at, group)?;
        }
        self.set(&mut state.configuration, configuration)?;
        self.set(&mut state.cluster_shutdown, cluster_shutdown)?;
        self.map_guests(old, manifest, state)?;
        self.map_storage(old, state)?;
        self.map_settings(old, state)
    }

    fn map_storage<const B: usize, const G: usize, const D: usize>(
        self,
        old: &old::ClusterState,
        state: &mut ClusterState<B, G, D>,
    ) -> Result<(), Malformed> {
        require(old.images.len() <= IMAGES.min(G * IMAGES_PER_GUEST))?;
        for image in old.images.iter() {
            let image = transcode(image)?;
            if self.writes {
                state.images.push(image).map_err(|_| Malformed::Range)?;
            }
        }
        self.set(&mut state.disks.pools, &old.disks.pools)
    }

    fn map_settings<const B: usize, const G: usize, const D: usize>(
        self,
        old: &old::ClusterState,
        state: &mut ClusterState<B, G, D>,
    ) -> Result<(), Malformed> {
        let (to, from) = (&mut state.settings, &old.terms);
        self.set(&mut to.edition, &from.edition)?;
        self.set(&mut to.lease_ms, &from.lease_ms)?;
        self.set(&mut to.promise_ms, &from.promise_ms)?;
        self.set(&mut to.balances, &from.balances)?;

        let (to, from) = (&mut state.placements, &old.placements);
        require(from.records.len() <= to.records.capacity())?;
        self.set(&mut to.floor, &from.floor)?;
        for (at, (record, moves)) in from.records.iter().zip(&from.moves).enumerate() {
            let record = transcode(record)?;
            if self.writes {
                to.records.push(record).map_err(|_| Malformed::Range)?;
                to.moves[at] = *moves;
            }
        }
        Ok(())
    }

    #[inline(never)]
    fn set<T: Wire>(self, to: &mut T, from: &impl Wire) -> Result<(), Malformed> {
        let value = transcode(from)?;
        if self.writes {
            *to = value;
        }
        Ok(())
    }

    fn put<T>(self, table: &mut [Option<T>], at: usize, value: T) -> Result<(), Malformed> {
        let slot = table.get_mut(at).ok_or(Malformed::Range)?;
        if self.writes {
            *slot = Some(value);
        }
        Ok(())
    }

    fn set_slots<T: Wire>(
        self,
        to: &mut [Option<T>],
        from: &[Option<impl Wire>],
    ) -> Result<(), Malformed> {
        require(from.iter().skip(to.len()).all(Option::is_none))?;
        (to.iter_mut().zip(from)).try_for_each(|(to, from)| self.set(to, from))
    }

    fn push_all<T, const N: usize>(
        self,
        to: &mut Ring<T, N>,
        items: impl Iterator<Item = Result<T, Malformed>>,
    ) -> Result<(), Malformed> {
        for item in items {
            let item = item?;
            if self.writes {
                to.push(item);
            }
        }
        Ok(())
    }
}
