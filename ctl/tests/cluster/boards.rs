//! Boards for the tool to speak with: the agents of real boards over UDP on this machine's loopback, with guests that
//! only pretend.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use cluster_proto::agent::peers::{Destination, Endpoint};
use cluster_proto::agent::{Agent, AgentHost, GuestHost, RestoreProgress};
use cluster_proto::ids::{BoardId, Epoch, GuestId, Incarnation, Micros, MigrationId, ServiceId};
use cluster_proto::initial_state::initial_state;
use cluster_proto::limits::{BOARDS, GUESTS, LOG, VOLUMES};
use cluster_proto::node::{FrameKey, Journal, Local, Setup};
use cluster_proto::package::Package;
use cluster_proto::service::alerts::Alert;
use cluster_proto::service::balancing::{AnnouncerReport, BackendReport, LearnedAddresses};
use cluster_proto::service::checkpoints::BoardCheckpoints;
use cluster_proto::service::contents::CHUNK_PIECE;
use cluster_proto::service::damage::{DamageLog, DamagePage};
use cluster_proto::service::fetch::Store;
use cluster_proto::service::health::BoardHealth;
use cluster_proto::service::log::LogRange;
use cluster_proto::service::overlays::{FullDisk, FullDisks};
use cluster_proto::service::silent::{SilentGuest, SilentGuests};
use cluster_proto::service::volumes::{
    DiskVolume, DiskVolumes, VolumeError, VolumeRequest, VolumeState,
};
use cluster_proto::service::{SaveRefusal, StartError};
use cluster_proto::state::ClusterState;
use cluster_proto::state::types::{
    Capacity, Class, Digest, InSync, Protection, Reason, Replica, SetChange,
};
use cluster_proto::wire::auth::ClusterKey;
use hearth_common::wire::BULK_PORT;
use hearth_pack::FullClusterState;
use serde_json::Value;

use super::disks::{Disk, resync};
use super::protect::Standbys;
use super::services::Switches;
use super::visible::Consoles;

type Board = Agent<ClusterKey, BOARDS, GUESTS, VOLUMES, LOG>;

/// What guests say.
pub const SAID: &[u8] = b"Welcome\nlogin: ";
/// How long something may take on a machine full of tests.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// What boards make of an order to move a guest.
#[derive(Clone, Copy, Default)]
pub enum Moves {
    /// They cannot, and say so.
    #[default]
    Refused,
    /// It is done at once.
    Done,
    /// It goes on for ever.
    Endless,
}

/// What a test does to boards.
#[derive(Default)]
struct Weather {
    moves: Moves,
    standbys: Standbys,
    consoles: Consoles,
    switches: Switches,
    off: BTreeSet<usize>,
    /// From whom to whom nothing arrives.
    cut: BTreeSet<(usize, usize)>,
    /// What was typed at guests.
    typed: Vec<u8>,
    /// Guests that sleep.
    asleep: BTreeSet<GuestId>,
    /// For how long guests have given no sign of life, seconds.
    silent: Option<u32>,
    /// Whether a board is not brought up to date with guests' volumes.
    apart: bool,
    /// How many writes found no room on guests' disks, if these are full or nearly so.
    full: Option<u64>,
    /// The volumes that each board's disk has for guests; there are no disks without any.
    volumes: &'static [&'static str],
    /// The boards' disks, by number, if they keep what their volumes hold.
    disks: Vec<Disk>,
    /// The class of all boards, if it matters.
    class: Option<Class>,
    /// Whether guests leave their volumes alone, so that no first in-sync set is formed.
    idle: bool,
    /// The newest cluster state that any board has, if boards have disks.
    state: Option<Box<FullClusterState>>,
    /// Boards lose all images of this many bytes.
    lost_length: Option<usize>,
    /// Why no board can start a guest, if none can.
    unstarted: Option<&'static str>,
    /// Boards' firmware tells how warm they are: thousandths of a degree Celsius.
    temperature: Option<u32>,
    /// What each board has found on its disk.
    damage: BTreeMap<usize, DamageLog>,
}

