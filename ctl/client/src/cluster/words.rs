//! The protocol's states and reasons as sentences. Programs should use [`crate::ids`] instead.
//!
//! Scripts compare the JSON values `phase`, `reason` and `stays_because`, so [`phase`], [`reason`],
//! [`migration_reason`] and [`abort_reason`] keep their released wording. All other text may change.

use cluster_proto::limits::BOARD_GUESTS;
use cluster_proto::placement::Verdict;
use cluster_proto::state::types::{
    Denied, EventKind, Guest, Incompatibility, Manager, Origin, Overload, Phase, Reason,
};
use hearth_common::plural::counted;

use crate::Text;
use crate::base::ids::ManagerId;
use crate::cluster::connection::TimeSource;

/// A guest's lifecycle phase.
pub fn phase(phase: Phase) -> &'static str {
    match phase {
        Phase::Unowned => "without an owner",
        Phase::Starting => "starting",
        Phase::Running => "running",
        Phase::Leaving => "leaving",
    }
}

/// What that manager means for `hearth apply`.
pub fn managed_by(identifier: ManagerId) -> Text {
    match identifier {
        ManagerId::File => text!("it is managed by cluster.toml, through `hearth apply`"),
        ManagerId::Kubernetes => {
            text!("it is managed by Kubernetes, so `hearth apply` leaves it alone")
        }
        _ => text!("it is managed by {identifier}, so `hearth apply` does not remove it"),
    }
}

/// A line to append when a command has changed something that the file manages; otherwise empty.
pub fn undone_by_apply(manager: Manager) -> Text {
    match manager {
        Manager::File => {
            text!("\nchange cluster.toml, too, or the next `hearth apply` undoes this")
        }
        Manager::Kubernetes => {
            "\nKubernetes manages it: change its manifest, too, or that undoes this".into()
        }
        _ => "".into(),
    }
}

/// The NIC that a back end needs for a service in that VLAN.
pub fn nic_in(vlan: Option<u16>) -> String {
    vlan.map_or_else(
        || "untagged NIC".into(),
        |vlan| format!("NIC in VLAN {vlan}"),
    )
}

/// Why something happened.
pub fn reason(reason: Reason) -> &'static str {
    match reason {
        Reason::None => "nothing happened yet",
        Reason::Operator => "an operator ordered it",
        Reason::Silent => "too few voters heard the board",
        Reason::Leaseless => "the board said that it had no lease",
        Reason::Rebooted => "the board rebooted and forgot",
        Reason::Reformed => "the cluster was reformed without the board",
        Reason::Placed => "it had no owner, and this was the best board",
        Reason::Drained => "its board is being drained",
        Reason::Displaced => "a guest of higher priority needed the room",
        Reason::StartFailed => "the board could not start it",
        Reason::Crashed => "it ended by itself",
        Reason::PoweredOff => "it powered itself off",
        Reason::ShutDown => "it shut down after its power button was pressed",
        Reason::Reset => "it rebooted itself",
        Reason::DiskFailed => "its board's disk failed",
        Reason::CheckFailed => "it kept failing its check",
        Reason::Hung => "it hung, and its watchdog ended it",
        Reason::NotConverged => "it wrote to its memory faster than that could be copied",
        Reason::DestinationRefused => "the other board would not take it",
        Reason::DestinationLost => "the other board left the cluster or no longer answered",
        Reason::CannotMove => "its board cannot move guests while they run",
        Reason::Restored => "an operator had it go on from a file",
        Reason::NoImage => {
            "an image that it starts from could not be had: no board that answers has it, or there was no room for it"
        }
        Reason::Balanced => "its board was short of cores",
        Reason::Needed => "its need of cores has changed",
        Reason::OldVolumes => {
            "the board's copy of its volumes is not known to be the newest, or another disk is in its place"
        }
        Reason::NoVolume => "its board's disk does not have its volume",
        Reason::PoolFull => {
            "the pool of the board that it left was full; delete snapshots or volumes there (`hearth volume list`)"
        }
        Reason::NotRestored => "what was to come from a file did not come whole, or was not taken",
        Reason::Busy => {
            "its board could not move it just then: it was frozen or being copied for something else, its volumes \
             took too long to end what it had asked of them, or memory was short"
        }
    }
}

