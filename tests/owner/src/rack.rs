//! The boards, their network and their boot loaders, as the commands meet them.
//!
//! A command's clock and sockets must be `Send`, and boards cannot leave their thread. So the one rack of this process
//! is thread-local, and [`Virtual`] is an empty handle to it.

use std::cell::RefCell;
use std::net::SocketAddrV4;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use hearth::embedded::{self, Site};
use hearth_client::clock::Clock;
use hearth_client::transport::{Transport, Wire};
use hearth_client::upgrade::{Loader, OutdatedBoard};
use hearth_client::{Client, Environment, Result};
use test_boards::{Boards, FakeDisk};

/// The boards that a history can use. No name is used twice, and board `n` has the address 10.7.0.(`n` + 1).
pub const BOARD_NAMES: [&str; 7] = ["alpha", "beta", "gamma", "delta", "kappa", "sigma", "omega"];
const CARD_BYTES: u64 = 128 << 20;
/// The time of day at which every history begins, since 1970.
const START: Duration = Duration::from_secs(1_800_000_000);
/// The owner presses Ctrl-C when a command has taken this long. After twice as long it counts as hung.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(150);
/// The same for an upgrade. The rig's guests ignore their power buttons, so it may wait out an earlier request of
/// 15 min, and two minutes for each of four guests.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(150 + 15 * 60 + 4 * 120);
/// A command that polls this often in a row without waiting counts as hung.
const MAX_EMPTY_POLLS: u32 = 1_000_000;
/// How long the network is down in an outage.
pub const OUTAGE: Duration = Duration::from_secs(8);

thread_local! {
    static RACK: RefCell<Option<Rack>> = const { RefCell::new(None) };
}

/// Something that happens while a command runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mishap {
    CtrlC,
    PowerCut,
    Outage,
}

pub struct Rack {
    pub boards: Boards,
    /// For each board, the boot package that it returns to unless an upgrade commits another.
    packages: Vec<Vec<u8>>,
    on_trial: Option<Vec<u8>>,
    /// A mishap, and how many more datagrams the command sends before it.
    pending_mishap: Option<(Mishap, u32)>,
    /// What the boards' counters showed when the history began.
    uptime: Duration,
    command_started_at: Duration,
    timeout: Duration,
}

/// Calls `action`, which must not run a command.
pub fn with<T>(action: impl FnOnce(&mut Rack) -> T) -> T {
    RACK.with_borrow_mut(|rack| action(rack.as_mut().expect("the first board has booted")))
}

/// The time since the history began.
pub fn now() -> Duration {
    with(|it| it.boards.now() - it.uptime)
}

pub fn sleep(duration: Duration) {
    with(|it| it.boards.sleep(duration));
}

pub fn blank_card() -> FakeDisk {
    FakeDisk::with_pool_of(CARD_BYTES).resumable()
}

pub fn board_number(name: &str) -> usize {
    let found = BOARD_NAMES.iter().position(|it| *it == name);
    found.expect("the rack has that board")
}

impl Rack {
    /// Creates this thread's rack, with its first boards.
    pub fn boot(packages: Vec<Vec<u8>>, cards: Vec<FakeDisk>, uptime: Duration) {
        Boards::advance_counters(uptime);
        let mut boards = Boards::boot(packages.clone(), cards);
        boards.skip_idle_time(true);
        RACK.set(Some(Self {
            boards,
            packages,
            on_trial: None,
            pending_mishap: None,
            uptime,
            command_started_at: uptime,
            timeout: COMMAND_TIMEOUT,
        }));
    }

    /// How many boards have ever been switched on.
    pub fn board_count(&self) -> usize {
        self.packages.len()
    }

    pub fn boards_on(&self) -> Vec<usize> {
        let all = 0..self.board_count();
        all.filter(|it| self.boards.is_on(*it)).collect()
    }

    /// Cuts the power of all boards, and brings it back.
    pub fn cut_power(&mut self) {
        for board in self.boards_on() {
            self.boards.turn_on(board);
        }
    }

    /// Notes the start of a command. A `mishap` strikes when that has sent so many datagrams.
    pub fn begin_command(&mut self, line: &str, mishap: Option<(Mishap, u32)>) {
        self.timeout = match line.starts_with("upgrade") {
            true => UPGRADE_TIMEOUT,
            false => COMMAND_TIMEOUT,
        };
        self.pending_mishap = mishap;
        self.command_started_at = self.boards.now();
    }

