//! Docker's API, and the Compose program.

use std::collections::VecDeque;
use std::fs;
use std::io::{self, BufRead as _, BufReader, Read, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use hearth_init_protocol::stream::Health;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::output::Output;
use super::resources::Resource;
use crate::support::{Context as _, uptime};

pub const SOCKET: &str = "/run/docker.sock";
const COMPOSE: &str = "/usr/libexec/docker/cli-plugins/docker-compose";
const PROJECT_LABEL: &str = "com.docker.compose.project";
const ANONYMOUS_LABEL: &str = "com.docker.volume.anonymous";
/// The number of hex digits in the name that Docker gives an anonymous volume.
const ANONYMOUS_NAME_DIGITS: usize = 64;
/// The events that change a service's state.
const EVENTS: &str =
    r#"{"type":["container"],"event":["start","die","destroy","pause","unpause","health_status"]}"#;
const MAX_LINE_BYTES: u64 = 64 << 10;
/// How many of its last complaints make up Compose's error.
const ERROR_LINES: usize = 20;
/// A pull prints a line for each piece of each layer.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// The unit of a process's start time in `/proc`.
const CLOCK_TICK: Duration = Duration::from_millis(10);

/// A container of a Compose project.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Container {
    pub id: String,
    pub name: String,
    pub restart_policy: RestartPolicy,
    /// The name that Compose has for its project.
    pub project: String,
    pub service: String,
    /// The services that it depends on.
    pub dependencies: Vec<String>,
    /// The reference that it was created from.
    pub image: String,
    pub image_id: String,
    pub run: Run,
    pub health: Option<Health>,
    /// How often Docker has started it again after an exit.
    pub restarts: u64,
    /// The sources of its mounts.
    pub mounts: Vec<PathBuf>,
    /// Those of them that it may write to.
    pub writable: Vec<PathBuf>,
    /// The names of its networks.
    pub networks: Vec<String>,
    /// Each like `8080:80/tcp`.
    pub ports: Vec<String>,
}

/// When Docker starts a container by itself. The default is never.
#[derive(Clone, Debug, PartialEq)]
pub struct RestartPolicy {
    pub name: String,
    pub max_retries: u64,
}

