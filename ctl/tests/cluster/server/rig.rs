//! Three fake boards with pools, a server process for them, and a plain HTTP client.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use test_kit::{Disk, Volume};

use crate::NAMES;
use crate::boards::{Boards, Migrations, TIMEOUT, hearth};

/// How long a test waits for a task. A task's own limits go by the boards' clock, which is slow on a busy machine.
const TASK_TIMEOUT: Duration = Duration::from_secs(300);

pub const CLUSTER: &str = "\
cluster = { name = 'home', patience = 1500 }
board = [
  { name = 'alpha', address = '10.7.0.1/24' },
  { name = 'beta', address = '10.7.0.2/24' },
  { name = 'gamma', address = '10.7.0.3/24' },
]
[[guest]]
name = 'db'
memory = 16
kernel = 'kernel'
nic = [{ address = '10.7.0.21/24' }]
disk = [{ volume = 'data', size = 1, copies = 2 }]
[[guest]]
name = 'files'
memory = 32
kernel = 'kernel'
board = 'gamma'
disk = [{ volume = 'store', size = 1, copies = 1 }]
[[guest]]
name = 'web'
memory = 64
kernel = 'kernel'
agent = true
nic = [{ address = '10.7.0.11/24' }]
";
/// The volumes on each board at first. No guest has `orphan`.
pub const VOLUMES: [&[&str]; 3] = [&["data"], &["data", "orphan"], &["store"]];

/// A volume of 1 MiB that begins with its name.
pub fn volume_bytes(name: &str) -> Vec<u8> {
    let mut bytes = name.as_bytes().to_vec();
    bytes.resize(1 << 20, 0);
    bytes
}

/// Repeats `attempt` until it returns something.
#[track_caller]
pub fn eventually<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(found) = attempt() {
            return found;
        }
        assert!(begun.elapsed() < TIMEOUT, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(25));
    }
}

/// The boards' disks at first.
pub fn disks() -> Vec<Disk> {
    let disk = |names: &&[&str]| {
        let mut disk = Disk::default();
        for name in *names {
            let bytes = volume_bytes(name);
            disk.volumes.insert(
                name.to_string(),
                Volume {
                    bytes,
                    ..Volume::default()
                },
            );
        }
        disk
    };
    VOLUMES.iter().map(disk).collect()
}

/// What a server needs of its boards.
pub trait Fleet {
    /// The folder with the configuration.
    fn folder(&self) -> &Path;

    /// `hearth` against these boards.
    fn command(&self, arguments: &[&str]) -> Command;
}

impl Fleet for Boards {
    fn folder(&self) -> &Path {
        self.folder.path()
    }

    fn command(&self, arguments: &[&str]) -> Command {
        self.command(arguments)
    }
}

pub struct Site<B: Fleet = Boards> {
    pub boards: B,
    pub server: Child,
    /// The server's host and port.
    pub address: String,
    admin: String,
}

impl Site {
    pub fn start() -> Self {
        let site = Self::of(CLUSTER, &[]);
        site.well();
        site
    }

    /// The boards of `configuration`, and `hearth serve` with further `options`.
    pub fn of(configuration: &str, options: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let class = crate::data_safety::rig::write_files(folder.path());
        let boards = Boards::with_disks(folder, configuration, &NAMES, disks(), class);
        boards.moves(Migrations::Done);
        Self::serving(boards, options)
    }
}

impl<B: Fleet> Site<B> {
    /// Starts `hearth serve` with further `options`.
    pub fn serving(boards: B, options: &[&str]) -> Self {
        let admin = create_token(&boards, "root", &["--role=admin"]);
        let (server, address) = serve(&boards, "127.0.0.1:0", options);
        Self {
            boards,
            server,
            address,
            admin,
        }
    }

    /// Ends the server by a signal, and returns whether it has exited with code 0.
    pub fn stop(&mut self, signal: Signal) -> bool {
        kill(Pid::from_raw(self.server.id() as i32), signal).unwrap();
        self.server.wait().unwrap().success()
    }

    /// Starts a stopped server again at the same address.
    pub fn resume(&mut self) {
        (self.server, self.address) = serve(&self.boards, &self.address, &[]);
    }

