//! The loop that drives the cluster agent.
//!
//! The housekeeping core gives the agent a *turn* whenever a datagram or an event is waiting, or its deadline has
//! passed. EL2's timer interrupts a running guest for that. All other work at EL2 is cut into short steps, so a
//! heartbeat is never late by more than one of them.

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cluster_proto::agent::images::StreamRings;
use cluster_proto::ids::{Micros, Span};
use cluster_proto::node::{Halt, Path};
use cluster_proto::package::Package;
use cluster_proto::service::time::Source;
use cluster_proto::state::types::Reason;
use el2_hyp::host::Network as _;
use el2_hyp::lock::Mutex;

use super::addresses::AddressSync;
use super::checks::Checks;
use super::host::{BoardInfo as _, MemberHost};
use super::image_pacer::ImagePacer;
use super::late_disk::LateDiskRestart;
use super::services::BalancerSync;
use super::state::AgentState;
use super::status::{self, LoggedStatus};
use super::turn::Turn;
use super::{arrivals, departures, halt, join, standbys};
use crate::image_archive::{ArchiveContext, ImageArchive};
use crate::info;
use crate::limits::{BoardAgent, MAX_BOARD_GUESTS};
use crate::net::FrameQueues;
use crate::net::datagram::FRAME_BYTES;
use crate::self_test::CoreProbe;
use crate::time::{self, AT_ONCE, AtomicTicks, Ticks, now_micros};
use crate::wall_clock::TimeSample;

/// The most datagrams that one turn takes from each network, so that a flood cannot starve the core's vCPUs.
const DATAGRAMS_PER_TURN: usize = 32;

/// The board's membership in a cluster. It is far too large for a stack.
// The fields that every pass of the core loop reads come first, at short offsets.
#[repr(C)]
pub struct Member {
    has_joined: AtomicBool,
    /// The self-test is timing a request to the pool.
    awaits_pool: AtomicBool,
    due: AtomicTicks,
    /// The instructions that all turns have taken, on cores that count them.
    instructions: AtomicU64,
    image_pacer: ImagePacer,
    /// Where interrupt handlers report to the self-test.
    pub core_probe: CoreProbe,
    locked: Mutex<Locked>,
}

struct Locked {
    agent: BoardAgent,
    state: AgentState,
    archive: ImageArchive,
    addresses: AddressSync,
    balancer: BalancerSync,
    checks: Checks,
    late_disk: LateDiskRestart,
    /// The board has left what an earlier release stored as it is, because its image is on trial.
    awaits_confirmation: bool,
    logged: LoggedStatus,
    /// The longest that a heartbeat was overdue since the status was last logged.
    worst_delay: Span,
    /// When the guests' health is sampled next. The first heartbeat after that is soon enough.
    sample_due: Ticks,
}

impl Default for Member {
    fn default() -> Self {
        const { Self::new() }
    }
}

impl Member {
    /// A board that has not joined a cluster.
    pub const fn new() -> Self {
        Self {
            has_joined: AtomicBool::new(false),
            awaits_pool: AtomicBool::new(false),
            due: AtomicTicks::new(Ticks::NEVER),
            instructions: AtomicU64::new(0),
            image_pacer: ImagePacer::new(),
            core_probe: CoreProbe::new(),
            locked: Mutex::new(Locked {
                agent: BoardAgent::new(),
                state: AgentState::new(),
                archive: ImageArchive::NEW,
                addresses: AddressSync::NEW,
                balancer: BalancerSync::NEW,
                checks: Checks::NEW,
                late_disk: LateDiskRestart::NEW,
                awaits_confirmation: false,
                logged: LoggedStatus::NONE,
                worst_delay: Span(0),
                sample_due: AT_ONCE,
            }),
        }
    }

