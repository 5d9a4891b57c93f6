//! Stands in for `runc`, and refuses to create a container that mounts a missing share.
//!
//! Docker starts containers by itself after a boot. This is the one step that all of those starts pass.

use std::fs;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use super::docker::{items, text};
use super::{UNMOUNTED_FILE, shared_folder};
use crate::support::Context as _;

const REAL_RUNTIME: &str = "/usr/sbin/runc";

/// The paths of the shares that the init has not mounted yet.
pub fn unmounted_shares(shared: &Path) -> Vec<PathBuf> {
    let paths = fs::read_to_string(shared.join(UNMOUNTED_FILE)).unwrap_or_default();
    paths.lines().map(PathBuf::from).collect()
}

/// The first of the `shares` that lies inside one of these `mounts`, or around it. A monitor that mounts the whole root
/// is not after the shares.
pub fn needed_share<'a>(mounts: &[PathBuf], shares: &'a [PathBuf]) -> Option<&'a PathBuf> {
    let mounts = mounts
        .iter()
        .filter(|it| it.is_absolute() && it.parent().is_some());
    shares.iter().find(|share| {
        mounts
            .clone()
            .any(|it| it.starts_with(share) || share.starts_with(it))
    })
}

/// Only the container that is starting may wait for this, since it blocks in a share whose NAS is away.
fn resolved(path: PathBuf) -> PathBuf {
    path.is_absolute()
        .then(|| path.canonicalize().ok())
        .flatten()
        .unwrap_or(path)
}

pub fn run(arguments: &[String]) -> io::Result<u8> {
    let option = |name: &str| arguments.iter().skip_while(|it| *it != name).nth(1);
    let shares = unmounted_shares(&shared_folder());
    if let Some(bundle) = option("--bundle").filter(|_| !shares.is_empty()) {
        let config: Value =
            serde_json::from_slice(&fs::read(Path::new(bundle).join("config.json"))?)?;
        let mounts =
            Vec::from_iter(items(&config["mounts"]).map(|it| resolved(text(&it["source"]).into())));
        if let Some(share) = needed_share(&mounts, &shares) {
            let why = format!("the share {} is not mounted", share.display());
            // containerd looks for the reason there.
            if let Some(log) = option("--log") {
                fs::write(log, format!("{}\n", json!({"level": "error", "msg": why})))?;
            }
            return Err(io::Error::other(why));
        }
    }
    Err(Command::new(REAL_RUNTIME).args(arguments).exec()).context("run runc")
}
