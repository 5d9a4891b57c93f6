//! The commands in the Raft log, and the reports of guests' owners that some of them carry.

use cluster_proto::ids::{BoardId, Epoch, GuestId, Incarnation, Index, MigrationId, Tenure, Term};

use super::disks::BoardDisks;
use super::membership::Membership;
use super::operation::Operation;
use super::reconcile::ServiceChange;
use super::records::{Capacity, Reason, RequestId};
use super::replicas::SetChange;
use super::settings::Overload;
use crate::journal::frozen::codec::{record, tagged};

tagged! {
    /// An owner's report about its copy of a guest.
    Observation {
        0 => Running {},
        1 => Gone {
            reason: Reason,
        },
        2 => Stays {
            id: MigrationId,
            reason: Reason,
        },
        3 => Steady {},
        4 => Replicated {
            change: SetChange,
        },
        5 => Backed {
            id: MigrationId,
        },
        6 => Unbacked {
            id: MigrationId,
            reason: Reason,
        },
        7 => ShutdownFailed {
            id: Index,
            has_button: bool,
        },
    }
}

tagged! {
    /// A command in the log. Each names the state that it expects, and does nothing if that has changed.
    Command {
        0 => Begin {},
        1 => Configure {
            seats: Membership,
            previous: Index,
            board: BoardId,
        },
        2 => Join {
            board: BoardId,
            incarnation: Incarnation,
            after: Index,
            capacity: Capacity,
        },
        3 => Fence {
            board: BoardId,
            tenure: Tenure,
            reason: Reason,
        },
        4 => Place {
            guest: GuestId,
            epoch: Epoch,
            board: BoardId,
            tenure: Tenure,
            reason: Reason,
        },
        5 => Retire {
            guest: GuestId,
            epoch: Epoch,
            reason: Reason,
        },
        6 => Observe {
            guest: GuestId,
            epoch: Epoch,
            seen: Observation,
        },
        7 => Operate {
            id: RequestId,
            operation: Operation,
        },
        8 => Send {
            guest: GuestId,
            epoch: Epoch,
            to: BoardId,
            tenure: Tenure,
            reason: Reason,
        },
        9 => Hand {
            guest: GuestId,
            epoch: Epoch,
            complete: Option<MigrationId>,
            reason: Reason,
        },
        10 => Clock {
            at: u64,
        },
        11 => Pace {
            lease_ms: u16,
            promise_ms: u16,
        },
        12 => Balance {},
        13 => Relieve {
            guest: GuestId,
            epoch: Epoch,
            to: BoardId,
            tenure: Tenure,
            reason: Reason,
            strain: Overload,
        },
        14 => Cap {
            guest: GuestId,
            epoch: Epoch,
            cap: u16,
        },
        15 => Back {
            guest: GuestId,
            epoch: Epoch,
            to: BoardId,
            tenure: Tenure,
        },
        16 => Unback {
            guest: GuestId,
            id: MigrationId,
            reason: Reason,
        },
        17 => Service {
            change: ServiceChange,
        },
        18 => Disks {
            disks: BoardDisks,
        },
        19 => UseVersion9 {},
    }
}

record! {
    /// A log entry.
    Entry {
        term: Term,
        decree: Command,
    }
}