    /// Joins the cluster that the package describes, or logs why that is impossible. All cores must be online.
    /// `rings` is the memory for the streams that carry images.
    #[inline(never)]
    pub fn join(
        &self,
        host: &impl MemberHost,
        package: &Package<'static>,
        rings: &'static mut StreamRings,
    ) {
        let Locked {
            agent,
            state,
            awaits_confirmation,
            ..
        } = &mut *self.locked.lock();
        let Some(setup) = join::boot_agent(agent, host, package) else {
            return;
        };
        *awaits_confirmation = agent.node().stands_aside() && host.upgrade().is_on_trial();
        agent.enable_image_streams(rings);
        if package.settings().encrypt && host.pool().is_present() {
            host.replication().spread_over_cores();
        }
        state.begin(package, setup.key, setup.former_key);
        host.wall_clock().follow_cluster();
        host.net().join_cluster();
        self.has_joined.store(true, Ordering::Relaxed);
        self.due.store(AT_ONCE, Ordering::Release);
    }

    /// Whether a cluster decides over this board's guests.
    #[inline]
    pub fn has_joined(&self) -> bool {
        self.has_joined.load(Ordering::Relaxed)
    }

    /// Queues an unauthenticated datagram of an image stream for the next turn.
    #[inline]
    pub(crate) fn receive_image_frame(&self, queues: &FrameQueues, datagram: &[u8]) {
        if queues.image_inbox.push(datagram) {
            self.image_pacer.wake();
        }
    }

    /// Reports that clients of the pool may have completions. Only the housekeeping core calls this.
    #[inline]
    pub(crate) fn note_pool_progress(&self) {
        if self.awaits_pool.load(Ordering::Relaxed) {
            self.due.store(AT_ONCE, Ordering::Relaxed);
        }
    }

    #[inline]
    pub(crate) fn next_due(&self) -> Ticks {
        self.due
            .load(Ordering::Relaxed)
            .min(self.image_pacer.next_due())
    }

    #[inline]
    pub(crate) fn is_due(&self, host: &impl MemberHost) -> bool {
        host.guests().has_event()
            || host.journal().has_progress()
            || !host.streams().events.is_empty()
            || !host.streams().pending.is_empty()
            || self.next_due() <= time::now()
            || host.net().has_datagram()
    }

    /// Gives the agent a turn. No lock may be held. Returns a halt when the caller has to carry it out.
    #[inline(never)]
    pub(crate) fn poll(&self, host: &impl MemberHost) -> Option<Halt> {
        let before = host.info().instructions();
        let mut locked = self.locked.lock();
        let deadline = locked.take_turn(host, self);
        let halt = locked.agent.node().halt();
        drop(locked);
        self.due.store(time::ticks_at(deadline), Ordering::Relaxed);
        if let Some((before, after)) = before.zip(host.info().instructions()) {
            self.instructions
                .fetch_add(after.wrapping_sub(before).into(), Ordering::Relaxed);
        }
        halt.filter(|it| halt::is_ready(it, host))
    }

    /// Destroys a guest whose local volume has failed it, so that the cluster starts it again.
    #[cold]
    pub(crate) fn restart_guest(&self, host: &impl MemberHost, slot: usize) {
        if let Some(copy) = &mut self.locked.lock().state.copies[slot] {
            copy.reason = Reason::OldVolumes;
        }
        host.guests().destroy(host, slot);
    }

    /// Has the image archive read the catalog again, because the pool may have lost its last changes.
    #[cold]
    pub(crate) fn reset_archive(&self) {
        self.locked.lock().archive = ImageArchive::NEW;
    }

    pub(crate) fn log_status(&self) {
        if self.has_joined() {
            let Locked {
                agent, worst_delay, ..
            } = &mut *self.locked.lock();
            status::log_counters(
                agent,
                *worst_delay,
                self.instructions.load(Ordering::Relaxed),
            );
            *worst_delay = Span(0);
        }
    }

