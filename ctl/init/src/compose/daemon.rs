//! The engine's entrypoint: it runs Docker, starts the projects, reports their state, and tries an update.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};
use std::time::{Duration, Instant};
use std::{env, thread};

use hearth_init_protocol::report::{EngineReport, ServiceState};
use nix::sys::signal::{SigSet, Signal};
use rustix::process::{Pid, kill_process};
use serde_json::{Value, json};

use super::containerd::{self, Containerd, spawn_daemon};
use super::docker::{Daemon, Docker, SOCKET, lines};
use super::store::Stage;
use super::update::{Obstacle, Update, Verdict};
use super::{Engine, gate};
use crate::storage::tree::if_present;
use crate::support::{Context as _, spawn};

/// The operator's own settings for Docker, if any.
const DOCKER_SETTINGS: &str = "/etc/docker/daemon.json";
const CONTAINERS: &str = "/var/lib/docker/containers";
/// Transparent huge pages are switched off. They would round up the small heaps of Docker and of each container's shim,
/// and the kernel would keep tens of MiB free for them. Redis and MongoDB advise against them too.
const HUGE_PAGES: &str = "/sys/kernel/mm/transparent_hugepage/enabled";
/// Parts of lines that say nothing: containerd's shims ignore the log level, and the other ends every shutdown.
const NOISE: [&str; 2] = [" level=info ", "Error shutting down http server"];
/// How often Docker is asked whether it has started.
const START_INTERVAL: Duration = Duration::from_millis(250);
/// How long Docker's last lines may arrive after its end. A shim can keep their pipe open.
const LAST_WORDS_TIMEOUT: Duration = Duration::from_millis(500);
/// How often the services are looked at while one of them is about to change, and otherwise.
const BUSY_INTERVAL: Duration = Duration::from_secs(2);
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// How long a project that does not start waits for the next attempt.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// How much of a failed service's log is copied into the engine's.
const QUOTED_LINES: u32 = 500;
/// How much of each log is searched for what a crash has left.
const LOG_TAIL_BYTES: u64 = 64 << 10;
const WAYS_OUT: &str = "The ports stay closed until `hearth guest update --back` undoes the update, or `hearth-compose accept` in the guest keeps it";
/// The chain that closes the ports during a trial.
const CHAIN: &str = "HEARTH-TRIAL";

enum Event {
    Stop,
    /// A line of Docker's log.
    Said(String),
    DockerEnded(bool),
    /// With the lines that explain it.
    Failed(String),
}

/// Runs until Docker has ended, and returns the exit code.
pub fn serve(engine: Engine<Daemon>) -> io::Result<u8> {
    // A full volume must not keep Docker from starting, since the services are the way to free space.
    engine.warn(set_time_zone());
    engine.warn(fs::write(HUGE_PAGES, "never").context("switch huge pages off"));
    engine.warn(repair_logs(CONTAINERS.as_ref()));
    let settings_file = engine.shared.join("daemon.json");
    let settings = docker_settings(if_present(fs::read(DOCKER_SETTINGS))?.as_deref())?;
    fs::write(&settings_file, settings.to_string())?;
    if engine.trial()?.is_some() {
        close_ports()?;
    }
    let started = Instant::now();
    let containerd = start_containerd(&engine, &settings, started)?;
    let mut dockerd = spawn_daemon(
        Command::new("dockerd")
            .arg("--config-file")
            .arg(settings_file)
            .stderr(Stdio::piped()),
    )?;
    let pid = Pid::from_child(&dockerd);
    // Docker has inherited neither of these.
    let signals = SigSet::from(Signal::SIGTERM);
    signals.thread_block()?;
    fs::write("/proc/self/oom_score_adj", "-900")?;

    let (sender, events) = mpsc::channel();
    let (log, said) = (dockerd.stderr.take().expect("it is piped"), sender.clone());
    spawn(move || {
        lines(log)
            .filter(|it| !is_noise(it))
            .try_for_each(|it| said.send(Event::Said(it)))
    })?;
    post_when_done(&sender, move || {
        containerd
            .keep_running()
            .err()
            .map(|it| Event::Failed(it.to_string()))
    })?;
    post_when_done(&sender, move || signals.wait().ok().map(|_| Event::Stop))?;
    post_when_done(&sender, move || {
        Some(Event::DockerEnded(
            dockerd.wait().is_ok_and(|it| it.success()),
        ))
    })?;
    post_when_done(&sender, move || {
        supervise(&Arc::new(engine), started)
            .err()
            .map(|it| Event::Failed(it.to_string()))
    })?;
    let mut failure = None;
    let has_succeeded = loop {
        match events.recv().map_err(io::Error::other)? {
            Event::DockerEnded(has_succeeded) => break has_succeeded,
            Event::Said(line) => {
                eprintln!("{line}");
                continue;
            }
            Event::Failed(why) => failure = Some(why),
            Event::Stop => {}
        }
        // It may have ended already.
        let _ = kill_process(pid, rustix::process::Signal::TERM);
    };
    while let Ok(Event::Said(line)) = events.recv_timeout(LAST_WORDS_TIMEOUT) {
        eprintln!("{line}");
    }
    // It comes last, so that `hearth why` shows it.
    failure.iter().for_each(|it| eprintln!("{it}"));
    Ok(u8::from(!has_succeeded || failure.is_some()))
}

