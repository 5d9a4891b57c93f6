//! Runs programs, and waits for things to happen.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Far beyond what anything takes on a machine that is busy.
const TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The checkout.
pub fn project() -> PathBuf {
    let project = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    project.canonicalize().expect("the checkout")
}

/// An empty folder for a test, which stays afterwards.
pub fn results(test: &str) -> PathBuf {
    let folder = project().join("target/kubernetes-tests").join(test);
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder).expect("a folder");
    folder
}

/// Asks until `check` succeeds. Its last error says what was seen instead.
#[track_caller]
pub fn eventually<T>(what: &str, mut check: impl FnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match check() {
            Ok(value) => return value,
            Err(seen) => assert!(
                Instant::now() < deadline,
                "waited in vain for {what}: {seen}"
            ),
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Runs a command with that input. Returns its output, or if it fails its output and its complaint.
pub fn output(command: &mut Command, input: &str) -> Result<String, String> {
    let mut file = tempfile::tempfile().expect("a temporary file");
    file.write_all(input.as_bytes()).expect("the input");
    std::io::Seek::rewind(&mut file).expect("its start");
    let program = command.get_program().to_owned();
    let ended = command.stdin(file).output();
    let ended = ended.unwrap_or_else(|error| panic!("cannot run {}: {error}", program.display()));
    let text = String::from_utf8_lossy(&ended.stdout).into_owned();
    match ended.status.success() {
        true => Ok(text),
        false => Err(text + &String::from_utf8_lossy(&ended.stderr)),
    }
}

/// A program that runs until this is dropped, and is then killed.
pub struct Process(Child);

impl Process {
    /// Starts it, and appends its output to `log`.
    pub fn start(command: &mut Command, log: &Path) -> Self {
        let log = File::options()
            .create(true)
            .append(true)
            .open(log)
            .expect("a log");
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a log"))
            .stderr(log);
        let started = command.spawn();
        Self(started.unwrap_or_else(|error| {
            panic!("cannot run {}: {error}", command.get_program().display())
        }))
    }

    /// Sends it a signal, such as `TERM`.
    pub fn signal(&self, name: &str) {
        let mut kill = Command::new("sh");
        output(
            kill.args(["-c", &format!("kill -{name} {}", self.0.id())]),
            "",
        )
        .expect("a signal");
    }

    /// Its exit code, if it has ended.
    pub fn exit_code(&mut self) -> Option<i32> {
        self.0
            .try_wait()
            .expect("its state")
            .map(|it| it.code().unwrap_or(-1))
    }

    /// The most memory that it has had resident, in MiB.
    pub fn peak_mib(&self) -> f64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.0.id())).expect("it runs");
        let line = status.lines().find_map(|it| it.strip_prefix("VmHWM:"));
        let kib = line.and_then(|it| it.trim_end_matches("kB").trim().parse::<f64>().ok());
        kib.expect("its peak") / 1_024.0
    }

    /// The processor time that it has used, in seconds.
    pub fn cpu_seconds(&self) -> f64 {
        const TICKS_PER_SECOND: f64 = 100.0;
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.0.id())).expect("it runs");
        let fields = stat
            .rsplit_once(')')
            .expect("its name")
            .1
            .split_whitespace();
        let user_and_system = fields.skip(11).take(2).flat_map(str::parse::<f64>);
        user_and_system.sum::<f64>() / TICKS_PER_SECOND
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