/// A cluster of boards in a thread, and its folder.
pub struct Boards {
    pub folder: tempfile::TempDir,
    names: Vec<String>,
    addresses: Vec<SocketAddrV4>,
    weather: Arc<Mutex<Weather>>,
    end: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
    /// Where the tool sends a saved guest. Nobody answers there.
    _bulk: Option<UdpSocket>,
}

/// What a board has and does.
struct Body {
    at: usize,
    socket: UdpSocket,
    everyone: Vec<SocketAddrV4>,
    images: BTreeMap<Digest, (Vec<u8>, bool)>,
    copies: BTreeMap<GuestId, Epoch>,
    events: VecDeque<Local>,
    weather: Arc<Mutex<Weather>>,
}

impl Body {
    /// Does something with the board's disk, if it has one.
    fn disk<T>(&self, act: impl FnOnce(&mut Disk) -> T) -> Option<T> {
        self.weather.lock().unwrap().disks.get_mut(self.at).map(act)
    }

    fn switches<T>(&self, act: impl FnOnce(&mut Switches) -> T) -> T {
        act(&mut self.weather.lock().unwrap().switches)
    }

    fn put(&self, to: SocketAddrV4, frame: &[u8]) {
        let weather = self.weather.lock().unwrap();
        let to_board = self.everyone.iter().position(|it| *it == to);
        let cut = to_board.is_some_and(|to| weather.cut.contains(&(self.at, to)));
        if !cut && !weather.off.contains(&self.at) {
            // A full buffer loses it, as a network may.
            let _ = self.socket.send_to(frame, to);
        }
    }
}

const NO_DISK: VolumeState = VolumeState::refused(VolumeError::NoDisk);

impl Store for Body {
    fn write(&mut self, digest: &Digest, from: u32, bytes: &[u8]) {
        let image = self.images.get_mut(digest).expect("begun before");
        image.0[from as usize..][..bytes.len()].copy_from_slice(bytes);
    }

    fn read(&self, digest: &Digest, from: u32, to: &mut [u8]) -> bool {
        let image = self.images.get(digest);
        let here = image.and_then(|it| it.0.get(from as usize..from as usize + to.len()));
        here.map(|bytes| to.copy_from_slice(bytes)).is_some()
    }
}

impl AgentHost<BOARDS, GUESTS, VOLUMES> for Body {
    fn send(&mut self, to: Destination, frame: &[u8]) {
        match to {
            Destination::Everyone => {
                let others = self.everyone.iter().enumerate();
                for (_, to) in others.filter(|(at, _)| *at != self.at) {
                    self.put(*to, frame);
                }
            }
            Destination::One(to) => self.put(SocketAddrV4::new(to.address.into(), to.port), frame),
        }
    }

    fn read_log(&self, from: u64, to: &mut [u8]) -> LogRange {
        self.weather.lock().unwrap().consoles.log.read(from, to)
    }

    fn alert(&self, index: u8) -> Option<Alert> {
        let weather = self.weather.lock().unwrap();
        weather.consoles.alerts.get(index).filter(|_| self.at == 0)
    }

    fn persist(&mut self, _: Journal, _: &[u8]) {
        panic!("these boards have no journal");
    }
}

impl GuestHost<BOARDS, GUESTS, VOLUMES> for Body {
    fn start(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        _: Option<MigrationId>,
        state: &ClusterState<BOARDS, GUESTS, VOLUMES>,
    ) -> Result<(), Reason> {
        let here = BoardId(self.at as u8);
        self.disk(|disk| disk.open(state, guest, here))
            .transpose()?;
        if self.weather.lock().unwrap().unstarted.is_some() {
            return Err(Reason::StartFailed);
        }
        assert!(self.copies.insert(guest, epoch).is_none());
        let name = state.guest(guest).unwrap().spec.name.to_string();
        self.switches(|it| it.names.insert(guest, name));
        self.events.push_back(Local::Started { guest, epoch });
        Ok(())
    }

    fn send_guest(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        id: MigrationId,
        _: BoardId,
        _: Destination,
        _: Option<u16>,
    ) {
        let end = match self.weather.lock().unwrap().moves {
            Moves::Refused => Local::Stays {
                guest,
                epoch,
                id,
                reason: Reason::CannotMove,
            },
            Moves::Done => Local::Ready { guest, epoch, id },
            Moves::Endless => return,
        };
        self.events.push_back(end);
    }

