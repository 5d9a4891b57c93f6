//! A guest's failover delay and check, in requests, answers and plans.

mod change;

use cluster_proto::ids::GuestId;
use cluster_proto::limits::{
    CHECK_FAILURES_MAX, CHECK_INTERVAL_MAX_S, CHECK_STARTUP_MAX_S, FAILOVER_DELAY_MAX_MS,
};
use cluster_proto::state::types::{GuestCheck, GuestPolicy};
use hearth_pack::policy::{probe, probe_text};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use toml_edit::Table;

use crate::ClusterView;
use crate::plan::difference;

pub use change::{SetPolicyRequest, plan_set_policy};

/// The `check` of a request that asks for no check.
pub const NO_CHECK: &str = "none";
/// The failover delay of a new guest with firmware. Replugging a cable takes less, and booting a distribution more.
const FIRMWARE_DELAY_MS: u32 = 10_000;

/// A guest's failover delay and check. They mean the same as in `cluster.toml`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Policy {
    /// How long it waits for its lost board before it restarts elsewhere, in milliseconds. The default for a new guest
    /// is 10,000 with firmware, and otherwise 0.
    pub failover_delay_ms: Option<u32>,
    /// What it must answer, or else it is restarted: `tcp:22`, `http:8080/health` or `agent`.
    pub check: Option<String>,
    /// For so many seconds after a boot, failures of its check do not count; 120 by default.
    pub check_startup_s: Option<u16>,
    /// Seconds between two probes; 10 by default.
    pub check_interval_s: Option<u16>,
    /// How many probes in a row must fail; 3 by default.
    pub check_failures: Option<u8>,
}

impl From<&GuestPolicy> for Policy {
    fn from(policy: &GuestPolicy) -> Self {
        let check = policy.check.as_ref();
        Self {
            failover_delay_ms: Some(policy.failover_delay_ms),
            check: check.map(|it| probe_text(&it.probe)),
            check_startup_s: check.map(|it| it.startup_s),
            check_interval_s: check.map(|it| it.interval_s),
            check_failures: check.map(|it| it.failures),
        }
    }
}

impl Policy {
    /// The values that are set, as lines of a `[[guest]]` table.
    pub fn to_toml(&self) -> String {
        self.table().to_string()
    }

    /// `base` with the values that are set here.
    pub fn applied_to(&self, base: &GuestPolicy) -> Result<GuestPolicy, String> {
        let mut check = match (self.check.as_deref(), base.check.clone()) {
            (None, old) => old,
            (Some(NO_CHECK), _) => None,
            (Some(text), None) => Some(GuestCheck::new(probe(text)?)),
            (Some(text), Some(old)) => Some(GuestCheck {
                probe: probe(text)?,
                ..old
            }),
        };
        if let Some(check) = &mut check {
            check.startup_s = self.check_startup_s.unwrap_or(check.startup_s);
            check.interval_s = self.check_interval_s.unwrap_or(check.interval_s);
            check.failures = self.check_failures.unwrap_or(check.failures);
        } else if (
            self.check_startup_s,
            self.check_interval_s,
            self.check_failures,
        ) != (None, None, None)
        {
            return Err("there is no check for these settings: give one with --check".into());
        }
        let failover_delay_ms = self.failover_delay_ms.unwrap_or(base.failover_delay_ms);
        Some(GuestPolicy { failover_delay_ms, check }).filter(GuestPolicy::is_valid).ok_or_else(|| {
        format!(
            "a value is out of range: give a failover delay of up to {}, a start-up allowance of up to \
                 {CHECK_STARTUP_MAX_S}s, an interval of 1s to {CHECK_INTERVAL_MAX_S}s, and 1 to \
                 {CHECK_FAILURES_MAX} failures",
            time_text(FAILOVER_DELAY_MAX_MS)
        )
    })
    }

    pub(crate) fn table(&self) -> Table {
        let (mut table, seconds) = (Table::new(), |it: u16| format!("{it}s"));
        set(
            &mut table,
            "failover_delay",
            self.failover_delay_ms.map(time_text),
        );
        set(
            &mut table,
            "check",
            self.check.as_deref().filter(|it| *it != NO_CHECK),
        );
        set(
            &mut table,
            "check_startup",
            self.check_startup_s.map(seconds),
        );
        set(
            &mut table,
            "check_interval",
            self.check_interval_s.map(seconds),
        );
        set(
            &mut table,
            "check_failures",
            self.check_failures.map(i64::from),
        );
        table
    }
}

/// How two policies differ, for a plan.
pub(crate) fn differences(old: &GuestPolicy, new: &GuestPolicy) -> Vec<String> {
    let delay = |it: &GuestPolicy| time_text(it.failover_delay_ms);
    let probe = |it: &GuestPolicy| {
        it.check
            .as_ref()
            .map_or(NO_CHECK.into(), |it| probe_text(&it.probe))
    };
    let mut all = vec![
        difference("failover_delay", delay(old), delay(new)),
        difference("check", probe(old), probe(new)),
    ];
    if let Some(new) = &new.check {
        let defaults = GuestCheck::new(new.probe.clone());
        let old = old.check.as_ref().unwrap_or(&defaults);
        let seconds = |it: u16| format!("{it}s");
        all.extend([
            difference(
                "check_startup",
                seconds(old.startup_s),
                seconds(new.startup_s),
            ),
            difference(
                "check_interval",
                seconds(old.interval_s),
                seconds(new.interval_s),
            ),
            difference("check_failures", old.failures, new.failures),
        ]);
    }
    all.into_iter().flatten().collect()
}

/// A time as `cluster.toml` takes it.
pub(crate) fn time_text(ms: u32) -> String {
    match ms % 1_000 {
        0 => format!("{}s", ms / 1_000),
        _ => format!("{ms}ms"),
    }
}

/// The failover delay of a new guest that names none, and the sentence for the plan.
pub(crate) fn default_delay(guest: &str) -> (u32, String) {
    let step = format!(
        "{guest} gets a `failover_delay` of {}: it waits that long for a lost board before it reboots on another \
         (with a local volume, until that board returns)",
        time_text(FIRMWARE_DELAY_MS)
    );
    (FIRMWARE_DELAY_MS, step)
}

/// The note of `hearth why` on a guest's failover delay.
pub(crate) fn delay_note(view: &ClusterView, id: GuestId) -> Option<String> {
    let delay_ms = view.state.guest_policy(id).failover_delay_ms;
    let has_standby = view
        .state
        .protection_state(id)
        .backup
        .as_ref()
        .is_some_and(|it| it.ready);
    (delay_ms != 0 && !has_standby).then(|| {
        format!(
            "it has a `failover_delay` of {}: if its board drops out and returns within that time, it resumes there",
            time_text(delay_ms)
        )
    })
}

/// Gives a table a key, if there is a value for it.
pub(crate) fn set(table: &mut Table, key: &str, optional: Option<impl Into<toml_edit::Value>>) {
    table.extend(optional.map(|it| (key, toml_edit::value(it))));
}