impl Default for RestartPolicy {
    fn default() -> Self {
        Self {
            name: "no".into(),
            max_retries: 0,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Volume {
    pub name: String,
    pub folder: PathBuf,
    /// The name that Compose has for the project that declares it. An anonymous volume has none.
    pub project: String,
    pub is_anonymous: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Network {
    pub name: String,
    /// The name that Compose has for the project that created it.
    pub project: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Run {
    /// It has never started.
    #[default]
    Created,
    /// For so long.
    Running(Duration),
    Restarting,
    Exited {
        has_failed: bool,
    },
}

/// What the engine needs of Docker.
pub trait Docker: Sync {
    fn is_running(&self) -> bool;
    fn containers(&self) -> io::Result<Vec<Container>>;
    /// Each image's ID and tags.
    fn images(&self) -> io::Result<Vec<(String, Vec<String>)>>;
    fn image_id(&self, reference: &str) -> io::Result<Option<String>>;
    fn tag(&self, id: &str, reference: &str) -> io::Result<()>;
    /// Removes a tag, or an image by its ID. That fails if a container uses it.
    fn remove_image(&self, name: &str) -> io::Result<()>;
    /// Stops a container within its own grace period. One that is stopped or gone is no error.
    fn stop(&self, id: &str) -> io::Result<()>;
    fn rename(&self, id: &str, name: &str) -> io::Result<()>;
    fn set_restart_policy(&self, id: &str, policy: &RestartPolicy) -> io::Result<()>;
    fn volumes(&self) -> io::Result<Vec<Volume>>;
    fn networks(&self) -> io::Result<Vec<Network>>;
    /// Fails with `ResourceBusy` if a container uses it.
    fn remove(&self, resource: &Resource) -> io::Result<()>;
    /// Removes all containers of the project that Compose calls so, even one-off ones, and none of their volumes.
    fn remove_containers(&self, project: &str) -> io::Result<()>;
    /// Runs Compose in `folder`, and gives `print` each line of its standard output.
    fn compose(
        &self,
        folder: &Path,
        arguments: &[&str],
        output: &Output,
        print: &mut (dyn FnMut(&str) -> io::Result<()> + Send),
    ) -> io::Result<()>;
}

/// The real one.
pub struct Daemon;

impl Daemon {
    /// Calls `on_change` whenever a container may have changed, until Docker ends.
    pub fn watch(mut on_change: impl FnMut()) -> io::Result<()> {
        let (_, mut events) = request("GET", &format!("/events?filters={}", escaped(EVENTS)), "")?;
        // Something may have happened before the subscription.
        on_change();
        while events.read(&mut [0; 4096])? > 0 {
            on_change();
        }
        Ok(())
    }
}

impl Docker for Daemon {
    fn is_running(&self) -> bool {
        request("GET", "/_ping", "").is_ok_and(|it| it.0 == 200)
    }

    fn containers(&self) -> io::Result<Vec<Container>> {
        let listed = call("GET", "/containers/json?all=1")?.unwrap_or_default();
        let is_service = |it: &&Value| it["Labels"]["com.docker.compose.oneoff"] == "False";
        let mut containers = Vec::new();
        for entry in items(&listed).filter(is_service) {
            let details = call("GET", &format!("/containers/{}/json", text(&entry["Id"])))?;
            containers.extend(details.map(|it| Container::parse(&it, process_age)));
        }
        Ok(containers)
    }

    fn images(&self) -> io::Result<Vec<(String, Vec<String>)>> {
        let listed = call("GET", "/images/json")?.unwrap_or_default();
        let describe = |it: &Value| (text(&it["Id"]), items(&it["RepoTags"]).map(text).collect());
        Ok(items(&listed).map(describe).collect())
    }

    fn image_id(&self, reference: &str) -> io::Result<Option<String>> {
        let image = call("GET", &format!("/images/{}/json", escaped(reference)))?;
        Ok(image.map(|it| text(&it["Id"])))
    }

    fn tag(&self, id: &str, reference: &str) -> io::Result<()> {
        let tagged = call(
            "POST",
            &format!("/images/{id}/tag?repo={}", escaped(reference)),
        )?;
        let missing = || io::Error::other(format!("an image of {reference} has been removed"));
        tagged.map(drop).ok_or_else(missing)
    }

    fn remove_image(&self, name: &str) -> io::Result<()> {
        call("DELETE", &format!("/images/{}", escaped(name))).map(drop)
    }

    fn stop(&self, id: &str) -> io::Result<()> {
        call("POST", &format!("/containers/{id}/stop")).map(drop)
    }

    fn rename(&self, id: &str, name: &str) -> io::Result<()> {
        call(
            "POST",
            &format!("/containers/{id}/rename?name={}", escaped(name)),
        )
        .map(drop)
    }

    fn set_restart_policy(&self, id: &str, policy: &RestartPolicy) -> io::Result<()> {
        let update = json!({"RestartPolicy": {"Name": policy.name, "MaximumRetryCount": policy.max_retries}});
        call_with(
            "POST",
            &format!("/containers/{id}/update"),
            &update.to_string(),
        )
        .map(drop)
    }

    fn volumes(&self) -> io::Result<Vec<Volume>> {
        let listed = call("GET", "/volumes")?.unwrap_or_default();
        Ok(items(&listed["Volumes"]).map(Volume::parse).collect())
    }

    fn networks(&self) -> io::Result<Vec<Network>> {
        let listed = call("GET", "/networks")?.unwrap_or_default();
        let describe = |it: &Value| Network {
            name: text(&it["Name"]),
            project: text(&it["Labels"][PROJECT_LABEL]),
        };
        Ok(items(&listed).map(describe).collect())
    }

    fn remove(&self, resource: &Resource) -> io::Result<()> {
        let path = match resource {
            Resource::Volume(name) => format!("/volumes/{}", escaped(name)),
            Resource::Network(name) => format!("/networks/{}", escaped(name)),
        };
        call("DELETE", &path).map(drop)
    }

    fn remove_containers(&self, project: &str) -> io::Result<()> {
        let listed = call("GET", "/containers/json?all=1")?.unwrap_or_default();
        for entry in items(&listed).filter(|it| it["Labels"][PROJECT_LABEL] == project) {
            let path = format!("/containers/{}?force=1", text(&entry["Id"]));
            match call("DELETE", &path) {
                // Docker is removing it already.
                Err(why) if why.kind() == io::ErrorKind::ResourceBusy => {}
                result => drop(result?),
            }
        }
        Ok(())
    }

    fn compose(
        &self,
        folder: &Path,
        arguments: &[&str],
        output: &Output,
        print: &mut (dyn FnMut(&str) -> io::Result<()> + Send),
    ) -> io::Result<()> {
        let mut child = Command::new(COMPOSE)
            .args(["--ansi", "never", "--progress", "plain"])
            .args(arguments)
            .current_dir(folder)
            .env("PWD", folder)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .context("run Compose")?;
        let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
        let complaints = std::thread::scope(|scope| {
            // If that ends early, so does Compose.
            scope.spawn(|| lines(stdout.expect("it is piped")).try_for_each(|it| print(&it)));
            relay_progress(lines(stderr.expect("it is piped")), output)
        });
        let status = child.wait()?;
        match status.success() {
            true => Ok(()),
            false if complaints.is_empty() => {
                Err(io::Error::other(format!("Compose has ended with {status}")))
            }
            false => Err(io::Error::other(complaints)),
        }
    }
}

/// Passes Compose's progress and warnings on, and returns its other lines.
fn relay_progress(lines: impl Iterator<Item = String>, output: &Output) -> String {
    let (mut complaints, mut last_piece) = (VecDeque::new(), None::<Instant>);
    for line in lines.filter(|it| !it.trim().is_empty()) {
        let is_piece = line.contains("Downloading") || line.contains("Extracting");
        if let Some((_, warning)) = line.split_once("level=warning msg=") {
            output.say(&format!(
                "warning: {}",
                warning.trim_matches('"').replace("\\\"", "\"")
            ));
        } else if !line.starts_with(' ') || !complaints.is_empty() && line.starts_with("  ") {
            complaints.push_back(line);
            complaints.drain(..complaints.len().saturating_sub(ERROR_LINES));
        } else if !is_piece || last_piece.is_none_or(|it| it.elapsed() >= PROGRESS_INTERVAL) {
            last_piece = is_piece.then(Instant::now).or(last_piece);
            output.say(line.trim());
        }
    }
    Vec::from(complaints).join("\n")
}

/// Longer lines are split.
pub fn lines(source: impl Read) -> impl Iterator<Item = String> {
    let mut reader = BufReader::new(source);
    std::iter::from_fn(move || {
        let mut line = Vec::new();
        let length = (&mut reader)
            .take(MAX_LINE_BYTES)
            .read_until(b'\n', &mut line)
            .ok()?;
        (length > 0).then(|| String::from_utf8_lossy(&line).trim_end_matches('\n').into())
    })
}

impl Volume {
    /// Reads what `docker volume inspect` says.
    pub fn parse(details: &Value) -> Self {
        let (name, labels) = (text(&details["Name"]), &details["Labels"]);
        let project = text(&labels[PROJECT_LABEL]);
        // Docker 26 labels the anonymous volumes that an image declares, but not those that a Compose file declares.
        let has_random_name =
            name.len() == ANONYMOUS_NAME_DIGITS && name.bytes().all(|it| it.is_ascii_hexdigit());
        Self {
            is_anonymous: !labels[ANONYMOUS_LABEL].is_null()
                || (project.is_empty() && has_random_name),
            folder: text(&details["Mountpoint"]).into(),
            name,
            project,
        }
    }
}

impl Container {
    /// Reads what `docker inspect` says. `age` tells for how long a process has run.
    pub fn parse(details: &Value, age: impl Fn(u64) -> Option<Duration>) -> Self {
        let (state, labels) = (&details["State"], &details["Config"]["Labels"]);
        let has_failed = state["ExitCode"] != 0 || state["Error"] != "";
        let run = match state["Status"].as_str() {
            Some("running" | "paused") => {
                Run::Running(state["Pid"].as_u64().and_then(age).unwrap_or_default())
            }
            Some("restarting") => Run::Restarting,
            Some("created") => Run::Created,
            _ => Run::Exited { has_failed },
        };
        let bindings = details["NetworkSettings"]["Ports"]
            .as_object()
            .into_iter()
            .flatten();
        let mut ports = Vec::from_iter(bindings.flat_map(|(inner, outer)| {
            items(outer).map(move |it| format!("{}:{inner}", text(&it["HostPort"])))
        }));
        ports.dedup();
        let policy = &details["HostConfig"]["RestartPolicy"];
        let restart_policy = match text(&policy["Name"]) {
            name if name.is_empty() => RestartPolicy::default(),
            name => RestartPolicy {
                name,
                max_retries: policy["MaximumRetryCount"].as_u64().unwrap_or(0),
            },
        };
        let writable = items(&details["Mounts"]).filter(|it| it["RW"] == true);
        let networks = details["NetworkSettings"]["Networks"].as_object();
        Self {
            networks: networks
                .into_iter()
                .flat_map(|it| it.keys().cloned())
                .collect(),
            id: text(&details["Id"]),
            name: text(&details["Name"]).trim_start_matches('/').into(),
            restart_policy,
            writable: writable.map(|it| text(&it["Source"]).into()).collect(),
            project: text(&labels[PROJECT_LABEL]),
            service: text(&labels["com.docker.compose.service"]),
            // Each entry is like `db:service_started:false`.
            dependencies: text(&labels["com.docker.compose.depends_on"])
                .split_terminator(',')
                .map(|it| it.split_once(':').map_or(it, |it| it.0).into())
                .collect(),
            image: text(&details["Config"]["Image"]),
            image_id: text(&details["Image"]),
            run,
            health: serde_json::from_value(state["Health"]["Status"].clone()).ok(),
            restarts: details["RestartCount"].as_u64().unwrap_or(0),
            mounts: items(&details["Mounts"])
                .map(|it| text(&it["Source"]).into())
                .collect(),
            ports,
        }
    }
}

/// Docker's own start times follow the wall clock, which the board sets after a boot.
fn process_age(pid: u64) -> Option<Duration> {
    let status = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let ticks: u64 = status
        .rsplit_once(')')?
        .1
        .split(' ')
        .nth(20)?
        .parse()
        .ok()?;
    let started = Duration::from_millis(ticks.saturating_mul(CLOCK_TICK.as_millis() as u64));
    Some(uptime().saturating_sub(started))
}

pub fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().into()
}

fn escaped(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

/// Returns the status and the body. With HTTP/1.0, that has no chunks and ends with the connection.
fn request(method: &str, path: &str, json: &str) -> io::Result<(u16, impl Read + use<>)> {
    let mut socket = UnixStream::connect(SOCKET).context("reach Docker")?;
    let headers = format!(
        "Content-Type: application/json\r\nContent-Length: {}",
        json.len()
    );
    socket.write_all(format!("{method} {path} HTTP/1.0\r\n{headers}\r\n\r\n{json}").as_bytes())?;
    let (mut reader, mut head) = (BufReader::new(socket), String::new());
    while reader.read_line(&mut head)? > "\r\n".len() {}
    let status = head.split(' ').nth(1).and_then(|it| it.parse().ok());
    Ok((
        status.ok_or_else(|| io::Error::other("Docker does not answer"))?,
        reader,
    ))
}

/// Returns `None` for something that does not exist.
fn call(method: &str, path: &str) -> io::Result<Option<Value>> {
    call_with(method, path, "")
}

fn call_with(method: &str, path: &str, argument: &str) -> io::Result<Option<Value>> {
    let (status, mut body) = request(method, path, argument)?;
    let mut json = Vec::new();
    body.read_to_end(&mut json)?;
    match status {
        404 => Ok(None),
        // It is in the requested state already.
        304 => Ok(Some(Value::Null)),
        200..300 if json.is_empty() => Ok(Some(Value::Null)),
        200..300 => Ok(Some(serde_json::from_slice(&json)?)),
        _ => {
            let kind = match status {
                // A network that is in use gets 403.
                403 | 409 => io::ErrorKind::ResourceBusy,
                _ => io::ErrorKind::Other,
            };
            let why = text(&serde_json::from_slice::<Value>(&json).unwrap_or_default()["message"]);
            Err(io::Error::new(kind, format!("Docker refuses: {why}")))
        }
    }
}