    fn protect(
        &mut self,
        order: (GuestId, Epoch, MigrationId),
        _: (BoardId, Destination),
        _: Protection,
    ) {
        self.events
            .extend(self.weather.lock().unwrap().standbys.outcome(order));
    }

    fn checkpoints(&self) -> BoardCheckpoints {
        let standbys = self.weather.lock().unwrap().standbys;
        self.copies
            .keys()
            .map(|it| standbys.measured(*it))
            .collect()
    }

    fn backend_report(&self, _: ServiceId, guest: GuestId) -> Option<BackendReport> {
        self.copies.get(&guest)?;
        Some(self.switches(|it| it.backend(guest)))
    }

    fn announcer_report(&self, _: ServiceId) -> Option<AnnouncerReport> {
        Some(self.switches(|it| it.announcer()))
    }

    fn learned_addresses(&self, guest: GuestId) -> LearnedAddresses {
        self.switches(|it| it.learned(guest))
    }

    fn unstarted(&self, _: GuestId) -> StartError {
        let why = self.weather.lock().unwrap().unstarted;
        StartError::try_from(why.unwrap_or_default()).unwrap()
    }

    fn silent(&self) -> SilentGuests {
        let seconds = self.weather.lock().unwrap().silent;
        let silent = |guest: &GuestId| {
            Some(SilentGuest {
                guest: *guest,
                seconds: seconds?,
            })
        };
        self.copies.keys().filter_map(silent).collect()
    }

    fn health(&mut self) -> Option<BoardHealth> {
        let temperature = self.weather.lock().unwrap().temperature?;
        Some(BoardHealth {
            temperature,
            slowed: 0,
            slowed_earlier: 1,
        })
    }

    fn damage(&self, from: u32) -> DamagePage {
        let mut weather = self.weather.lock().unwrap();
        weather
            .damage
            .entry(self.at)
            .or_default()
            .page(Micros(1), from)
    }

    fn full_disks(&self) -> FullDisks {
        let failed = self.weather.lock().unwrap().full;
        let full = |guest: &GuestId| {
            Some(FullDisk {
                guest: *guest,
                serial: *b"disk-of-20-letters--",
                written_mib: 30,
                most_mib: 32,
                failed: failed?,
            })
        };
        self.copies.keys().filter_map(full).collect()
    }

    fn abandon_move(&mut self, _: GuestId, _: Epoch, _: MigrationId) {}

    fn brought(&self, _: GuestId, _: Epoch, _: MigrationId) -> RestoreProgress {
        RestoreProgress::Nothing
    }

    fn save(
        &mut self,
        _: GuestId,
        _: Epoch,
        _: MigrationId,
        _: Destination,
    ) -> Option<SaveRefusal> {
        Some(SaveRefusal::NotHere)
    }

    fn renew(&mut self, _: GuestId, _: Epoch, _: Epoch) {
        panic!("these boards keep no guest for which they asked for a hand-over");
    }

    fn freeze(&mut self, _: GuestId, _: Epoch) {}

    fn resume(&mut self, _: GuestId, _: Epoch) {}

    fn destroy(&mut self, guest: GuestId, epoch: Epoch) {
        self.copies.remove(&guest);
        self.disk(|disk| disk.close(Some(guest)));
        let reason = Reason::Operator;
        self.events.push_back(Local::Gone {
            guest,
            epoch,
            reason,
        });
    }

    fn permit(&mut self, _: GuestId, _: Epoch, _: Micros) {}

    fn has_image(&self, digest: &Digest) -> bool {
        self.image_length(digest).is_some()
    }

    fn image_length(&self, digest: &Digest) -> Option<u32> {
        let image = self.images.get(digest).filter(|image| image.1)?;
        Some(image.0.len() as u32)
    }

    fn is_fetched(&self, digest: &Digest) -> bool {
        self.has_image(digest)
    }

    fn begin_image(&mut self, digest: &Digest, length: u32) -> bool {
        let room = vec![0; length as usize];
        self.images.insert(*digest, (room, false)).is_none()
    }

