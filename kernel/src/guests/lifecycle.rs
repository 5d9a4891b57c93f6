//! The states of a guest slot.
//!
//! ```text
//!      create          start          a core is free          images are in RAM
//! Free ─────► Created ──────► Waiting ──────────────► Loading ─────────────────► Running
//!  ▲             │             ▲   │                     │ failure, destroy         │ the last vCPU has left
//!  │             │ destroy     │   └─────────────────────┴───────► Stopped ◄────────┘
//!  │             ▼             └─────────────── start ───────────────┤
//!  └───────── Teardown ◄─────────────────────── destroy ─────────────┘
//! ```
//!
//! The destination of a migration, and a standby, do not boot: they go from `Free` to `Arriving`, and to `Running`
//! when they take over.
//!
//! Every command checks and changes the stage under the slot's lock, so concurrent commands take effect in order.
//!
//! Freezing is independent of the stage. The run queue holds a slot's vCPUs whether they are powered on or not, so a
//! guest that is frozen while it loads becomes `Running` without executing an instruction.

use core::mem;

use el2_hyp::guest::Stop;
use el2_hyp::published::Withdrawn;

use super::announce::Announcements;
use super::guest_agent::LostTime;
use super::health::HealthMonitor;
use super::loader::LoadError;
use super::silence::SilenceDetector;
use super::slot::{GuestSlot, Resources};
use crate::limits::MAX_CORES;

pub(super) enum Stage {
    Free,
    /// The guest has memory and devices, and has never been started.
    Created,
    /// The slot receives the state of a guest that runs elsewhere.
    Arriving,
    /// The guest waits for a core to load it.
    Waiting,
    /// A core copies its images into its RAM.
    Loading,
    /// Its vCPUs are in the run queue.
    Running,
    /// All its vCPUs are off.
    Stopped,
    Teardown(Teardown),
}

/// The steps in which the housekeeping core frees a destroyed guest.
pub(super) enum Teardown {
    /// The disk may still be doing DMA to the guest's RAM.
    Draining,
    /// Lookups no longer find the guest, but other cores may still hold references to it.
    Withdrawn(Withdrawn<GuestSlot, MAX_CORES>),
    /// The guest is dropped, and its memory is being freed in batches.
    Releasing(Resources),
}

/// The reasons for keeping a guest's vCPUs off the cores. Each is set and cleared independently.
#[derive(Clone, Copy)]
pub(super) struct Holds {
    /// The board has lost its lease, or the operator asked for it.
    pub frozen: bool,
    /// A migration is in its final stop-and-copy phase.
    pub migration: bool,
    /// A checkpoint is being taken.
    pub checkpoint: bool,
}

impl Holds {
    pub const NONE: Self = Self {
        frozen: false,
        migration: false,
        checkpoint: false,
    };

    pub fn any(self) -> bool {
        self.is_suspended() || self.checkpoint
    }

    /// Leaves checkpoints out: they are so short and so frequent that the guest counts as running.
    pub fn is_suspended(self) -> bool {
        self.frozen || self.migration
    }
}

/// What has happened to a guest.
#[derive(Debug)]
pub enum GuestEvent {
    /// It has booted or taken over, and its vCPUs are on.
    Started,
    /// It could not be loaded.
    Failed(LoadError),
    /// It has stopped, and none of its vCPUs runs any more.
    Ended(Stop),
    /// Its slot and all its resources are free.
    Destroyed,
}

/// The events of one slot that nobody has taken yet. With a field for each kind, this queue cannot overflow.
pub(super) struct PendingEvents {
    started: bool,
    failed: Option<LoadError>,
    ended: Option<Stop>,
    destroyed: bool,
}

impl PendingEvents {
    const NONE: Self = Self {
        started: false,
        failed: None,
        ended: None,
        destroyed: false,
    };

    pub fn push(&mut self, event: GuestEvent) {
        match event {
            GuestEvent::Started => self.started = true,
            GuestEvent::Failed(error) => self.failed = Some(error),
            GuestEvent::Ended(reason) => self.ended = Some(reason),
            GuestEvent::Destroyed => self.destroyed = true,
        }
    }

    pub fn pop(&mut self) -> Option<GuestEvent> {
        mem::take(&mut self.started)
            .then_some(GuestEvent::Started)
            .or_else(|| self.failed.take().map(GuestEvent::Failed))
            .or_else(|| self.ended.take().map(GuestEvent::Ended))
            .or_else(|| mem::take(&mut self.destroyed).then_some(GuestEvent::Destroyed))
    }
}

/// The mutable state of one slot.
pub(super) struct Lifecycle {
    pub stage: Stage,
    pub holds: Holds,
    /// The guest was destroyed, and is torn down as soon as it has stopped.
    pub is_doomed: bool,
    /// A stream reads or writes the guest, so its teardown has to wait.
    pub is_being_copied: bool,
    /// The guest now runs elsewhere, so its stop here is not logged.
    pub has_departed: bool,
    pub announcements: Announcements,
    pub silence: SilenceDetector,
    pub health: HealthMonitor,
    pub lost_time: LostTime,
    pub events: PendingEvents,
}

impl Lifecycle {
    pub const fn new(stage: Stage) -> Self {
        Self {
            is_being_copied: matches!(stage, Stage::Arriving),
            stage,
            holds: Holds::NONE,
            is_doomed: false,
            has_departed: false,
            announcements: Announcements::NONE,
            silence: SilenceDetector::OFF,
            health: HealthMonitor::NEW,
            lost_time: LostTime::NONE,
            events: PendingEvents::NONE,
        }
    }

    /// A freed slot is not reused before its `Destroyed` event has been taken, or that event would be lost.
    pub fn is_available(&self) -> bool {
        matches!(self.stage, Stage::Free) && !self.events.destroyed
    }

    pub fn becomes_available(&self) -> bool {
        self.is_doomed || self.events.destroyed
    }

    pub fn is_running(&self) -> bool {
        matches!(self.stage, Stage::Running)
    }

    /// Whether the guest is running and not suspended.
    pub fn is_active(&self) -> bool {
        self.is_running() && !self.holds.is_suspended()
    }
}
