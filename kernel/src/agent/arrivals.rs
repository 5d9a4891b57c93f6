//! The agent's part in receiving a guest: a live migration, a restore from a file, or a standby copy.
//!
//! 1. [`answer_pending`] accepts a stream that the cluster state expects, and creates a slot and a task for it.
//! 2. [`commit`] takes the received state when the cluster has made this board the owner, by a handover or a failover.
//! 3. [`resume_committed`] lets the guest run.
//!
//! If the cluster decides otherwise, [`drop_stale`] frees the slot.

use core::iter::zip;
use core::net::Ipv4Addr;

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::agent::{AgentHost, ArrivalStatus};
use cluster_proto::bulk::frame::{Body, StreamId, StreamKey, StreamSecret, peek};
use cluster_proto::bulk::{Ack, ReceiverStatus, Refusal};
use cluster_proto::encryption::{Keyring, Plaintext};
use cluster_proto::ids::{Epoch, Era, GuestId, MigrationId};
use cluster_proto::limits::{BOARDS, GUESTS, VOLUMES};
use cluster_proto::node;
use cluster_proto::service::progress::Step;
use cluster_proto::state::types::Reason;
use el2_hyp::host::Network as _;

use super::copy::GuestCopy;
use super::host::MemberHost;
use super::state::AgentState;
use crate::limits::{BoardAgent, BoardClusterState};
use crate::migration::{Arrival, MAX_ARRIVALS, Stage};
use crate::net::FrameBatch as _;
use crate::net::datagram::FrameBuffer;
use crate::protection::StandbyTask;
use crate::stream::{Role, Route};
use crate::tasks::{Task, TaskHost};
use crate::{info, random, time, warn};

/// The answer to a stream that cannot be accepted yet. Its sender keeps repeating the first chunk.
const RETRY: ReceiverStatus = ReceiverStatus::Going;
const NO_CAPACITY: ReceiverStatus = ReceiverStatus::Refused(Refusal::NoRoom);

/// Accepts, defers or refuses each stream whose first chunk has arrived.
pub fn answer_pending(
    agent: &mut BoardAgent,
    agent_host: &mut (impl AgentHost<BOARDS, GUESTS, VOLUMES> + AsMut<AgentState>),
    host: &impl MemberHost,
) {
    while let Some(pending) = host.streams().pending.pop() {
        let (state, era) = (agent_host.as_mut(), agent.node().era());
        let Some(key) = authenticate(state, host.keyring(), era, &pending.frame) else {
            continue;
        };
        // The queue may hold several repetitions of one chunk.
        if host.streams().inboxes.find_incoming(key.name()).is_some() {
            continue;
        }
        let StreamId { guest, epoch, id } = key.name();
        let result = match agent.await_guest(time::now_micros(), (guest, epoch, id), agent_host) {
            ArrivalStatus::Here if host.replication().has_failed(guest) => {
                warn!("guest {guest} is refused: this board's disk has failed or does not answer");
                Err(NO_CAPACITY)
            }
            ArrivalStatus::Here => accept(
                agent_host.as_mut(),
                host,
                agent.node().cluster_state(),
                &key,
                pending.from,
            ),
            ArrivalStatus::NotYet => Err(RETRY),
            ArrivalStatus::Over => Err(ReceiverStatus::Refused(Refusal::Unawaited)),
        };
        if let Err(status) = result {
            let ack = Ack {
                next: 0,
                beyond: 0,
                verdict: status,
            };
            let (batch, mut buffer) = (host.begin_batch(), FrameBuffer::EMPTY);
            batch.send_bulk(pending.from, &key, &Body::Seen(ack), &mut buffer);
            batch.finish();
        }
    }
}

/// Returns the key of the frame's stream, if the frame was authenticated with it.
#[inline(never)]
fn authenticate(
    state: &AgentState,
    keyring: &Keyring,
    era: Era,
    frame: &[u8],
) -> Option<StreamKey> {
    let (stream, _) = peek(frame)?;
    let is_authentic = |key: &StreamKey| Plaintext::new().read(Some(keyring), key, frame).is_some();
    if !stream.id.is_of_file() {
        return Some(state.secret.as_ref()?.stream(era, stream)).filter(is_authentic);
    }
    // Streams between a tool and a board are not tied to an era.
    let secrets = state
        .tool_keys()
        .map(|it| StreamSecret::new(&it.key, it.cluster));
    secrets
        .map(|it| it.stream(Era::BLANK, stream))
        .find(is_authentic)
}