/// Why something happened, for a sentence. It differs from [`reason`] where that is hard to understand.
pub(crate) fn cause(why: Reason) -> &'static str {
    match why {
        Reason::Operator => "requested by an operator",
        Reason::Silent => "the board stopped responding",
        Reason::Leaseless => "the board lost contact with the quorum",
        Reason::Rebooted => "the board rebooted",
        Reason::Placed => "this board was the best fit",
        Reason::Displaced => "a guest of higher priority needed the capacity",
        Reason::Crashed => "it ended unexpectedly",
        Reason::Reformed => "the cluster was reformed",
        Reason::Restored => "an operator restored it from a file",
        Reason::NoImage => {
            "an image is missing: no reachable board has it, or there was no space for it"
        }
        Reason::Needed => "its demand for CPU changed",
        Reason::OldVolumes => {
            "the board's copy of its volumes may be out of date, or its disk has failed or was swapped"
        }
        Reason::PoolFull => "the pool of the board that it left was full",
        Reason::NotRestored => "the saved state arrived incomplete, or was rejected",
        other => reason(other),
    }
}

/// Like [`cause`], for a migration.
pub(crate) fn migration_cause(why: Reason) -> &'static str {
    match why {
        Reason::Placed => migration_reason(why),
        other => cause(other),
    }
}

/// Why a guest migrates.
pub fn migration_reason(why: Reason) -> &'static str {
    match why {
        Reason::Placed => "it shared a board with a guest from which it prefers to be apart",
        other => reason(other),
    }
}

/// Why a guest's placement last changed.
pub fn guest_reason(guest: &Guest) -> &'static str {
    match guest.origin {
        Origin::Arrived { .. } => migration_reason(guest.cause()),
        _ => reason(guest.cause()),
    }
}

/// How busy a board was, and how long a guest with so many vCPUs waited there for a core.
pub fn strain(strain: &Overload, board: &str, guest: &str, vcpus: u16) -> String {
    let busy = f64::from(strain.busy) / 10.0;
    let waited = f64::from(strain.waited) / 10.0 / f64::from(vcpus.max(1));
    format!("{board} was {busy:.0} % busy, and {guest} waited for a core {waited:.0} % of the time")
}

/// Why a migration was aborted.
pub fn abort_reason(why: Reason) -> &'static str {
    match why {
        Reason::None => "its board does not say why",
        Reason::Operator => "an operator called it off",
        other => reason(other),
    }
}

/// Why a standby was dropped.
pub fn standby_loss(why: Reason) -> &'static str {
    match why {
        Reason::DestinationLost => "the standby's board left the cluster or no longer answered",
        Reason::DestinationRefused => "the standby's board had no memory for the copy",
        Reason::Busy => "the guest was being saved, or the stream to its standby was restarted",
        Reason::CannotMove => "the guest's own board had no memory for its checkpoints",
        Reason::Drained => "the standby's board is being drained",
        Reason::Displaced => {
            "another guest needed the capacity of the standby's board, or must be kept apart from it"
        }
        Reason::OldVolumes => "the copy of its volumes on the standby's board fell out of sync",
        Reason::Operator => "the guest is no longer allowed on the standby's board",
        Reason::None => abort_reason(why),
        other => cause(other),
    }
}

/// The source of a cluster's time of day.
pub fn time_source(source: TimeSource) -> &'static str {
    match source {
        TimeSource::Ntp => "its time server",
        TimeSource::Witness => "a witness",
        TimeSource::Tool => "an operator's tool",
        TimeSource::Unknown => "an unknown source",
    }
}

