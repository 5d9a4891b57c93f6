//! The layout of an image's squashfs.

use serde::{Deserialize, Serialize};

/// The file with the [`ImageConfig`], as JSON.
pub const CONFIG_FILE: &str = "image.json";
/// The folder with the merged layers.
pub const ROOT_FOLDER: &str = "rootfs";

/// How an image wants to be run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageConfig {
    /// ENTRYPOINT.
    pub entrypoint: Vec<String>,
    /// CMD.
    pub command: Vec<String>,
    /// ENV, each as `NAME=value`.
    pub env: Vec<String>,
    /// WORKDIR; empty for `/`.
    pub workdir: String,
    /// USER, as `user` or `user:group`, by name or number; empty for root.
    pub user: String,
    /// The paths of the VOLUMEs.
    pub volumes: Vec<String>,
    /// STOPSIGNAL, by name or number; empty for SIGTERM.
    pub stop_signal: String,
    /// HEALTHCHECK.
    pub health_check: Option<HealthCheck>,
}

/// A HEALTHCHECK, with Docker's defaults filled in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthCheck {
    /// The program and its arguments. The shell form begins with the image's shell.
    pub command: Vec<String>,
    /// The time between two runs.
    pub interval_ms: u64,
    /// A run that takes longer fails.
    pub timeout_ms: u64,
    /// For so long after the start, failures do not count until one run has passed.
    pub start_period_ms: u64,
    /// How many runs in a row must fail.
    pub retries: u32,
}
