//! Starts containerd for Docker. Left to itself, dockerd gives containerd 15 s, which a busy board can exceed.

use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{fs, io, thread};

use serde_json::Value;

use crate::support::Context as _;

/// These paths and settings are dockerd's own choice, so a volume works with a containerd that either has started.
pub const SOCKET: &str = "/var/run/docker/containerd/containerd.sock";
const STATE: &str = "/var/run/docker/containerd/daemon";
const DEFAULT_DATA_ROOT: &str = "/var/lib/docker";
const SETTINGS: &str = "version = 2\ndisabled_plugins = [\"io.containerd.grpc.v1.cri\"]\n";
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns when containerd accepts connections. Its log is the child's piped stderr.
pub fn start(folder: &Path, docker_settings: &Value) -> io::Result<Child> {
    let setting = |key, default| docker_settings[key].as_str().unwrap_or(default);
    let settings = folder.join("containerd.toml");
    fs::write(&settings, SETTINGS)?;
    let mut child = Command::new("containerd")
        .arg("--config")
        .arg(settings)
        .arg("--root")
        .arg(Path::new(setting("data-root", DEFAULT_DATA_ROOT)).join("containerd/daemon"))
        .args(["--state", STATE, "--address", SOCKET])
        .args(["--log-level", setting("log-level", "error")])
        .stderr(Stdio::piped())
        .spawn()
        .context("run containerd")?;
    while UnixStream::connect(SOCKET).is_err() {
        if child.try_wait()?.is_some() {
            let log = child.wait_with_output()?.stderr;
            let log = String::from_utf8_lossy(&log);
            return Err(io::Error::other(format!("{log}containerd has not started")));
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(child)
}
