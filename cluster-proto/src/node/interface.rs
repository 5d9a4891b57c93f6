//! What goes into a node and what comes out of it.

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

/// What a node needs to know of itself.
#[derive(Clone, Debug)]
pub struct Setup {
    /// Its number.
    pub board: BoardId,
    /// The cluster's key.
    pub key: FrameKey,
    /// The key before it, which boards may have that are not packed anew yet.
    pub former_key: Option<FrameKey>,
    /// Which life this is: 64 bits of entropy from this boot, never zero.
    pub incarnation: Incarnation,
    /// 64 more bits of entropy, for everything that is to be random later.
    pub seed: u64,
    /// Whether both are random at all. A board that has no source of randomness may be called as in a former life, and
    /// could vote again with an empty memory: it has no vote.
    pub is_random: bool,
    /// What it has for guests.
    pub capacity: Capacity,
    /// The edition of the description in its package; zero: they are not counted.
    pub edition: u32,
    /// Whether its driver keeps a journal.
    pub journal: bool,
    /// Between two heartbeats.
    pub heartbeat: Span,
    /// How patient its package says the cluster is to be.
    pub pace: Timing,
    /// How patient it may have been before: a former life may have promised for so long.
    pub former_pace: Timing,
    /// The bound on clock drift in parts per million.
    pub drift_ppm: u32,
    /// Which deliberate fault to make.
    #[cfg(feature = "mutations")]
    pub mutation: Option<Mutation>,
}

impl Setup {
    /// A voter that runs no guests, keeps no journal, and is as patient as usual. `life` is its incarnation and its
    /// seed, both of this boot.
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
    /// Whoever sits on a board with a voter slot is counted, whatever it remembers.
    AmnesiacCounts,
    /// A voter forgets for whom it voted.
    VoteForgotten,
    /// A board goes on with the copy that it has, whatever its epoch and tenure.
    EpochIgnored,
    /// A fence is accepted while promises run.
    FenceAtOnce,
    /// Replay protection compares sequence numbers, and not lives.
    CounterOnly,
    /// A voter accepts fences as soon as it has booted or its configuration has changed.
    NoQuietTime,
    /// A reform is carried out whatever others may remember.
    ReformUnasked,
    /// A copy for which a hand-over was asked may have effects until the cluster state answers.
    AskedRuns,
    /// Who asked for a hand-over and changes its mind goes on at once, and not when the cluster state says so.
    RegretAtOnce,
    /// A hand-over is agreed whichever move it was asked for.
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
    /// A standby is said to be ready before it has a checkpoint.
    BackedAtOnce,
    /// An owner that gives a standby up lets output go at once, and not when the cluster state says so.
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
    /// A board announces its service addresses although its lease has expired.
    AnnounceWithoutLease,
    /// The leader gives a revoked service address away before its announcer has confirmed that it stopped.
    ReleaseUnconfirmed,
}

