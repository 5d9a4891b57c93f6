//! A node's inputs and outputs: its settings, the effects that its driver carries out, and the events that the driver
//! reports back. A *copy* is one board's instance of a guest.

use super::FrameKey;
use crate::ids::{BoardId, Epoch, GuestId, Incarnation, MigrationId, Span};
#[cfg(doc)]
use crate::lease::Grant;
use crate::limits::{DRIFT_PPM, HEARTBEAT};
#[cfg(doc)]
use crate::node::Node;
use crate::state::types::{Capacity, Outcome, Protection, Reason, RequestId};
use crate::timing::Timing;
use crate::wire::frame::{Party, Recipient};

/// A node's settings for one boot.
#[derive(Clone, Debug)]
pub struct Setup {
    /// This board's number.
    pub board: BoardId,
    /// The cluster's key.
    pub key: FrameKey,
    /// The previous key, which boards that have not been repacked may still use.
    pub former_key: Option<FrameKey>,
    /// Identifies this boot: 64 random bits, never zero.
    pub incarnation: Incarnation,
    /// Another 64 random bits, which seed the node's random numbers.
    pub seed: u64,
    /// False if the board has no source of randomness. It could then reuse an earlier identity and vote twice, so it
    /// does not vote.
    pub is_random: bool,
    /// The memory and cores that the board offers to guests.
    pub capacity: Capacity,
    /// The edition (revision number) of the configuration in the board's package; zero if editions are not used.
    pub edition: u32,
    /// True if the driver persists the journal.
    pub journal: bool,
    /// The interval between heartbeats.
    pub heartbeat: Span,
    /// The timing (length of a lease) in the board's package.
    pub pace: Timing,
    /// The timing of the previous package. Promises from before this boot may last that long.
    pub former_pace: Timing,
    /// The bound on clock drift in parts per million.
    pub drift_ppm: u32,
    /// Which deliberate fault to make.
    #[cfg(feature = "mutations")]
    pub mutation: Option<Mutation>,
}

impl Setup {
    /// A voter with the default timing, no guests and no journal. `life` is the incarnation and the seed of this boot.
    #[must_use]
    pub const fn new(board: BoardId, key: FrameKey, life: (Incarnation, u64)) -> Self {
        Self {
            board,
            key,
            former_key: None,
            incarnation: life.0,
            seed: life.1,
            is_random: true,
            capacity: Capacity::NONE,
            edition: 0,
            journal: false,
            heartbeat: HEARTBEAT,
            pace: Timing::DEFAULT,
            former_pace: Timing::DEFAULT,
            drift_ppm: DRIFT_PPM,
            #[cfg(feature = "mutations")]
            mutation: None,
        }
    }
}

