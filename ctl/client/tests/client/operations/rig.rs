//! Three fake boards with disks, and a client of theirs.

use std::fmt::{self, Debug};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{Class, EventKind, Operation, Phase, ReplicaObstacle, Wanted};
use el2_hyp::record::header::{Header, VERSIONS};
use el2_hyp::record::{Decoder, Section};
use hearth_client::apply::{Applied, plan_apply};
use hearth_client::volumes::plan_adopt;
use hearth_client::{
    CancelToken, Client, ClusterConfig, Code, ConfigSource, Environment, Plan as _, Progress,
    Result, Waited, startup,
};
use hearth_pack as pack;
use serde::Serialize;
use serde::de::DeserializeOwned;
use test_kit::{BoardSpec, Cluster, Disk, Migrations, Pool, SharedCluster};

use crate::fake::Fake;
use crate::json::round_trip;

pub const MIB: usize = 1 << 20;
pub const ALPHA: usize = 0;
pub const BETA: usize = 1;
pub const GAMMA: usize = 2;
pub const DB: GuestId = GuestId(0);
pub const FILES: GuestId = GuestId(1);
pub const BOARDS: [&str; 3] = ["alpha", "beta", "gamma"];
/// The volumes at the start, as [`Rig::volumes`] lists them.
pub const VOLUMES: [&str; 3] = ["alpha/data: rows", "beta/data: rows", "gamma/store: mail"];
const CLUSTER: &str = "\
cluster = { name = 'home', patience = 1500 }
board = [
  { name = 'alpha', address = '10.7.0.1/24' },
  { name = 'beta', address = '10.7.0.2/24' },
  { name = 'gamma', address = '10.7.0.3/24' },
]
[[guest]]
name = 'db'
memory = 16
kernel = 'count.elf'
nic = [{}]
disk = [{ image = 'seed.img', volume = 'data', copies = 2 }]
[[guest]]
name = 'files'
memory = 32
kernel = 'count.elf'
board = 'gamma'
disk = [{ image = 'seed.img', volume = 'store', copies = 1 }]
";

/// Builds a request from its JSON, as a server would.
macro_rules! request {
    ($($fields:tt)*) => { &serde_json::from_value(serde_json::json!({ $($fields)* })).unwrap() };
}
pub(crate) use request;

/// Unwraps a plan or an answer, and passes it through JSON.
#[track_caller]
pub fn stored<T: Serialize + DeserializeOwned + schemars::JsonSchema>(value: Result<T>) -> T {
    serde_json::from_value(round_trip(&value.unwrap())).unwrap()
}

#[track_caller]
pub fn assert_fails(result: Result<impl Debug>, code: Code) {
    let error = result.unwrap_err();
    assert_eq!(error.code, code, "{error}");
}

/// Asserts that a guest is meant to be stopped, and that no board has ever owned it.
#[track_caller]
pub fn assert_never_started(client: &mut Client, name: &str) {
    let view = client.view().unwrap();
    let id = view.guest_named(name).unwrap();
    assert_eq!(view.state.guest(id).unwrap().wanted, Wanted::Stopped);
    let events = Vec::from_iter(
        view.state
            .events
            .iter()
            .filter(|it| it.guest == Some(id))
            .map(|it| it.what),
    );
    assert!(
        events.contains(&EventKind::Created) && !events.contains(&EventKind::Owned),
        "{events:?}"
    );
}

/// Applies the configuration, whatever that destroys.
pub fn apply(client: &mut Client, restart: bool) -> Result<Applied> {
    plan_apply(client, request!("restart": restart))?.execute(client)
}

/// Adopts the foreign volume of that name.
pub fn adopt(client: &mut Client, name: &str) -> Result<()> {
    plan_adopt(client, request!("name": name))?
        .execute(client)
        .map(drop)
}

/// The configuration of a guest with one disk.
pub fn guest_table(name: &str, disk: &str) -> String {
    format!(
        "[[guest]]\nname = '{name}'\nmemory = 16\nkernel = 'count.elf'\ndisk = [{{ {disk} }}]\n"
    )
}

/// Boards in virtual time, and the folder with their configuration.
pub trait World {
    fn folder(&self) -> &Path;
    fn environment(&self) -> Environment;
    fn sleep(&self, duration: Duration);
}