fn is_noise(line: &str) -> bool {
    NOISE.iter().any(|it| line.contains(it))
}

/// Returns when containerd accepts connections.
fn start_containerd(
    engine: &Engine<Daemon>,
    settings: &Value,
    started: Instant,
) -> io::Result<Containerd> {
    let (log, input) = io::pipe()?;
    spawn(move || {
        // A thread that left SIGTERM unblocked would let it end the program before the services have stopped.
        let blocked = SigSet::from(Signal::SIGTERM).thread_block();
        blocked.map(|()| {
            lines(log)
                .filter(|it| !is_noise(it))
                .for_each(|it| eprintln!("{it}"))
        })
    })?;
    let mut containerd = Containerd::start(&engine.shared, settings, input)?;
    wait_for_start(engine, started, || containerd.is_ready())
        .inspect_err(|_| thread::sleep(LAST_WORDS_TIMEOUT))?;
    Ok(containerd)
}

/// Only a trial limits the wait.
fn wait_for_start(
    engine: &Engine<Daemon>,
    started: Instant,
    mut is_ready: impl FnMut() -> io::Result<bool>,
) -> io::Result<()> {
    let timeout = engine
        .trial()?
        .map_or(Duration::MAX, |it| Duration::from_secs(it.timeout_s));
    while !is_ready()? {
        if started.elapsed() > timeout {
            return Err(io::Error::other(format!(
                "Docker has not started in time\n{WAYS_OUT}"
            )));
        }
        thread::sleep(START_INTERVAL);
    }
    Ok(())
}

fn post_when_done(
    sender: &Sender<Event>,
    job: impl FnOnce() -> Option<Event> + Send + 'static,
) -> io::Result<()> {
    let sender = sender.clone();
    spawn(move || job().map(|it| sender.send(it))).map(drop)
}

/// Reports the services' state. It returns only if a trial fails, or a thread cannot start.
fn supervise(engine: &Arc<Engine<Daemon>>, started: Instant) -> io::Result<()> {
    wait_for_start(engine, started, || Ok(engine.docker.is_running()))?;
    let mut trial = engine.begin()?;

    let (sender, changes) = mpsc::sync_channel(1);
    let (keeper, on_start) = (engine.clone(), sender.clone());
    spawn(move || {
        let mut unmounted = gate::unmounted_shares(&keeper.shared);
        loop {
            let before = std::mem::replace(&mut unmounted, gate::unmounted_shares(&keeper.shared));
            keeper.warn(keeper.start_projects(before != unmounted, || _ = on_start.try_send(())));
            thread::sleep(BUSY_INTERVAL);
        }
    })?;
    spawn(move || {
        loop {
            // It fails while Docker shuts down.
            let _ = Daemon::watch(|| _ = sender.try_send(()));
            thread::sleep(BUSY_INTERVAL);
        }
    })?;
    loop {
        if let Some(update) = &trial
            && engine.try_to_pass(update, started)?
        {
            trial = None;
        }
        let is_busy = !engine.publish().is_ok_and(|it| is_steady(&it)) || trial.is_some();
        // A burst of events causes one survey.
        thread::sleep(BUSY_INTERVAL);
        if !is_busy {
            let _ = changes.recv_timeout(IDLE_INTERVAL);
        }
    }
}