/// The predicate of an event's sentence.
pub fn event(what: EventKind) -> &'static str {
    match what {
        EventKind::Founded => "the cluster was founded",
        EventKind::Joined => "joined the cluster",
        EventKind::Fenced => "was fenced",
        EventKind::Vacated => "lost its vote",
        EventKind::Seated => "became a voter",
        EventKind::Owned => "was assigned to",
        EventKind::Ran => "is running on",
        EventKind::Leaving => "is being stopped on",
        EventKind::Left => "is no longer running on",
        EventKind::Scaled => "was given a new CPU share",
        EventKind::Moving => "is migrating to",
        EventKind::Handed => "migrated to",
        EventKind::Stayed => "was not migrated and stays on",
        EventKind::Created => "was created",
        EventKind::Deleted => "was deleted",
        EventKind::Started => "is starting",
        EventKind::Stopped => "is stopping",
        EventKind::Restarted => "is restarting",
        EventKind::Drained => "is being drained",
        EventKind::Undrained => "is no longer drained",
        EventKind::Disarmed => "was disarmed",
        EventKind::Armed => "was armed",
        EventKind::Admitted => "was added to the cluster",
        EventKind::Dismissed => "was removed from the cluster",
        EventKind::Revised => "was reconfigured",
        EventKind::Replaced => "starts with its new configuration",
        EventKind::Described => "applied a new configuration",
        EventKind::Balancing => "turned automatic balancing on",
        EventKind::Unbalancing => "turned automatic balancing off",
        EventKind::InStep => "has its volumes in sync on",
        EventKind::OutOfStep => "continues without the copy of its volumes on",
        EventKind::Forced => "was forced to use the copy of its volumes on",
        EventKind::Relocated => "gets a copy of its volumes on",
        EventKind::Protected => "had protection turned on",
        EventKind::Unprotected => "is no longer protected",
        EventKind::Backed => "is protected by a standby on",
        EventKind::Unbacked => "has lost its standby on",
        EventKind::Continued => "failed over to its standby on",
        EventKind::Rebuilding => "has lost a copy of its volumes, and gets a new one on",
        EventKind::Localized => "now has its volumes only on",
        EventKind::ServiceCreated => "was created",
        EventKind::ServiceChanged => "was changed",
        EventKind::ServiceDeleted => "was deleted",
        EventKind::Announced => "is announced by",
        EventKind::Healthy => "is healthy",
        EventKind::Unhealthy => "fails its health check",
        EventKind::CheckPassed => "passes its check on",
        EventKind::CheckFailed => "fails its check on",
        EventKind::GroupCreated => "was created",
        EventKind::GroupChanged => "was changed",
        EventKind::GroupDeleted => "was deleted",
        EventKind::GroupResized => "was resized for its load",
        EventKind::RollStarted => "begins a rolling restart",
        EventKind::RollFinished => "has finished its rolling restart",
        EventKind::MemberAdded => "was added to its group",
        EventKind::MemberRetiring => "is leaving its group",
        EventKind::MemberRemoved => "was removed from its group",
        EventKind::ShuttingDown => "is asked to shut down on",
        EventKind::Rebooting => "is asked to reboot on",
        EventKind::ButtonIgnored => "did not power off in time on",
        EventKind::ButtonMissing => "has no power button on",
        EventKind::ClusterStopping => "is shutting down",
        EventKind::ClusterHalting => "has shut its guests down, and halts its boards",
        EventKind::Resumed => "has waited for its board, and resumes with its memory on",
        EventKind::ClusterResumed => "is no longer shutting down",
    }
}

/// The difference between two boards that prevents a live migration.
pub fn difference(what: &Incompatibility) -> String {
    match what {
        Incompatibility::Format => "it runs an incompatible version of Hearth".into(),
        Incompatibility::Processor => "it has a different processor model".into(),
        Incompatibility::Features => "its processor has other features".into(),
        Incompatibility::InterruptController => "it has a different interrupt controller".into(),
        Incompatibility::Frequency { need, has } => {
            format!("its counter runs at {has} Hz, and the guest's at {need} Hz")
        }
    }
}

/// Says that a board `has` fewer cores than the guest's vCPUs `need`.
pub fn shared_cores(need: u16, has: u16) -> String {
    format!("has {} for its {need} vCPUs", cores(has))
}

/// A number of cores, with the noun.
pub fn cores(count: u16) -> String {
    counted(count, "core")
}

/// Names and the verb that agrees with them: "alpha is", "alpha and beta are".
pub(crate) fn names_are(names: &[String]) -> String {
    let verb = if names.len() == 1 { "is" } else { "are" };
    format!("{} {verb}", listed(names, "and"))
}

/// Formats seconds in the largest unit that divides them.
pub(crate) fn duration_text(seconds: impl Into<u32>) -> String {
    let seconds = seconds.into();
    match seconds {
        3_600.. if seconds.is_multiple_of(3_600) => format!("{} h", seconds / 3_600),
        60.. if seconds.is_multiple_of(60) => format!("{} min", seconds / 60),
        _ => format!("{seconds} s"),
    }
}

/// Joins names as in "a, b and c", with `word` as the conjunction.
pub fn listed(names: &[String], word: &str) -> String {
    Text::listed(&Vec::from_iter(names.iter().map(Text::from)), word).to_string()
}

