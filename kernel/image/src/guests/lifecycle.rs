//! What may become of a guest, who orders it, and what is told of it.
//!
//! ```text
//!                     start            a core takes it          all in memory
//! Free ─► Made ─────► Waiting ───────► Placing ───────────────► Running
//!   ▲       │          ▲   │             │ end, failure            │ the last vCPU has left
//!   │       │          │   └─────────────┴──────► Stopped ◄────────┘
//!   │       │          └────────────────── start ──┤
//!   └── Leaving ◄────────────── destroy ───────────┘
//! ```
//! A guest that comes from elsewhere is Arriving instead of Made to Placing, and Running once all of it has come
//! ([`super::copies`]).
//!
//! A stage changes under the place's lock alone, and each order looks at it there, so two of them are one after the
//! other: a guest that is ended while it waits for a core is stopped at once, one that is being placed when the core
//! that places it looks next, one that runs when its last vCPU has left. That one is found once, though several cores
//! may come out of the guest at the same time: it needs a guest that runs, is to stop, and has no vCPU on.
//!
//! Freezing is beside the stages: the queue holds the vCPUs of a place, whether they are on yet or not. So a guest that
//! is frozen while it is placed is turned on and stays off the cores, and one that is ended is let go so that its vCPUs
//! can leave.

use core::sync::atomic::{AtomicBool, AtomicU16, Ordering};

use el2_hyp::guest::Stop;
use el2_hyp::host::Host;
use el2_hyp::lock::Mutex;
use el2_hyp::published::Withdrawn;

use super::announce::Announcements;
use super::calls::call;
use super::silence::{self, Listening};
use super::slots::{GuestSlot, Resources, find, gate};
use crate::loader::LoadError;
use crate::run_queue::{self, MAX_BOARD_GUESTS};
use crate::smp::MAX_CORES;
use crate::{info, percore, warn};

/// Where a guest is in its life.
pub(super) enum Stage {
    /// The place has none.
    Free,
    /// It has never been started.
    Created,
    /// It is to become a guest that comes from elsewhere.
    Arriving,
    /// Some core is to put it into memory.
    Waiting,
    /// A core does.
    Loading,
    /// Its vCPUs are in the queue.
    Running,
    /// They have all left.
    Stopped,
    /// It is being taken apart, by core 0.
    Teardown(Teardown),
}

/// How far a guest has been taken apart.
pub(super) enum Teardown {
    /// The board's disk may still have its memory.
    Draining,
    /// Cores may still have it in hand.
    Withdrawn(Withdrawn<GuestSlot, MAX_CORES>),
    /// It is gone; what it had of the board is given back.
    Releasing(Resources),
}

/// A place's.
pub(super) struct Lifecycle {
    pub stage: Stage,
    /// It is frozen by order; it is stopped for its move. While either is so the queue holds its vCPUs.
    pub frozen: bool,
    pub still: bool,
    /// The queue holds them for a checkpoint, too. That is so short and so frequent that the guest counts as running.
    pub paused: bool,
    /// The core that places it is to give up.
    abandoned: bool,
    /// It is to be destroyed once it has stopped.
    pub doomed: bool,
    /// Somebody copies it, or copies another here: it is not taken apart meanwhile.
    pub copied: bool,
    /// It goes on elsewhere.
    pub departed: bool,
    pub announcing: Announcements,
    /// It has given no sign of life yet.
    pub listening: Option<Listening>,
    pub news: PendingEvents,
}

/// What the agent has not heard yet. There is room for all that can happen to one guest.
pub(super) struct PendingEvents {
    pub started: bool,
    failed: Option<LoadError>,
    ended: Option<Stop>,
    destroyed: bool,
}

impl PendingEvents {
    const NOTHING: Self = Self {
        started: false,
        failed: None,
        ended: None,
        destroyed: false,
    };
}

impl Lifecycle {
    pub const fn new() -> Self {
        Self {
            stage: Stage::Free,
            frozen: false,
            still: false,
            paused: false,
            abandoned: false,
            doomed: false,
            copied: false,
            departed: false,
            announcing: Announcements::NONE,
            listening: None,
            news: PendingEvents::NOTHING,
        }
    }

    /// A guest has come to the place.
    pub fn begin(&mut self, stage: Stage) {
        *self = Self::new();
        self.copied = matches!(stage, Stage::Arriving);
        self.stage = stage;
    }

