//! What a server guest needs outside its cluster: a restic repository and a receiver of alerts.
//!
//! A lab's gateway does not lead to loopback addresses. So a test moves into a network namespace of its own, in which
//! this machine has one further address, and nothing else can be reached.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::{env, fs, thread};

use serde_json::{Value, json};

/// That further address.
pub const ADDRESS: &str = "192.0.2.1";
const IN_NAMESPACE: &str = "HEARTH_TEST_IN_NAMESPACE";
const ALERTS_PATH: &str = "/alerts";
/// The version of restic's REST protocol whose listings have sizes.
const REST_VERSION: &str = "application/vnd.x.restic.rest.v2";

/// Runs `prepare`, which still has this machine's network, and then `test` in a new process and namespace.
///
/// # Panics
/// If the test fails.
pub fn in_own_network(prepare: impl FnOnce(), test: impl FnOnce()) {
    let Some(mut program) = rerun_in_own_network() else {
        return test();
    };
    prepare();
    let output = program
        .args(["--exact", thread::current().name().expect("a test")])
        .output()
        .expect("unshare");
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    assert!(said.contains("ok. 1 passed"), "{said}");
}

/// The command that runs this program in a new namespace, without arguments; `None` if it runs in one already.
///
/// # Panics
/// If the program's path is unknown.
pub fn rerun_in_own_network() -> Option<Command> {
    let script = format!(
        r#"PATH=$PATH:/usr/sbin:/sbin; ip link set lo up; ip address add {ADDRESS}/32 dev lo; exec "$0" "$@""#
    );
    // FUSE needs a mount namespace that belongs to the new user namespace.
    let mut command = Command::new("unshare");
    command
        .args(["--map-root-user", "--net", "--mount", "sh", "-ec", &script])
        .arg(env::current_exe().expect("this program"))
        .envs([(IN_NAMESPACE, "1"), ("no_proxy", "*"), ("NO_PROXY", "*")]);
    env::var_os(IN_NAMESPACE).is_none().then_some(command)
}

/// An HTTP server for both purposes. It runs until the process ends.
#[derive(Clone, Debug)]
pub struct OutsideServer {
    url: String,
    repository: PathBuf,
    alerts: Arc<Mutex<Vec<Value>>>,
    drops_uploads: Arc<AtomicBool>,
    served_pack_bytes: Arc<AtomicU64>,
}

impl OutsideServer {
    /// Serves a new repository in `folder`, whose password is [`test_kit::REPOSITORY_PASSWORD`].
    ///
    /// # Panics
    /// If this is not [`in_own_network`].
    pub fn start(folder: &Path) -> Self {
        Self::start_at(folder, ADDRESS)
    }

    /// The same for a server that is a process of this machine.
    ///
    /// # Panics
    /// If this machine does not have that address.
    pub fn start_at(folder: &Path, address: &str) -> Self {
        test_kit::create_repository(folder);
        let listener = TcpListener::bind((address, 0)).expect("an address of this machine");
        let server = Self {
            url: format!("http://{}", listener.local_addr().expect("a port")),
            repository: folder.into(),
            alerts: Arc::default(),
            drops_uploads: Arc::default(),
            served_pack_bytes: Arc::default(),
        };
        let shared = server.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let server = shared.clone();
                thread::spawn(move || server.serve(&stream));
            }
        });
        server
    }

    /// The value for `repository` under `[backup]`.
    pub fn repository(&self) -> String {
        format!("rest:{}/", self.url)
    }

    /// The URL for a `[[notify]]` of the kind `json`.
    pub fn alerts_url(&self) -> String {
        format!("{}{ALERTS_PATH}", self.url)
    }

    /// All messages that have arrived there.
    ///
    /// # Panics
    /// If the server has.
    pub fn alerts(&self) -> Vec<Value> {
        self.alerts.lock().expect("no panic").clone()
    }

    /// While this is on, restic keeps its lock and retries its data.
    pub fn drop_uploads(&self, on: bool) {
        self.drops_uploads.store(on, Ordering::Relaxed);
    }

    /// The bytes of data and trees that have been fetched since the last call. The index is not among them.
    pub fn take_served_pack_bytes(&self) -> u64 {
        self.served_pack_bytes.swap(0, Ordering::Relaxed)
    }

    /// Answers one request. One that a lost board breaks off has no effect.
    fn serve(&self, mut stream: &TcpStream) -> io::Result<()> {
        let (mut reader, mut head) = (BufReader::new(stream), String::new());
        while reader.read_line(&mut head)? > "\r\n".len() {}
        let header = |name| head.lines().find_map(|it| it.strip_prefix(name));
        let number = |text: &str| text.parse::<usize>().ok();
        let mut body = vec![0; header("Content-Length: ").and_then(number).unwrap_or(0)];
        reader.read_exact(&mut body)?;
        let [method, path, ..] = Vec::from_iter(head.split(' '))[..] else {
            return Ok(());
        };
        if method == "POST"
            && path.starts_with("/data/")
            && self.drops_uploads.load(Ordering::Relaxed)
        {
            return Ok(());
        }
        let range = header("Range: bytes=").and_then(|it| it.split_once('-'));
        let (status, bytes) = match (self.answer(method, path, &body), range) {
            (Ok(mut bytes), Some((first, last))) => {
                bytes.truncate(number(last).map_or(usize::MAX, |it| it + 1));
                (
                    "206 Partial Content",
                    bytes.split_off(number(first).unwrap_or(0)),
                )
            }
            (Ok(bytes), None) => ("200 OK", bytes),
            (Err(_), _) => ("404 Not Found", Vec::new()),
        };
        if method == "GET" && path.starts_with("/data/") {
            self.served_pack_bytes
                .fetch_add(bytes.len() as u64, Ordering::Relaxed);
        }
        let reply = format!(
            "HTTP/1.1 {status}\r\nContent-Type: {REST_VERSION}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
            bytes.len()
        );
        stream.write_all(reply.as_bytes())?;
        stream.write_all(if method == "HEAD" { &[] } else { &bytes })
    }

    fn answer(&self, method: &str, path: &str, body: &[u8]) -> io::Result<Vec<u8>> {
        // The lock also keeps readers from seeing half a file.
        let mut alerts = self.alerts.lock().expect("no panic");
        let file = self.repository.join(path.trim_start_matches('/'));
        match method {
            "POST" if path == ALERTS_PATH => alerts.push(serde_json::from_slice(body)?),
            "POST" => fs::write(file, body)?,
            "DELETE" => fs::remove_file(file)?,
            _ if file.is_dir() => {
                let mut listing = Vec::new();
                for entry in fs::read_dir(file)?.flatten() {
                    let size = entry.metadata()?.len();
                    listing.push(json!({"name": entry.file_name().to_str(), "size": size}));
                }
                return Ok(serde_json::to_vec(&listing)?);
            }
            _ => return fs::read(file),
        }
        Ok(Vec::new())
    }
}
