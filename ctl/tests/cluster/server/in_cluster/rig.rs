//! `hearth serve --in-cluster` as a process of this machine. The boards' folder is that of the operator's laptop.

use std::fs::{self, File};
use std::io::{Seek as _, Write as _};
use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use hearth_client::in_cluster::{self, Delivery};
use hearth_client::{Client, ClusterConfig, ConfigSource, Environment, kept_config};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::Value;
use tempfile::TempDir;

use crate::NAMES;
use crate::boards::command;
use crate::server::rig::{Fleet, eventually};

pub struct Guest<B: Fleet> {
    pub boards: B,
    pub address: String,
    laptop: ConfigSource,
    volume: TempDir,
    server: Option<Child>,
    token: String,
}

impl<B: Fleet> Guest<B> {
    /// Boots a guest with an empty volume.
    pub fn new(boards: B, addresses: &[impl ToString]) -> Self {
        let names = NAMES.iter().map(ToString::to_string);
        // The other tests listen on 127.0.0.1, so they do not take this port meanwhile.
        let free = TcpListener::bind("127.45.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap();
        let mut guest = Self {
            laptop: ConfigSource {
                at: names
                    .zip(addresses.iter().map(|it| it.to_string().parse().unwrap()))
                    .collect(),
                ..ConfigSource::new(boards.folder().join("cluster.toml"))
            },
            boards,
            address: free.to_string(),
            volume: tempfile::tempdir().unwrap(),
            server: None,
            token: String::new(),
        };
        guest.boot();
        guest
    }

    pub fn boot(&mut self) {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.path("log"))
            .unwrap();
        let mut command =
            self.boards
                .command(&["serve", "--in-cluster", "--listen", &self.address]);
        self.inside(&mut command)
            .process_group(0)
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        self.server = Some(command.spawn().unwrap());
    }

    /// Signals the server and all that it has started, and returns whether it has exited with code 0.
    pub fn stop(&mut self, signal: Signal) -> bool {
        self.server.take().is_some_and(|mut server| {
            killpg(Pid::from_raw(server.id() as i32), signal).unwrap();
            server.wait().unwrap().success()
        })
    }

    /// Does what `hearth server install` does once the guest runs.
    pub fn install(&mut self) {
        eventually("a leader", || self.laptop().view().ok()?.leader);
        kept_config::share(&mut self.laptop()).unwrap();
        self.deliver();
        let mut create = command(
            self.volume.path(),
            &["token", "create", "root", "--role=admin"],
        );
        let output = self.inside(&mut create).output().unwrap();
        self.token = String::from_utf8(output.stdout).unwrap().trim().into();
        self.awaits("/status", |it| it["leader"].is_string());
    }

    pub fn deliver(&self) {
        let answer = self.exec(
            "receive",
            &Delivery::new(&mut self.laptop()).unwrap().to_bytes(),
        );
        assert_eq!(answer["ok"], true, "{answer}");
    }

    pub fn laptop(&self) -> Client {
        Client::connect(
            ClusterConfig::load(&self.laptop).unwrap(),
            Environment::default(),
        )
        .unwrap()
    }

    pub fn exec(&self, action: &str, input: &[u8]) -> Value {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(input).and_then(|()| file.rewind()).unwrap();
        let mut command = self.boards.command(&in_cluster::command(action)[1..]);
        let output = self
            .inside(&mut command)
            .stdin(file)
            .stderr(Stdio::inherit())
            .output();
        serde_json::from_slice(&output.unwrap().stdout).unwrap()
    }

    /// Sends a request like `GET /status` as an admin, and waits for its task if it has one.
    pub fn request(&self, request: &str, body: &Value) -> Value {
        let (method, path) = request.split_once(' ').unwrap();
        let query = if method == "GET" { "" } else { "?timeout=60" };
        let url = format!("https://{}/api/v1{path}{query}", self.address);
        let (mut words, text) = (
            vec!["-k", "-X", method, "--oauth2-bearer", &self.token, &url],
            body.to_string(),
        );
        if !body.is_null() {
            words.extend(["-H", "Content-Type: application/json", "-d", &text]);
        }
        serde_json::from_str(&curl(&words)).unwrap_or_default()
    }

    #[track_caller]
    pub fn awaits(&self, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
        eventually(path, || {
            Some(self.request(&format!("GET {path}"), &Value::Null)).filter(&condition)
        })
    }

    /// Whether neither the admin's token nor any of these is in the log.
    pub fn log_lacks(&self, secrets: &[&str]) -> bool {
        let log = self.read("log");
        !log.contains(&self.token) && secrets.iter().all(|it| !log.contains(it))
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.volume.path().join(name)
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn inside<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        let variables = in_cluster::variables(self.volume.path());
        command
            .current_dir("/")
            .env_remove("XDG_CACHE_HOME")
            .envs(variables)
            .env("TMPDIR", self.path(in_cluster::SCRATCH))
    }
}

impl<B: Fleet> Drop for Guest<B> {
    fn drop(&mut self) {
        self.stop(Signal::SIGKILL);
        if std::thread::panicking() {
            eprintln!("the server's log:\n{}", self.read("log"));
        }
    }
}

pub fn curl(words: &[&str]) -> String {
    let output = Command::new("curl")
        .args(["-s", "--noproxy", "*"])
        .args(words)
        .output();
    String::from_utf8(output.unwrap().stdout).unwrap()
}
