//! A site of 0.3.0 in virtual time: its boards' loaders, their power, and the tool's machine.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io;
use std::net::SocketAddrV4;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::node::FrameKey;
use disk_layout::slots::SLOTS;
use hearth_client::clock::Clock;
use hearth_client::transport::{Transport, Wire};
use hearth_client::upgrade::UpgradeHost;
use hearth_client::{
    CancelToken, Client, ClusterConfig, ConfigSource, Environment, Progress, Result,
};
use tempfile::TempDir;
use test_boards::{Boards, FakeDisk};

use super::super::rig::pack_board;
use super::card::{Card, EARLIER_SLOT, SPARE_SLOT};
use super::earlier::{EarlierBoard, EarlierCluster};
use crate::fake::START;

/// The longest that the boards run before the loaders and the tool get a turn.
const SLICE: Duration = Duration::from_millis(5);
/// A board's firmware takes this long. So does a watchdog.
const BOOT_TIME: Duration = Duration::from_secs(1);
/// How long a board of 0.3.0 stays on after the cluster's last guest has ended.
const HALT_DELAY: Duration = Duration::from_secs(2);

thread_local! {
    /// A client's clock and sockets must be `Send`, and boards cannot leave their thread.
    static SITE: RefCell<Option<Site>> = const { RefCell::new(None) };
}

pub fn with_site<T>(action: impl FnOnce(&mut Site) -> T) -> T {
    SITE.with_borrow_mut(|it| action(it.as_mut().unwrap()))
}

/// What happens right after a write.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    /// All boards lose their power, and the tool ends with them.
    PowerCut,
    /// Only the board that has written does.
    BoardReset,
    CtrlC,
    KilledTool,
}

enum State {
    Off,
    Booting { until: Duration, is_trial: bool },
    Earlier(EarlierBoard),
    Today,
}

/// Counts the writes that have become durable.
#[derive(Default)]
struct Writes {
    count: Cell<usize>,
    fault: Cell<Option<(usize, Fault)>>,
    /// The fault that has yet to take effect, and the board that has written.
    due: Cell<Option<(Fault, usize)>>,
}

pub struct Site {
    pub boards: Boards,
    pub cluster: EarlierCluster,
    /// The boards, and then any witness. That has a copy of the first board's card, only for its pages.
    pub cards: Vec<Card>,
    states: Vec<State>,
    addresses: Vec<SocketAddrV4>,
    hosts: usize,
    key: FrameKey,
    /// Each card as it was when its trial began.
    before_trial: Vec<Option<FakeDisk>>,
    /// On this board the new image hangs.
    pub hanging: Option<usize>,
    writes: Rc<Writes>,
    inboxes: BTreeMap<u16, VecDeque<(SocketAddrV4, Vec<u8>)>>,
    cancel: CancelToken,
    is_tool_dead: bool,
}

/// The operator's folder, and the tool there. The site lasts as long as this does.
pub struct Tool(TempDir);

impl Tool {
    /// Unpacks a site of `tests/releases`, and starts its boards and its witness.
    pub fn start(site: &str) -> Self {
        let tool = Self(TempDir::new().unwrap());
        let mut tar = Command::new("tar");
        tar.arg("-xf")
            .arg(release_file(site, "site.tar.xz"))
            .arg("--exclude=backups/*");
        assert!(tar.current_dir(tool.0.path()).status().unwrap().success());
        let text = fs::read_to_string(tool.path("cluster.toml"));
        let text = text
            .or_else(|_| fs::read_to_string(release_file(site, "cluster.toml")))
            .unwrap();
        let text = text
            .replace("encrypt = true\n", "")
            .replace("[cluster]\n", "[cluster]\nencrypt = false\n");
        fs::write(tool.path("cluster.toml"), text).unwrap();

        let config = tool.config();
        let hosts = config
            .outline
            .boards
            .iter()
            .map(|it| tool.path(&format!("{}.img", it.name)));
        let mut cards = Vec::from_iter(hosts.filter(|it| it.exists()).map(|it| Card::new(&it)));
        let (hosts, all) = (cards.len(), config.addresses.len());
        cards.resize(all, cards[0].clone());
        // The rig starts with running boards, so they get a package and a disk that are never used again.
        tool.pack("alpha", &tool.path("unused.cpio")).unwrap();
        let mut boards = Boards::boot(
            vec![fs::read(tool.path("unused.cpio")).unwrap(); hosts],
            Vec::new(),
        );
        (0..hosts).for_each(|it| boards.replace_disk(it, cards[it].disk.clone()));
        boards.skip_idle_time(true);
        SITE.set(Some(Site {
            boards,
            cluster: EarlierCluster {
                disk: (2, None),
                ..Default::default()
            },
            cards,
            states: Vec::from_iter((0..all).map(|_| State::Off)),
            addresses: config.addresses.iter().flatten().copied().collect(),
            hosts,
            key: FrameKey::new(config.key, config.outline.cluster.as_str()),
            before_trial: vec![None; all],
            hanging: None,
            writes: Rc::default(),
            inboxes: BTreeMap::new(),
            cancel: CancelToken::default(),
            is_tool_dead: false,
        }));
        with_site(|site| {
            (0..all).for_each(|it| site.turn_on(it));
            site.sleep(2 * BOOT_TIME);
        });
        tool
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn config(&self) -> ClusterConfig {
        ClusterConfig::load(&ConfigSource::new(self.path("cluster.toml"))).unwrap()
    }

    /// A new run of the tool.
    pub fn client(&self) -> Client {
        let environment = Environment {
            clock: Arc::new(Machine),
            transport: Arc::new(Machine),
            progress: Arc::new(|event| {
                if let Progress::Step { text } | Progress::Waiting { text } = event {
                    println!("tool: {text}");
                }
            }),
            cancel: CancelToken::default(),
        };
        with_site(|site| (site.cancel, site.is_tool_dead) = (environment.cancel_token(), false));
        Client::connect(self.config(), environment).unwrap()
    }
}

impl Drop for Tool {
    /// Boards need their thread's other variables until they are dropped.
    fn drop(&mut self) {
        SITE.take();
    }
}

pub fn release_file(site: &str, name: &str) -> PathBuf {
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/releases");
    releases.join(site).join(name)
}

impl UpgradeHost for Tool {
    /// That of the rig's boards.
    fn image_id(&self) -> u64 {
        1
    }

