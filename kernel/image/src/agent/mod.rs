//! The board's part in its cluster: the protocol's agent, with the board's hands.
//!
//! - here: its life on core 0, which alone runs it.
//! - [`host`]: what it does to the board.
//! - [`state`]: what it keeps of it, with its [`copy`] of each guest.
//! - [`view`]: a guest of the cluster state as a board starts it.
//! - [`load`]: how busy the board is.
//! - [`arrivals`], [`departures`]: guests that come and go.
//! - [`saves`]: guests that are saved to files.
//! - [`standbys`]: guests that are protected.
//! - [`volumes`]: those that another board has, too.
//!
//! **Time.** Core 0 serves it whenever a datagram has come or its deadline has passed: EL2's timer is armed for that,
//! also while a guest runs there. Nothing else that the core does at EL2 takes longer than [`crate::host`] says, so
//! that a heartbeat is never late by more.
//!
//! **Locks.** The agent's is the first of all; only core 0 takes it, and never waits for it.

mod host;
mod load;
mod state;
mod volumes;

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cluster_proto::agent::Agent;
use cluster_proto::ids::{BoardId, Incarnation};
use cluster_proto::initial_state::{InitialStateError, initial_state};
use cluster_proto::journal_area::{self, Found};
use cluster_proto::limits;
use cluster_proto::node::{FrameKey, JournalError, Path, Recovered, Setup};
use cluster_proto::package::Package;
use cluster_proto::service::time::Source;
use cluster_proto::state::ClusterState;
use cluster_proto::state::types::{Capacity, Class};
use cluster_proto::wire::auth::ClusterKey;
use cluster_proto::wire::message::Role;
use el2_hyp::arch::{monitor, timer};
use el2_hyp::guest::Hardware;
use el2_hyp::host::Network as _;
use el2_hyp::lock::Mutex;
use el2_hyp::machine::Version;
use el2_hyp::record::header::VERSIONS;
use kernel::agent::addresses::AddressSync;
use kernel::agent::copy;
use kernel::agent::services;
use kernel::wall_clock::TimeSample;
use smoltcp::wire::EthernetAddress;

use crate::clock::{now, ticks_at};
use crate::host::CoreHost;
use crate::net::datagram::FRAME_BYTES;
use crate::run_queue::MAX_BOARD_GUESTS;
use crate::wiring::streams::STREAMS;
use crate::{alert, disk, guests, info, led, memory, random, smp, wall_clock, warn};
use crate::{image_streams, net};
use kernel::agent::{arrivals, departures, standbys};
use state::{AgentHost, State};

/// The cluster state of a board.
pub type BoardClusterState =
    ClusterState<{ limits::BOARDS }, { limits::GUESTS }, { limits::VOLUMES }>;
type BoardAgent =
    Agent<ClusterKey, { limits::BOARDS }, { limits::GUESTS }, { limits::VOLUMES }, { limits::LOG }>;

/// Datagrams that are taken at once, before the core looks at its guests again.
const BATCH: usize = 32;
/// Of so many parts of the memory that is free at boot, one is kept for tables and devices, and for images that are
/// about to go.
const RESERVE: usize = 8;

struct Member {
    agent: BoardAgent,
    state: State,
    addresses: AddressSync,
    balancer: services::BalancerSync,
    /// What the console was told last.
    logged: LoggedStatus,
}

/// What the operator at the console is told of when it changes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct LoggedStatus {
    leader: Option<BoardId>,
    term: u64,
    leads: bool,
    leased: bool,
    /// How often guests were frozen for want of a lease.
    freezes: u64,
    /// How often the journal was dropped for being behind.
    journals_dropped: u64,
    /// The Ethernet address of another board with this one's package.
    twin: Option<[u8; 6]>,
}

static MEMBER: Mutex<Member> = Mutex::new(Member {
    agent: Agent::new(),
    state: State::new(),
    addresses: AddressSync::NEW,
    balancer: services::BalancerSync::NEW,
    logged: LoggedStatus {
        leader: None,
        term: 0,
        leads: false,
        leased: false,
        freezes: 0,
        journals_dropped: 0,
        twin: None,
    },
});

/// Whether this board belongs to a cluster of several.
static IS_MEMBER: AtomicBool = AtomicBool::new(false);
/// When the agent is due, by the counter.
static DUE: AtomicU64 = AtomicU64::new(u64::MAX);
/// What core 0 has spent here, in instructions, where they are counted.
static SPENT: AtomicU64 = AtomicU64::new(0);