    /// The guest of the place is gone.
    pub fn end(&mut self) {
        *self = Self::new();
        self.news.destroyed = true;
        tell();
    }

    fn is_held(&self) -> bool {
        self.frozen || self.still
    }

    /// Keeps its vCPUs off the cores and its devices quiet, or no longer, as is wanted now.
    fn enforce(&self, slot: &GuestSlot) {
        let rests = self.is_held() || self.paused;
        if rests != slot.guest.is_frozen() {
            slot.guest.set_frozen(rests);
            match rests {
                true => run_queue::hold(slot.guest.id),
                false => run_queue::release(slot.guest.id),
            }
        }
    }

    /// Whether it runs, and is not frozen.
    pub fn is_active(&self) -> bool {
        matches!(self.stage, Stage::Running) && !self.is_held()
    }

    fn start_failed(&mut self, slot: &GuestSlot, why: LoadError) {
        warn!("guest {} does not start: {why}", slot.guest.name);
        self.stage = Stage::Stopped;
        self.news.failed = Some(why);
        tell();
    }

    fn stopped(&mut self, reason: Stop) {
        self.stage = Stage::Stopped;
        self.announcing = Announcements::NONE;
        self.listening = None;
        self.news.ended = Some(reason);
        tell();
    }
}

/// What became of the guest of each place.
pub(super) static LIFECYCLES: [Mutex<Lifecycle>; MAX_BOARD_GUESTS] =
    [const { Mutex::new(Lifecycle::new()) }; MAX_BOARD_GUESTS];

/// What became of a guest.
pub enum GuestEvent {
    /// Its first vCPU is on.
    Started,
    /// It could not be put into memory.
    Failed(LoadError),
    /// It has stopped, and no vCPU of it runs any more.
    Ended(Stop),
    /// Nothing is left of it, and its place is free.
    Destroyed,
}

/// Somebody has something to tell.
static UNTOLD: AtomicBool = AtomicBool::new(false);

pub(super) fn tell() {
    UNTOLD.store(true, Ordering::Release);
    percore::reschedule(0);
}

/// Whether [`take_event`] has something.
pub fn has_event() -> bool {
    UNTOLD.load(Ordering::Acquire)
}

/// The next of what became of guests: the place, and what it was. What became of one guest comes in its order. Core 0
/// is asked to look when there is something.
pub fn take_event() -> Option<(usize, GuestEvent)> {
    if !UNTOLD.swap(false, Ordering::AcqRel) {
        return None;
    }
    for (id, life) in LIFECYCLES.iter().enumerate() {
        let news = &mut life.lock().news;
        let next = if core::mem::take(&mut news.started) {
            GuestEvent::Started
        } else if let Some(why) = news.failed.take() {
            GuestEvent::Failed(why)
        } else if let Some(reason) = news.ended.take() {
            GuestEvent::Ended(reason)
        } else if core::mem::take(&mut news.destroyed) {
            GuestEvent::Destroyed
        } else {
            continue;
        };
        // There may be more.
        UNTOLD.store(true, Ordering::Release);
        return Some((id, next));
    }
    None
}

/// Places whose guest waits for a core, a bit each. The stage says whether that still stands.
static WAITING: AtomicU16 = AtomicU16::new(0);

/// Whether a guest waits for a core.
pub fn is_work_waiting() -> bool {
    // Not before the core's own flag was taken back, with which it was called for that.
    WAITING.load(Ordering::SeqCst) != 0
}

/// The next guest that waits for a core, for this one. Several cores place several guests side by side.
pub(super) fn next_waiting() -> Option<&'static GuestSlot> {
    loop {
        let waiting = WAITING.load(Ordering::SeqCst);
        if waiting == 0 {
            return None;
        }
        let id = waiting.trailing_zeros() as usize;
        if WAITING.fetch_and(!(1 << id), Ordering::SeqCst) & 1 << id != 0
            && let Some(slot) = begin_placing(id)
        {
            return Some(slot);
        }
    }
}

/// Starts a guest that has never run or has stopped: the next core that is free puts it into memory. If it is anything
/// else, nothing happens.
pub fn start(id: usize) {
    let mut life = LIFECYCLES[id].lock();
    if matches!(life.stage, Stage::Created | Stage::Stopped) && !life.doomed {
        life.stage = Stage::Waiting;
        life.abandoned = false;
        WAITING.fetch_or(1 << id, Ordering::SeqCst);
        percore::reschedule_all();
    }
}