    fn end_image(&mut self, digest: &Digest, whole: bool) {
        if whole {
            self.images.get_mut(digest).expect("begun before").1 = true;
        } else {
            self.images.remove(digest);
        }
    }

    fn drop_images(&mut self, needs: &dyn Fn(&Digest) -> bool) {
        self.images
            .retain(|digest, image| !image.1 || needs(digest));
    }

    fn is_asleep(&self, guest: GuestId) -> bool {
        let weather = self.weather.lock().unwrap();
        self.copies.contains_key(&guest) && weather.asleep.contains(&guest)
    }

    fn change_volume(&mut self, order: &VolumeRequest) -> VolumeState {
        self.disk(|disk| disk.change(order)).unwrap_or(NO_DISK)
    }

    fn fill_volume(&mut self, id: u64, place: (u32, u8), bytes: &[u8]) -> VolumeState {
        self.disk(|disk| disk.fill(id, place, bytes))
            .unwrap_or(NO_DISK)
    }

    fn seek_volume(&mut self, id: u64, chunk: u32) -> VolumeState {
        self.disk(|disk| disk.seek(id, chunk)).unwrap_or(NO_DISK)
    }

    fn read_volume(&mut self, _: u64, piece: u8, to: &mut [u8; CHUNK_PIECE]) {
        self.disk(|disk| disk.read(piece, to));
    }

    fn volumes(&self, from: u8) -> Option<DiskVolumes> {
        if let Some(listed) = self.disk(|disk| disk.list(from)) {
            return Some(listed);
        }
        let names = self.weather.lock().unwrap().volumes;
        let volume = |name: &&str| DiskVolume {
            name: (*name).try_into().unwrap(),
            mib: 1,
            read_only: false,
            taken: true,
            ready: true,
            replica: 0,
        };
        (!names.is_empty()).then(|| DiskVolumes {
            mib: 64,
            free_mib: 32,
            count: names.len() as u8,
            volumes: names.iter().skip(from.into()).map(volume).collect(),
        })
    }

    fn wake(&mut self, guest: GuestId) -> bool {
        let is_here = self.copies.contains_key(&guest);
        if is_here {
            self.weather.lock().unwrap().asleep.remove(&guest);
        }
        is_here
    }

    fn listen(&mut self, guest: GuestId, from: u64, to: &mut [u8]) -> Option<(u64, usize)> {
        self.copies.get(&guest)?;
        let rest = SAID.get(from as usize..).unwrap_or_default();
        to[..rest.len()].copy_from_slice(rest);
        Some((from, rest.len()))
    }

    fn offer_input(&mut self, guest: GuestId, keys: &[u8]) -> usize {
        if !self.copies.contains_key(&guest) {
            return 0;
        }
        let mut weather = self.weather.lock().unwrap();
        let taken = weather.consoles.take(keys.len());
        weather.typed.extend(&keys[..taken]);
        taken
    }

    fn type_in(&mut self, guest: GuestId, keys: &[u8]) -> bool {
        self.weather.lock().unwrap().typed.extend(keys);
        self.copies.contains_key(&guest)
    }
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

impl Boards {
    /// Packs and boots the boards of `text`, a cluster's description; its first guest's kernel is `kernel`. `peers` are
    /// witnesses that run elsewhere.
    pub fn start(text: &str, boards: &[&str], peers: &[SocketAddrV4]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("kernel"), vec![1; 5_000]).unwrap();
        let network = (Ipv4Addr::LOCALHOST, peers);
        Self::launch(folder, text, boards, network, Weather::default())
    }

    /// The same for boards of a class with these disks, in a folder that has the guests' files.
    pub fn with_disks(
        folder: tempfile::TempDir,
        text: &str,
        boards: &[&str],
        (disks, class): (Vec<Disk>, Class),
    ) -> Self {
        // The port for saved guests is fixed, so each such cluster takes a loopback address of its own.
        let mut hosts = (1..=u8::MAX).map(|last| Ipv4Addr::new(127, 44, 0, last));
        let bound = hosts.find_map(|it| Some((it, UdpSocket::bind((it, BULK_PORT)).ok()?)));
        let (host, bulk) = bound.expect("a free loopback address");
        let weather = Weather {
            disks,
            class: Some(class),
            ..Weather::default()
        };
        let mut boards = Self::launch(folder, text, boards, (host, &[]), weather);
        boards._bulk = Some(bulk);
        boards
    }

