//! Runs the `hearth` program against the test kit's fake boards, over UDP on loopback.

use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use cluster_proto::ids::GuestId;
use cluster_proto::service::damage::DamageLog;
use cluster_proto::service::guest_health::Symptom;
use cluster_proto::state::types::{Class, ReplicaObstacle};
use hearth_common::wire::BULK_PORT;
use serde_json::Value;
use test_kit::{
    BoardSpec, Cluster, Consoles, Disk, FullState, Resync, Standbys, Switches, UdpCluster,
};
pub use test_kit::{CONSOLE_OUTPUT, Migrations};

/// How long something may take on a machine full of tests.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// A cluster of boards in a thread, and its folder.
pub struct Boards {
    pub folder: tempfile::TempDir,
    names: Vec<String>,
    cluster: UdpCluster,
}

/// `hearth` in `folder`.
pub fn command(folder: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hearth"));
    command
        .args(arguments)
        .current_dir(folder)
        .env_remove("HEARTH_LAB")
        .env_remove("HEARTH_CLUSTER");
    command
}

/// Runs `hearth` in `folder`.
pub fn hearth(folder: &Path, arguments: &[&str]) -> Output {
    let mut command = command(folder, arguments);
    command.output().expect("hearth starts")
}

/// Writes the configuration `text`, and packs it for each of `boards`.
fn pack(folder: &Path, text: &str, boards: &[&str]) -> Vec<BoardSpec> {
    fs::write(folder.join("cluster.toml"), text).unwrap();
    let spec = |name: &&str| {
        let file = format!("{name}.cpio");
        let packed = hearth(
            folder,
            &["pack", "cluster.toml", "--board", name, "-o", &file],
        );
        assert!(packed.status.success(), "{packed:?}");
        BoardSpec::from_package(&fs::read(folder.join(&file)).unwrap())
    };
    boards.iter().map(spec).collect()
}

/// Boards migrate no guest unless a test allows it, and create no replica by themselves.
fn set_defaults(cluster: &mut Cluster) {
    cluster.script.migrations = Migrations::Refused;
    for board in &mut cluster.boards {
        board.replica_obstacle = Some(ReplicaObstacle::NoDisk);
    }
}

