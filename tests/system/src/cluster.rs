//! Boards in a lab that are a cluster, in the hands of an operator: the tool's commands, in a folder with the cluster's
//! description.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::rc::Rc;
use std::time::Duration;

use hearth_client::replicas::{ReplicaStatus, SyncState};
use hearth_client::why::GuestExplanation;
use serde::de::DeserializeOwned;

use crate::client::{Client, Connection, LabTime};
use crate::lab::{OWNER, UP};
use crate::slots::{self, Slots};
use crate::{Package, disk, json, paths};

/// What the boards are called, where it does not matter.
pub const BOARDS: [&str; 3] = ["alpha", "beta", "gamma"];

/// Lines of each board that are shown of a test that has failed.
const LAST_LINES: usize = 12;

/// A cluster; dropping it ends its lab.
#[derive(Debug)]
pub struct Cluster {
    folder: PathBuf,
    configuration: PathBuf,
    lab: String,
    tool: PathBuf,
    slot: Rc<Slots>,
}

impl Cluster {
    /// The folder of a cluster for the test of that name. Its lab is not up yet.
    ///
    /// # Panics
    /// If the description cannot be written.
    pub fn new(test: &str, package: &Package) -> Self {
        Self::in_slot(test, package, slots::take(1).into())
    }

    /// As [`new`](Self::new), for a second cluster of the same test. It shares this one's slot.
    ///
    /// # Panics
    /// If the description cannot be written.
    pub fn sibling(&self, test: &str, package: &Package) -> Self {
        Self::in_slot(test, package, self.slot.clone())
    }

    fn in_slot(test: &str, package: &Package, slot: Rc<Slots>) -> Self {
        let cluster = Self::of(test, Path::new("cluster.toml"), slot);
        fs::write(&cluster.configuration, package.configuration()).expect("the description");
        cluster
    }

    /// With a description that lies in its folder, unless its path is absolute.
    fn of(test: &str, configuration: &Path, slot: Rc<Slots>) -> Self {
        let folder = paths::results().join(test);
        // Of a drill's traces only this run's.
        let _ = fs::remove_dir_all(folder.join("drill"));
        fs::create_dir_all(folder.join("drill")).expect("a folder");
        Self {
            configuration: folder.join(configuration),
            folder,
            lab: format!("{}-{}", test.replace('_', "-"), std::process::id()),
            tool: paths::tool(),
            slot,
        }
    }

    /// One whose [`BOARDS`] are up, with these options of `hearth lab up`; `guest` runs.
    ///
    /// # Panics
    /// If it does not come up.
    #[track_caller]
    pub fn up(test: &str, package: Package, guest: &str, options: &[&str]) -> Self {
        Self::new(test, &package.on(&BOARDS)).start(guest, options)
    }

    /// As [`up`](Self::up), of a cluster that this file of the project describes; its boards are [`BOARDS`].
    ///
    /// # Panics
    /// If it does not come up.
    #[track_caller]
    pub fn from_file(test: &str, file: &str, guest: &str, options: &[&str]) -> Self {
        let file = paths::project().join(file);
        Self::of(test, &file, slots::take(1).into()).start(guest, options)
    }

    #[track_caller]
    fn start(self, guest: &str, options: &[&str]) -> Self {
        let image = paths::image().display().to_string();
        let configuration = self.configuration.display().to_string();
        let up = [
            "lab",
            "up",
            &configuration,
            "--folder=lab",
            "--image",
            &image,
        ];
        self.good(&[&up, options].concat());
        self.settles(guest);
        self
    }

    /// Waits until all [`BOARDS`] are in, and `guest` runs on one of them.
    ///
    /// # Panics
    /// If that takes too long.
    #[track_caller]
    pub fn settles(&self, guest: &str) {
        let members = BOARDS.len().to_string();
        let until = ["drill", "until", guest, "--running", "--led", "--members"];
        self.good(&[&until[..], &[&members, "--timeout", "90s"]].concat());
    }

    /// Where its description is.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The name of its lab.
    pub fn lab(&self) -> &str {
        &self.lab
    }

    /// Runs further commands with this program, such as an earlier release's `hearth`.
    pub fn use_tool(&mut self, tool: PathBuf) {
        self.tool = tool;
    }