/// A core is free to place a guest; whether it still wants that.
fn begin_placing(id: usize) -> Option<&'static GuestSlot> {
    let mut life = LIFECYCLES[id].lock();
    if !matches!(life.stage, Stage::Waiting) {
        return None;
    }
    life.stage = Stage::Loading;
    find(id)
}

/// The core that places a guest looks whether it should give up. Then it has no more to do with it.
pub(super) fn is_abandoned(slot: &'static GuestSlot) -> bool {
    let mut life = LIFECYCLES[slot.guest.id].lock();
    if life.abandoned {
        settle(slot, &mut life, Stop::Ended);
    }
    life.abandoned
}

/// A guest could not be placed.
pub(super) fn placing_failed(slot: &'static GuestSlot, why: LoadError) {
    let mut life = LIFECYCLES[slot.guest.id].lock();
    life.start_failed(slot, why);
    leave_if_doomed(slot, &mut life);
}

/// A guest lies in memory: its first vCPU is turned on.
pub(super) fn placed(
    host: &impl Host,
    slot: &'static GuestSlot,
    placed: &crate::loader::EntryPoint,
) {
    let id = slot.guest.id;
    let mut life = LIFECYCLES[id].lock();
    if life.abandoned {
        return settle(slot, &mut life, Stop::Ended);
    }
    let times = slot.starts.fetch_add(1, Ordering::Relaxed);
    slot.guest.reset(placed.entry, placed.argument);
    life.stage = Stage::Running;
    life.listening = Some(Listening::to(id));
    let again = if times == 0 { "starts" } else { "starts again" };
    info!(
        "guest {} {again}: {} vCPUs, {} MiB",
        slot.guest.name,
        slot.guest.vcpus().len(),
        slot.guest.memory.size() >> 20
    );
    host.turn_on(id, 0);
    life.news.started = true;
    tell();
    begin_announcing(id, &mut life);
}

/// Makes a guest known to the network, now and a few times more.
pub(super) fn begin_announcing(id: usize, life: &mut Lifecycle) {
    life.announcing = Announcements::now();
    call(id);
}

/// Takes a guest's vCPUs off the cores within moments, and keeps them off until it is resumed. Its devices send nothing
/// meanwhile.
pub fn freeze(id: usize) {
    hold(id, |life| life.frozen = true);
}

/// As [`freeze`], for a guest that moves, until [`resume_after_migration`]; and its cards take no frames.
pub fn stop_for_migration(id: usize) {
    hold(id, |life| life.still = true);
}

/// As [`freeze`], for a checkpoint, until [`unpause`].
pub fn pause(id: usize) {
    hold(id, |life| life.paused = true);
}

/// Ends a [`pause`].
pub fn unpause(slot: &GuestSlot) {
    let mut life = LIFECYCLES[slot.guest.id].lock();
    life.paused = false;
    life.enforce(slot);
}

fn hold(id: usize, note: impl FnOnce(&mut Lifecycle)) {
    let mut life = LIFECYCLES[id].lock();
    let Some(slot) = find(id) else { return };
    if life.doomed || slot.guest.is_stopping() && matches!(life.stage, Stage::Running) {
        return;
    }
    note(&mut life);
    life.enforce(slot);
    if life.still {
        slot.guest.set_quiesced(true);
    }
}

/// Lets a frozen guest go on, unless it is stopped for its move.
pub fn resume(id: usize) {
    release(id, |_, life| life.frozen = false);
}

/// Lets a guest go on that was stopped for its move, unless it is frozen.
pub fn resume_after_migration(id: usize) {
    release(id, |slot, life| {
        life.still = false;
        slot.guest.set_quiesced(false);
    });
}

fn release(id: usize, note: impl FnOnce(&GuestSlot, &mut Lifecycle)) {
    let mut life = LIFECYCLES[id].lock();
    let Some(slot) = find(id) else { return };
    let was_held = life.is_held();
    note(slot, &mut life);
    if life.is_held() {
        return;
    }
    if was_held {
        slot.guest.restart_watchdog();
        if let Some(listening) = &mut life.listening {
            listening.begin_again();
        }
        life.enforce(slot);
    }
    if matches!(life.stage, Stage::Running) {
        begin_announcing(id, &mut life);
    }
}