impl Boards {
    /// Packs and boots the boards of `text`, a cluster's description; its first guest's kernel is `kernel`. `peers` are
    /// witnesses that run elsewhere.
    pub fn start(text: &str, boards: &[&str], peers: &[SocketAddrV4]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("kernel"), vec![1; 5_000]).unwrap();
        let specs = pack(folder.path(), text, boards);
        Self {
            cluster: UdpCluster::start(specs, Ipv4Addr::LOCALHOST, None, peers, set_defaults),
            folder,
            names: boards.iter().map(ToString::to_string).collect(),
        }
    }

    /// The same for boards of a class with these disks, in a folder that has the guests' files.
    pub fn with_disks(
        folder: tempfile::TempDir,
        text: &str,
        boards: &[&str],
        disks: Vec<Disk>,
        class: Class,
    ) -> Self {
        // The port for streams is fixed, so each such cluster takes a loopback address of its own.
        let mut hosts = (1..=u8::MAX).map(|last| Ipv4Addr::new(127, 44, 0, last));
        let bound = hosts.find_map(|it| Some((it, UdpSocket::bind((it, BULK_PORT)).ok()?)));
        let (host, bulk) = bound.expect("a free loopback address");
        let mut specs = pack(folder.path(), text, boards);
        for spec in &mut specs {
            spec.setup.capacity.class = class;
        }
        let cluster = UdpCluster::start(specs, host, Some(bulk), &[], |cluster| {
            set_defaults(cluster);
            for (board, disk) in cluster.boards.iter_mut().zip(disks) {
                board.disk = Some(disk);
            }
        });
        Self {
            cluster,
            folder,
            names: boards.iter().map(ToString::to_string).collect(),
        }
    }

    fn number(&self, name: &str) -> usize {
        let place = self.names.iter().position(|it| it == name);
        place.expect("one of the boards")
    }

    /// Pulls a board's plug; it comes back by `on` as another life.
    pub fn off(&self, name: &str) {
        self.cluster.lock().turn_off(self.number(name));
    }

    /// Starts a board anew.
    pub fn on(&self, name: &str) {
        self.cluster.lock().boot(self.number(name));
    }

    /// Nothing from `from` arrives at `to`, or everything again.
    pub fn cut(&self, from: &str, to: &str, on: bool) {
        let way = (self.number(from), self.number(to));
        let cut = &mut self.cluster.lock().network.cuts;
        if on {
            cut.insert(way);
        } else {
            cut.remove(&way);
        }
    }

    /// A guest puts itself to sleep.
    pub fn sleeps(&self, guest: GuestId) {
        self.cluster.lock().script.asleep.insert(guest);
    }

    /// What becomes of standbys from now on.
    pub fn standbys(&self, standbys: Standbys) {
        self.cluster.lock().script.standbys = standbys;
    }

    /// From now on boards lose all images of this many bytes, and keep the cluster state.
    pub fn lose_images(&self, length: Option<usize>) {
        self.cluster.lock().script.lost_image_length = length;
    }

    /// What becomes of moves from now on.
    pub fn moves(&self, moves: Migrations) {
        self.cluster.lock().script.migrations = moves;
    }

    /// Why no board can start a guest from now on; none: all can.
    pub fn start_nothing(&self, why: Option<&'static str>) {
        self.cluster.lock().script.start_error = why;
    }

    /// Makes the first guest dead, or healthy again.
    pub fn set_symptom(&self, symptom: Option<Symptom>) {
        self.cluster.lock().script.symptoms =
            symptom.map(|it| (GuestId(0), it)).into_iter().collect();
    }

    /// For how long guests have given no sign of life, seconds; none if they have.
    pub fn silent(&self, seconds: Option<u32>) {
        self.cluster.lock().script.silent_seconds = seconds;
    }

    /// Whether boards are not brought up to date with guests' replicated volumes from now on.
    pub fn apart(&self, on: bool) {
        self.cluster.lock().script.resync = if on { Resync::Stalled } else { Resync::Instant };
    }

    /// Looks at a board's disk, or changes it.
    pub fn disk<T>(&self, name: &str, act: impl FnOnce(&mut Disk) -> T) -> T {
        act(self.cluster.lock().boards[self.number(name)]
            .disk
            .as_mut()
            .expect("a disk"))
    }

    /// From now on guests leave their volumes alone.
    pub fn idle(&self) {
        self.cluster.lock().script.volumes_unused = true;
    }

    /// The newest cluster state.
    pub fn cluster_state(&self) -> Box<FullState> {
        Box::new(self.cluster.lock().state().clone())
    }

    /// Gives each board a disk with these volumes of guests.
    pub fn equip(&self, volumes: &[&str]) {
        let state = self.cluster_state();
        for board in &mut self.cluster.lock().boards {
            let disk = board.disk.insert(Disk::default());
            volumes.iter().for_each(|it| disk.put(it, vec![0; 1 << 20]));
            for known in state.volumes() {
                if let Some(volume) = disk.volumes.get_mut(known.name.as_str()) {
                    volume.id = known.id;
                }
            }
        }
    }

    /// How many writes found no room on guests' disks; none while there is much.
    pub fn full(&self, failed: Option<u64>) {
        self.cluster.lock().script.failed_writes = failed;
    }

    /// How warm boards are, as their firmware tells: thousandths of a degree Celsius.
    pub fn heat(&self, temperature: u32) {
        self.cluster.lock().script.temperature = Some(temperature);
    }

    /// Changes what a board has found on its disk.
    pub fn damage(&self, name: &str, change: impl FnOnce(&mut DamageLog)) {
        change(&mut self.cluster.lock().boards[self.number(name)].damage);
    }

    /// Changes what boards log and report, and how guests read their consoles.
    pub fn consoles(&self, change: impl FnOnce(&mut Consoles)) {
        change(&mut self.cluster.lock().script.consoles);
    }

    /// Changes what boards report about services.
    pub fn switches(&self, change: impl FnOnce(&mut Switches)) {
        change(&mut self.cluster.lock().script.switches);
    }

    /// The kit's cluster, which is paused while the guard lives.
    pub fn lock(&self) -> std::sync::MutexGuard<'_, Cluster> {
        self.cluster.lock()
    }

    /// Where the boards are.
    pub fn addresses(&self) -> &[SocketAddrV4] {
        self.cluster.addresses()
    }

    /// The folder's path of `name`.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// What was typed at guests until now.
    pub fn typed(&self) -> Vec<u8> {
        self.cluster.lock().script.consoles.typed.clone()
    }

    /// Runs `hearth` against these boards.
    pub fn hearth(&self, arguments: &[&str]) -> Output {
        let mut command = self.command(arguments);
        command.output().expect("hearth starts")
    }

    /// `hearth` against these boards.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let places = self.names.iter().zip(self.cluster.addresses());
        let places: Vec<_> = places
            .map(|(name, at)| format!("--at={name}={at}"))
            .collect();
        let mut all: Vec<_> = arguments.to_vec();
        all.extend(places.iter().map(String::as_str));
        command(self.folder.path(), &all)
    }

    /// The JSON of a command that succeeds, tried again until `good` is content with it.
    pub fn eventually(&self, arguments: &[&str], good: impl Fn(&Value) -> bool) -> Value {
        let mut all = arguments.to_vec();
        all.push("--json");
        let begun = Instant::now();
        loop {
            let output = self.hearth(&all);
            let json: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
            if good(&json) {
                return json;
            }
            assert!(
                begun.elapsed() < TIMEOUT,
                "{arguments:?} does not come to what is expected: {json:#}\n{}",
                String::from_utf8_lossy(&output.stderr)
            );
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Waits until nothing is wrong.
    pub fn well(&self) -> Value {
        self.eventually(&["status"], |status| status["well"] == true)
    }

    /// What a command prints that ends with `code`.
    pub fn says(&self, code: i32, arguments: &[&str]) -> String {
        let output = self.hearth(arguments);
        let text = [&output.stdout[..], &output.stderr].concat();
        let text = String::from_utf8_lossy(&text).into_owned();
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {text}");
        text
    }
}
