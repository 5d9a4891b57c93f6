//! What outages of the whole network do to guests, by the lab's clock.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use system::cluster::BOARDS;
use system::outages::{Harm, Site, plain, replicated};

use crate::measure::Measured;

/// Outages of each of the two kinds.
const ROUNDS: u32 = 15;
/// For how long all links are down, in seconds.
const SHORTEST_S: f64 = 0.2;
const LONGEST_S: f64 = 40.0;
/// How far apart ports go, and how far apart they return.
const SPREAD: Duration = Duration::from_secs(5);
/// What new guests with firmware get by default.
const FAILOVER_DELAY: &str = "failover_delay = \"10s\"";

pub fn all() -> Measured {
    let seed = system::seed();
    let (together, apart) = (
        series("together", seed, Duration::ZERO),
        series("apart", seed, SPREAD),
    );
    let all = || together.iter().chain(&apart);
    let count = |of: fn(&Harm) -> usize| all().map(of).sum::<usize>() as f64;
    let dropped = |harms: &[Harm]| {
        harms
            .iter()
            .map(|it| it.dropped_copies().len())
            .sum::<usize>()
    };
    let mut resumes = Vec::from_iter(all().map(|it| it.resume.as_millis()));
    resumes.sort_unstable();
    Measured {
        values: vec![
            ("needless_reboots", count(|it| it.rebooted.len())),
            ("broken_connections", count(|it| it.disconnected.len())),
            ("dropped_copies", dropped(&together) as f64),
            ("resume_ms", resumes[resumes.len() / 2] as f64),
        ],
        extra: vec![
            ("resume_max_ms", resumes[resumes.len() - 1].to_string()),
            ("dropped_copies_apart", dropped(&apart).to_string()),
            ("outages", resumes.len().to_string()),
            ("seed", seed.to_string()),
        ],
    }
}

/// Runs the outages of one kind on a cluster of their own.
fn series(kind: &str, seed: u64, spread: Duration) -> Vec<Harm> {
    let plain_guests = BOARDS.map(|it| (plain(&format!("on-{it}")), Some(it)));
    let others = [
        replicated("writes"),
        plain("kept").protected("memory"),
        replicated("kept-writes").protected("memory"),
    ];
    let guests = plain_guests.into_iter().chain(others.map(|it| (it, None)));
    let guests = guests.map(|(guest, board)| match spread.is_zero() {
        true => (guest, board),
        false => (guest.key(FAILOVER_DELAY), board),
    });
    let mut site = Site::start(&format!("bench-outages-{kind}"), guests.collect());
    let run = |(ports, number): (Ports, u32)| {
        let harm = site.outage(&ports);
        let ports = ports.map(|(board, down, up)| {
            format!(
                "{board} {:.2}-{:.2} s",
                down.as_secs_f64(),
                up.as_secs_f64()
            )
        });
        let findings = String::from_iter(harm.findings().iter().map(|it| format!("; {it}")));
        eprintln!(
            "{kind} {number}/{ROUNDS} ({}): resumed in {} ms{findings}",
            ports.join(", "),
            harm.resume.as_millis()
        );
        harm
    };
    schedule(seed, spread)
        .into_iter()
        .zip(1..)
        .map(run)
        .collect()
}

/// When each board's port goes, and when it returns.
type Ports = [(&'static str, Duration, Duration); 3];

/// Outages whose lengths are spread logarithmically, in an order and with offsets that the seed chooses.
fn schedule(seed: u64, spread: Duration) -> Vec<Ports> {
    let random = |round: u32, what: [&str; 2]| {
        let mut hasher = DefaultHasher::new();
        (seed, spread, round, what).hash(&mut hasher);
        hasher.finish()
    };
    let ports = |round: u32| {
        let step = f64::from(round) / f64::from(ROUNDS - 1);
        let length = Duration::from_secs_f64(SHORTEST_S * (LONGEST_S / SHORTEST_S).powf(step));
        let [downs, ups] = ["down", "up"].map(|edge| {
            let offsets = BOARDS
                .map(|board| spread.mul_f64(random(round, [board, edge]) as f64 / u64::MAX as f64));
            let first = offsets.into_iter().min().unwrap_or_default();
            offsets.map(|it| it - first)
        });
        let first_up = downs.into_iter().max().unwrap_or_default() + length;
        [0, 1, 2].map(|at| (BOARDS[at], downs[at], first_up + ups[at]))
    };
    let mut rounds = Vec::from_iter(0..ROUNDS);
    rounds.sort_by_key(|it| random(*it, ["", "order"]));
    rounds.into_iter().map(ports).collect()
}

#[test]
fn a_seed_gives_outages_from_the_shortest_to_the_longest() {
    assert_eq!(schedule(1, SPREAD), schedule(1, SPREAD));
    assert_ne!(schedule(1, SPREAD), schedule(2, SPREAD));
    let lengths = schedule(1, SPREAD).into_iter().map(|ports| {
        let (mut downs, mut ups) = (ports.map(|it| it.1), ports.map(|it| it.2));
        downs.sort();
        ups.sort();
        assert!(downs[2] - downs[0] <= SPREAD && ups[2] - ups[0] <= SPREAD);
        (ups[0] - downs[2]).as_millis()
    });
    assert_eq!(
        (lengths.clone().min(), lengths.max()),
        (Some(200), Some(40_000))
    );
}