/// The latest that core 0 came to a deadline of the agent's since the operator was told last, microseconds: a heartbeat
/// is late by as much.
static LATEST: AtomicU64 = AtomicU64::new(0);

/// Whether this board belongs to a cluster of several boards, which decides where guests run.
pub fn is_member() -> bool {
    IS_MEMBER.load(Ordering::Relaxed)
}

/// Whether a package is for a board of a cluster of several.
pub fn is_for_member(package: &Package<'_>) -> bool {
    package.manifest().summary().boards > 1
}

/// Lets the board take its place in the cluster that its package describes. It speaks from now on.
pub fn initialise(package: &Package<'static>, hardware: Hardware) {
    let Some(key) = package.key() else {
        warn!("the boot package has no key of its cluster: this board runs no guests");
        return;
    };
    let settings = package.settings();
    let with_tag = |key| FrameKey::new(key, package.cluster().as_str());
    let mut setup = Setup {
        former_key: settings.former_key.map(with_tag),
        capacity: capacity(hardware),
        edition: settings.edition,
        is_random: random::is_random(),
        journal: disk::disk().is_some_and(|disk| disk.can_hold_journal()),
        pace: settings.pace,
        former_pace: settings.former_pace,
        ..Setup::new(
            BoardId(package.board_number().0),
            with_tag(key),
            (Incarnation(0), 0),
        )
    };
    let member = &mut *MEMBER.lock();
    if let Err(error) = start_incarnation(&mut member.agent, &mut setup, package) {
        warn!("the boot package makes no cluster: {error}");
        return;
    }
    if !setup.is_random {
        alert!(
            Random,
            "cluster: this board has no vote: without a source of random numbers it cannot be told from its former lives; give it a random seed in its device tree (/chosen, rng-seed)"
        );
    }
    if setup.journal {
        recover(&mut member.agent, &mut setup, package);
    }
    member.agent.expect(package.manifest(), net::datagram::PORT);
    member.agent.expect_links(settings.links);
    member
        .agent
        .enable_image_streams(image_streams::take_rings());
    member.state.begin(package, setup.key, setup.former_key);
    wall_clock::CLOCK.follow_cluster();
    if let Some(network) = net::network() {
        network.join_cluster();
    }
    IS_MEMBER.store(true, Ordering::Relaxed);
    DUE.store(0, Ordering::Release);
}

/// Begins a life of its own, with a memory of nothing but the package.
fn start_incarnation(
    agent: &mut BoardAgent,
    setup: &mut Setup,
    package: &Package<'static>,
) -> Result<u64, InitialStateError> {
    let draw = || u64::from_le_bytes(random::draw());
    // Zero is no life.
    (setup.incarnation, setup.seed) = (Incarnation(draw() | 1), draw());
    let mut first = Ok(0);
    agent.boot(setup, now(), |state| {
        first = initial_state(package.manifest(), state);
    });
    first
}

/// Goes on with what the former life wrote on the disk; without that this one knows only its package.
fn recover(agent: &mut BoardAgent, setup: &mut Setup, package: &Package<'static>) {
    let station = net::network().map_or([0; 6], net::Network::mac);
    let owner = journal_area::owner(
        setup.key.cluster,
        setup.board,
        agent.node().manifest(),
        station,
    );
    let mut outcome = Ok(Recovered::Nothing);
    let opened = disk::JOURNAL.open(disk::disk(), owner, |found| match found {
        Found::Nothing => {}
        Found::Foreign => {
            info!(
                "cluster: the journal on this board's disk is another board's or package's: a new one begins"
            );
        }
        Found::Damaged => outcome = Err(JournalError::Damaged),
        Found::Records(records) => outcome = agent.node_mut().replay_journal(records),
    });
    match outcome {
        Ok(Recovered::Nothing) => {}
        Ok(Recovered::Remembered) => info!("cluster: this board remembers what it promised"),
        Err(error) => warn!(
            "cluster: this board has forgotten what it promised, and comes back as a newcomer: its journal on the disk is not whole ({error:?})"
        ),
    }
    if let Err(why) = opened {
        alert!(
            Journal,
            "cluster: this board keeps no memory on its disk: {why}"
        );
        setup.journal = false;
    }
    if outcome != Ok(Recovered::Remembered) {
        let again = start_incarnation(agent, setup, package);
        debug_assert!(again.is_ok(), "it was a moment ago");
    }
}

