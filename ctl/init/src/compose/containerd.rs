//! Runs containerd for Docker. Left to itself, dockerd gives containerd 15 s to start, which a busy board can exceed.

use std::io::{self, PipeWriter};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;
use std::{fs, thread};

use serde_json::Value;

use crate::support::Context as _;

/// These paths and settings are dockerd's own choice, so a volume works with a containerd that either has started.
pub const SOCKET: &str = "/var/run/docker/containerd/containerd.sock";
const STATE: &str = "/var/run/docker/containerd/daemon";
const DEFAULT_DATA_ROOT: &str = "/var/lib/docker";
const SETTINGS: &str = "version = 2\ndisabled_plugins = [\"io.containerd.grpc.v1.cri\"]\n";
const RESTART_DELAY: Duration = Duration::from_secs(1);

pub struct Containerd {
    command: Command,
    child: Child,
}

impl Containerd {
    /// Its settings are written into `folder`.
    pub fn start(folder: &Path, docker_settings: &Value, log: PipeWriter) -> io::Result<Self> {
        let setting = |key: &str| docker_settings[key].as_str().filter(|it| !it.is_empty());
        let data_root = Path::new(setting("data-root").unwrap_or(DEFAULT_DATA_ROOT));
        let settings = folder.join("containerd.toml");
        fs::write(&settings, SETTINGS)?;
        let mut command = Command::new("containerd");
        command
            .arg("--config")
            .arg(settings)
            .arg("--root")
            .arg(data_root.join("containerd/daemon"))
            .args(["--state", STATE, "--address", SOCKET])
            .args(["--log-level", setting("log-level").unwrap_or("info")])
            .stderr(log);
        let child = spawn_daemon(&mut command)?;
        Ok(Self { command, child })
    }

    /// Whether it accepts connections. Fails if it has ended.
    pub fn is_ready(&mut self) -> io::Result<bool> {
        match self.child.try_wait()? {
            Some(status) => Err(io::Error::other(format!("containerd has ended ({status})"))),
            None => Ok(UnixStream::connect(SOCKET).is_ok()),
        }
    }

    /// Starts it again whenever it ends, which the services outlive. Returns only if it cannot.
    pub fn keep_running(mut self) -> io::Result<()> {
        loop {
            self.child.wait()?;
            thread::sleep(RESTART_DELAY);
            self.child = spawn_daemon(&mut self.command)?;
        }
    }
}

/// Starts one of Docker's daemons. If memory runs out, a service is the one to go.
pub fn spawn_daemon(command: &mut Command) -> io::Result<Child> {
    let name = command.get_program().to_owned();
    let child = command
        .spawn()
        .context(format_args!("run {}", name.display()))?;
    fs::write(format!("/proc/{}/oom_score_adj", child.id()), "-500")?;
    Ok(child)
}
