//! How the fake boards and their guests behave. One script serves the whole cluster, so it follows a guest that moves.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use cluster_proto::ids::GuestId;
use cluster_proto::service::alerts::{Alert, Alerts};
use cluster_proto::service::balancing::{
    AnnouncerReport, BackendReport, CheckFailure, LearnedAddresses,
};
use cluster_proto::service::checkpoints::Checkpoints;
use cluster_proto::service::guest_agent::{GuestAgentReply, GuestAgentRequest};
use cluster_proto::service::guest_health::Symptom;
use cluster_proto::service::log::LogRing;

use crate::FakeInit;

/// What every guest has printed on its console.
pub const CONSOLE_OUTPUT: &[u8] = b"Welcome\nlogin: ";
/// How many bytes a guest's console takes at once.
const FIFO_BYTES: usize = 100;

/// The behaviour of all boards. By default everything succeeds at once.
#[derive(Default)]
pub struct Script {
    /// How live migrations end.
    pub migrations: Migrations,
    /// How the first copy to a standby ends.
    pub standbys: Standbys,
    /// How replicas get into the in-sync set.
    pub resync: Resync,
    /// True if guests do not touch their volumes, so that no first in-sync set is formed.
    pub volumes_unused: bool,
    /// Consoles, logs and alerts.
    pub consoles: Consoles,
    /// What the data plane reports about services.
    pub switches: Switches,
    /// How boards reply for guests' agents; `None` if no guest has one.
    pub guest_agent: Option<Box<dyn FnMut(GuestAgentRequest) -> GuestAgentReply + Send>>,
    /// How container guests behave.
    pub init: FakeInit,
    /// True while boards answer every start and save with `Busy`.
    pub is_busy: bool,
    /// The message with which every start fails.
    pub start_error: Option<&'static str>,
    /// The guests that are suspended.
    pub asleep: BTreeSet<GuestId>,
    /// How guests react to their power buttons.
    pub power_button: PowerButton,
    /// How often power buttons were pressed.
    pub presses: usize,
    /// For how long guests have shown no sign of life.
    pub silent_seconds: Option<u32>,
    /// The guests that are dead, or seem so.
    pub symptoms: BTreeMap<GuestId, Symptom>,
    /// If set, guests' disks are nearly full, and this many writes have failed.
    pub failed_writes: Option<u64>,
    /// Each board's memory for images, in bytes; `None` for no limit.
    pub image_capacity: Option<usize>,
    /// Boards lose every complete image of this many bytes.
    pub lost_image_length: Option<usize>,
    /// The boards' temperature, in thousandths of a degree Celsius.
    pub temperature: Option<u32>,
}

/// How a guest reacts to its power button.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum PowerButton {
    /// It powers off at once.
    #[default]
    Obeyed,
    /// It keeps running.
    Ignored,
    /// Its machine has none.
    Missing,
    /// It has not enabled it.
    Disabled,
    /// It has crashed.
    Dead,
}

/// How a live migration ends.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Migrations {
    /// The destination has the guest at once.
    #[default]
    Done,
    /// The source reports that it cannot migrate guests.
    Refused,
    /// It stays in flight, unless the test ends it through `arrived` and `events` of [`FakeBoard`](crate::FakeBoard).
    Endless,
}

/// How replicas get into a guest's in-sync set.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Resync {
    /// Every replica whose board has joined is resynced at once.
    #[default]
    Instant,
    /// Replicas leave the set, but none returns.
    Stalled,
    /// The set changes only by [`Cluster::request_in_sync_set`](crate::Cluster::request_in_sync_set).
    Manual,
}

/// How the first copy of a protected guest to its standby ends.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Standbys {
    /// The standby is ready at once.
    #[default]
    Ready,
    /// The standby is ready, but the guest is throttled because the network is too slow.
    Throttled,
    /// The first copy never ends.
    Endless,
    /// The standby has no memory for the guest.
    Refused,
}

impl Standbys {
    pub(crate) fn stats(self, guest: GuestId) -> Checkpoints {
        let throttled_us = if self == Self::Throttled { 800_000 } else { 0 };
        Checkpoints {
            guest,
            first_left: if self == Self::Endless { 48 << 20 } else { 0 },
            lag_us: 12_000,
            window_ms: 2_000,
            count: 80,
            pages: 2_000,
            bytes: 5_000_000,
            still_us: 20_000 + throttled_us,
            throttled_us,
            delay_us: 1_500,
            work_us: 60_000,
        }
    }
}

/// The consoles of the boards and their guests.
#[derive(Default)]
pub struct Consoles {
    /// The log of every board.
    pub log: Box<LogRing>,
    /// Why the first board restarted, and its log from before.
    pub restart: Option<(Alert, Box<LogRing>)>,
    /// The first board's alerts.
    pub alerts: Alerts,
    /// What guests have printed, if not [`CONSOLE_OUTPUT`].
    pub output: Option<Vec<u8>>,
    /// All input that guests have read.
    pub typed: Vec<u8>,
    /// How many more bytes guests read; `None` for no limit.
    pub input_budget: Option<usize>,
}

impl Consoles {
    /// Lets a guest read from `input`, and returns how many bytes it took.
    pub(crate) fn read(&mut self, input: &[u8]) -> usize {
        let taken = input
            .len()
            .min(FIFO_BYTES)
            .min(self.input_budget.unwrap_or(usize::MAX));
        self.input_budget = self.input_budget.map(|left| left - taken);
        self.typed.extend(&input[..taken]);
        taken
    }
}

/// What the boards' switches report about services and guests' addresses.
#[derive(Default)]
pub struct Switches {
    /// The names of the guests that fail their health checks.
    pub failing: Vec<&'static str>,
    /// True if health checks have no verdict yet, as after a change.
    pub undecided: bool,
    /// The open connections of each healthy back end.
    pub connections: u32,
    /// If set, the report of every back end, whatever the fields above say.
    pub report: Option<BackendReport>,
    /// Another station that claims every service's address.
    pub conflict: Option<[u8; 6]>,
    /// The address that each guest has been seen to use, by name.
    pub addresses: BTreeMap<&'static str, Ipv4Addr>,
    /// The names of the guests that were started.
    pub(crate) names: BTreeMap<GuestId, String>,
}

impl Switches {
    pub(crate) fn backend(&self, guest: GuestId) -> BackendReport {
        let fails = self.failing.contains(&self.names[&guest].as_str());
        self.report.unwrap_or(BackendReport {
            verdict: (!self.undecided).then_some(!fails),
            failure: fails.then_some(CheckFailure::Status { code: 503 }),
            connections: if fails { 0 } else { self.connections },
            accepted: 40,
        })
    }

    pub(crate) fn announcer(&self) -> AnnouncerReport {
        AnnouncerReport {
            conflict: self.conflict,
            forwarded: 900,
            refused: 2,
        }
    }

    pub(crate) fn learned(&self, guest: GuestId) -> LearnedAddresses {
        let address = self
            .names
            .get(&guest)
            .and_then(|name| self.addresses.get(name.as_str()));
        let of_nic = address.map(|it| [it.to_ipv6_mapped().octets()].into_iter().collect());
        of_nic.into_iter().collect()
    }
}