/// What this board has for guests.
fn capacity(hardware: Hardware) -> Capacity {
    let (free, _) = memory::frames();
    let free = free - free / RESERVE;
    let identity = hardware.identity(Version::V2);
    Capacity {
        // Frames of 4 KiB.
        memory_mib: (free >> 8) as u32,
        cores: smp::running() as u16,
        // What is compared when a guest comes, so that none is sent here in vain.
        class: Class {
            // The upper half of the register is zero.
            processor: identity.midr as u32,
            features: identity.features(),
            gic: hardware.gic_version().number(),
            priorities: hardware.interface.active_priority_registers() as u8,
            frequency: timer::frequency() as u32,
            format: VERSIONS,
        },
    }
}

/// When core 0 has something to do here, by the counter.
pub fn next_event() -> u64 {
    DUE.load(Ordering::Relaxed).min(image_streams::next_event())
}

/// Whether core 0 has something to do here now.
pub fn is_due() -> bool {
    if !is_member() {
        return false;
    }
    let datagram = || net::network().is_some_and(net::Network::has_datagram);
    guests::has_event()
        || disk::JOURNAL.has_progress()
        || !STREAMS.events.is_empty()
        || !STREAMS.pending.is_empty()
        || next_event() <= timer::now()
        || datagram()
}

/// Core 0 does what is due, and counts what that costs. No lock is held.
pub fn serve(host: &CoreHost) {
    let Some(network) = net::network() else {
        return;
    };
    let before = monitor::el2_instructions();
    take_turn(host, network);
    if let Some((before, after)) = before.zip(monitor::el2_instructions()) {
        // The hardware counts modulo 2^32.
        SPENT.fetch_add(after.wrapping_sub(before).into(), Ordering::Relaxed);
    }
}

fn take_turn(host: &CoreHost, network: &'static net::Network) {
    let member = &mut *MEMBER.lock();
    let view = network.batch(host);
    let mut hands = AgentHost {
        state: &mut member.state,
        balancer: &mut member.balancer,
        host,
        network,
        view: &view,
    };
    let agent = &mut member.agent;
    if let Some(TimeSample { at, unix_ms }) = network.take_time() {
        agent.set_time(at, Source::Ntp, unix_ms);
    }
    let mut buffer = [0; FRAME_BYTES];
    // In turn, so that who floods one network keeps nothing back that comes by the other.
    let paths = [Path::Network, Path::Link];
    let paths = &paths[..1 + usize::from(network.has_link())];
    for _ in 0..BATCH {
        let mut has_come = false;
        for &path in paths {
            if let Some((from, length)) = network.next_datagram(path, &mut buffer) {
                agent.receive_by(path, now(), from, &buffer[..length], &mut hands);
                has_come = true;
            }
        }
        if !has_come {
            break;
        }
    }
    image_streams::drain(|frame| agent.receive_stream(now(), frame, &mut hands));
    arrivals::answer_pending(agent, &mut hands, host);
    while let Some(event) = hands.next_event() {
        agent.local(now(), event, &mut hands);
    }
    let late = now().since(agent.deadline());
    LATEST.fetch_max(late.0, Ordering::Relaxed);
    if agent.deadline() <= now() || disk::JOURNAL.has_progress() {
        agent.tick(now(), &mut hands);
        hands.state.machine = machine_for(agent.node().common_version());
    }
    if let Some(time) = agent.time_of_day(now()) {
        wall_clock::CLOCK.set(TimeSample {
            at: now(),
            unix_ms: time.unix_ms,
        });
    }
    if !agent.node().keeps_former_key() && hands.state.retire_former_key() {
        // Their streams would go on under the former key for ever.
        (0..MAX_BOARD_GUESTS).for_each(|slot| standbys::replace(&STREAMS, slot));
    }
    arrivals::resume_committed(hands.state, host);
    departures::start_pending(hands.state, host, agent.node().era());
    standbys::start_pending(hands.state, host, agent.node().era());
    arrivals::drop_stale(hands.state, host, agent);
    hands.apply_shares(agent.node().cluster_state());
    hands.keep_volumes(agent);
    if let Some(package) = &hands.state.package
        && let Some(reserved) = member.addresses.poll(agent, package)
    {
        network.reserve_addresses(reserved);
    }
    hands.balancer.poll(agent, hands.state, host, &view);
    if network.has_link() {
        network.set_link_peers(agent.linked());
    }
    let poll_at = hands.balancer.deadline();
    let deadline = poll_at.into_iter().fold(agent.deadline(), Ord::min);
    DUE.store(ticks_at(deadline), Ordering::Relaxed);
    view.finish();
    disk::JOURNAL.poll();
    disk::UPGRADE.poll();
    crate::volumes::poll();
    log_changes(agent, &mut member.logged, network.mac());
}