/// Deliberate faults, each of which breaks one rule on which a proof rests.
#[cfg(feature = "mutations")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mutation {
    /// A promise lasts as long as a lease, whatever the clocks do.
    LeaseWithoutDrift,
    /// An acknowledgement says that it is backed by a promise, and is not.
    EmptyPromise,
    /// A board with a voter slot is counted whatever its storage id is.
    AmnesiacCounts,
    /// A voter forgets for whom it voted.
    VoteForgotten,
    /// A board keeps running its copy whatever the epoch and the tenure are.
    EpochIgnored,
    /// A fence is accepted while promises run.
    FenceAtOnce,
    /// Replay protection compares sequence numbers, but not incarnations.
    CounterOnly,
    /// A voter accepts fences as soon as it has booted or its configuration has changed.
    NoQuietTime,
    /// A reform is carried out whatever others may remember.
    ReformUnasked,
    /// A copy may send output between the request for its hand-over and the decision.
    AskedRuns,
    /// A source that withdraws its hand-over resumes the guest without waiting for the decision.
    RegretAtOnce,
    /// A hand-over commits whichever migration it was requested for.
    HandUnnamed,
    /// A voter votes and acknowledges before its disk has what it says.
    AnswerBeforeDisk,
    /// Leases grow as soon as the leader's package says so, and voters promise what theirs say.
    PaceUnpromised,
    /// When a majority has forgotten, the cluster goes on without waiting for a voter that is missing.
    MissingIgnored,
    /// When a majority has forgotten, the cluster goes on around the first that remembers anything, and not around the
    /// one that remembers most.
    OlderState,
    /// A journal's last record that was completed and is damaged counts as one that was not written to its end.
    DamageForgiven,
    /// A standby is reported as ready before it has a checkpoint.
    BackedAtOnce,
    /// An owner that drops a standby releases output before that is committed.
    UnbackedAtOnce,
    /// A voter keeps its journal when it is told that the journal is behind.
    OldJournalKept,
    /// What other voters announced as durable is not written to the journal.
    AnnouncedUnsaved,
    /// A log is elected although it lacks what a voter has announced as durable.
    AnnouncedIgnored,
    /// A voter takes part as soon as it has read its journal, without listening to the others.
    JournalTrusted,
    /// A voter that has listened votes by its own log, whatever logs it heard of.
    FloorIgnored,
    /// A voter that has listened may vote in a term that others had reached before.
    VoteRepeated,
    /// Voters that go on without an answer skip no terms.
    TermsUnskipped,
    /// A board goes on with another board's journal.
    ForeignJournalTaken,
    /// A return waits for voters only, and not for the other boards.
    NonVotersUnheard,
    /// A return goes ahead while a board that is heard follows a leader.
    FollowerIgnored,
    /// A return goes ahead although a blank voter's package is newer than the cluster state.
    NewerPackageIgnored,
    /// The membership follows a package that is still on trial.
    TrialCounts,
    /// A sole voter admits another board while it could start from a package that names none.
    LonePackageIgnored,
    /// A sole voter leads as soon as it has booted.
    SoleVoterHastens,
    /// Voters follow a leader that lacks a committed change of the membership.
    OutdatedLeaderFollowed,
    /// A board announces its service addresses although its lease has expired.
    AnnounceWithoutLease,
    /// The leader gives a revoked service address away before its announcer has confirmed that it stopped.
    ReleaseUnconfirmed,
    /// A fenced board keeps the copies that it has lost, and resumes them if it gets their guests back.
    StaleCopyResumed,
}

/// An action for the driver. Effects must be carried out in the order in which they are emitted.
#[derive(Debug, PartialEq, Eq)]
pub enum Effect<'a> {
    /// Send a frame.
    Send {
        /// The recipient.
        to: Recipient,
        /// Its bytes.
        frame: &'a [u8],
    },
    /// Write a journal record after the earlier ones, and call [`Node::persisted`] when it is durable. Later effects
    /// need not wait for it.
    Persist {
        /// The record's position in the journal.
        place: Journal,
        /// Its bytes.
        record: &'a [u8],
    },
    /// Start a guest. Its output needs a [`Grant`] of this epoch.
    Start {
        /// The guest.
        guest: GuestId,
        /// The guest's ownership epoch.
        epoch: Epoch,
        /// The migration or standby of the previous epoch whose copy is to resume; `None` to boot from images. If that
        /// copy is missing, report [`Local::Gone`]. The copy of a [restore](MigrationId::of_file) has yet to arrive,
        /// and is waited for.
        arrived: Option<MigrationId>,
    },
    /// Start a live migration, and report its end by [`Local::Ready`] or [`Local::Stays`].
    Move {
        /// The guest.
        guest: GuestId,
        /// The guest's ownership epoch.
        epoch: Epoch,
        /// The migration's id.
        id: MigrationId,
        /// The destination.
        to: BoardId,
        /// The longest allowed downtime in milliseconds; `None` leaves it to the driver.
        downtime: Option<u16>,
    },
    /// Abort a migration, and resume the copy if it was paused for it. Nothing is to be done if it has already ended.
    Abandon {
        /// The guest.
        guest: GuestId,
        /// The guest's ownership epoch.
        epoch: Epoch,
        /// The migration's id.
        id: MigrationId,
    },
    /// Start sending a guest's checkpoints to a standby, and report by [`Local::Backed`] and [`Local::Unbacked`].
    Protect {
        /// The guest.
        guest: GuestId,
        /// The guest's ownership epoch.
        epoch: Epoch,
        /// The standby's id.
        id: MigrationId,
        /// The standby's board.
        to: BoardId,
        /// The protection mode.
        wanted: Protection,
    },
    /// Stop sending checkpoints, and release the output that waits for this standby.
    Unprotect {
        /// The guest.
        guest: GuestId,
        /// The guest's ownership epoch.
        epoch: Epoch,
        /// The standby's id.
        id: MigrationId,
    },
    /// The hand-over was decided for the source, or this board has returned within the guest's failover delay: move
    /// the paused copy to a new epoch. It stays paused until [`Effect::Resume`]. If it has ended meanwhile, report
    /// [`Local::Gone`] in the new epoch.
    Renew {
        /// The guest.
        guest: GuestId,
        /// The old ownership epoch.
        from: Epoch,
        /// The new ownership epoch.
        to: Epoch,
    },
    /// Pause a copy's vCPUs, because the lease has expired.
    Freeze {
        /// The guest.
        guest: GuestId,
        /// The guest's ownership epoch.
        epoch: Epoch,
    },
    /// Resume a frozen copy. One that is paused for its hand-over resumes when its migration ends.
    Resume {
        /// The guest.
        guest: GuestId,
        /// The guest's ownership epoch.
        epoch: Epoch,
    },
    /// Destroy a copy, and report it by [`Local::Gone`].
    Destroy {
        /// The guest.
        guest: GuestId,
        /// The guest's ownership epoch.
        epoch: Epoch,
    },
    /// Press a copy's power button. If that is in vain, report [`Local::NoButton`] or [`Local::PressUnheard`].
    PressButton {
        /// The guest.
        guest: GuestId,
        /// The guest's ownership epoch.
        epoch: Epoch,
    },
    /// Stop announcing a service address before any later frame is sent: the next one lets another board have it.
    Withdraw {
        /// The address.
        address: [u8; 4],
        /// Its VLAN.
        vlan: Option<u16>,
    },
    /// Handle an authenticated [service message](crate::service).
    Parcel {
        /// The sender.
        from: Party,
        /// The encoded message.
        bytes: &'a [u8],
    },
    /// The outcome of an operation that was submitted through [`Node::command`].
    Answer {
        /// The request's id.
        id: RequestId,
        /// What became of it.
        outcome: Outcome,
    },
}

