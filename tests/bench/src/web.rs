//! The figures of the API and the web page, with the largest cluster on the test kit's fake boards.
//!
//! These are times by this machine's clock, which also runs the boards, the browser and the clients.

use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use system::paths;
use system::web::{WebServer, drive_page};
use test_kit::{BoardSpec, UdpCluster};

use crate::measure::Measured;

const BOARDS: usize = 16;
const GUESTS: usize = 240;
const CLIENTS: u32 = 100;
/// How often each client asks for the status, once a second.
const ROUNDS: u32 = 20;
const UPLOAD_MIB: usize = 10 << 10;
const STARTS: usize = 300;
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// Measures all figures of `bench web` once.
pub fn all() -> Measured {
    let start_ratio = command_start_ratio();
    let site = Site::start();
    let server = WebServer::start(site.command(&["web"]));
    let token = site.run(&["token", "create", "bench", "--role=admin"]);
    let connect = || Connection::open(&server, token.trim());
    let status_bytes = wait_until_well(connect());
    let (overview_ms, change_ms) = site.browse(&server);
    let latencies = status_latencies(&connect);
    let percentile = |share: usize| latencies[latencies.len() * share / 100];
    let page_bytes = compressed_bytes(
        &mut connect(),
        &paths::project().join("ctl/server/page"),
        "",
    );
    let before_upload = peak_mib(&server);
    let upload_seconds = upload(connect());
    let shown = |value: f64| format!("{value:.1}");
    Measured {
        values: vec![
            ("overview_ms", overview_ms),
            ("change_ms", change_ms),
            ("status_p99_ms", percentile(99)),
            ("server_peak_mib", peak_mib(&server)),
            ("page_compressed_bytes", page_bytes as f64),
            ("command_start_ratio", start_ratio),
        ],
        extra: vec![
            ("status_median_ms", shown(percentile(50))),
            ("status_bytes", status_bytes.to_string()),
            ("server_peak_before_upload_mib", shown(before_upload)),
            ("upload_seconds", shown(upload_seconds)),
        ],
    }
}

/// The release build of the tool, which `scripts/bench web` and `large` make.
pub fn tool() -> PathBuf {
    let own = std::env::current_exe().expect("this program's path");
    let target = own.ancestors().nth(2).expect("Cargo's folder");
    target.join("release/hearth")
}

fn milliseconds(span: Duration) -> f64 {
    span.as_secs_f64() * 1e3
}

/// The median time of `hearth status --help`, by that of `true`. They take turns.
fn command_start_ratio() -> f64 {
    let programs = [tool(), PathBuf::from("/bin/true")];
    let mut times = [Vec::new(), Vec::new()];
    for turn in 0..2 * STARTS {
        let (begun, mut command) = (Instant::now(), Command::new(&programs[turn % 2]));
        let status = command
            .args(["status", "--help"])
            .stdout(Stdio::null())
            .status();
        assert!(status.expect("a program").success());
        times[turn % 2].push(begun.elapsed());
    }
    times.iter_mut().for_each(|it| it.sort());
    times[0][STARTS / 2].div_duration_f64(times[1][STARTS / 2])
}

/// The fake boards, and the folder with their configuration.
struct Site {
    folder: tempfile::TempDir,
    boards: UdpCluster,
}

