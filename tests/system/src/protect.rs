//! Protected guests of a [`Cluster`], whose boards are killed under them.

use std::panic::resume_unwind;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use hearth_client::protection::ProtectionReport;
use serde_json::Value;

use crate::client::Client;
use crate::cluster::{BOARDS, Cluster};
use crate::replicas::WHOLE;
use crate::{Guest, Package, json};

/// Values that a client keeps in a Redis and reads back, and the length of each.
const VALUES: usize = 5;
const VALUE_BYTES: usize = 1000;
/// What no guest says when all is well.
pub(crate) const WRONG: [&str; 4] = ["FAIL", "I/O error", "Kernel panic", "EXT4-fs error"];

impl Cluster {
    /// Waits until a guest has a standby that is ready; that board.
    ///
    /// # Panics
    /// If that takes too long.
    #[track_caller]
    pub fn standby(&self, guest: &str) -> &'static str {
        let mut standby = None;
        let is_ready = self.until(WHOLE, || {
            let report: ProtectionReport = self.query(&["protect", guest]);
            standby = report.protection.backup;
            report.protection.ready
        });
        assert!(is_ready, "{}", self.good(&["why", guest]));
        let is_named = |board: &&str| standby.as_deref() == Some(board);
        BOARDS.into_iter().find(is_named).expect("a board")
    }

    /// Kills the board of a guest as soon as it has a standby, where it has to go on. The board comes back.
    ///
    /// # Panics
    /// If the guest runs elsewhere then, or nowhere.
    #[track_caller]
    pub fn fails_over(&self, guest: &str) {
        self.fails_over_by(guest, |owner| drop(self.good(&["lab", "kill", owner])));
    }

    /// The same, with another way to kill it.
    ///
    /// # Panics
    /// As [`fails_over`](Self::fails_over).
    #[track_caller]
    pub fn fails_over_by(&self, guest: &str, kill: impl FnOnce(&str)) {
        let (standby, owner) = (self.standby(guest), self.owner(guest));
        kill(owner);
        self.good(&[
            "drill",
            "until",
            guest,
            "--running",
            "--led",
            "--not-owner",
            owner,
        ]);
        assert_eq!(self.owner(guest), standby);
        self.good(&["lab", "restart", owner]);
        self.settles(guest);
    }

    /// A guest has booted so often, and no guest has complained.
    ///
    /// # Panics
    /// If that is not so.
    #[track_caller]
    pub fn has_booted(&self, guest: &str, times: usize) {
        let logs = BOARDS.map(|board| self.log(board)).concat();
        for wrong in WRONG {
            assert!(!logs.contains(wrong), "{wrong} in:\n{logs}");
        }
        let boots = logs.matches(&format!("guest {guest} starts:")).count();
        assert_eq!(boots, times, "{logs}");
    }

    /// From each kill until a guest's card was heard on another link, by the lab's clock; the shortest first.
    ///
    /// # Panics
    /// If the lab is down.
    #[track_caller]
    pub fn kill_pauses(&self) -> Vec<Duration> {
        let said = self.good(&["lab", "events", "--json"]);
        let (mut killed, mut pauses) = (None, Vec::new());
        for event in json::field::<Vec<Value>>(said, "/happened") {
            let at = Duration::from_micros(event["at_us"].as_u64().expect("a time"));
            if event["lab"]
                .as_str()
                .is_some_and(|it| it.contains(" is killed"))
            {
                killed = Some(at);
            } else if let Some(since) = killed.take_if(|_| event["heard"].is_object()) {
                pauses.push(at - since);
            }
        }
        pauses.sort_unstable();
        pauses
    }

    /// A client does `round` after round, each with its number from 1 on, while `trouble` happens so often, each time
    /// with its number from 0 on. After each time it gets further within `patience`.
    ///
    /// # Panics
    /// If either does, or the client stands still.
    pub fn under(
        &self,
        mut round: impl FnMut(usize) + Send,
        timeout: Duration,
        times: usize,
        mut trouble: impl FnMut(usize),
    ) {
        /// Ends the client when it is dropped, by a panic too.
        struct Ends<'a>(&'a AtomicBool);
        impl Drop for Ends<'_> {
            fn drop(&mut self) {
                self.0.store(true, Ordering::Relaxed);
            }
        }
        let (ends, rounds) = (AtomicBool::new(false), AtomicUsize::new(0));
        thread::scope(|scope| {
            let client = scope.spawn(|| {
                while !ends.load(Ordering::Relaxed) {
                    round(rounds.fetch_add(1, Ordering::Relaxed) + 1);
                }
            });
            let ends = Ends(&ends);
            for time in (0..times).take_while(|_| !client.is_finished()) {
                trouble(time);
                let before = rounds.load(Ordering::Relaxed);
                let goes_on =
                    || client.is_finished() || rounds.load(Ordering::Relaxed) > before + 1;
                assert!(self.until(timeout, goes_on), "the client stands still");
            }
            drop(ends);
            client.join().unwrap_or_else(|why| resume_unwind(why));
        });
    }
}

/// A cluster with that GIC whose guest `web` is a protected Debian with a Redis, and one connection to that.
///
/// # Panics
/// If it does not come up.
pub fn redis(test: &str, gic: &str) -> (Cluster, Client) {
    let web = Guest::debian_on("root.ext4", "web", "redis-durable").with("hearth.ip=10.7.0.11/24");
    let options = ["--smp=1", "--memory=768", "--gic", gic];
    let cluster = Cluster::up(test, Package::of([web.nic()]), "web", &options);
    cluster.wait_for_line(cluster.owner("web"), "hearth-guest: redis answers");
    let mut client = cluster.client("10.7.0.11:6379");
    client.keeps(VALUES, VALUE_BYTES, 0);
    cluster.good(&["protect", "web", "--on"]);
    (cluster, client)
}

/// A round of its client: all that the last one was told is kept is there, and each request has counted once.
///
/// # Panics
/// If that is not so.
pub fn redis_round(client: &mut Client, round: usize) {
    client.has(VALUES, VALUE_BYTES, round - 1);
    client.keeps(VALUES, VALUE_BYTES, round);
    client.ask(b"INCR rounds\r\n", format!(":{round}\r\n").as_bytes());
}

/// Kills the board of such a Redis so often. The [pauses](Cluster::kill_pauses), and as many of the client's longest
/// waits; each the shortest first.
///
/// # Panics
/// If the client notices anything else.
pub fn kills_under_redis(test: &str, gic: &str, kills: usize) -> [Vec<Duration>; 2] {
    let (cluster, mut client) = redis(test, gic);
    let mut waits = Vec::new();
    let round = |round| {
        redis_round(&mut client, round);
        waits.push(client.take_longest());
    };
    cluster.under(round, WHOLE, kills, |_| cluster.fails_over("web"));
    cluster.has_booted("web", 1);
    waits.sort_unstable();
    let pauses = cluster.kill_pauses();
    assert_eq!(pauses.len(), kills);
    [pauses, waits.split_off(waits.len() - kills)]
}