    fn launch(
        folder: tempfile::TempDir,
        text: &str,
        boards: &[&str],
        (host, peers): (Ipv4Addr, &[SocketAddrV4]),
        weather: Weather,
    ) -> Self {
        fs::write(folder.path().join("cluster.toml"), text).unwrap();
        let sockets: Vec<_> = boards
            .iter()
            .map(|_| UdpSocket::bind((host, 0)).unwrap())
            .collect();
        let address = |socket: &UdpSocket| match socket.local_addr().unwrap() {
            SocketAddr::V4(address) => address,
            SocketAddr::V6(_) => panic!("bound to IPv4"),
        };
        let addresses: Vec<_> = sockets.iter().map(address).collect();
        let everyone: Vec<_> = addresses.iter().chain(peers).copied().collect();
        let weather = Arc::new(Mutex::new(weather));
        let mut bodies = Vec::new();
        let mut packages = Vec::new();
        for (at, (name, socket)) in boards.iter().zip(sockets).enumerate() {
            let file = format!("{name}.cpio");
            let arguments = ["pack", "cluster.toml", "--board", name, "-o", &file];
            let packed = hearth(folder.path(), &arguments);
            assert!(packed.status.success(), "{packed:?}");
            packages.push(fs::read(folder.path().join(&file)).unwrap());
            socket.set_nonblocking(true).unwrap();
            bodies.push(Body {
                at,
                socket,
                everyone: everyone.clone(),
                images: BTreeMap::new(),
                copies: BTreeMap::new(),
                events: VecDeque::new(),
                weather: Arc::clone(&weather),
            });
        }
        let end = Arc::new(AtomicBool::new(false));
        let (ending, seen) = (Arc::clone(&end), Arc::clone(&weather));
        let thread = std::thread::Builder::new()
            .stack_size(16 << 20)
            .spawn(move || run(bodies, &packages, &seen, &ending))
            .unwrap();
        Self {
            folder,
            names: boards.iter().map(ToString::to_string).collect(),
            addresses,
            weather,
            end,
            thread: Some(thread),
            _bulk: None,
        }
    }

    fn number(&self, name: &str) -> usize {
        let place = self.names.iter().position(|it| it == name);
        place.expect("one of the boards")
    }

    /// Pulls a board's plug; it comes back by `on` as another life.
    pub fn off(&self, name: &str) {
        self.weather.lock().unwrap().off.insert(self.number(name));
    }

    /// Starts a board anew.
    pub fn on(&self, name: &str) {
        self.weather.lock().unwrap().off.remove(&self.number(name));
    }

    /// Nothing from `from` arrives at `to`, or everything again.
    pub fn cut(&self, from: &str, to: &str, on: bool) {
        let way = (self.number(from), self.number(to));
        let cut = &mut self.weather.lock().unwrap().cut;
        if on {
            cut.insert(way);
        } else {
            cut.remove(&way);
        }
    }

    /// A guest puts itself to sleep.
    pub fn sleeps(&self, guest: GuestId) {
        self.weather.lock().unwrap().asleep.insert(guest);
    }

    /// What becomes of standbys from now on.
    pub fn standbys(&self, standbys: Standbys) {
        self.weather.lock().unwrap().standbys = standbys;
    }

    /// From now on boards lose all images of this many bytes, and keep the cluster state.
    pub fn lose_images(&self, length: Option<usize>) {
        self.weather.lock().unwrap().lost_length = length;
    }

    /// What becomes of moves from now on.
    pub fn moves(&self, moves: Moves) {
        self.weather.lock().unwrap().moves = moves;
    }

    /// Why no board can start a guest from now on; none: all can.
    pub fn start_nothing(&self, why: Option<&'static str>) {
        self.weather.lock().unwrap().unstarted = why;
    }