impl Site {
    fn start() -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let boards = (0..BOARDS).map(|it| {
            format!(
                "[[board]]\nname = 'b{it}'\naddress = '10.7.0.{}/16'\n",
                it + 1
            )
        });
        let guests = (0..GUESTS).map(|it| {
            format!(
                "[[guest]]\nname = 'g{it}'\nmemory = 16\nkernel = 'kernel'\n\
                 nic = [{{ address = '10.7.1.{}/16' }}]\n",
                it + 1
            )
        });
        let tables: String = boards.chain(guests).collect();
        let text =
            format!("cluster = {{ name = 'large', patience = 1500, encrypt = false }}\n{tables}");
        fs::write(folder.path().join("cluster.toml"), text).expect("a writable folder");
        fs::write(folder.path().join("kernel"), [1; 5_000]).expect("a writable folder");
        let pack = |board: usize| {
            let mut command = Command::new(tool());
            command.args([
                "pack",
                "cluster.toml",
                &format!("--board=b{board}"),
                "-o",
                "package",
            ]);
            output_of(command.current_dir(folder.path()));
            BoardSpec::from_package(&fs::read(folder.path().join("package")).expect("a package"))
        };
        let specs = (0..BOARDS).map(pack).collect();
        let boards = UdpCluster::start(specs, Ipv4Addr::LOCALHOST, None, &[], |_| {});
        Self { folder, boards }
    }

    /// The tool with `words`, for these boards.
    fn command(&self, words: &[&str]) -> Command {
        let mut command = self.local_command(words);
        let addresses = self.boards.addresses().iter().enumerate();
        command.args(addresses.map(|(board, at)| format!("--at=b{board}={at}")));
        command
    }

    fn local_command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(tool());
        command.args(words).current_dir(self.folder.path());
        command
            .env_remove("HEARTH_LAB")
            .env_remove("HEARTH_CLUSTER");
        command
    }

    fn run(&self, words: &[&str]) -> String {
        output_of(&mut self.local_command(words))
    }

    /// Returns how long the overview took to draw, and how long the slowest change took to show, in milliseconds.
    fn browse(&self, server: &WebServer) -> (f64, f64) {
        let mut figures = (f64::NAN, f64::NAN);
        drive_page("timing.js", &[&server.link, &GUESTS.to_string()], |order| {
            match order.split(' ').collect::<Vec<_>>()[..] {
                ["stop", guest] => return self.stop(guest).to_string(),
                ["figures", overview, change] => {
                    let number = |text: &str| text.parse().expect("a number");
                    figures = (number(overview), number(change));
                }
                _ => panic!("unknown order {order}"),
            }
            String::new()
        });
        figures
    }

    /// Stops a guest by a command, and returns when the cluster decided that, in milliseconds since 1970.
    fn stop(&self, guest: &str) -> f64 {
        let index = || self.boards.lock().state().index;
        let before = index();
        let mut command = self.command(&["guest", "stop", guest]);
        thread::scope(|scope| {
            let tool = scope.spawn(|| output_of(&mut command));
            while index() == before && !tool.is_finished() {
                thread::sleep(Duration::from_millis(1));
            }
            milliseconds(SystemTime::UNIX_EPOCH.elapsed().expect("a time after 1970"))
        })
    }
}

fn output_of(command: &mut Command) -> String {
    let output = command.output().expect("the release build of the tool");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// An HTTP connection that stays open.
struct Connection {
    stream: BufReader<TcpStream>,
    /// The headers of every request.
    headers: String,
}

impl Connection {
    fn open(server: &WebServer, token: &str) -> Self {
        let host = server.url.trim_start_matches("http://");
        let stream = TcpStream::connect(host).expect("a server that listens");
        stream.set_nodelay(true).expect("a TCP socket");
        Self {
            stream: BufReader::new(stream),
            headers: format!("Host: {host}\r\nAuthorization: Bearer {token}\r\n"),
        }
    }

    fn send_head(&mut self, request: &str, header: &str) -> io::Result<()> {
        let head = format!("{request} HTTP/1.1\r\n{}{header}\r\n\r\n", self.headers);
        self.stream.get_mut().write_all(head.as_bytes())
    }

    /// The body of the next response, or `None` if its status is not 200.
    fn receive(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut head = String::new();
        while self.stream.read_line(&mut head)? > "\r\n".len() {}
        let length = head
            .lines()
            .find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.ok_or_else(|| io::Error::other(head.clone()))?];
        self.stream.read_exact(&mut body)?;
        Ok(head.starts_with("HTTP/1.1 200").then_some(body))
    }

    fn get(&mut self, path: &str, header: &str) -> Option<Vec<u8>> {
        let sent = self.send_head(&format!("GET {path}"), header);
        sent.and_then(|()| self.receive()).expect("a response")
    }

    fn status(&mut self) -> Option<Vec<u8>> {
        self.get("/api/v1/status", "Accept: application/json")
    }
}

