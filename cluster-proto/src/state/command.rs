//! The commands in the Raft log, and the reports of guests' owners that some of them carry.

use super::disks::BoardDisks;
use super::guest::Overload;
use super::membership::Membership;
use super::operation::Operation;
use super::reconcile::ServiceChange;
use super::records::{Capacity, Reason, RequestId};
use super::replicas::SetChange;
use crate::ids::{BoardId, Epoch, GuestId, Incarnation, Index, MigrationId, Tenure, Term};
use crate::wire::codec::{record, tagged};

tagged! {
    /// An owner's report about its copy of a guest.
    Observation {
        /// The copy has started.
        0 => Running {},
        /// The copy no longer exists.
        1 => Gone {
            /// The reason.
            reason: Reason,
        },
        /// A migration was aborted before its hand-over was requested, and the copy keeps running.
        2 => Stays {
            /// The migration's id.
            id: MigrationId,
            /// The reason.
            reason: Reason,
        },
        /// The copy has run long enough for its earlier failures to be forgotten.
        3 => Steady {},
        /// The in-sync set of the guest's volumes changes.
        4 => Replicated {
            /// The new set.
            change: SetChange,
        },
        /// The standby is ready to take over.
        5 => Backed {
            /// The standby's id.
            id: MigrationId,
        },
        /// The standby has failed.
        6 => Unbacked {
            /// The standby's id.
            id: MigrationId,
            /// The reason.
            reason: Reason,
        },
        /// A shutdown's time has run out, or the copy has no power button.
        7 => ShutdownFailed {
            /// The shutdown's id.
            id: Index,
            /// False if the copy's machine has no power button.
            has_button: bool,
        },
    }
}

tagged! {
    /// A command in the log. Each names the state that it expects, and does nothing if that has changed.
    Command {
        /// Raft's no-op entry, with which a leader begins its term.
        0 => Begin {},
        /// A membership change.
        1 => Configure {
            /// The new membership.
            membership: Membership,
            /// The index of the previous membership, which is committed.
            previous: Index,
            /// The board whose voter slot is vacated or filled.
            board: BoardId,
        },
        /// Lets a board own guests. This entry's index becomes its tenure.
        2 => Join {
            /// The board.
            board: BoardId,
            /// The board's incarnation.
            incarnation: Incarnation,
            /// The last index that the board had applied when it asked.
            after: Index,
            /// The memory and cores that it offers.
            capacity: Capacity,
        },
        /// Ends a board's tenure, and takes its guests away.
        3 => Fence {
            /// The board.
            board: BoardId,
            /// The tenure that ends.
            tenure: Tenure,
            /// The reason.
            reason: Reason,
        },
        /// Gives a guest an owner, and increments its ownership epoch.
        4 => Place {
            /// The guest.
            guest: GuestId,
            /// The epoch before.
            epoch: Epoch,
            /// The owner.
            board: BoardId,
            /// That board's tenure.
            tenure: Tenure,
            /// The reason.
            reason: Reason,
        },
        /// Has the owner destroy its copy, so that the guest can be placed elsewhere. [`Command::Stop`] asks the guest
        /// first.
        5 => Retire {
            /// The guest.
            guest: GuestId,
            /// The guest's ownership epoch.
            epoch: Epoch,
            /// The reason.
            reason: Reason,
        },
        /// Records an owner's report.
        6 => Observe {
            /// The guest.
            guest: GuestId,
            /// The guest's ownership epoch.
            epoch: Epoch,
            /// The report.
            seen: Observation,
        },
        /// An operator's command.
        7 => Operate {
            /// The request's id.
            id: RequestId,
            /// The operator's command.
            operation: Operation,
        },
        /// Starts a live migration.
        8 => Send {
            /// The guest.
            guest: GuestId,
            /// The guest's ownership epoch.
            epoch: Epoch,
            /// The destination.
            to: BoardId,
            /// That board's tenure.
            tenure: Tenure,
            /// The reason.
            reason: Reason,
        },
        /// The hand-over of a migration: decides which copy continues, after the source has paused its own. The epoch
        /// is incremented either way, so only the first of two requests counts.
        9 => Hand {
            /// The guest.
            guest: GuestId,
            /// The epoch before.
            epoch: Epoch,
            /// The migration that the destination has received completely; `None` if the source wants to keep the
            /// guest.
            complete: Option<MigrationId>,
            /// Why the owner wants to keep it.
            reason: Reason,
        },
        /// Records the time of day, as the timestamp of the events before it.
        10 => Clock {
            /// Milliseconds since 1970 (UTC).
            at: u64,
        },
        /// Sets the cluster's timing.
        11 => Pace {
            /// The length of a lease, in milliseconds.
            lease_ms: u16,
            /// The length of lease that promises must cover, in milliseconds.
            promise_ms: u16,
        },
        /// Turns automatic balancing on in a new cluster.
        12 => Balance {},
        /// Rebalances: starts a live migration to a board with more free CPU time.
        13 => Relieve {
            /// The guest.
            guest: GuestId,
            /// The guest's ownership epoch.
            epoch: Epoch,
            /// The destination.
            to: BoardId,
            /// That board's tenure.
            tenure: Tenure,
            /// The reason.
            reason: Reason,
            /// The load that caused it.
            strain: Overload,
        },
        /// Adjusts a guest's CPU cap to its demand.
        14 => Cap {
            /// The guest.
            guest: GuestId,
            /// The guest's ownership epoch.
            epoch: Epoch,
            /// Percent of one core, all its vCPUs together.
            cap: u16,
        },
        /// Assigns a standby to a protected guest.
        15 => Back {
            /// The guest.
            guest: GuestId,
            /// The guest's ownership epoch.
            epoch: Epoch,
            /// The standby's board.
            to: BoardId,
            /// That board's tenure.
            tenure: Tenure,
        },
        /// Drops a guest's standby.
        16 => Unback {
            /// The guest.
            guest: GuestId,
            /// The standby's id.
            id: MigrationId,
            /// The reason.
            reason: Reason,
        },
        /// Records a fact about services or groups.
        17 => Service {
            /// The fact.
            change: ServiceChange,
        },
        /// Records which boards have a pool.
        18 => Disks {
            /// What the boards have reported.
            disks: BoardDisks,
        },
        /// Stops a guest for a drain or for a guest of higher priority, so that it is placed again. It is asked to shut
        /// down before its plug is pulled.
        19 => Stop {
            /// The guest.
            guest: GuestId,
            /// The guest's ownership epoch.
            epoch: Epoch,
            /// The reason.
            reason: Reason,
        },
    }
}

record! {
    /// A log entry.
    Entry {
        /// The term of the leader who proposed it.
        term: Term,
        /// The log command.
        command: Command,
    }
}