fn let_go(slot: &GuestSlot, life: &mut Lifecycle) {
    if life.still {
        slot.guest.set_quiesced(false);
    }
    (life.frozen, life.still, life.paused) = (false, false, false);
    life.enforce(slot);
}

/// Whether a guest was frozen and not resumed.
pub fn is_frozen(id: usize) -> bool {
    LIFECYCLES[id].lock().frozen
}

/// Whether a guest is frozen, paused, or stopped for its move, and no core runs a vCPU of it any more.
pub fn is_quiescent(id: usize) -> bool {
    let life = LIFECYCLES[id].lock();
    (life.is_held() || life.paused) && run_queue::is_quiescent(id)
}

/// Whether some guest is being taken apart: what it has of the board is free soon.
pub fn has_teardown() -> bool {
    LIFECYCLES.iter().any(|life| life.lock().doomed)
}

/// Whether a guest has begun, and has not stopped.
pub fn is_running(id: usize) -> bool {
    matches!(LIFECYCLES[id].lock().stage, Stage::Running)
}

/// For how many seconds a guest has run without a sign of life, if that is too long.
pub fn silent_for(id: usize) -> Option<u32> {
    let mut life = LIFECYCLES[id].lock();
    let silent = silence::silent_for(find(id)?, &mut life.listening);
    silent.filter(|_| life.is_active())
}

/// Destroys a guest, whatever it does: it has no effects from now on, and soon its place, memory and devices are free.
pub fn destroy(host: &impl Host, id: usize) {
    gate(id).close();
    let mut life = LIFECYCLES[id].lock();
    if matches!(life.stage, Stage::Free | Stage::Teardown(_)) {
        return;
    }
    life.doomed = true;
    if let Some(slot) = find(id) {
        stop(host, slot, &mut life);
        leave_if_doomed(slot, &mut life);
    }
}

/// Makes a guest stop, if it has begun to start.
fn stop(host: &impl Host, slot: &'static GuestSlot, life: &mut Lifecycle) {
    match life.stage {
        Stage::Waiting => life.stopped(Stop::Ended),
        Stage::Loading => life.abandoned = true,
        Stage::Running => end_running(host, slot, life, Stop::Ended),
        Stage::Free | Stage::Created | Stage::Arriving | Stage::Stopped | Stage::Teardown(_) => {}
    }
}

/// Makes a guest stop that runs.
pub(super) fn end_running(
    host: &impl Host,
    slot: &'static GuestSlot,
    life: &mut Lifecycle,
    reason: Stop,
) {
    slot.guest.end(host, reason);
    // None of its vCPUs enters the guest again; each must come to a core to leave.
    let_go(slot, life);
    // They may all be off already, and then none comes.
    settle_if_off(slot, life);
}

/// A vCPU of a guest that is to stop has left its core; perhaps it was the last.
pub fn vcpu_left(slot: &'static GuestSlot) {
    settle_if_off(slot, &mut LIFECYCLES[slot.guest.id].lock());
}

fn settle_if_off(slot: &'static GuestSlot, life: &mut Lifecycle) {
    let id = slot.guest.id;
    if !matches!(life.stage, Stage::Running)
        || !slot.guest.is_stopping()
        || !run_queue::are_all_off(id)
    {
        return;
    }
    slot.guest.stop_nics();
    let name = &slot.guest.name;
    let reason = slot.guest.stop_reason().unwrap_or(Stop::Ended);
    match reason {
        Stop::Ended if life.departed => {}
        Stop::PowerOff | Stop::Reset | Stop::Ended => info!("guest {name} has stopped: {reason}"),
        _ => warn!("guest {name} was stopped: {reason}"),
    }
    settle(slot, life, reason);
}

/// A guest has stopped.
fn settle(slot: &'static GuestSlot, life: &mut Lifecycle, reason: Stop) {
    life.stopped(reason);
    let_go(slot, life);
    leave_if_doomed(slot, life);
}

pub(super) fn leave_if_doomed(slot: &'static GuestSlot, life: &mut Lifecycle) {
    if life.doomed
        && matches!(
            life.stage,
            Stage::Created | Stage::Arriving | Stage::Stopped
        )
    {
        life.stage = Stage::Teardown(Teardown::Draining);
        call(slot.guest.id);
    }
}

const _: () = assert!(MAX_BOARD_GUESTS <= u16::BITS as usize);