/// The position of a journal record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Journal {
    /// After the last record.
    Append,
    /// At the start of a new journal. The old one stays valid for now.
    Begin,
    /// After the last record of the new journal, which replaces the old one when this record is durable.
    Complete,
}

/// Receives a node's effects.
pub trait Sink {
    /// Carries out one effect.
    fn emit(&mut self, effect: Effect<'_>);
}

impl<F: FnMut(Effect<'_>)> Sink for F {
    fn emit(&mut self, effect: Effect<'_>) {
        self(effect);
    }
}

/// An event that the driver reports about one of this board's copies of guests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Local {
    /// The copy has started.
    Started {
        /// The guest.
        guest: GuestId,
        /// The guest's ownership epoch.
        epoch: Epoch,
    },
    /// The copy no longer exists: it was destroyed, failed to start, or ended by itself.
    Gone {
        /// The guest.
        guest: GuestId,
        /// The guest's ownership epoch.
        epoch: Epoch,
        /// The reason.
        reason: Reason,
    },
    /// A migration is ready for its hand-over: the copy is paused, and the destination has all of it. The driver must
    /// not resume it until a committed entry says which of the two copies continues.
    Ready {
        /// The guest.
        guest: GuestId,
        /// The guest's ownership epoch.
        epoch: Epoch,
        /// The migration's id.
        id: MigrationId,
    },
    /// A migration was aborted. Before [`Local::Ready`] the copy keeps running. After it, the node asks to keep the
    /// guest, and the log decides.
    Stays {
        /// The guest.
        guest: GuestId,
        /// The guest's ownership epoch.
        epoch: Epoch,
        /// The migration's id.
        id: MigrationId,
        /// The reason.
        reason: Reason,
    },
    /// The copy's machine has no power button.
    NoButton {
        /// The guest.
        guest: GuestId,
        /// The guest's ownership epoch.
        epoch: Epoch,
    },
    /// The copy could not notice a press of its power button.
    PressUnheard {
        /// The guest.
        guest: GuestId,
        /// The guest's ownership epoch.
        epoch: Epoch,
        /// True if it has crashed. Otherwise neither its button nor its agent is enabled.
        is_dead: bool,
    },
    /// The standby is ready. Until [`Effect::Unprotect`] it can take over, whatever output this copy has released.
    Backed {
        /// The guest.
        guest: GuestId,
        /// The guest's ownership epoch.
        epoch: Epoch,
        /// The standby's id.
        id: MigrationId,
    },
    /// The standby has failed. Output that waits for it must keep waiting until [`Effect::Unprotect`].
    Unbacked {
        /// The guest.
        guest: GuestId,
        /// The guest's ownership epoch.
        epoch: Epoch,
        /// The standby's id.
        id: MigrationId,
        /// The reason.
        reason: Reason,
    },
}
