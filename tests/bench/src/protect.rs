//! What it costs a guest to be protected.
//!
//! A board of one core keeps the standby in another of its places, and has the stream take as long as on a gigabit
//! line. So that one core does the work of both ends, and of the client, which is a neighbour. The board tells what
//! checkpoints took, and what of that was the standby's. Pauses after kills are by the clock of a lab.

use std::time::Duration;

use system::protect::kills_under_redis;
use system::{Board, Guest, Machine, Package};

use crate::measure::{Measured, number};
use crate::migrate::{LIMIT, boot};

/// Kills under one client's connection.
const KILLS: usize = 50;
/// Seconds of a guest's over which its stops are counted.
const SECONDS: usize = 3;
/// The numbers of redis-benchmark's clients.
const CLIENTS: [u32; 2] = [1000, 200];
/// The life of the board with the Redis: the emulator is slow at faults.
const LIFE: Duration = Duration::from_secs(3600);

/// Counts everything once.
///
/// # Panics
/// If a board does not do what it should; the message has its console.
pub fn all() -> Measured {
    let mut measured = counted();
    let millis = |it: Vec<Duration>| [KILLS / 2, KILLS - 1].map(|at| it[at].as_secs_f64() * 1e3);
    let [pause, [median, worst]] = kills_under_redis("bench-kills", "3", KILLS).map(millis);
    eprintln!("kills: the client's own pause, ms: {median:.0} (median), {worst:.0} (worst)");
    measured.values.extend([
        ("kill_pause_ms", pause[0]),
        ("kill_pause_worst_ms", pause[1]),
    ]);
    let client = format!("{{\"median\": {median:.1}, \"worst\": {worst:.1}}}");
    measured.extra.push(("client_pause_ms", client));
    measured
}

/// The part that needs no lab.
///
/// # Panics
/// As [`all`].
pub fn counted() -> Measured {
    let [quiet, busy] = [24, 320].map(stops);
    // Stops for the guest's console lie between the others, and have fewer pages.
    let stop = |it: &Spent, pages: f64| it.still_us / it.checkpoints.min(it.pages / pages);
    let sealed = sealed_rates();
    let mut board = debian("bench-protect-debian", |it| it);
    let [plain, protected] = [false, true].map(|is_protected| served(&mut board, is_protected));
    board.power_off();
    let worse =
        |with: [f64; 2], without: [f64; 2]| (with[0] / without[0]).min(with[1] / without[1]);
    let ratio = |at: usize| worse(protected.rates[at], plain.rates[at]);
    eprintln!("redis: with 200 clients the ratio is {:.3}", ratio(1));
    let extra_us = protected.pinged.owner_us() - plain.pinged.owner_us();
    Measured {
        values: vec![
            ("stop_quiet_us", stop(&quiet, 24.0)),
            ("stop_busy_us", stop(&busy, 320.0)),
            ("page_instructions", busy.owner_us() * 1e3 / busy.pages),
            (
                "backup_page_instructions",
                busy.standby_us * 1e3 / busy.pages,
            ),
            (
                "quiet_cpu",
                extra_us / protected.pinged.checkpoints * 40.0 / 1e6,
            ),
            (
                "answer_delay_us",
                protected.round_trip_us - plain.round_trip_us,
            ),
            ("redis_ratio", ratio(0)),
            ("redis_sealed_ratio", worse(sealed, plain.rates[0])),
        ],
        extra: vec![("redis_ratio_200", format!("{:.3}", ratio(1)))],
    }
}

/// What a board has spent over some time. A microsecond is a thousand instructions.
#[derive(Debug)]
struct Spent {
    checkpoints: f64,
    pages: f64,
    still_us: f64,
    standby_us: f64,
    el2_us: f64,
}

impl Spent {
    /// While `body` runs.
    fn during(board: &mut Board, name: &str, body: impl FnOnce(&mut Board)) -> Self {
        let before = Self::so_far(board);
        body(board);
        let after = Self::so_far(board);
        let [checkpoints, pages, bytes, still_us, standby_us, el2_us] =
            std::array::from_fn(|at| after[at] - before[at]);
        let it = Self {
            checkpoints,
            pages,
            still_us,
            standby_us,
            el2_us,
        };
        eprintln!("{name}: {it:.0?}, {bytes} bytes");
        it
    }

