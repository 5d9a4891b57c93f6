//! A guest's failover delay and check, in requests, answers and plans.

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::GuestPolicy;
use cluster_proto::wire::frame::VERSION_8;
use hearth_pack::policy::probe_text;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use toml_edit::Table;

use crate::create::image_table::set;
use crate::{ClusterView, Result};

/// The failover delay of a new guest with firmware. Replugging a cable takes less, and booting a distribution more.
const FIRMWARE_DELAY_MS: u32 = 10_000;

/// A guest's failover delay and check. They mean the same as in `cluster.toml`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Policy {
    /// How long it waits for its lost board before it restarts elsewhere, in milliseconds. The default for a new guest
    /// is 10,000 with firmware, where all boards support that, and otherwise 0.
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

    pub(crate) fn table(&self) -> Table {
        let (mut table, seconds) = (Table::new(), |it| format!("{it}s"));
        set(
            &mut table,
            "failover_delay",
            self.failover_delay_ms.map(time_text),
        );
        set(&mut table, "check", self.check.as_ref());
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

/// A time as `cluster.toml` takes it.
pub(crate) fn time_text(ms: u32) -> String {
    match ms % 1_000 {
        0 => format!("{}s", ms / 1_000),
        _ => format!("{ms}ms"),
    }
}

/// Checks that all boards and witnesses support these settings.
pub(crate) fn require_support(view: &ClusterView) -> Result<()> {
    // A board that is too old for a cluster that uses them already is shut out anyway.
    if view.state.is_version_8() {
        return Ok(());
    }
    view.require_version(VERSION_8, "`failover_delay`, `check` and `rejoin_grace`")
}

/// What a new guest with firmware gets unless it names a failover delay.
pub(crate) struct DefaultDelay {
    /// `None` if the cluster does not support one.
    pub delay_ms: Option<u32>,
    /// The sentence for the plan.
    pub step: String,
}

impl DefaultDelay {
    pub fn of(view: &ClusterView, guest: &str) -> Self {
        match require_support(view) {
            Ok(()) => Self {
                delay_ms: Some(FIRMWARE_DELAY_MS),
                step: format!(
                    "{guest} gets a `failover_delay` of {}: it waits that long for a lost board before it reboots \
                     on another",
                    time_text(FIRMWARE_DELAY_MS)
                ),
            },
            Err(why) => Self {
                delay_ms: None,
                step: format!("{guest} gets no `failover_delay` ({why})"),
            },
        }
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{BETA, Scene};

    #[test]
    fn the_default_delay_shuts_no_board_out() {
        let mut scene = Scene::new();
        scene.pack([1; 3]);
        assert_eq!(DefaultDelay::of(&scene.0, "nas").delay_ms, Some(10_000));
        scene.0.state.terms.version = 7;
        scene.0.reports[BETA.at()].as_mut().unwrap().status.speaks = 7;
        for reason in ["beta runs an earlier release", "no answer from beta"] {
            let DefaultDelay { delay_ms, step } = DefaultDelay::of(&scene.0, "nas");
            assert!(delay_ms.is_none() && step.contains(reason), "{step}");
            scene.0.reports[BETA.at()] = None;
        }
        scene.0.state.terms.version = VERSION_8;
        assert_eq!(DefaultDelay::of(&scene.0, "nas").delay_ms, Some(10_000));
    }
}