/// Returns the length of the status in bytes.
fn wait_until_well(mut connection: Connection) -> usize {
    let begun = Instant::now();
    loop {
        let body = connection.status().unwrap_or_default();
        let status: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        if status["well"] == true {
            return body.len();
        }
        if begun.elapsed() > START_TIMEOUT {
            let body = connection.get("/api/v1/overview", "Accept: application/json");
            let body = body.expect("the server refuses the request for its overview");
            let overview: serde_json::Value = serde_json::from_slice(&body).expect("JSON");
            panic!(
                "the cluster did not become well. Troubles: {}; unreachable: {}",
                status["troubles"], overview["unreachable"]
            );
        }
        thread::sleep(Duration::from_millis(200));
    }
}

/// The sorted times of all requests, in milliseconds. The clients are spread evenly over the second.
fn status_latencies(connect: &(impl Fn() -> Connection + Sync)) -> Vec<f64> {
    let first = Instant::now() + Duration::from_secs(1);
    let client = |number: u32| {
        let mut connection = connect();
        let ask = |round: u32| {
            let due = first + Duration::from_secs(1) * (round * CLIENTS + number) / CLIENTS;
            thread::sleep(due.saturating_duration_since(Instant::now()));
            connection.status().expect("the status");
            // From when it was due, so that a slow answer cannot hide the delay of the next request.
            milliseconds(due.elapsed())
        };
        (0..ROUNDS).map(ask).collect::<Vec<_>>()
    };
    let mut times: Vec<f64> = thread::scope(|scope| {
        let client = &client;
        let clients: Vec<_> = (0..CLIENTS)
            .map(|it| scope.spawn(move || client(it)))
            .collect();
        clients
            .into_iter()
            .flat_map(|it| it.join().expect("a client"))
            .collect()
    });
    times.sort_by(f64::total_cmp);
    times
}

/// The bytes of all files that the server has from `folder`, which it serves under `prefix`.
fn compressed_bytes(connection: &mut Connection, folder: &Path, prefix: &str) -> usize {
    let entries = fs::read_dir(folder).expect("the page's folder").flatten();
    let sizes = entries.map(|entry| {
        let path = format!("{prefix}/{}", entry.file_name().display());
        if entry.path().is_dir() {
            return compressed_bytes(connection, &entry.path(), &path);
        }
        match connection.get(path.trim_end_matches("index.html"), "Accept-Encoding: gzip") {
            Some(body) => body.len(),
            None if path.ends_with(".d.ts") => 0,
            None => panic!("the server does not have {path}"),
        }
    });
    sizes.sum()
}

/// Uploads an image without a block of zeros, so that all of it is written. Returns the seconds that it took.
fn upload(mut connection: Connection) -> f64 {
    let (begun, block) = (Instant::now(), vec![0xa5; 1 << 20]);
    let length = format!("Content-Length: {}", UPLOAD_MIB * block.len());
    let sent = connection.send_head("POST /api/v1/images?name=large.img", &length);
    let stream = connection.stream.get_mut();
    let sent = sent.and_then(|()| (0..UPLOAD_MIB).try_for_each(|_| stream.write_all(&block)));
    let image = sent.and_then(|()| connection.receive()).ok().flatten();
    assert!(
        image.is_some(),
        "the upload has failed: it needs 11 GiB in the temporary folder"
    );
    begun.elapsed().as_secs_f64()
}

/// The most memory that the server has had resident.
fn peak_mib(server: &WebServer) -> f64 {
    let status = fs::read_to_string(format!("/proc/{}/status", server.id())).expect("a process");
    let line = status.lines().find_map(|it| it.strip_prefix("VmHWM:"));
    let kib = line.and_then(|it| it.trim_end_matches("kB").trim().parse::<f64>().ok());
    kib.expect("a running process") / 1024.0
}