    fn pack(&self, board: &str, to: &Path) -> Result<()> {
        pack_board(&self.path("cluster.toml"), board, to)
    }

    fn check_package(&self, _: u64) -> Result<()> {
        Ok(())
    }

    fn check_firmware(&self) -> Result<Option<String>> {
        Ok(None)
    }

    fn write_boot_partition(&self, file: &File, _: u64, _: &str, package: &Path) -> Result<u64> {
        let package = fs::read(package).unwrap();
        let partition = [&(package.len() as u64).to_le_bytes(), &package[..]].concat();
        file.write_all_at(&partition, 0).unwrap();
        Ok(partition.len() as u64)
    }
}

impl Writes {
    fn count(&self, board: usize, cards: &[FakeDisk]) {
        self.count.update(|it| it + 1);
        let Some((_, fault)) = self.fault.get().filter(|it| it.0 == self.count.get()) else {
            return;
        };
        self.due.set(Some((fault, board)));
        // A board that is booting cannot be stopped at once, so its card has to.
        let cut = match fault {
            Fault::PowerCut => cards,
            Fault::BoardReset => &cards[board..=board],
            Fault::CtrlC | Fault::KilledTool => &[],
        };
        cut.iter().for_each(|it| it.state().drops_writes = true);
    }
}

impl Site {
    /// How many writes have become durable so far.
    pub fn writes(&self) -> usize {
        self.writes.count.get()
    }

    /// Has a fault follow the write with that number, counted from 1.
    pub fn fail_after(&self, write: usize, fault: Fault) {
        self.writes.fault.set(Some((write, fault)));
    }

    /// Whether a restart would boot the new image.
    pub fn has_kept(&self, board: usize) -> bool {
        self.cards[board].choice().usual() == SPARE_SLOT
    }

    pub fn runs_earlier(&self, board: usize) -> bool {
        matches!(self.states[board], State::Earlier(_))
    }

    /// Whether 0.3.0 runs the guests.
    pub fn runs_earlier_guests(&self) -> bool {
        self.cluster.leader.is_some() && !self.cluster.have_guests_ended(self.boards.now())
    }

    pub fn turn_off(&mut self, board: usize) {
        if board < self.hosts {
            self.boards.turn_off(board);
        }
        self.states[board] = State::Off;
    }

    /// Cuts its power first, if it is on.
    pub fn turn_on(&mut self, board: usize) {
        self.restart(board, Duration::ZERO, false);
    }

    fn restart(&mut self, board: usize, delay: Duration, is_trial: bool) {
        self.turn_off(board);
        let until = self.boards.now() + delay + BOOT_TIME;
        self.states[board] = State::Booting { until, is_trial };
    }

    /// Does what a loader does.
    fn boot(&mut self, board: usize, is_trial: bool) {
        let card = self.cards[board].clone();
        if board >= self.hosts || card.choice().usual() == EARLIER_SLOT && !is_trial {
            let before = self.before_trial[board].take();
            assert!(
                before.is_none_or(|it| card.is_as_usable_as(&it)),
                "a trial has converted the card of board {board}"
            );
            let earlier =
                EarlierBoard::boot(BoardId(board as u8), self.key, card, self.boards.now());
            self.states[board] = State::Earlier(earlier);
            return;
        }
        if self.hanging == Some(board) {
            return self.restart(board, BOOT_TIME, false);
        }
        self.before_trial[board] = is_trial.then(|| card.disk.image());
        let (writes, disks) = (self.writes.clone(), self.disks());
        let count: Rc<dyn Fn()> = Rc::new(move || writes.count(board, &disks));
        self.boards
            .boot_from_card(board, SLOTS[SPARE_SLOT], card.spare_package(), count);
        self.states[board] = State::Today;
    }

