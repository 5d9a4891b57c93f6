//! The figures of container guests. `docs/reference/figures.md#containers` has their methods.

pub mod compose;
pub mod footprint;
pub mod pull;
pub mod server;
pub mod start;

use std::fs;
use std::process::Command;

use system::{Cluster, Package, paths};
use tempfile::TempDir;

use crate::measure::Measured;

/// The lines of `[lab]` that all these clusters have.
const LAB: &str = "smp = 1\nmemory = 1024\ndisk_size = '32G'\ncache = 'unsafe'\n";

/// Measures all figures of `bench containers` once.
pub fn all() -> Measured {
    start::ratio()
        .and(footprint::init_memory())
        .and(pull::peak_memory())
        .and(footprint::second_guest())
        .and(server::peak_memory())
}

/// A cluster with empty disks that is not up yet. `lab` has further lines for the table `[lab]`.
fn new_cluster(name: &str, package: Package, lab: &str) -> Cluster {
    // An earlier run may have left its disks.
    let _ = fs::remove_dir_all(paths::results().join(name));
    let package = package.in_lab(&format!("{LAB}{lab}\n"));
    let cluster = Cluster::new(name, &package);
    // A single board would answer no tool.
    let text = package
        .configuration()
        .replace("[cluster]\n", "[cluster]\nstandalone = false\n");
    fs::write(cluster.folder().join("cluster.toml"), text).expect("the configuration");
    cluster
}

/// A folder with what `scripts/lib/container-bench` makes.
fn material() -> TempDir {
    let folder = TempDir::new_in(paths::results()).expect("a folder");
    let mut script = Command::new(paths::project().join("scripts/lib/container-bench"));
    succeed(script.arg(folder.path()));
    folder
}

#[track_caller]
fn succeed(command: &mut Command) {
    let output = command.output().expect("the program starts");
    assert!(output.status.success(), "{output:?}");
}
