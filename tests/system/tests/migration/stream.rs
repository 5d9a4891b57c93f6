//! A TCP connection of a guest that moves, or whose board is killed, of which both ends look at every byte: each line
//! has its number and what follows from that, in both directions at once. Beside it the guest writes to its disk and
//! reads it back, takes random numbers, and says on its virtio console how often that went well.

use std::io::{BufRead, BufReader, Write};
use std::time::Duration;

use system::campaign::some;
use system::client::Connection;
use system::cluster::BOARDS;
use system::lab::longest_downtime;
use system::moves::{moves, moves_on};
use system::{Cluster, Guest, Package, campaign, saw};

/// Moves of the guest under the stream: a sample, and the whole campaign for each GIC. Each takes 15 to 20 s.
const MOVES: (usize, usize) = (1, 10);
/// Kills of its board that are a sample.
const KILLS: usize = 1;
/// Lines that go out at once.
const LINES: u64 = 25;
/// How long the guest may take to go on after a change of board, and for what was sent to it last.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Of so many lines that it has read the guest tells.
const TOLD_EVERY: u64 = 500;

const LETTERS: &str = "abcdefghijklmnopqrstuvwxyzabcdefghijklmnopqrstuvwxyz";

/// The line of that number, as `scripts/lib/root-init` has it, too.
fn line(number: u64) -> String {
    let from = (number % 26) as usize;
    format!("{number:010} {}\n", &LETTERS[from..from + 26])
}

/// This machine's end of the stream.
struct End {
    connection: BufReader<Connection>,
    written: u64,
    read: u64,
}

impl End {
    /// As many lines as the guest tells of go each way, at the guest's pace: at any other, minutes of lines would pile
    /// up in this machine's sockets.
    fn exchanges(&mut self) {
        for _ in 0..TOLD_EVERY / LINES {
            let lines: String = (self.written..self.written + LINES).map(line).collect();
            let to = self.connection.get_mut();
            to.write_all(lines.as_bytes()).expect("lines sent");
            self.written += LINES;
            self.reads(LINES);
        }
    }

    /// Each line must be the next.
    fn reads(&mut self, lines: u64) {
        for _ in 0..lines {
            let mut got = String::new();
            self.connection.read_line(&mut got).expect("a line read");
            assert_eq!(got, line(self.read));
            self.read += 1;
        }
    }
}

/// The guest `leaves` its board so often.
fn streams(test: &str, gic: &str, moves: usize, leaves: fn(&Cluster, &str)) {
    let web = Guest::debian_on("root.ext4", "web", "stream").vcpus(2);
    let web = web.with("hearth.ip=10.7.0.11/24").nic().virtio_console();
    let package = Package::of([web]);
    let options = ["--smp=2", "--memory=768", "--gic", gic];
    let cluster = Cluster::up(test, package, "web", &options);
    let mut at = cluster.owner("web");
    cluster.wait_for_line(at, "hearth-guest: stream listens");
    let mut end = End {
        connection: BufReader::new(cluster.connect("10.7.0.11:7008")),
        written: 0,
        read: 0,
    };
    cluster.under(
        |_| end.exchanges(),
        TIMEOUT,
        moves,
        |_| {
            leaves(&cluster, at);
            at = cluster.owner("web");
        },
    );
    // What was sent last is looked at, too, before the connection ends. The guest takes lines only while it gets rid of
    // its own.
    let has_all = || {
        end.reads(TOLD_EVERY);
        cluster.numbers(at, "hearth-guest: stream has ").last() == Some(&end.written)
    };
    assert!(cluster.until(TIMEOUT, has_all), "the guest lacks lines");
    let End { written, read, .. } = end;
    let logs = BOARDS.map(|board| cluster.log(board)).concat();
    let longest = longest_downtime(&logs);
    cluster.has_booted("web", 1);
    let rounds = logs.lines().filter_map(|line| {
        let round = line.split("devices are well in round ").nth(1)?;
        round.trim().parse::<usize>().ok()
    });
    let rounds = rounds.max().unwrap_or_default();
    assert!(rounds >= moves, "{rounds} rounds of its other devices");
    saw!(
        test,
        "{moves} changes of board, {rounds} rounds of disk, random numbers and virtio console, {written} lines to the guest and {read} from it, each the right one; still for at most {longest} us of a move"
    );
}

#[test]
fn both_ends_of_a_stream_see_every_byte_while_the_guest_moves() {
    for (test, gic) in some(&[("stream_gicv3", "3"), ("stream_gicv2", "2")], 1) {
        streams(test, gic, moves(MOVES.0, MOVES.1), |cluster, at| {
            moves_on(cluster, "web", at, |_| {});
        });
    }
}

#[test]
fn both_ends_of_a_stream_see_every_byte_while_a_protected_guests_boards_are_killed() {
    for (test, gic) in some(
        &[("stream_kills_gicv2", "2"), ("stream_kills_gicv3", "3")],
        1,
    ) {
        streams(test, gic, campaign::kills(KILLS), |cluster, _| {
            cluster.good(&["protect", "web", "--on"]);
            cluster.fails_over("web");
        });
    }
}
