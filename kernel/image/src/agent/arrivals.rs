//! Guests that come from other boards, or from files: who is let in, who is dropped, and which becomes the guest.

use core::iter::zip;
use core::net::Ipv4Addr;

use cluster_proto::agent::ArrivalStatus;
use cluster_proto::agent::peers::Endpoint;
use cluster_proto::bulk::frame::{Body, MAX_FRAME, StreamId, StreamKey, peek};
use cluster_proto::bulk::{Ack, ReceiverStatus, Refusal};
use cluster_proto::ids::{Epoch, Era, GuestId, Micros, MigrationId};
use cluster_proto::node;
use cluster_proto::service::progress::Step;
use cluster_proto::state::types::Reason;
use el2_hyp::host::Host;

use super::copy::GuestCopy;
use super::state::AgentHost;
use super::{BoardAgent, BoardClusterState};
use crate::guests;
use crate::migration::stream::Route;
use crate::migration::tasks::{self, StreamTask};
use crate::migration::{Arrival, breakpoint, inbox, pending, progress};
use crate::net::datagram::FrameBuffer;
use crate::protection::StandbyTask;
use crate::{info, random, warn};

impl<H: Host> AgentHost<'_, H> {
    /// Looks at what asks to be let in, and answers.
    pub fn answer_pending_streams(&mut self, agent: &mut BoardAgent, now: Micros) {
        let mut room = [0; MAX_FRAME];
        while let Some((from, length)) = pending::next_pending(&mut room) {
            let Some((name, _)) = peek(&room[..length]) else {
                continue;
            };
            let Some(secret) = &self.state.secret else {
                continue;
            };
            let era = match name.id.is_of_file() {
                true => Era::BLANK,
                false => agent.node().era(),
            };
            let key = secret.stream(era, name);
            if key.read(&room[..length]).is_none() || inbox::find_arrival(name).is_some() {
                continue;
            }
            let StreamId { guest, epoch, id } = name;
            let is_backup = is_standby(agent.node().cluster_state(), name);
            let verdict = match agent.await_guest(now, (guest, epoch, id), self) {
                ArrivalStatus::Over => ReceiverStatus::Refused(Refusal::Unawaited),
                ArrivalStatus::Here if is_backup || inbox::count().1 < inbox::MAX_ARRIVALS => {
                    let state = agent.node().cluster_state();
                    match self.begin_arrival(state, key.clone(), from) {
                        Ok(()) => continue,
                        Err(verdict) => verdict,
                    }
                }
                // It asks again.
                ArrivalStatus::Here | ArrivalStatus::NotYet => ReceiverStatus::Going,
            };
            let seen = Ack {
                next: 0,
                beyond: 0,
                verdict,
            };
            let (said, mut room) = ((&key, &Body::Seen(seen)), FrameBuffer::EMPTY);
            kernel::net::FrameBatch::send_bulk(self.view, from, said.0, said.1, &mut room);
        }
    }

    fn begin_arrival(
        &mut self,
        state: &BoardClusterState,
        key: StreamKey,
        from: Endpoint,
    ) -> Result<(), ReceiverStatus> {
        const NO_ROOM: ReceiverStatus = ReceiverStatus::Refused(Refusal::NoRoom);
        let guest = key.name().guest;
        let Some(source) = self.state.source_of(state, guest) else {
            warn!("guest {guest} is not let in: the ledger's description makes no guest here");
            return Err(NO_ROOM);
        };
        let name = source.guest.name.clone();
        let made = guests::create_for_arrival(source).or_else(|why| {
            let again = self.state.source_without_spares(state, guest);
            guests::create_for_arrival(again.ok_or(why)?)
        });
        match made {
            Ok(place) if is_standby(state, key.name()) => {
                let slot = guests::find(place).expect("it was just made");
                let Some(end) = StandbyTask::new(slot, Route::new(place, key, from)) else {
                    warn!("guest {name} is not let in: no memory is left for its checkpoints");
                    guests::arrival_failed(place);
                    return Err(NO_ROOM);
                };
                info!("this board is the backup of guest {name}");
                tasks::open(StreamTask::Standby(end));
                Ok(())
            }
            Ok(place) => {
                let slot = guests::find(place).expect("it was just made");
                let whence = match key.name().id.is_of_file() {
                    true => "a file at",
                    false => "board",
                };
                let address = Ipv4Addr::from(from.address);
                info!("guest {name} comes from {whence} {address}");
                progress::begin(key.name(), Step::Comes);
                let end = Arrival::new(slot, Route::new(place, key, from));
                tasks::open(StreamTask::Arrival(end));
                Ok(())
            }
            // It asks again.
            Err(why) if why.is_out_of_resources() && is_freeing_slot(state) => {
                Err(ReceiverStatus::Going)
            }
            Err(why) => {
                warn!("guest {name} is not let in: {why}");
                Err(NO_ROOM)
            }
        }
    }

    /// Drops what has come and no move will give this board any more.
    pub fn drop_stale_arrivals(&mut self, agent: &BoardAgent) {
        let era = agent.node().era();
        // Another history may give its moves the same names.
        let is_other = core::mem::replace(&mut self.state.era, era) != era;
        for (place, name) in inbox::arrivals() {
            let arrival = agent.node().arrival(name.guest, name.epoch, name.id);
            if is_other || arrival == node::Arrival::Over {
                inbox::close(place, name);
                guests::arrival_failed(place);
                progress::update(name, |told| told.step = Step::Stays);
            }
        }
    }

    /// What has come is the guest from here on.
    pub(super) fn commit_arrival(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        id: MigrationId,
    ) -> Result<(), Reason> {
        let name = StreamId {
            guest,
            epoch: Epoch(epoch.0 - 1),
            id,
        };
        if inbox::request_promotion(name) {
            return Err(Reason::Busy);
        }
        let whole = inbox::find_arrival(name).and_then(|place| {
            // Only a move ends the guest at the very state that has come.
            let is_fork = id.is_of_file() || inbox::is_standby(place);
            let mut parts = inbox::take_complete(place, name)?;
            if is_fork {
                parts.begin_generation(random::draw());
            }
            Some((place, parts))
        });
        let Some((place, parts)) = whole else {
            warn!("guest {guest} cannot go on here: not all of it has come");
            return Err(Reason::StartFailed);
        };
        self.state.copies[place] = Some(GuestCopy::new(guest, epoch));
        self.state.arrived[place] = Some((name, parts));
        Ok(())
    }

    /// Lets guests go on that have come and were given to this board.
    pub fn resume_arrivals(&mut self) {
        let state = &mut self.state;
        for (place, (arrived, copy)) in zip(&mut state.arrived, &state.copies).enumerate() {
            let goes_on = |_: &mut _| breakpoint::waits(breakpoint::Step::GoesOn, place).is_none();
            let (Some(copy), Some((name, parts))) = (copy, arrived.take_if(goes_on)) else {
                continue;
            };
            let GuestCopy { guest, epoch, .. } = copy;
            info!("cluster: guest {guest} has come and goes on here, epoch {epoch}");
            guests::arrive(self.host, place, *parts);
            progress::goes_on(name);
        }
    }
}

/// Whether the stream of that name is for a guest's standby.
fn is_standby(state: &BoardClusterState, name: StreamId) -> bool {
    let standby = state.protection_state(name.guest).backup;
    standby.is_some_and(|it| it.id == name.id)
}

/// Whether a place is about to be free: its guest is being taken apart, or it has a standby that the cluster state has
/// given up.
pub(super) fn is_freeing_slot(state: &BoardClusterState) -> bool {
    let is_given_up = |(place, name)| inbox::is_standby(place) && !is_standby(state, name);
    guests::has_teardown() || inbox::arrivals().any(is_given_up)
}