    fn disks(&self) -> Vec<FakeDisk> {
        self.cards[..self.hosts]
            .iter()
            .map(|it| it.disk.clone())
            .collect()
    }

    pub fn sleep(&mut self, duration: Duration) {
        let end = self.boards.now() + duration;
        while self.boards.now() < end {
            self.step();
        }
    }

    fn step(&mut self) {
        let writes = &self.writes;
        self.boards.wait(SLICE, |_| writes.due.get().is_some());
        self.apply_fault();
        let now = self.boards.now();
        for board in 0..self.states.len() {
            let halt = self
                .cluster
                .shutdown
                .filter(|it| it.0 + HALT_DELAY <= now && board < self.hosts);
            match (&self.states[board], halt) {
                (&State::Booting { until, is_trial }, _) if until <= now => {
                    self.boot(board, is_trial)
                }
                (State::Earlier(it), _) if it.restarts_on_trial => {
                    self.restart(board, Duration::ZERO, true)
                }
                (State::Earlier(it), Some((ended, idle))) if it.booted_at < ended => {
                    self.restart(board, idle, false)
                }
                (State::Today, _) if self.boards.asks_for_restart(board) => self.turn_on(board),
                _ => {}
            }
            self.apply_fault();
        }
        self.elect(now);
    }

    fn elect(&mut self, now: Duration) {
        let earlier = Vec::from_iter((0..self.states.len()).filter(|it| self.runs_earlier(*it)));
        self.cluster.leader =
            (2 * earlier.len() > self.states.len()).then(|| BoardId(earlier[0] as u8));
        // A shutdown ends when the boards have restarted.
        let ended = self.cluster.shutdown.map(|it| it.0);
        let halts =
            |state: &State| matches!(state, State::Earlier(it) if Some(it.booted_at) < ended);
        if self.cluster.have_guests_ended(now) && !self.states[..self.hosts].iter().any(halts) {
            self.cluster.shutdown = None;
        }
    }

    fn apply_fault(&mut self) {
        match self.writes.due.take() {
            None => {}
            Some((Fault::CtrlC, _)) => self.cancel.cancel(),
            Some((Fault::KilledTool, _)) => self.is_tool_dead = true,
            Some((Fault::BoardReset, board)) => self.turn_on(board),
            Some((Fault::PowerCut, _)) => {
                self.is_tool_dead = true;
                for board in 0..self.hosts {
                    if !matches!(self.states[board], State::Off) {
                        self.turn_on(board);
                    }
                }
            }
        }
    }

    fn send(&mut self, port: u16, to: SocketAddrV4, bytes: &[u8]) {
        self.boards.send(port, to, bytes);
        let Some(board) = self.addresses.iter().position(|it| *it == to) else {
            return;
        };
        let (now, runs_guests, disks) =
            (self.boards.now(), self.runs_earlier_guests(), self.disks());
        let State::Earlier(earlier) = &mut self.states[board] else {
            return;
        };
        let answer = earlier.receive(&mut self.cluster, now, bytes);
        assert!(
            !(earlier.restarts_on_trial && runs_guests),
            "board {board} restarts under running guests"
        );
        (0..std::mem::take(&mut earlier.writes)).for_each(|_| self.writes.count(board, &disks));
        self.inboxes
            .entry(port)
            .or_default()
            .extend(answer.map(|it| (to, it)));
        self.apply_fault();
    }

    fn receive(&mut self, port: u16, timeout: Duration) -> Option<(SocketAddrV4, Vec<u8>)> {
        let end = self.boards.now() + timeout;
        loop {
            let earlier = self.inboxes.get_mut(&port).and_then(VecDeque::pop_front);
            let datagram = earlier.or_else(|| self.boards.receive(port, Duration::ZERO));
            if datagram.is_some() || self.boards.now() >= end {
                return datagram;
            }
            self.step();
        }
    }
}

/// The clock and the network of the tool.
struct Machine;

impl Clock for Machine {
    fn monotonic(&self) -> Duration {
        with_site(|it| it.boards.now())
    }

    fn unix_time(&self) -> Duration {
        START + self.monotonic()
    }

    fn sleep(&self, duration: Duration) {
        with_site(|it| it.sleep(duration));
    }
}

impl Transport for Machine {
    fn open(&self) -> Result<Box<dyn Wire + Send>> {
        Ok(Box::new(Socket(with_site(|it| it.boards.open_socket()))))
    }
}

/// That of a dead tool fails, so that the tool ends without having any further effect.
struct Socket(u16);

fn if_alive<T>(action: impl FnOnce(&mut Site) -> T) -> io::Result<T> {
    with_site(|site| match site.is_tool_dead {
        true => Err(io::Error::other("the tool is dead")),
        false => Ok(action(site)),
    })
}

impl Wire for Socket {
    fn send(&mut self, to: SocketAddrV4, bytes: &[u8]) -> io::Result<()> {
        if_alive(|site| site.send(self.0, to, bytes))
    }

    fn receive(&mut self, timeout: Duration) -> io::Result<Option<(SocketAddrV4, Vec<u8>)>> {
        if_alive(|site| site.receive(self.0, timeout))
    }
}