    /// For how long guests have given no sign of life, seconds; none if they have.
    pub fn silent(&self, seconds: Option<u32>) {
        self.weather.lock().unwrap().silent = seconds;
    }

    /// Whether boards are not brought up to date with guests' replicated volumes from now on.
    pub fn apart(&self, on: bool) {
        self.weather.lock().unwrap().apart = on;
    }

    /// Looks at a board's disk, or changes it.
    pub fn disk<T>(&self, name: &str, act: impl FnOnce(&mut Disk) -> T) -> T {
        act(&mut self.weather.lock().unwrap().disks[self.number(name)])
    }

    /// From now on guests leave their volumes alone.
    pub fn idle(&self) {
        self.weather.lock().unwrap().idle = true;
    }

    /// The newest cluster state of boards with disks.
    pub fn cluster_state(&self) -> Box<FullClusterState> {
        let state = self.weather.lock().unwrap().state.clone();
        state.expect("the boards have disks, and run")
    }

    /// Gives each board a disk with these volumes of guests.
    pub fn equip(&self, volumes: &'static [&'static str]) {
        self.weather.lock().unwrap().volumes = volumes;
    }

    /// How many writes found no room on guests' disks; none while there is much.
    pub fn full(&self, failed: Option<u64>) {
        self.weather.lock().unwrap().full = failed;
    }

    /// How warm boards are, as their firmware tells: thousandths of a degree Celsius.
    pub fn heat(&self, temperature: u32) {
        self.weather.lock().unwrap().temperature = Some(temperature);
    }

    /// Changes what a board has found on its disk.
    pub fn damage(&self, name: &str, change: impl FnOnce(&mut DamageLog)) {
        let mut weather = self.weather.lock().unwrap();
        change(weather.damage.entry(self.number(name)).or_default());
    }

    /// Changes what boards log and report, and how guests read their consoles.
    pub fn consoles(&self, change: impl FnOnce(&mut Consoles)) {
        change(&mut self.weather.lock().unwrap().consoles);
    }

    /// Changes what boards report about services.
    pub fn switches(&self, change: impl FnOnce(&mut Switches)) {
        change(&mut self.weather.lock().unwrap().switches);
    }

    /// Where the boards are.
    pub fn addresses(&self) -> &[SocketAddrV4] {
        &self.addresses
    }

    /// The folder's path of `name`.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// What was typed at guests until now.
    pub fn typed(&self) -> Vec<u8> {
        self.weather.lock().unwrap().typed.clone()
    }

    /// Runs `hearth` against these boards.
    pub fn hearth(&self, arguments: &[&str]) -> Output {
        let mut command = self.command(arguments);
        command.output().expect("hearth starts")
    }

    /// `hearth` against these boards.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let places = self.names.iter().zip(&self.addresses);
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

impl Drop for Boards {
    fn drop(&mut self) {
        self.end.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let ended = thread.join();
            assert!(
                ended.is_ok() || std::thread::panicking(),
                "the boards' thread panicked"
            );
        }
    }
}