    #[cfg(test)]
    pub(crate) fn request_check(
        &self,
        id: u64,
        check: cluster_proto::service::diagnostics::Check,
    ) -> cluster_proto::service::diagnostics::CheckState {
        self.locked.lock().state.self_test.request(id, check)
    }

    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn copy_in(
        &self,
        slot: usize,
    ) -> Option<(cluster_proto::ids::GuestId, cluster_proto::ids::Epoch)> {
        self.locked.lock().state.copies[slot].map(|it| (it.guest, it.epoch))
    }

    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn inspect<R>(&self, read: impl FnOnce(&BoardAgent) -> R) -> R {
        read(&self.locked.lock().agent)
    }
}

impl Locked {
    /// Returns when the next turn is due.
    fn take_turn(&mut self, host: &impl MemberHost, member: &Member) -> Micros {
        let (agent, net) = (&mut self.agent, host.net());
        let (batch, outage_time) = (net.batch(host), agent.outage_time());
        let turn = &mut Turn {
            state: &mut self.state,
            balancer: &mut self.balancer,
            host,
            batch: &batch,
        };

        agent
            .node_mut()
            .confirm_package(host.upgrade().is_confirmed());
        if !net.has_carrier() {
            agent.node_mut().await_link(now_micros());
        }
        agent.node_mut().note_network_traffic(net.traffic_at());

        // Inputs come before timeouts, so that a heartbeat which is already waiting does not count as missed.
        if let Some(sample) = net.take_time() {
            agent.set_time(sample.at, Source::Ntp, sample.unix_ms);
        }
        receive_datagrams(agent, turn);
        member
            .image_pacer
            .drain(&net.queues().image_inbox, |frame| {
                agent.receive_stream(now_micros(), frame, turn)
            });
        arrivals::answer_pending(agent, turn, host);
        while let Some(event) = turn.take_event() {
            agent.local(now_micros(), event, turn);
        }
        let delay = now_micros().since(agent.heartbeat_deadline());
        self.worst_delay = self.worst_delay.max(delay);
        if agent.deadline() <= now_micros() || host.journal().has_progress() {
            agent.tick(now_micros(), turn);
            if self.sample_due <= time::now() {
                self.sample_due = turn.sample_guests();
                self.late_disk.poll(agent, turn);
                if self.awaits_confirmation && host.upgrade().is_confirmed() {
                    info!("this image is kept: the board restarts to convert its disk");
                    host.upgrade().restart();
                }
            }
        }

        // What follows takes the locks of replica groups, which other cores may be holding. A heartbeat must not wait.
        batch.ring_doorbells();

        // Bring the rest of the board in line with what the agent now knows.
        if agent.outage_time() > outage_time {
            let outage = Span(agent.outage_time().0 - outage_time.0);
            host.streams().inboxes.add_outage(outage);
            host.replication().discount_outage(outage);
        }
        if let Some(time) = agent.time_of_day(now_micros()) {
            let (at, unix_ms) = (now_micros(), time.unix_ms);
            host.wall_clock()
                .set_aged(TimeSample { at, unix_ms }, time.age);
        }
        reconcile_streams(agent, turn.state, host);
        turn.apply_cpu_shares(agent.node().cluster_state());
        turn.apply_grant(agent.node().cluster_state());
        turn.state.last_outputs.prune(agent.node().cluster_state());
        reconcile_volumes(agent, turn);
        self.checks.poll(agent, turn);
        if turn.state.self_test.deadline().is_some() {
            turn.poll_self_test(agent, &member.core_probe);
            let awaits_pool = turn.state.self_test.awaits_pool();
            member.awaits_pool.store(awaits_pool, Ordering::Relaxed);
        }
        if host.pool().is_present()
            && self
                .archive
                .is_due(agent.node().cluster_state().index, host.damage())
        {
            poll_archive(&mut self.archive, agent, turn);
        }
        if let Some(package) = &self.state.package
            && let Some(reserved) = self.addresses.poll(agent, package)
        {
            net.reserve_addresses(reserved);
        }
        self.balancer.poll(agent, &self.state, host, &batch);
        if net.has_link() {
            net.set_link_peers(agent.linked());
        }

        // Start the I/O that this turn has queued.
        batch.finish();
        host.journal().poll();
        host.upgrade().poll();
        host.volumes().poll_job();
        host.replication().resume();
        self.logged.update(agent, host);
        self.balancer
            .deadline()
            .into_iter()
            .chain(self.archive.deadline())
            .chain(self.checks.deadline())
            .chain(self.state.self_test.deadline())
            .fold(agent.deadline(), Ord::min)
    }
}