impl World for Fake {
    fn folder(&self) -> &Path {
        self.folder.path()
    }

    fn environment(&self) -> Environment {
        self.environment()
    }

    fn sleep(&self, duration: Duration) {
        self.cluster.sleep(duration);
    }
}

pub struct Rig<W = Fake> {
    pub fake: W,
    trigger: Arc<Mutex<Option<Trigger>>>,
}

/// Runs at the next progress event whose `Debug` form contains `text`.
struct Trigger {
    text: &'static str,
    action: Box<dyn FnOnce(&CancelToken) + Send>,
}

impl<W: World> Rig<W> {
    pub fn of(fake: W) -> Self {
        let trigger = Arc::default();
        Self { fake, trigger }
    }

    /// Adds a guest with one disk to the configuration.
    pub fn add_guest(&self, name: &str, disk: &str) {
        self.append(&guest_table(name, disk));
    }

    pub fn append(&self, tables: &str) {
        let path = self.path("cluster.toml");
        fs::write(&path, fs::read_to_string(&path).unwrap() + tables).unwrap();
    }

    /// Connects, and waits until the cluster is well.
    pub fn connect(&self) -> Client {
        let mut client = self.client();
        assert_eq!(
            startup::wait_until_up(&mut client, Some(Duration::from_secs(60))).unwrap(),
            Waited::Complete
        );
        self.settle();
        client
    }

    /// Connects without waiting.
    pub fn client(&self) -> Client {
        let source = ConfigSource::new(self.path("cluster.toml"));
        Client::connect(ClusterConfig::load(&source).unwrap(), self.environment()).unwrap()
    }

    pub fn environment(&self) -> Environment {
        let cancel = CancelToken::default();
        let (token, trigger) = (cancel.clone(), self.trigger.clone());
        let progress = move |event: Progress| {
            let event = format!("{event:?}");
            let due = trigger
                .lock()
                .unwrap()
                .take_if(|it| event.contains(it.text));
            if let Some(due) = due {
                (due.action)(&token);
            }
        };
        Environment {
            progress: Arc::new(progress),
            cancel,
            ..self.fake.environment()
        }
    }

    /// Sets the [`Trigger`].
    pub fn at(&self, text: &'static str, action: impl FnOnce(&CancelToken) + Send + 'static) {
        let action = Box::new(action);
        *self.trigger.lock().unwrap() = Some(Trigger { text, action });
    }

    pub fn cancel_at(&self, text: &'static str) {
        self.at(text, CancelToken::cancel);
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.fake.folder().join(name)
    }

    /// Replaces a text in the configuration.
    pub fn edit(&self, old: &str, new: &str) {
        let text = fs::read_to_string(self.path("cluster.toml")).unwrap();
        assert!(text.contains(old));
        fs::write(self.path("cluster.toml"), text.replace(old, new)).unwrap();
    }

    /// Lets the boards finish what they have begun.
    pub fn settle(&self) {
        self.fake.sleep(Duration::from_secs(3));
    }
}

impl Rig {
    /// Boots the boards.
    pub fn start() -> Self {
        Self::founded_with("")
    }

    /// Like [`Self::start`], with further tables in the boot packages.
    pub fn founded_with(tables: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let class = write_files(folder.path(), tables);
        let (path, package) = (
            folder.path().join("cluster.toml"),
            folder.path().join("boot.cpio"),
        );
        let specs = BOARDS.map(|board| {
            pack_board(&path, board, &package).unwrap();
            let mut spec = BoardSpec::from_package(&fs::read(&package).unwrap());
            spec.setup.capacity.class = class;
            spec
        });
        let mut cluster = Cluster::new(specs.into());
        cluster.script.migrations = Migrations::Done;
        for board in &mut cluster.boards {
            board.disk = Some(Disk::default());
            board.replica_obstacle = Some(ReplicaObstacle::NoDisk);
        }
        let rig = Self::of(Fake {
            cluster: SharedCluster::new(cluster),
            folder,
        });
        rig.put(ALPHA, "data", "rows", 1);
        rig.put(BETA, "data", "rows", 1);
        rig.put(GAMMA, "store", "mail", 1);
        rig
    }