    /// Returns true if the command has ended before its mishap.
    pub fn end_command(&mut self) -> bool {
        self.pending_mishap.take().is_some()
    }

    fn count_datagram(&mut self) {
        match &mut self.pending_mishap {
            Some((_, left @ 1..)) => *left -= 1,
            Some((mishap, 0)) => {
                match mishap {
                    Mishap::CtrlC => embedded::cancel_token().cancel(),
                    Mishap::PowerCut => self.cut_power(),
                    Mishap::Outage => self.boards.cut_network(OUTAGE),
                }
                self.pending_mishap = None;
            }
            None => {}
        }
    }

    fn check_timeout(&self) {
        let elapsed = self.boards.now() - self.command_started_at;
        assert!(elapsed < 2 * self.timeout, "the command ignores Ctrl-C");
        if elapsed > self.timeout {
            embedded::cancel_token().cancel();
        }
    }
}

/// The rack's clock, network and boot loaders.
pub struct Virtual;

impl Site for Virtual {
    fn environment(&self) -> Environment {
        Environment {
            clock: Arc::new(Self),
            transport: Arc::new(Self),
            ..Environment::default()
        }
    }

    fn loader(&self) -> Box<dyn Loader> {
        Box::new(Self)
    }

    fn start_board(&self, name: &str, package: &Path) {
        let package = read_package(package);
        with(|rack| {
            // A repeated `board add` finds the board switched on.
            if board_number(name) == rack.board_count() {
                rack.boards.add(package.clone(), blank_card());
                rack.packages.push(package);
            }
        });
    }
}

fn read_package(path: &Path) -> Vec<u8> {
    fs::read(path).expect("the tool has written the package")
}

impl Clock for Virtual {
    fn monotonic(&self) -> Duration {
        now()
    }

    fn unix_time(&self) -> Duration {
        START + now()
    }

    fn sleep(&self, duration: Duration) {
        with(|rack| rack.check_timeout());
        sleep(duration);
    }
}

impl Transport for Virtual {
    fn open(&self) -> Result<Box<dyn Wire + Send>> {
        let port = with(|it| it.boards.open_socket());
        Ok(Box::new(Socket {
            port,
            empty_polls: 0,
        }))
    }
}

struct Socket {
    port: u16,
    /// How often in a row it was asked for a datagram without a timeout, and had none.
    empty_polls: u32,
}

impl Wire for Socket {
    fn send(&mut self, to: SocketAddrV4, bytes: &[u8]) -> io::Result<()> {
        with(|rack| {
            rack.count_datagram();
            rack.boards.send(self.port, to, bytes);
        });
        Ok(())
    }

    fn receive(&mut self, timeout: Duration) -> io::Result<Option<(SocketAddrV4, Vec<u8>)>> {
        Ok(with(|rack| {
            rack.check_timeout();
            let received = rack.boards.receive(self.port, timeout);
            // Virtual time stands still in such a loop, so no timeout would end it.
            self.empty_polls = match received {
                None if timeout.is_zero() => self.empty_polls + 1,
                _ => 0,
            };
            assert!(self.empty_polls < MAX_EMPTY_POLLS, "the command spins");
            received
        }))
    }
}

impl Loader for Virtual {
    fn start_trial(
        &mut self,
        _: &mut Client,
        board: &OutdatedBoard,
        package: &Path,
        _: Duration,
    ) -> Result<()> {
        let (board, package) = (board_number(&board.name), read_package(package));
        with(|rack| {
            rack.boards.replace_package(board, package.clone());
            rack.boards.turn_on(board);
            let former = rack.packages[board].clone();
            rack.boards.replace_package(board, former);
            rack.on_trial = Some(package);
        });
        Ok(())
    }

    fn replace_package(
        &mut self,
        client: &mut Client,
        board: &OutdatedBoard,
        package: &Path,
    ) -> Result<()> {
        with(|rack| rack.on_trial = Some(read_package(package)));
        self.commit(client, board)
    }

    fn commit(&mut self, _: &mut Client, board: &OutdatedBoard) -> Result<()> {
        let board = board_number(&board.name);
        with(|rack| {
            let package = rack.on_trial.take().expect("a package is on trial");
            rack.boards.replace_package(board, package.clone());
            rack.packages[board] = package;
        });
        Ok(())
    }

    fn roll_back(&mut self, _: &mut Client, board: &OutdatedBoard) -> Result<()> {
        with(|rack| rack.boards.turn_on(board_number(&board.name)));
        Ok(())
    }
}
