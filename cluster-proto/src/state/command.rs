//! The steps of the cluster state, and what owners report.

use super::membership::Membership;
use super::operation::Operation;
use super::reconcile::ServiceChange;
use super::records::{Capacity, Reason, RequestId};
use super::replicas::SetChange;
use super::settings::Overload;
use crate::ids::{BoardId, Epoch, GuestId, Incarnation, Index, MigrationId, Tenure, Term};
use crate::wire::codec::{Full, Wire, Writer, record, tagged};

tagged! {
    /// What an owner saw of its copy.
    Observation {
        /// It runs.
        0 => Running {},
        /// There is no copy any more.
        1 => Gone {
            /// Why.
            reason: Reason,
        },
        /// It gave a move up before it asked for the hand-over, and the copy runs on.
        2 => Stays {
            /// Which move.
            id: MigrationId,
            /// Why.
            reason: Reason,
        },
        /// It has run for long: what failed before no longer counts.
        3 => Steady {},
        /// Its replicated volumes are in step on other boards than before. Known since version 6.
        4 => Replicated {
            /// What changes.
            change: SetChange,
        },
        /// The guest can go on at its standby from here on. This and what follows is known since version 6.
        5 => Backed {
            /// By which order.
            id: MigrationId,
        },
        /// Its standby is given up.
        6 => Unbacked {
            /// By which order it was one.
            id: MigrationId,
            /// Why.
            reason: Reason,
        },
    }
}

tagged! {
    /// One step of the cluster state. Each says what it expects, and does nothing when that does not hold.
    Command {
        /// The first of a term.
        0 => Begin {},
        /// Who votes from here on.
        1 => Configure {
            /// The voter slots.
            seats: Membership,
            /// Where the configuration before this one stands, which is committed.
            previous: Index,
            /// Whose voter slot is vacated or taken.
            board: BoardId,
        },
        /// Lets a board in. Its tenure is this log entry's index.
        2 => Join {
            /// Which.
            board: BoardId,
            /// Which life of it.
            incarnation: Incarnation,
            /// How far that life knew the cluster state.
            after: Index,
            /// What it has.
            capacity: Capacity,
        },
        /// Ends a tenure.
        3 => Fence {
            /// Whose.
            board: BoardId,
            /// Which.
            tenure: Tenure,
            /// Why.
            reason: Reason,
        },
        /// Names an owner; the ownership epoch grows by one.
        4 => Place {
            /// Which guest.
            guest: GuestId,
            /// The epoch before.
            epoch: Epoch,
            /// The owner.
            board: BoardId,
            /// In which of its tenures.
            tenure: Tenure,
            /// Why.
            reason: Reason,
        },
        /// Asks the owner to destroy its copy, so that the guest may go elsewhere.
        5 => Retire {
            /// Which guest.
            guest: GuestId,
            /// In which epoch.
            epoch: Epoch,
            /// Why.
            reason: Reason,
        },
        /// What the owner saw.
        6 => Observe {
            /// Which guest.
            guest: GuestId,
            /// In which epoch.
            epoch: Epoch,
            /// What.
            seen: Observation,
        },
        /// What an operator ordered.
        7 => Operate {
            /// Which command.
            id: RequestId,
            /// What.
            operation: Operation,
        },
        /// Has a guest's owner move it to another board while it runs.
        8 => Send {
            /// Which guest.
            guest: GuestId,
            /// In which epoch.
            epoch: Epoch,
            /// Where to.
            to: BoardId,
            /// In which tenure of the destination.
            tenure: Tenure,
            /// Why.
            reason: Reason,
        },
        /// Says which of two copies is the guest from here on: the owner has stopped its own, and asks. Whatever it
        /// says, the ownership epoch grows by one, so that of two questions the first decides.
        9 => Hand {
            /// Which guest.
            guest: GuestId,
            /// The epoch before.
            epoch: Epoch,
            /// The move of which the destination has all; none: the owner wants to keep the guest.
            complete: Option<MigrationId>,
            /// Why the owner wants to keep it.
            reason: Reason,
        },
        /// Says how late it is. Known since version 6.
        10 => Clock {
            /// Milliseconds since 1970 (UTC).
            at: u64,
        },
        /// Says how patient the cluster is. Known since version 6.
        11 => Pace {
            /// How long a lease is, milliseconds.
            lease_ms: u16,
            /// For how long a lease voters promise, milliseconds.
            promise_ms: u16,
        },
        /// Has a cluster that was just founded balance itself. Known since version 6.
        12 => Balance {},
        /// Has a guest's owner move it to a board where it has more of the cores. Known since version 6.
        13 => Relieve {
            /// Which guest.
            guest: GuestId,
            /// In which epoch.
            epoch: Epoch,
            /// Where to.
            to: BoardId,
            /// In which tenure of the destination.
            tenure: Tenure,
            /// Why.
            reason: Reason,
            /// How things were.
            strain: Overload,
        },
        /// Gives a guest the cap that it needs. Known since version 6.
        14 => Cap {
            /// Which guest.
            guest: GuestId,
            /// In which epoch.
            epoch: Epoch,
            /// Percent of one core, all its vCPUs together.
            cap: u16,
        },
        /// Has a guest's owner keep a copy of it on another board. Known since version 6.
        15 => Back {
            /// Which guest.
            guest: GuestId,
            /// In which epoch.
            epoch: Epoch,
            /// Which board.
            to: BoardId,
            /// In which of its tenures.
            tenure: Tenure,
        },
        /// Gives up a guest's standby. Known since version 6.
        16 => Unback {
            /// Which guest's.
            guest: GuestId,
            /// By which order it was one.
            id: MigrationId,
            /// Why.
            reason: Reason,
        },
        /// Records a fact about services or groups. Known since version 7.
        17 => Service {
            /// The fact.
            change: ServiceChange,
        },
    }
}

record! {
    /// A log entry in its place in the log.
    Entry {
        /// The term of the leader who proposed it.
        term: Term,
        /// What.
        decree: Command,
    }
}

impl Entry {
    /// Writes it for whoever knows `version`. What such a board does not know, and can do without, it gets as a log
    /// entry that changes nothing: so its vote counts for whatever stands in the log.
    ///
    /// # Errors
    /// [`Full`] when it does not fit.
    pub fn put_for(&self, version: u8, to: &mut Writer<'_>) -> Result<(), Full> {
        match &self.decree {
            Command::Clock { .. } | Command::Balance {} if version < 6 => {
                self.term.put(to)?;
                Command::Begin {}.put(to)
            }
            _ => self.put(to),
        }
    }
}