    pub fn disk<T>(&self, board: usize, action: impl FnOnce(&mut Disk) -> T) -> T {
        action(
            self.fake.cluster.lock().boards[board]
                .disk
                .as_mut()
                .unwrap(),
        )
    }

    pub fn pool(&self, board: usize, action: impl FnOnce(&mut Pool)) {
        self.disk(board, |it| action(&mut it.pool));
    }

    /// Overwrites the start of a volume, as its guest would.
    pub fn write(&self, boards: &[usize], name: &str, word: &str) {
        for &board in boards {
            self.disk(board, |it| {
                it.volumes.get_mut(name).unwrap().bytes[..word.len()]
                    .copy_from_slice(word.as_bytes())
            });
        }
    }

    /// Turns a board on or off, and lets the cluster react.
    pub fn power(&self, board: usize, on: bool) {
        match on {
            true => self.fake.cluster.lock().boot(board),
            false => self.fake.cluster.lock().turn_off(board),
        }
        self.fake.cluster.sleep(Duration::from_secs(12));
    }

    /// The number of files beside the configuration, including hidden ones.
    pub fn file_count(&self) -> usize {
        fs::read_dir(&self.fake.folder).unwrap().count()
    }

    /// Gives a board a volume that begins with `word`.
    pub fn put(&self, board: usize, name: &str, word: &str, mib: usize) {
        let mut bytes = vec![0; mib * MIB];
        bytes[..word.len()].copy_from_slice(word.as_bytes());
        self.disk(board, |it| it.put(name, bytes));
    }

    /// Every volume with its first four bytes, once the boards are idle.
    pub fn volumes(&self) -> Vec<String> {
        self.settle();
        let mut all = Vec::new();
        for (board, fake) in BOARDS.iter().zip(&self.fake.cluster.lock().boards) {
            let disk = fake.disk.as_ref().unwrap();
            assert!(!disk.is_filling(), "{board} has a half-written volume");
            for (name, volume) in &disk.volumes {
                all.push(format!(
                    "{board}/{name}: {}",
                    String::from_utf8_lossy(&volume.bytes[..4])
                ));
            }
        }
        all
    }

    pub fn has(&self, volume: &str) -> bool {
        self.volumes().iter().any(|it| it == volume)
    }

    /// Starts or stops a guest, as another operator would.
    pub fn want(&self, guest: GuestId, wanted: Wanted) {
        self.fake
            .cluster
            .lock()
            .submit(Operation::Want { guest, wanted });
        self.settle();
        assert_eq!(self.runs(guest), wanted == Wanted::Running);
    }

    pub fn runs(&self, guest: GuestId) -> bool {
        self.fake
            .cluster
            .lock()
            .state()
            .guest(guest)
            .is_some_and(|it| it.phase == Phase::Running)
    }
}

/// Writes the configuration, its images and a saved `db`. Returns the class of the board that saved it.
fn write_files(folder: &Path, tables: &str) -> Class {
    let release = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/releases/d9584c5");
    fs::write(folder.join("cluster.toml"), [CLUSTER, tables].concat()).unwrap();
    fs::write(folder.join("seed.img"), "seed").unwrap();
    fs::copy(release.join("count.elf"), folder.join("count.elf")).unwrap();
    let saved = Command::new("xz")
        .arg("-dc")
        .arg(release.join("count.hearth.xz"))
        .output()
        .expect("xz is installed")
        .stdout;
    fs::write(folder.join("db.hearth"), &saved).unwrap();
    let first = Section::read(&saved, 0).unwrap().unwrap();
    let header = Header::from_record(&mut Decoder::new(first.payload)).unwrap();
    Class {
        processor: header.identity.midr as u32,
        features: header.identity.features(),
        gic: header.gic.number(),
        priorities: header.priority_registers,
        frequency: header.frequency,
        format: VERSIONS,
    }
}

pub fn pack_board(configuration: &Path, board: &str, to: &Path) -> Result<()> {
    let arguments = pack::Arguments {
        cluster: configuration.into(),
        output: to.into(),
        board: Some(board.into()),
        key: None,
    };
    pack::pack(&arguments, &(Arc::new(Quiet) as _))?;
    Ok(())
}

struct Quiet;

impl pack::Observer for Quiet {
    fn status(&self, _: fmt::Arguments<'_>) {}
    fn note(&self, _: &str) {}
}
