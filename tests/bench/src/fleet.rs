//! The figures of sites that Kubernetes steers. `fleet-bench` of `tests/kubernetes` measures them, so that this program
//! does not have to be built with a client for Kubernetes.

use std::process::{Command, Stdio};

use serde_json::Value;

use crate::figures::FLEET;
use crate::measure::Measured;

/// Measures all figures of `bench fleet` once.
pub fn all() -> Measured {
    let program = std::env::var_os("HEARTH_FLEET_BENCH").expect("scripts/bench builds fleet-bench");
    let output = Command::new(program).stderr(Stdio::inherit()).output();
    let output = output.expect("fleet-bench starts");
    assert!(output.status.success(), "fleet-bench has failed");
    let found: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let values = FLEET.iter();
    let values = values.filter_map(|it| Some((it.key, found[it.key].as_f64()?)));
    let details = ["sites_100", "sites_10"].map(|key| (key, found[key].to_string()));
    Measured {
        values: values.collect(),
        extra: details.into(),
    }
}