/// What keeps a guest from a board, or that nothing does. `board` and `guest` give the names of boards and guests.
pub fn verdict(
    verdict: &Verdict,
    board: &dyn Fn(cluster_proto::ids::BoardId) -> String,
    guest: &dyn Fn(cluster_proto::ids::GuestId) -> String,
) -> Text {
    match verdict {
        Verdict::Absent => "there is no such board".into(),
        Verdict::Witness => "is a witness, which runs no guests".into(),
        Verdict::Out => "is offline, or has not joined yet".into(),
        Verdict::Drained => text!("is drained (see `hearth undrain`)"),
        Verdict::NotAllowed => "is not among the boards that the guest is allowed on".into(),
        Verdict::VolumeOn(other) => {
            text!(
                "does not have the guest's local volume, which is on {}",
                board(*other)
            )
        }
        Verdict::NoReplica(boards) if boards.is_empty() => {
            "is not known to have all of the guest's data".into()
        }
        Verdict::NoReplica(boards) => {
            let boards: Vec<_> = boards.iter().map(board).collect();
            let have = if boards.len() == 1 { "has" } else { "have" };
            let boards = listed(&boards, "and");
            text!("does not have all of the guest's data, which {boards} {have}")
        }
        Verdict::Class(other) => text!("is of another class: {}", difference(other)),
        Verdict::Apart(other) => {
            text!("runs {}, from which the guest is kept apart", guest(*other))
        }
        Verdict::Full => text!("has reached the limit of {BOARD_GUESTS} guests"),
        Verdict::Memory { need, left } => {
            text!("has {left} MiB of memory left, and the guest and its images need {need} MiB")
        }
        Verdict::Fits { left } => text!("fits, with {left} MiB to spare"),
    }
}

/// Why the cluster has refused an operation, and what to do.
pub fn denied(why: Denied) -> Text {
    match why {
        Denied::Unknown => text!("there is no such guest, board or volume. See `hearth status`"),
        Denied::Taken => "the name is taken: choose another".into(),
        Denied::Capacity => {
            "the cluster has no capacity for one more: delete what is not needed. It holds 240 guests, 1,024 disks \
             and 48 replicas a board".into()
        }
        Denied::Running => {
            text!("the guest is running. Use `hearth guest shutdown` or `hearth guest stop` first")
        }
        Denied::Busy => {
            "the cluster is busy, and the request timed out. Check whether it took effect, or try again".into()
        }
        Denied::NoLeader => {
            text!("there is no leader, so nothing can be changed. `hearth status` shows which voters are missing. If a \
             majority of the voters is gone for good, see `hearth reform --help`")
        }
        Denied::Invalid => "a value is out of its range".into(),
        Denied::NotAlone => {
            text!(
                "there is a leader, or enough voters have their state to elect one: no reform is needed. Wait, or see \
             `hearth status`")
        }
        Denied::Behind => {
            "another board has a newer cluster state than this one: a reform around this one would lose those changes. \
             Run the command for the other board".into()
        }
        Denied::NotRunning => text!("the guest is not running. `hearth why` shows what it is waiting for"),
        Denied::LocalVolume => {
            text!("a local volume ties the guest to its board. `hearth why` shows where its volumes are")
        }
        Denied::NoBoard => text!("no suitable board can run it. `hearth why` lists each board's reason"),
        Denied::AlreadyThere => "it is already on that board".into(),
        Denied::Moving => {
            text!("it is migrating to another board: wait, or cancel that first (`hearth migrate --cancel`)")
        }
        Denied::NotMoving => "it is not migrating".into(),
        Denied::Outdated => {
            text!("a newer configuration has already been applied. Make your change in that one (`hearth config pull`)")
        }
        Denied::AddressTaken => "a guest, service or group already has that address".into(),
        Denied::PortTaken => "another service already has that port on that address".into(),
        Denied::InUse => "a service uses this group: delete or change the service first".into(),
        Denied::NoMemory => "a board lacks the 8 MiB that services need: stop or migrate a guest".into(),
        Denied::ShuttingDown => text!("it is shutting down: `hearth status` shows the progress"),
        Denied::Superseded => "this site has already received a newer request for it".into(),
        Denied::Changed => "the guest has been changed or replaced meanwhile: repeat the command".into(),
        Denied::Evicted => "too many guests are being defined at once: repeat the command".into(),
        Denied::Held => {
            text!(
                "Kubernetes is moving or removing it, and it may be running at another site. If it is not, `hearth \
                 guest release` takes it from Kubernetes")
        }
        Denied::NoData => {
            text!("no complete copy of its data would be left. `hearth why` shows where the copies are")
        }
        Denied::Unaccounted => {
            "a voter is offline, and may have a newer cluster state. Switch it on. Name it with --lost only if it will \
             never return with that state".into()
        }
    }
}

/// Why these boards cannot be in an encrypted cluster, with both ways out.
pub(crate) fn missing_seed(boards: &str) -> String {
    format!(
        "{boards}: a board without a source of random numbers cannot encrypt. Give it a random seed in its device tree \
         (/chosen, rng-seed). Or accept traffic in the clear: write `encrypt = false` under [cluster], and repack the \
         boards"
    )
}