    /// Stops the server, and starts `hearth web` at the same address.
    pub fn replace_by_web(&mut self) {
        assert!(self.stop(Signal::SIGTERM));
        let port = self.address.rsplit_once(':').unwrap().1;
        let words = ["web", "--json", "--no-open", "--port", port];
        (self.server, self.address) = start_server(&self.boards, &words);
    }

    pub fn admin(&self) -> User<'_> {
        self.with_secret(&self.admin)
    }

    pub fn with_secret(&self, secret: &str) -> User<'_> {
        User {
            address: &self.address,
            secret: secret.into(),
        }
    }

    /// A user with a new token.
    pub fn user(&self, name: &str, options: &[&str]) -> User<'_> {
        self.with_secret(&create_token(&self.boards, name, options))
    }

    /// Runs `hearth token`, and returns what it prints.
    pub fn tokens(&self, words: &[&str]) -> String {
        let output = hearth(self.boards.folder(), &[&["token"], words].concat());
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    /// What a command prints with `--json`.
    pub fn answer(&self, words: &[&str]) -> Value {
        let output = self.boards.command(&[words, &["--json"]].concat()).output();
        serde_json::from_slice(&output.unwrap().stdout).unwrap()
    }

    /// A link of `hearth web` to this server.
    pub fn link(&self) -> String {
        let answer = self.answer(&["web", "--no-open"]);
        answer["link"].as_str().unwrap().into()
    }

    pub fn well(&self) -> Value {
        self.admin().awaits("/status", |it| it["well"] == true)
    }

    /// What the server has logged.
    pub fn log(&self) -> String {
        fs::read_to_string(self.boards.folder().join("server.log")).unwrap()
    }
}

impl<B: Fleet> Drop for Site<B> {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
        let log = self.log();
        if std::thread::panicking() {
            eprintln!("the server's log:\n{log}");
        } else {
            assert!(!log.contains("panicked"), "{log}");
        }
    }
}

fn create_token(boards: &impl Fleet, name: &str, options: &[&str]) -> String {
    let output = hearth(
        boards.folder(),
        &[&["token", "create", name], options].concat(),
    );
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().trim().into()
}

fn serve(boards: &impl Fleet, address: &str, options: &[&str]) -> (Child, String) {
    start_server(
        boards,
        &[&["serve", "--json", "--listen", address], options].concat(),
    )
}

fn start_server(boards: &impl Fleet, words: &[&str]) -> (Child, String) {
    let log = File::options()
        .create(true)
        .append(true)
        .open(boards.folder().join("server.log"));
    let mut command = boards.command(words);
    command
        .env("HEARTH_UEFI", "kernel")
        .env("HEARTH_CONTAINER_RUNTIME", boards.folder().join("runtime"))
        .env("XDG_CACHE_HOME", boards.folder().join("cache"));
    let mut server = command
        .stdout(Stdio::piped())
        .stderr(log.unwrap())
        .spawn()
        .unwrap();
    let output = BufReader::new(server.stdout.as_mut().unwrap());
    let answer: Value = serde_json::from_str(&output.lines().next().unwrap().unwrap()).unwrap();
    let url = answer["url"].as_str().unwrap_or_else(|| panic!("{answer}"));
    (server, url.split_once("://").unwrap().1.into())
}

#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    /// The status line and the headers.
    pub head: String,
    pub json: Value,
    pub body: Vec<u8>,
}

impl Reply {
    /// Reads a response up to the end of its connection.
    pub fn read(mut connection: TcpStream) -> Self {
        let mut bytes = Vec::new();
        // A server that refuses a request without reading all of it resets the connection after its answer.
        let _ = connection.read_to_end(&mut bytes);
        let end = bytes
            .windows(4)
            .position(|it| it == b"\r\n\r\n")
            .expect("a response");
        let (head, body) = (String::from_utf8_lossy(&bytes[..end]), &bytes[end + 4..]);
        Self {
            status: head[9..12].parse().unwrap(),
            head: head.into(),
            json: serde_json::from_slice(body).unwrap_or_default(),
            body: body.into(),
        }
    }