/// False if a service's state can change without an event.
fn is_steady(report: &EngineReport) -> bool {
    let mut services = report.projects.iter().flat_map(|it| &it.services);
    !services.any(|it| matches!(it.state, ServiceState::Starting | ServiceState::Restarting))
}

impl<D: Docker> Engine<D> {
    fn warn(&self, result: io::Result<()>) {
        result.unwrap_or_else(|it| self.output.say(&format!("hearth-compose: {it}")));
    }

    /// Begins the trial that the settings ask for, and returns it. Any other staged update is discarded.
    pub(super) fn begin(&self) -> io::Result<Option<Update>> {
        let (trial, _lock) = (self.trial()?, self.lock()?);
        match &trial {
            Some(update) => self.begin_trial(update)?,
            None => self.warn(self.discard_update()),
        }
        Ok(trial)
    }

    /// Starts the projects that have not been started, finishes what an interrupted order has left, and repeats a
    /// failed start if that is due or `has_new_share`.
    pub(super) fn start_projects(
        &self,
        has_new_share: bool,
        on_start: impl Fn(),
    ) -> io::Result<()> {
        let Some(_lock) = self.try_lock()? else {
            return Ok(());
        };
        if self.has_half_staged_update()? {
            self.discard_update()?;
        }
        self.return_tags()?;
        self.warn(self.finish_down());
        for project in self.store.projects()? {
            let name = &project.name;
            let is_pending = self.store.has(name, Stage::Pending);
            let age = || {
                fs::metadata(self.outcome_file(name))
                    .ok()?
                    .modified()
                    .ok()?
                    .elapsed()
                    .ok()
            };
            let is_due = match self.outcome(name) {
                None => true,
                Some(Ok(())) => is_pending,
                Some(Err(_)) => has_new_share || age().is_none_or(|it| it >= RETRY_INTERVAL),
            };
            if !is_due {
                continue;
            }
            self.output.hide(&project.secrets);
            let earlier = self.outcome(name);
            let result = match is_pending {
                true => self.finish_pending(name),
                false => self.resume(&project),
            };
            if self.outcome(name) != earlier {
                self.warn(result.context(format_args!("start {name}")));
            }
            on_start();
        }
        Ok(())
    }

    /// Opens the ports if the trial has passed, and returns whether it has.
    fn try_to_pass(&self, update: &Update, started: Instant) -> io::Result<bool> {
        let is_late = started.elapsed() > Duration::from_secs(update.timeout_s);
        let verdict = match self.judge(update) {
            // `hearth-compose accept` has ended it.
            _ if self.trial()?.is_none() => Ok(Verdict::Passed),
            Ok(Verdict::Unfinished) if is_late => Ok(Verdict::Passed),
            verdict => verdict,
        };
        match verdict {
            Ok(Verdict::Passed) => {
                // No client may write to data that could still go back.
                self.forget_update()?;
                self.output
                    .say("hearth-compose: the update has passed, so the ports are opened");
                open_ports()?;
                // Whoever has the lock may keep it for long, and the next boot or order prunes too.
                self.warn(
                    self.try_lock()
                        .and_then(|it| it.map_or(Ok(()), |_lock| self.prune())),
                );
                Ok(true)
            }
            Ok(Verdict::Failed(obstacle)) => Err(self.explain(&obstacle, "")),
            Ok(Verdict::Undecided(obstacle)) if is_late => {
                Err(self.explain(&obstacle, &format!("after {} s, ", update.timeout_s)))
            }
            Err(error) if is_late => Err(error),
            Ok(Verdict::Undecided(_) | Verdict::Unfinished) | Err(_) => Ok(false),
        }
    }