    /// A command, to be run.
    pub fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(&self.tool);
        command
            .args(words)
            .current_dir(&self.folder)
            .env("HEARTH_LAB", &self.lab)
            .env(OWNER, std::process::id().to_string())
            .env("HEARTH_DRILL", self.folder.join("drill"))
            .env("HEARTH_CLUSTER", &self.configuration);
        command
    }

    /// Runs a command.
    ///
    /// # Panics
    /// If the tool does not start.
    pub fn run(&self, words: &[&str]) -> Output {
        self.command(words).output().expect("hearth started")
    }

    /// What a command says that is to succeed.
    ///
    /// # Panics
    /// If it does not.
    #[track_caller]
    pub fn good(&self, words: &[&str]) -> String {
        let output = self.run(words);
        let complaint = String::from_utf8_lossy(&output.stderr);
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{words:?}: {said}{complaint}");
        said
    }

    /// Runs a command with `--json`.
    ///
    /// # Panics
    /// If it fails, or its answer is not a `T`.
    #[track_caller]
    pub fn query<T: DeserializeOwned>(&self, words: &[&str]) -> T {
        json::parse(self.good(&[words, &["--json"]].concat()))
    }

    /// The copies of a guest's replicated volumes.
    #[track_caller]
    pub fn replicas(&self, guest: &str) -> Vec<ReplicaStatus> {
        let why: GuestExplanation = self.query(&["why", guest]);
        why.replicas.map_or_else(Vec::new, |it| it.boards)
    }

    /// The boards whose copy of a guest's volumes is in sync.
    #[track_caller]
    pub fn in_sync_boards(&self, guest: &str) -> Vec<String> {
        let replicas = self.replicas(guest).into_iter();
        replicas
            .filter(|it| it.standing == SyncState::Current)
            .map(|it| it.board)
            .collect()
    }

    /// Waits until a board has said this.
    ///
    /// # Panics
    /// If it does not come in time.
    #[track_caller]
    pub fn wait_for_line(&self, board: &str, text: &str) {
        self.good(&["lab", "wait", board, "--for", text, "--timeout", UP]);
    }

    /// Lets so much of the lab's time pass.
    ///
    /// # Panics
    /// If the lab is down.
    #[track_caller]
    pub fn sleep(&self, time: Duration) {
        self.time().sleep(time);
    }

    /// Looks until something is so; whether it is, within so much of the lab's time.
    ///
    /// # Panics
    /// If the lab is down.
    #[track_caller]
    pub fn until(&self, within: Duration, is_so: impl FnMut() -> bool) -> bool {
        self.time().until(within, is_so)
    }

    /// What a board has said since its first start.
    ///
    /// # Panics
    /// If there is no board of that name.
    #[track_caller]
    pub fn log(&self, board: &str) -> String {
        self.good(&["lab", "log", board])
    }

    /// The numbers that a board has said behind `before`, one in a line. The last line does not count: half of it may
    /// have come yet.
    ///
    /// # Panics
    /// If there is no board of that name.
    #[track_caller]
    pub fn numbers(&self, board: &str, before: &str) -> Vec<u64> {
        // Without `--json` the tool would end an incomplete last line.
        let said: String = json::field(self.good(&["lab", "log", board, "--json"]), "/text");
        let (whole, _) = said.rsplit_once('\n').unwrap_or_default();
        let number = |line: &str| {
            let (_, rest) = line.split_once(before)?;
            let digits = rest.split(|c: char| !c.is_ascii_digit()).next()?;
            digits.parse().ok()
        };
        whole.lines().filter_map(number).collect()
    }

    /// Says how the boards stand, of a test that has failed.
    fn dump_status(&self) {
        let list = self.run(&["lab", "list"]).stdout;
        eprint!("{}", String::from_utf8_lossy(&list));
        for board in BOARDS {
            let log = self.run(&["lab", "log", board]).stdout;
            let log = String::from_utf8_lossy(&log);
            let own: Vec<&str> = log.lines().filter(|it| it.contains("hearth: ")).collect();
            let last = own.len().saturating_sub(LAST_LINES);
            eprintln!("{board} said last:\n{}", own[last..].join("\n"));
        }
    }

    /// The board that owns a guest.
    ///
    /// # Panics
    /// If none does.
    #[track_caller]
    pub fn owner(&self, guest: &str) -> &'static str {
        let said = self.good(&["drill", "owner", guest]);
        let owner = BOARDS.iter().find(|board| **board == said.trim());
        owner.unwrap_or_else(|| panic!("no board: {said}"))
    }

    /// Its time.
    ///
    /// # Panics
    /// If the lab is down.
    #[track_caller]
    pub fn time(&self) -> LabTime {
        LabTime::of(&self.lab).expect("a lab that is up")
    }

    /// A connection from this machine to a guest's port, as `ADDRESS:PORT`.
    ///
    /// # Panics
    /// If the forward does not take it.
    #[track_caller]
    pub fn connect(&self, guest: &str) -> Connection {
        self.time()
            .through(&self.good(&["lab", "forward", "127.0.0.1:0", guest]))
    }

    /// A client at the end of such a [connection](Self::connect).
    #[track_caller]
    pub fn client(&self, guest: &str) -> Client {
        Client::new(self.connect(guest))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.dump_status();
        }
        // It may be down already, or never have come up.
        let _ = self.run(&["lab", "down"]);
        // A long run would otherwise leave gigabytes of boot packages and copies of disks.
        if !std::thread::panicking() {
            remove_files(&self.folder, disk::BASELINE_EXTENSION);
            remove_files(&self.folder.join("lab"), "cpio");
        }
    }
}

/// Removes a folder's files that have this extension. Errors are ignored, since a leftover only takes space.
fn remove_files(folder: &Path, extension: &str) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.path().extension().is_some_and(|it| it == extension) {
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// The board behind this one of [`BOARDS`], behind the last the first.
///
/// # Panics
/// If it is none of them.
pub fn next(board: &str) -> &'static str {
    let at = BOARDS.iter().position(|it| *it == board);
    let at = at.expect("a board of the cluster");
    BOARDS[(at + 1) % BOARDS.len()]
}