/// Alternates between the main network and the boards' private link, so that a flood on one does not block the other.
fn receive_datagrams(agent: &mut BoardAgent, turn: &mut Turn<'_, impl MemberHost>) {
    let net = turn.host.net();
    let paths = &[Path::Network, Path::Link][..1 + usize::from(net.has_link())];
    let mut buffer = [0; FRAME_BYTES];
    for _ in 0..DATAGRAMS_PER_TURN {
        let mut is_drained = true;
        for &path in paths {
            if let Some((from, length)) = net.next_datagram(path, &mut buffer) {
                agent.receive_by(path, now_micros(), from, &buffer[..length], turn);
                is_drained = false;
            }
        }
        if is_drained {
            break;
        }
    }
}

/// Starts and ends the migrations and checkpoint streams that the cluster has decided on.
fn reconcile_streams(agent: &BoardAgent, state: &mut AgentState, host: &impl MemberHost) {
    if !agent.node().keeps_former_key() && state.retire_former_key() {
        // Checkpoint streams never end by themselves, so they would use the old key for ever.
        (0..MAX_BOARD_GUESTS).for_each(|slot| standbys::replace(host.streams(), slot));
    }
    arrivals::resume_committed(state, host);
    departures::start_pending(state, host, agent.node().era());
    standbys::start_pending(state, host, agent.node().era());
    arrivals::drop_stale(state, host, agent);
}

/// Lets the image archive take a step, and passes its requests to the agent.
#[cold]
#[inline(never)]
fn poll_archive(
    archive: &mut ImageArchive,
    agent: &mut BoardAgent,
    turn: &mut Turn<'_, impl MemberHost>,
) {
    let node = agent.node();
    let (board, cluster) = (node.board(), node.cluster_state());
    // A state that has admitted this boot is neither the package's nor an old one from the journal.
    let is_current = cluster
        .board(board)
        .is_some_and(|it| it.incarnation == node.incarnation() && it.tenure.0 != 0);
    let requests = archive.poll(&mut ArchiveContext {
        board,
        cluster: is_current.then_some(cluster),
        images: &mut turn.state.images,
        pool: turn.host.pool(),
        damage: turn.host.damage(),
    });
    if let Some(summary) = archive.take_summary() {
        turn.state.archived = summary;
    }
    for digest in &requests {
        agent.hold_image(now_micros(), digest, turn);
    }
}

/// Passes the committed in-sync sets to replication, and its proposals to the cluster.
fn reconcile_volumes(agent: &mut BoardAgent, turn: &mut Turn<'_, impl MemberHost>) {
    let replication = turn.host.replication();
    if let Some(secret) = &turn.state.secret {
        replication.reconcile(agent, secret, &|guest| turn.state.slot_of_any_epoch(guest));
    }
    replication.proposals(|guest, epoch, change| {
        agent.request_in_sync_set(now_micros(), (guest, epoch), change, turn)
    });
    let progress = &turn.host.migrations().progress;
    let is_leaving = |guest| progress.is_accepted(guest);
    while let Some((guest, epoch)) = replication
        .next_evacuation(agent)
        .or_else(|| replication.next_overdue_evacuation(agent, &is_leaving))
    {
        agent.evacuate(guest, epoch, turn);
    }
    while let Some((slot, reason)) = replication.take_failed_guest() {
        turn.fail_guest(slot, reason);
    }
}