    fn so_far(board: &mut Board) -> [f64; 6] {
        let el2_us = board.status().counts[0].instructions as f64 / 1e3;
        let Some((_, told)) = board.text().rsplit_once("status: checkpoints of ") else {
            return [0.0, 0.0, 0.0, 0.0, 0.0, el2_us];
        };
        let [a, b, c, d, e] =
            [": ", " with ", " in ", "paused for ", "have taken "].map(|it| number(told, it));
        [a, b, c, d, e, el2_us]
    }

    /// All that EL2 has done but for the standby's end.
    fn owner_us(&self) -> f64 {
        self.el2_us - self.standby_us
    }
}

/// Protects the first guest.
fn protect(board: &mut Board) {
    board.send(b"\x1d1\x1dc");
    board.expect(" has a standby", LIMIT);
}

/// Of a guest that changes every word of so many pages between two stops. All of them went before, so they are compared
/// in vain.
fn stops(pages: u32) -> Spent {
    let name = format!("protect-{pages}");
    let mut board = boot(&name, 256, &format!("mib=5 every_ms=25 busy_kib={pages}"));
    protect(&mut board);
    let seconds =
        |board: &mut Board| (0..SECONDS).for_each(|_| drop(board.expect("DIRTY pages=", LIMIT)));
    seconds(&mut board);
    seconds(&mut board);
    let spent = Spent::during(&mut board, &name, seconds);
    board.power_off();
    spent
}

/// A Debian with a Redis, and its client, in a package with these `settings`.
fn debian(name: &str, settings: fn(Package) -> Package) -> Board {
    let web = Guest::debian_on("root.ext4", "web", "redis").with("hearth.ip=10.7.0.11/24");
    let client = Guest::debian_on("root.ext4", "client", "orders")
        .with("hearth.ip=10.7.0.12/24 hearth.peer=10.7.0.11 hearth.seconds=2");
    let machine = Machine::virt(1).memory(2048).counted();
    let package = settings(Package::of([web.nic(), client.nic()]));
    let mut board = Board::boot(name, machine, &package).allow(LIFE);
    board.expect_all(&["redis answers", "takes orders"], LIMIT);
    board
}

/// What the client gets.
struct Served {
    /// Of pings, 40 a second.
    round_trip_us: f64,
    pinged: Spent,
    /// Values that are set and got in a second, with each number of [`CLIENTS`].
    rates: [[f64; 2]; 2],
}

fn served(board: &mut Board, is_protected: bool) -> Served {
    if is_protected {
        protect(board);
    }
    let (said, pinged) = order(board, "ping-40");
    let (_, times) = said.split_once("min/avg/max").expect("round trips");
    Served {
        round_trip_us: number(times, "/") * 1e3,
        pinged,
        rates: CLIENTS.map(|clients| rates(board, clients)),
    }
}

/// What the most clients get of a guest whose checkpoints are encrypted and decrypted.
fn sealed_rates() -> [f64; 2] {
    let mut board = debian("bench-protect-sealed", Package::encrypted);
    protect(&mut board);
    let rates = rates(&mut board, CLIENTS[0]);
    board.power_off();
    rates
}

/// How many values that many clients set in a second, and get.
fn rates(board: &mut Board, clients: u32) -> [f64; 2] {
    let (said, _) = order(board, &format!("redis-{clients}"));
    let rates = ["SET", "GET"].map(|way| number(&said, &format!("redis-benchmark {way} ")));
    eprintln!("redis: {rates:?} a second");
    rates
}

/// Has the client do something. Returns what was printed meanwhile, and what the board has spent.
fn order(board: &mut Board, what: &str) -> (String, Spent) {
    let from = board.text().len();
    let spent = Spent::during(board, what, |board| {
        board.send(format!("\x1d2{what}\n").as_bytes());
        board.expect(&format!("{what} ended"), LIFE);
    });
    (board.text()[from..].to_owned(), spent)
}