    /// The JSON of a reply that must have this status.
    #[track_caller]
    pub fn expect(self, status: u16) -> Value {
        assert_eq!(self.status, status, "{:#}", self.json);
        self.json
    }

    /// Checks that it is an error with this status, whose sentence has `words`.
    #[track_caller]
    pub fn refused(self, status: u16, words: &str) {
        let error = self.expect(status);
        assert!(
            error["trouble"].as_str().unwrap().contains(words),
            "{error:#}"
        );
    }
}

pub struct User<'a> {
    pub address: &'a str,
    /// Empty for somebody without a token.
    pub secret: String,
}

impl User<'_> {
    /// Sends the head of a request like `GET /status`. `headers` replace the usual ones of the same name.
    pub fn open(&self, request: &str, headers: &[&str], length: usize) -> TcpStream {
        let (method, path) = request.split_once(' ').unwrap();
        let mut lines = vec![
            format!("Host: {}", self.address),
            format!("Content-Length: {length}"),
            "Connection: close".into(),
        ];
        lines.extend(
            (!self.secret.is_empty()).then(|| format!("Authorization: Bearer {}", self.secret)),
        );
        lines.retain(|line| {
            headers
                .iter()
                .all(|it| it.split(':').next() != line.split(':').next())
        });
        lines.extend(headers.iter().map(ToString::to_string));
        let mut connection = TcpStream::connect(self.address).unwrap();
        connection.set_read_timeout(Some(2 * TIMEOUT)).unwrap();
        let head = format!(
            "{method} /api/v1{path} HTTP/1.1\r\n{}\r\n\r\n",
            lines.join("\r\n")
        );
        connection.write_all(head.as_bytes()).unwrap();
        connection
    }

    pub fn send(&self, request: &str, headers: &[&str], body: &[u8]) -> Reply {
        Self::finish(self.open(request, headers, body.len()), body)
    }

    fn finish(mut connection: TcpStream, body: &[u8]) -> Reply {
        // The server may refuse before it has read the body.
        let _ = connection.write_all(body);
        Reply::read(connection)
    }

    #[track_caller]
    pub fn get(&self, path: &str) -> Value {
        self.send(&format!("GET {path}"), &[], &[]).expect(200)
    }

    /// The answer at `path`, once `condition` holds for it.
    #[track_caller]
    pub fn awaits(&self, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
        eventually(path, || {
            Some(self.send(&format!("GET {path}"), &[], &[]).json).filter(&condition)
        })
    }

    /// Asks for a change, and waits until its task has ended or awaits confirmation.
    pub fn change(&self, request: &str, body: Value) -> Reply {
        let separator = if request.contains('?') { '&' } else { '?' };
        let request = format!("{request}{separator}timeout={}", TASK_TIMEOUT.as_secs());
        let body = body.to_string();
        let connection = self.open(&request, &[], body.len());
        let timeout = Some(TASK_TIMEOUT + TIMEOUT);
        connection.set_read_timeout(timeout).unwrap();
        Self::finish(connection, body.as_bytes())
    }

    /// The result of a change that must succeed without a confirmation.
    #[track_caller]
    pub fn does(&self, request: &str, body: Value) -> Value {
        let task = self.change(request, body).expect(200);
        assert_eq!(task["state"], "succeeded", "{task:#}");
        task["result"].clone()
    }

    /// The task of a change that must stop at its plan.
    #[track_caller]
    pub fn plans(&self, request: &str, body: Value) -> Value {
        let task = self.change(request, body).expect(202);
        assert_eq!(task["state"], "awaiting_confirmation", "{task:#}");
        task
    }

    /// The result of a change that must need a confirmation, and then succeed.
    #[track_caller]
    pub fn confirms(&self, request: &str, body: Value) -> Value {
        let id = &self.plans(request, body)["id"];
        self.does(&format!("POST /tasks/{id}/confirm"), json!({}))
    }

    /// Uploads a file, and returns its digest.
    #[track_caller]
    pub fn upload(&self, bytes: &[u8]) -> String {
        let image = self
            .send("POST /images?name=disk.img", &[], bytes)
            .expect(200);
        image["digest"].as_str().unwrap().into()
    }
}