/// The guest machine that guests are started as while all boards know that version of the protocol: one that each board
/// can take on.
fn machine_for(level: u8) -> Version {
    /// Since then boards know version 3 of the guest machine.
    const KNOWS_V3: u8 = 6;
    if level >= KNOWS_V3 {
        Version::V3
    } else {
        Version::V2
    }
}

/// Tells the console what has changed.
fn log_changes(agent: &BoardAgent, logged: &mut LoggedStatus, own: [u8; 6]) {
    let node = agent.node();
    let leads = node.role() == Role::Leader && node.leads();
    let seen = LoggedStatus {
        leader: node.leader(),
        term: node.term().0,
        leads,
        leased: node.lease().holds(now()),
        freezes: node.counters().freezes,
        journals_dropped: node.counters().journals_dropped,
        twin: agent.twin().map(|twin| twin.station),
    };
    if seen == *logged {
        return;
    }
    let before = core::mem::replace(logged, seen);
    led::STATUS.set_role(match (seen.leased, seen.leads) {
        (false, _) => led::ClusterRole::Outside,
        (true, false) => led::ClusterRole::Member,
        (true, true) => led::ClusterRole::Leader,
    });
    if (seen.leader, seen.leads) != (before.leader, before.leads) {
        match seen.leader {
            Some(_) if seen.leads => info!("cluster: this board leads, term {}", seen.term),
            Some(leader) if leader != node.board() => {
                info!("cluster: board {leader} leads, term {}", seen.term);
            }
            _ => info!("cluster: nobody leads"),
        }
    }
    if let Some(twin) = seen.twin.filter(|_| seen.twin != before.twin) {
        let [own, twin] = [own, twin].map(EthernetAddress);
        warn!(
            "cluster: two boards have the package of board {}: this one, {own}, and {twin}; pack one of them anew, for a board of its own",
            node.board().0
        );
    }
    if seen.journals_dropped != before.journals_dropped {
        if node.counters().contradictions > 0 {
            alert!(
                LostHistory,
                "cluster: an old disk made the cluster go on in two histories, and this board has given up its own; check guests and volumes for lost changes, then restart this board"
            );
        } else {
            alert!(
                OldJournal,
                "cluster: this board's journal lacked what it had acknowledged, so it joins as a newcomer; unless its disk was put back from a copy, the disk loses writes: replace it"
            );
        }
    }
    // A lease may have ended and begun again within one turn.
    let lapsed = before.leased && (!seen.leased || seen.freezes != before.freezes);
    if lapsed {
        info!("cluster: this board has no lease");
    }
    if seen.leased && (lapsed || !before.leased) {
        info!("cluster: this board has a lease");
    }
}

/// Tells the operator at the console how the cluster looks from here.
pub fn log_status() {
    if !is_member() {
        return;
    }
    let member = MEMBER.lock();
    let node = member.agent.node();
    let counters = node.counters();
    info!(
        "status: cluster: term {}, leader {:?}, {} frames accepted, {} forged, {} of strangers, lease lost {} times",
        node.term(),
        node.leader().map(|board| board.0),
        counters.accepted,
        counters.forged,
        counters.stranger + counters.noise,
        counters.freezes,
    );
    if counters.copies != 0 {
        info!(
            "status: cluster: {} heartbeats were sent to one board, since multicast did not reach it",
            counters.copies
        );
    }
    if counters.twice != 0 {
        info!(
            "status: cluster: {} frames came by the second of its networks, too",
            counters.twice
        );
    }
    info!(
        "status: cluster: since it was asked last it has come to its heartbeats at most {} us late",
        LATEST.swap(0, Ordering::Relaxed)
    );
    match SPENT.load(Ordering::Relaxed) {
        0 => info!("status: cluster: what it takes of core 0 is not counted"),
        spent => info!(
            "status: cluster: has taken {spent} instructions of core 0 by {} us",
            now().0
        ),
    }
}