/// The boards' thread.
fn run(mut bodies: Vec<Body>, packages: &[Vec<u8>], weather: &Mutex<Weather>, end: &AtomicBool) {
    let begun = Instant::now();
    let now = || Micros(1 + begun.elapsed().as_micros() as u64);
    let mut lives = 0;
    let mut agents: Vec<Option<Box<Board>>> = bodies.iter().map(|_| None).collect();
    while !end.load(Ordering::Relaxed) {
        let mut idle = true;
        for (at, body) in bodies.iter_mut().enumerate() {
            if weather.lock().unwrap().off.contains(&at) {
                agents[at] = None;
                while body.socket.recv_from(&mut [0; 2_048]).is_ok() {}
                continue;
            }
            let agent = agents[at].get_or_insert_with(|| {
                lives += 1;
                boot(&packages[at], body, lives, now())
            });
            let lost = weather.lock().unwrap().lost_length;
            body.images
                .retain(|_, (bytes, whole)| !*whole || Some(bytes.len()) != lost);
            idle &= !turn(agent, body, &now);
        }
        if idle {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

/// Takes in what has come, and lets time pass; whether there was anything to do.
fn turn(agent: &mut Board, body: &mut Body, now: &dyn Fn() -> Micros) -> bool {
    let mut busy = false;
    let mut buffer = [0; 2_048];
    while let Ok((length, SocketAddr::V4(from))) = body.socket.recv_from(&mut buffer) {
        busy = true;
        if body
            .weather
            .lock()
            .unwrap()
            .consoles
            .ignores(&buffer[..length])
        {
            continue;
        }
        let from = Endpoint {
            address: from.ip().octets(),
            port: from.port(),
            station: [0; 6],
        };
        agent.receive(now(), from, &buffer[..length], body);
    }
    if agent.deadline() <= now() {
        busy = true;
        agent.tick(now(), body);
    }
    while let Some(event) = body.events.pop_front() {
        busy = true;
        agent.local(now(), event, body);
    }
    keep_in_sync(agent, body, now());
    let (mut weather, state) = (body.weather.lock().unwrap(), agent.node().cluster_state());
    let is_newer = weather
        .state
        .as_ref()
        .is_none_or(|it| it.index < state.index);
    if is_newer && !weather.disks.is_empty() {
        weather.state = Some(Box::new(state.clone()));
    }
    busy
}

/// Has the replicated volumes of this board's guests in step on all their boards that are in, as soon as they are.
fn keep_in_sync(agent: &mut Board, body: &mut Body, now: Micros) {
    let apart = body.weather.lock().unwrap().apart;
    for (guest, epoch) in body.copies.clone() {
        let state = agent.node().cluster_state();
        let Some(known) = state.replicas(guest) else {
            continue;
        };
        let here = BoardId(body.at as u8);
        let replica = |board: BoardId| Replica {
            board,
            incarnation: state.board(board).expect("it is known").incarnation,
            name: 1,
        };
        let takes_part = |replica: &Replica| {
            let is_there = state.is_intact(replica);
            is_there
                && (replica.board == here || !apart || known.on(replica.board) == Some(replica))
        };
        let in_sync: InSync = known
            .boards
            .iter()
            .map(replica)
            .filter(takes_part)
            .collect();
        let is_idle = body.weather.lock().unwrap().idle && known.in_sync.is_empty();
        if in_sync != known.in_sync && !is_idle {
            let members = in_sync.iter().map(|it| it.board);
            let sizes = resync(
                &mut body.weather.lock().unwrap().disks,
                (state, guest),
                here,
                members,
            );
            let from = known.generation;
            let to = from + 1;
            agent.request_in_sync_set(
                now,
                (guest, epoch),
                SetChange {
                    from,
                    to,
                    in_sync,
                    sizes,
                },
                body,
            );
        }
    }
}

/// A new life of a board, with the images of its package.
fn boot(archive: &[u8], body: &mut Body, life: u64, now: Micros) -> Box<Board> {
    let package = Package::parse(archive).unwrap();
    body.images.clear();
    body.copies.clear();
    body.events.clear();
    body.disk(|disk| disk.close(None));
    let class = body.weather.lock().unwrap().class.unwrap_or(Class::NONE);
    for guest in package.guests() {
        for image in guest.unwrap().images() {
            let bytes = (image.bytes.to_vec(), true);
            body.images.insert(image.image.digest.0, bytes);
        }
    }
    let key = package.key().expect("every package has the key");
    let entropy = u64::from(std::process::id()) << 32 | life;
    let settings = package.settings();
    let with_tag = |key| FrameKey::new(key, package.cluster().as_str());
    let setup = Setup {
        former_key: settings.former_key.map(with_tag),
        capacity: Capacity {
            class,
            ..Capacity::new(512, 4)
        },
        pace: settings.pace,
        former_pace: settings.former_pace,
        ..Setup::new(
            BoardId(package.board_number().0),
            with_tag(key),
            (
                Incarnation(entropy.wrapping_mul(0x9e37_79b9_7f4a_7c15)),
                entropy,
            ),
        )
    };
    let mut agent = Box::new(Board::new());
    agent.boot(&setup, now, |state| {
        initial_state(package.manifest(), state).unwrap();
    });
    agent
}