    fn explain(&self, obstacle: &Obstacle, when: &str) -> io::Error {
        let Obstacle {
            project,
            service,
            why,
        } = obstacle;
        let mut text = String::new();
        let mut quote = |line: &str| {
            text.extend([service, " | ", line, "\n"]);
            Ok(())
        };
        // The reason stands without the log.
        let _ = self.logs(
            project,
            Some(service),
            Some(QUOTED_LINES),
            false,
            &mut quote,
        );
        io::Error::other(self.output.mask(&format!(
            "{text}{when}{project}/{service} {why}\n{WAYS_OUT}"
        )))
    }
}

/// The defaults, under the operator's `own` settings. Docker listens only on its socket, whatever those say.
pub(super) fn docker_settings(own: Option<&[u8]>) -> io::Result<Value> {
    let mut settings = json!({"log-level": "error"});
    let own: serde_json::Map<_, _> = serde_json::from_slice(own.unwrap_or(b"{}"))
        .context(format_args!("read {DOCKER_SETTINGS}"))?;
    if own.get("log-driver").is_none_or(|it| it == "json-file") {
        settings["log-opts"] = json!({"max-size": "2m", "max-file": "3"});
    }
    for (key, value) in own {
        settings[key] = value;
    }
    settings["hosts"] = json!([format!("unix://{SOCKET}")]);
    settings["containerd"] = containerd::SOCKET.into();
    Ok(settings)
}

/// Compose files mount these two files. They follow the guest's variable `TZ`.
fn set_time_zone() -> io::Result<()> {
    let zones = Path::new("/usr/share/zoneinfo");
    let name = env::var("TZ").ok().filter(|it| zones.join(it).is_file());
    let name = name.unwrap_or("Etc/UTC".into());
    for (path, contents) in [
        ("/etc/localtime", fs::read(zones.join(&name))?),
        ("/etc/timezone", format!("{name}\n").into()),
    ] {
        if if_present(fs::read(path))?.as_ref() != Some(&contents) {
            fs::write(path, contents).context(format_args!("write {path}"))?;
        }
    }
    Ok(())
}

/// Cuts off the lines that a crash has torn. Docker would show nothing that follows them.
pub(super) fn repair_logs(containers: &Path) -> io::Result<()> {
    for entry in if_present(fs::read_dir(containers))?.into_iter().flatten() {
        let entry = entry?;
        let path = entry
            .path()
            .join(format!("{}-json.log", entry.file_name().display()));
        let Some(file) = if_present(fs::File::options().read(true).write(true).open(path))? else {
            continue;
        };
        let length = file.metadata()?.len();
        let start = length.saturating_sub(LOG_TAIL_BYTES);
        let mut tail = vec![0; (length - start) as usize];
        file.read_exact_at(&mut tail, start)?;
        let sound = tail.split(|it| *it == 0).next().unwrap_or_default();
        let end = sound
            .iter()
            .rposition(|it| *it == b'\n')
            .map_or(0, |it| it + 1);
        if end < tail.len() {
            file.set_len(start + end as u64)?;
        }
    }
    Ok(())
}

/// Drops new connections from the network, also to services in the guest's own network namespace.
fn close_ports() -> io::Result<()> {
    set_rules(&format!(
        ":{CHAIN} - [0:0]\n-I PREROUTING -i eth+ -m conntrack --ctstate NEW -j {CHAIN}\n-A {CHAIN} -p tcp -j DROP\n\
         -A {CHAIN} -p udp ! --dport 68 -j DROP"
    ))
}

fn open_ports() -> io::Result<()> {
    set_rules(&format!("-F {CHAIN}"))
}

fn set_rules(rules: &str) -> io::Result<()> {
    for program in ["iptables-restore", "ip6tables-restore"] {
        let mut child = Command::new(program)
            .arg("--noflush")
            .stdin(Stdio::piped())
            .spawn()?;
        write!(
            child.stdin.take().expect("it is piped"),
            "*mangle\n{rules}\nCOMMIT\n"
        )?;
        if !child.wait()?.success() {
            return Err(io::Error::other(format!("{program} has failed")));
        }
    }
    Ok(())
}