/// Creates an empty guest and the task that fills it. The error is the status to send back.
fn accept(
    state: &mut AgentState,
    host: &impl TaskHost,
    cluster: &BoardClusterState,
    key: &StreamKey,
    from: Endpoint,
) -> Result<(), ReceiverStatus> {
    let (guests, stream) = (host.guests(), key.name());
    let is_standby = is_assigned_standby(cluster, stream);
    if !is_standby && host.streams().inboxes.count(Role::Arrival) >= MAX_ARRIVALS {
        return Err(RETRY);
    }
    let Some(source) = state.source_of(cluster, stream.guest) else {
        warn!(
            "guest {} is refused: its configuration is invalid or an image is missing",
            stream.guest
        );
        return Err(NO_CAPACITY);
    };
    let name = source.guest.name.clone();
    let created = guests.create_for_arrival(host, source).or_else(|error| {
        // Dropping the spare copies of other guests' images may free enough memory.
        guests.create_for_arrival(
            host,
            state
                .source_without_spares(cluster, stream.guest)
                .ok_or(error)?,
        )
    });
    let slot = match created {
        Ok(slot) => slot,
        Err(error) if error.is_out_of_resources() && is_freeing_slot(host, cluster) => {
            return Err(RETRY);
        }
        Err(error) => {
            warn!("guest {name} is refused: {error}");
            return Err(NO_CAPACITY);
        }
    };
    let route = Route::new(slot, key.clone(), from);
    if is_standby {
        let Some(task) = StandbyTask::new(host, route) else {
            warn!("guest {name} is refused: no memory is left for its checkpoints");
            guests.arrival_failed(slot);
            return Err(NO_CAPACITY);
        };
        info!("this board is the standby of guest {name}");
        Task::Standby(task).spawn(host);
    } else {
        let origin = if stream.id.is_of_file() {
            "a file at"
        } else {
            "board"
        };
        info!(
            "guest {name} comes from {origin} {}",
            Ipv4Addr::from(from.address)
        );
        host.migrations().progress.begin(stream, Step::Comes);
        Task::Arrival(Arrival::new(host, route)).spawn(host);
    }
    Ok(())
}

/// Makes a received copy the guest, because this board owns the guest in the new `epoch`.
///
/// # Errors
/// [`Reason::Busy`] while a standby is applying its last checkpoint, and the caller retries.
/// [`Reason::StartFailed`] if there is no complete copy.
pub fn commit(
    state: &mut AgentState,
    host: &impl TaskHost,
    guest: GuestId,
    epoch: Epoch,
    id: MigrationId,
) -> Result<(), Reason> {
    let inboxes = &host.streams().inboxes;
    // The stream was opened in the previous owner's epoch.
    let stream = StreamId {
        guest,
        epoch: Epoch(epoch.0 - 1),
        id,
    };
    if inboxes.request_promotion(stream) {
        return Err(Reason::Busy);
    }
    let incomplete = || {
        warn!("guest {guest} cannot resume here: its copy is incomplete");
        Reason::StartFailed
    };
    let slot = inboxes.find_incoming(stream).ok_or_else(incomplete)?;
    let is_rollback = id.is_of_file() || inboxes.stream(slot, Role::Standby).is_some();
    let mut received = inboxes.take_received(slot, stream).ok_or_else(incomplete)?;
    if is_rollback {
        // Unlike after a migration, the guest has run on from this state before. A new VM generation ID makes it
        // reseed its random number generator.
        received.begin_generation(random::draw());
    }
    state.copies[slot] = Some(GuestCopy::new(guest, epoch));
    state.arrived[slot] = Some((stream, received));
    Ok(())
}

/// Resumes the guests that were [committed](commit).
pub fn resume_committed(state: &mut AgentState, host: &impl TaskHost) {
    let migrations = host.migrations();
    for (slot, (arrived, copy)) in zip(&mut state.arrived, &state.copies).enumerate() {
        let arrived = arrived.take_if(|_| {
            migrations
                .breakpoint
                .check(host.guests(), slot, Stage::HandedOver)
                .is_none()
        });
        let (Some(GuestCopy { guest, epoch, .. }), Some((stream, received))) = (copy, arrived)
        else {
            continue;
        };
        info!("cluster: guest {guest} has arrived and resumes here, epoch {epoch}");
        host.guests().arrive(host, slot, *received);
        migrations.progress.note_resumed(stream);
    }
}

/// Discards incoming guests and standbys that the cluster will never hand to this board.
pub fn drop_stale(state: &mut AgentState, host: &impl TaskHost, agent: &BoardAgent) {
    let (node, inboxes) = (agent.node(), &host.streams().inboxes);
    // A cluster that has been formed again (a new era) may reuse stream ids.
    let is_new_era = core::mem::replace(&mut state.era, node.era()) != node.era();
    for (slot, stream) in inboxes.incoming() {
        if is_new_era || node.arrival(stream.guest, stream.epoch, stream.id) == node::Arrival::Over
        {
            inboxes.close(slot, stream);
            host.guests().arrival_failed(slot);
            host.migrations().progress.note_aborted(stream);
        }
    }
}

/// True if a slot and its memory will be free soon: a guest is being torn down, or a standby has been dropped.
pub fn is_freeing_slot(host: &impl TaskHost, cluster: &BoardClusterState) -> bool {
    let inboxes = &host.streams().inboxes;
    let mut standbys = inboxes
        .incoming()
        .filter_map(|(slot, _)| inboxes.stream(slot, Role::Standby));
    host.guests().has_teardown() || standbys.any(|stream| !is_assigned_standby(cluster, stream))
}

fn is_assigned_standby(cluster: &BoardClusterState, stream: StreamId) -> bool {
    cluster
        .protection_state(stream.guest)
        .backup
        .is_some_and(|standby| standby.id == stream.id)
}