/// What a driver is to do, in this order.
#[derive(Debug, PartialEq, Eq)]
pub enum Effect<'a> {
    /// Send a frame.
    Send {
        /// To whom.
        to: Recipient,
        /// Its bytes.
        frame: &'a [u8],
    },
    /// Make a journal record durable, after those before it, and say so with [`Node::persisted`]. Nothing else waits
    /// for it.
    Persist {
        /// Where it belongs.
        place: Journal,
        /// Its bytes.
        record: &'a [u8],
    },
    /// Start a guest. Its output needs a [`Grant`] of this epoch.
    Start {
        /// Which.
        guest: GuestId,
        /// In which ownership epoch.
        epoch: Epoch,
        /// The move, in the epoch before, that brought the copy from which it goes on; none: it starts from its images.
        /// Without that copy it is not started, and reported by [`Local::Gone`]. What a [file](MigrationId::of_file) is
        /// to bring has yet to come, and is waited for.
        arrived: Option<MigrationId>,
    },
    /// Copy a running guest to another board, and report by [`Local::Ready`] or [`Local::Stays`] how that ends.
    Move {
        /// Which.
        guest: GuestId,
        /// In which ownership epoch.
        epoch: Epoch,
        /// Which move.
        id: MigrationId,
        /// The destination.
        to: BoardId,
        /// How long the copy may be still for it, milliseconds; none: as the driver sees fit.
        downtime: Option<u16>,
    },
    /// A move is off: drop what was done for it, and let the copy go on if it was stopped for it. If it was given up
    /// before, nothing is to be done.
    Abandon {
        /// Which.
        guest: GuestId,
        /// In which ownership epoch.
        epoch: Epoch,
        /// Which move.
        id: MigrationId,
    },
    /// Keep a copy of a running guest up to date on another board, its standby, and report by [`Local::Backed`] and
    /// [`Local::Unbacked`] how that goes.
    Protect {
        /// Which.
        guest: GuestId,
        /// In which ownership epoch.
        epoch: Epoch,
        /// By which order.
        id: MigrationId,
        /// The standby.
        to: BoardId,
        /// How much of the guest is to be left if this board is lost.
        wanted: Protection,
    },
    /// A guest has that standby no longer: nothing waits for it from here on.
    Unprotect {
        /// Which.
        guest: GuestId,
        /// In which ownership epoch.
        epoch: Epoch,
        /// By which order it was one.
        id: MigrationId,
    },
    /// A copy that was stopped for its hand-over stays the guest, in another epoch. It stays stopped until
    /// [`Effect::Resume`]. If it has ended meanwhile, [`Local::Gone`] says so in the new epoch.
    Renew {
        /// Which.
        guest: GuestId,
        /// In which ownership epoch it was.
        from: Epoch,
        /// In which it is from here on.
        to: Epoch,
    },
    /// Stop a copy's processors; it may go on later.
    Freeze {
        /// Which.
        guest: GuestId,
        /// In which ownership epoch.
        epoch: Epoch,
    },
    /// Let a frozen copy go on; one that is stopped for its hand-over goes on when its move is over.
    Resume {
        /// Which.
        guest: GuestId,
        /// In which ownership epoch.
        epoch: Epoch,
    },
    /// Destroy a copy, and report it by [`Local::Gone`].
    Destroy {
        /// Which.
        guest: GuestId,
        /// In which ownership epoch.
        epoch: Epoch,
    },
    /// Stop announcing a service address before any later frame is sent: the next one lets another board have it.
    Withdraw {
        /// The address.
        address: [u8; 4],
        /// Its VLAN.
        vlan: Option<u16>,
    },
    /// Somebody who was authenticated sent this beside the protocol ([`crate::service`]).
    Parcel {
        /// Who.
        from: Party,
        /// What.
        bytes: &'a [u8],
    },
    /// A command that came through [`Node::command`] has its outcome.
    Answer {
        /// Which.
        id: RequestId,
        /// What became of it.
        outcome: Outcome,
    },
}

/// Where a journal record belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Journal {
    /// Behind the last.
    Append,
    /// At the start of a new journal, beside the old one.
    Begin,
    /// Behind the last of the new journal, which replaces the old one when this record is durable.
    Complete,
}

/// Takes effects.
pub trait Sink {
    /// One more effect.
    fn emit(&mut self, effect: Effect<'_>);
}

impl<F: FnMut(Effect<'_>)> Sink for F {
    fn emit(&mut self, effect: Effect<'_>) {
        self(effect);
    }
}

/// What happened to this board's copies of guests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Local {
    /// A copy runs.
    Started {
        /// Which.
        guest: GuestId,
        /// In which epoch.
        epoch: Epoch,
    },
    /// There is no copy any more: destroyed, never started, or ended by itself.
    Gone {
        /// Which.
        guest: GuestId,
        /// In which epoch.
        epoch: Epoch,
        /// Why.
        reason: Reason,
    },
    /// A copy is stopped, and the destination of its move has all of it: the cluster state is to say which of the two
    /// is the guest. Until it has, this one must not go on, whatever its driver learns.
    Ready {
        /// Which.
        guest: GuestId,
        /// In which epoch.
        epoch: Epoch,
        /// Which move.
        id: MigrationId,
    },
    /// A move is given up. Before [`Local::Ready`], the copy runs on; after it, the cluster state is asked to leave the
    /// guest here, and decides.
    Stays {
        /// Which.
        guest: GuestId,
        /// In which epoch.
        epoch: Epoch,
        /// Which move.
        id: MigrationId,
        /// Why.
        reason: Reason,
    },
    /// The standby of a copy can go on, and will be able to until [`Effect::Unprotect`], whatever leaves this one.
    Backed {
        /// Which.
        guest: GuestId,
        /// In which epoch.
        epoch: Epoch,
        /// By which order.
        id: MigrationId,
    },
    /// A standby is given up. What waits for it goes on waiting until [`Effect::Unprotect`].
    Unbacked {
        /// Which copy's.
        guest: GuestId,
        /// In which epoch.
        epoch: Epoch,
        /// By which order.
        id: MigrationId,
        /// Why.
        reason: Reason,
    },
}
