//! How long a failover takes: kills boards again and again, and reads the times from what was seen.
//!
//! - `decide_ms`: from the kill of the guest's board to another board's line that the guest is to start there.
//! - `boot_ms`: from that board's line that the guest starts to the first answer of the new boot: the guest's own.
//! - `answer_ms`: the longest time without an answer around the kill.
//! - `beyond_boot_ms`: what of that is not the guest's boot: from the last answer until the guest starts.
//! - `heartbeat_cpu`: what a board spends on the cluster, as a share of one core, counted on other boards before
//!   ([`super::cost`]).
//! - `late_us`: how late heartbeats left boards that never wait, other ones again.
//! - `leader_ms`: from the kill of the leading board until another says that it leads. Boards are asked every few tens
//!   of milliseconds, so it is seen by that much too late.

use std::fmt;
use std::time::Duration;

use serde::Serialize;

use super::cost::{Cost, Late};
use super::trace::{Boots, Observation, Record, Timestamp, View, board_that};
use super::view::Viewer;
use crate::protocol::KILLED;

/// The budgets, milliseconds: medians, and the worst.
const DECIDE: u64 = 500;
const DECIDE_WORST: u64 = 2000;
const LEADER: u64 = 500;
/// The budget of a board's own work for the cluster, as a share of one core.
const HEARTBEAT_CPU: f64 = 0.01;
/// Each answer may take so much longer than that guest's boot.
const BEYOND_BOOT_WORST: u64 = 700;
/// A failover, or a return, that takes longer than this is none.
const LIMIT: Duration = Duration::from_secs(60);
/// After all is well the cluster is left alone for this long, and up to as long again by chance.
const REST: Duration = Duration::from_millis(1500);

/// What several measurements of one thing come to, milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Spread {
    /// How many they are.
    pub count: usize,
    /// Half of them are at most this.
    pub median: u64,
    /// Nine of ten are at most this.
    pub p90: u64,
    /// The greatest.
    pub worst: u64,
}

impl Spread {
    fn of(mut micros: Vec<u64>) -> Self {
        micros.sort_unstable();
        let at = |part: usize| {
            let place = (micros.len() * part).div_ceil(100).saturating_sub(1);
            micros.get(place).map_or(0, |micros| micros / 1000)
        };
        Self {
            count: micros.len(),
            median: at(50),
            p90: at(90),
            worst: at(100),
        }
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            count,
            median,
            p90,
            worst,
        } = self;
        write!(
            f,
            "median {median} ms, nine of ten {p90} ms, worst {worst} ms ({count} times)"
        )
    }
}

/// All figures.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Figures {
    /// Kills of the guest's board, and of the leader's among them and beside them.
    pub kills: usize,
    /// From the kill to the order to start.
    pub decide_ms: Spread,
    /// The guest's own boot.
    pub boot_ms: Spread,
    /// The client's stall.
    pub answer_ms: Spread,
    /// What of it is not the guest's boot.
    pub beyond_boot_ms: Spread,
    /// A new leader.
    pub leader_ms: Spread,
    /// What a board spends on the cluster, and on everything at EL2, if that was counted.
    #[serde(flatten)]
    pub cost: Option<Cost>,
    /// How late heartbeats were, if that was asked.
    #[serde(flatten)]
    pub late: Option<Late>,
    /// What is over its budget.
    pub over: Vec<String>,
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} kills", self.kills)?;
        writeln!(f, "decide_ms  {}", self.decide_ms)?;
        writeln!(f, "boot_ms    {}", self.boot_ms)?;
        writeln!(f, "answer_ms  {}", self.answer_ms)?;
        writeln!(f, "beyond_boot_ms  {}", self.beyond_boot_ms)?;
        writeln!(f, "leader_ms  {}", self.leader_ms)?;
        match &self.cost {
            Some(cost) => writeln!(f, "heartbeat_cpu  {cost}")?,
            None => writeln!(f, "heartbeat_cpu  not counted")?,
        }
        match &self.late {
            Some(late) => writeln!(f, "late_us    {}", late.late_us)?,
            None => writeln!(f, "late_us    not measured")?,
        }
        self.over
            .iter()
            .try_for_each(|what| writeln!(f, "OVER BUDGET: {what}"))
    }
}

/// A kill in a trace.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Kill {
    at: Timestamp,
    board: String,
    /// Until the next one.
    end: Timestamp,
    owned: bool,
    led: bool,
}

/// Reads the figures from what was seen; records are in the order of their moments.
pub fn figures(records: &[Record], guest: &str) -> Figures {
    let kills = kills(records);
    let ordered = format!("guest {guest} is to start here");
    let starts = format!("guest {guest} starts");
    let (mut decide, mut leader) = (Vec::new(), Vec::new());
    let (mut boot, mut answer, mut beyond_boot) = (Vec::new(), Vec::new(), Vec::new());
    for kill in &kills {
        let within = |record: &&Record| (kill.at..kill.end).contains(&record.at);
        if kill.owned {
            let line_of = |words: &str| {
                records.iter().filter(within).find(|record| {
                    matches!(&record.what, Observation::Said { board, line }
                        if *board != kill.board && line.contains(words))
                })
            };
            decide.extend(line_of(&ordered).map(|ordered| ordered.at - kill.at));
            if let Some((started, (before, first))) =
                line_of(&starts).zip(answers_around(records, kill))
            {
                boot.push(first.saturating_sub(started.at));
                answer.push(first - before);
                beyond_boot.push(started.at - before);
            }
        }
        if kill.led {
            let led = records.iter().filter(within).find(|record| {
                matches!(&record.what, Observation::View(View { leader: Some(leader), .. })
                    if *leader != kill.board)
            });
            leader.extend(led.map(|led| led.at - kill.at));
        }
    }
    let mut figures = Figures {
        kills: kills.len(),
        decide_ms: Spread::of(decide),
        boot_ms: Spread::of(boot),
        answer_ms: Spread::of(answer),
        beyond_boot_ms: Spread::of(beyond_boot),
        leader_ms: Spread::of(leader),
        ..Figures::default()
    };
    figures.over = over(&figures, &kills);
    figures
}

impl Figures {
    /// Adds what boards spend, and how late their heartbeats were.
    pub fn add(&mut self, cost: Option<Cost>, late: Option<Late>) {
        let spent = cost.map_or(0.0, |cost| cost.heartbeat_cpu);
        // What is no number is over, too.
        if spent.is_nan() || spent > HEARTBEAT_CPU {
            self.over.push(format!(
                "heartbeat_cpu is {spent:.5}, and was to be at most {HEARTBEAT_CPU}"
            ));
        }
        self.over.extend(late.as_ref().and_then(Late::over));
        (self.cost, self.late) = (cost, late);
    }
}

/// Kills, with who owned the guest and who led just before.
fn kills(records: &[Record]) -> Vec<Kill> {
    let mut kills: Vec<Kill> = Vec::new();
    let mut view = View::default();
    for record in records {
        match &record.what {
            // While nobody answers the last that was known stands.
            Observation::View(now) if now.owner.is_some() => view = now.clone(),
            Observation::Lab { what } => {
                let Some(board) = board_that(what, KILLED) else {
                    continue;
                };
                if let Some(before) = kills.last_mut() {
                    before.end = record.at;
                }
                kills.push(Kill {
                    at: record.at,
                    board: board.into(),
                    end: Timestamp::MAX,
                    owned: view.owner.as_deref() == Some(board),
                    led: view.leader.as_deref() == Some(board),
                });
            }
            _ => {}
        }
    }
    kills
}

/// When the record's answer came and from which boot, if it is an answer.
fn answer_in(record: &Record) -> Option<(Timestamp, &str)> {
    match &record.what {
        Observation::Answered { boot, .. } => Some((record.at, boot)),
        _ => None,
    }
}

/// When the last answer before the kill came, and when the first one of another boot came after it.
fn answers_around(records: &[Record], kill: &Kill) -> Option<(Timestamp, Timestamp)> {
    let mut answers = records.iter().filter_map(answer_in);
    let (last, old) = answers.clone().rfind(|(at, _)| *at <= kill.at)?;
    let (first, _) = answers.find(|(at, boot)| (kill.at..kill.end).contains(at) && *boot != old)?;
    Some((last, first))
}

fn over(figures: &Figures, kills: &[Kill]) -> Vec<String> {
    let mut over = Vec::new();
    let mut check = |what: &str, is: u64, budget: u64| {
        if is > budget {
            over.push(format!(
                "{what} is {is} ms, and was to be at most {budget} ms"
            ));
        }
    };
    check("decide_ms, median,", figures.decide_ms.median, DECIDE);
    check("decide_ms, worst,", figures.decide_ms.worst, DECIDE_WORST);
    check("leader_ms, median,", figures.leader_ms.median, LEADER);
    let beyond = figures.beyond_boot_ms.worst;
    check("beyond_boot_ms, worst,", beyond, BEYOND_BOOT_WORST);
    let missing = |what: &str, seen: usize, wanted: usize| {
        (seen < wanted).then(|| format!("{what}: {wanted} were to be seen, and {seen} were"))
    };
    let owned = kills.iter().filter(|kill| kill.owned).count();
    let led = kills.iter().filter(|kill| kill.led).count();
    over.extend(missing("decisions", figures.decide_ms.count, owned));
    over.extend(missing("answers", figures.answer_ms.count, owned));
    over.extend(missing("new leaders", figures.leader_ms.count, led));
    over
}

/// Kills boards until the guest's was killed so often: in turn the guest's, and the one that leads; often they are one.
/// Each comes back, and the guest has answered again, before the next one goes.
///
/// # Errors
/// If the cluster does not become whole again.
pub fn kill_often(
    lab: &str,
    viewer: &mut Viewer,
    guest: &str,
    booted: &mut Boots,
    (boards, losses, seed): (usize, usize, u64),
) -> Result<(), String> {
    let mut dice = seed;
    // The guest's board, and the one that leads.
    let whole = |view: View| {
        let is_whole = view.members.len() == boards && view.phase == "running";
        Ok(view.owner.zip(view.leader).filter(|_| is_whole))
    };
    let (mut lost, mut is_leaders_turn) = (0, false);
    while lost < losses {
        let (owner, leader) = viewer.wait_for(guest, LIMIT, whole)?;
        if viewer.is_protected(guest) {
            return Err(format!(
                "{guest} is protected, and this measures how a guest boots again: `hearth protect {guest} --off` first"
            ));
        }
        std::thread::sleep(REST + REST.mul_f64(chance(&mut dice)));
        let victim = if is_leaders_turn { &leader } else { &owner };
        is_leaders_turn = !is_leaders_turn;
        let is_lost = usize::from(*victim == owner);
        lost += is_lost;
        let boots = booted.count()? + is_lost;
        crate::kill(lab, victim)?;
        viewer.wait_for(guest, LIMIT, |view| {
            let other = |name: &Option<String>| name.as_ref().is_some_and(|name| name != victim);
            let goes_on = other(&view.owner) && view.phase == "running" && other(&view.leader);
            Ok((goes_on && booted.count()? >= boots).then_some(()))
        })?;
        std::thread::sleep(REST);
        crate::restart(lab, victim)?;
    }
    viewer.wait_for(guest, LIMIT, whole).map(drop)
}

/// A number from 0 to 1 (xorshift64*, S. Vigna 2016).
fn chance(dice: &mut u64) -> f64 {
    *dice = dice.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    *dice ^= *dice >> 12;
    *dice ^= *dice << 25;
    *dice ^= *dice >> 27;
    (dice.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 11) as f64 / (1_u64 << 53) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(leader: &str, owner: &str) -> Observation {
        Observation::View(View {
            leader: Some(leader.into()),
            owner: Some(owner.into()),
            ..View::default()
        })
    }

    fn answer(boot: &str) -> Observation {
        Observation::Answered {
            number: 1,
            boot: boot.into(),
            counter: 1,
        }
    }

    fn lab(what: &str) -> Observation {
        Observation::Lab { what: what.into() }
    }

    fn said(board: &str, line: &str) -> Observation {
        Observation::Said {
            board: board.into(),
            line: line.into(),
        }
    }

    /// Each with its moment, milliseconds.
    fn records(seen: impl IntoIterator<Item = (u64, Observation)>) -> Vec<Record> {
        let record = |(ms, what): (u64, Observation)| Record {
            at: ms * 1000,
            what,
        };
        seen.into_iter().map(record).collect()
    }

    #[test]
    fn the_times_of_a_failover_are_told_apart() {
        let seen = [
            (0, view("alpha", "alpha")),
            (10, answer("one")),
            (20, lab("board alpha is killed")),
            (25, lab("board alpha ended: killed")),
            (200, view("beta", "alpha")),
            (
                290,
                said("beta", "cluster: guest web is to start here, epoch 2"),
            ),
            (300, said("beta", "guest web starts: 1 vCPUs, 64 MiB")),
            (310, view("beta", "beta")),
            (360, answer("two")),
            (400, lab("board alpha starts")),
            (900, lab("board gamma is killed")),
            (1500, answer("two")),
        ];
        let figures = figures(&records(seen), "web");
        assert_eq!(figures.kills, 2);
        // Gamma owned nothing, and did not lead.
        assert_eq!(figures.decide_ms.count, 1);
        assert_eq!(figures.decide_ms.median, 270);
        assert_eq!(figures.boot_ms.median, 60);
        assert_eq!(figures.answer_ms.worst, 350);
        assert_eq!(figures.beyond_boot_ms.worst, 290);
        assert_eq!((figures.leader_ms.count, figures.leader_ms.p90), (1, 180));
        assert_eq!(figures.over, [""; 0]);
    }

    #[test]
    fn what_is_late_or_missing_is_over_budget() {
        let seen = [
            (0, view("alpha", "alpha")),
            (10, answer("one")),
            (20, lab("board alpha is killed")),
            (
                2600,
                said("beta", "cluster: guest web is to start here, epoch 2"),
            ),
        ];
        // Median and worst decision; no answer, no leader.
        assert_eq!(figures(&records(seen), "web").over.len(), 4);
    }

    #[test]
    fn each_answer_is_held_to_the_boot_of_its_own_guest() {
        let kill = |at, from, to: &str, (old, new), starts| {
            [
                (at, view("gamma", from)),
                (at, answer(old)),
                (at, lab(&format!("board {from} is killed"))),
                (at + 200, said(to, "guest web is to start here, epoch 2")),
                (at + starts, said(to, "guest web starts: 1 vCPUs, 64 MiB")),
                (at + starts + 5000, answer(new)),
            ]
        };
        let seen = |starts| {
            let first = kill(0, "alpha", "beta", ("one", "two"), 300);
            let second = kill(9000, "beta", "alpha", ("two", "three"), starts);
            figures(&records(first.into_iter().chain(second)), "web").over
        };
        assert_eq!(seen(700), [""; 0]);
        // The median is as before.
        assert_eq!(seen(701).len(), 1);
    }

    #[test]
    fn what_boards_spend_and_how_late_they_are_has_a_budget() {
        let of = |heartbeat_cpu, late_us| {
            let mut figures = Figures::default();
            let cost = Cost {
                heartbeat_cpu,
                ..Cost::default()
            };
            let late = Late {
                late_us,
                ..Late::default()
            };
            figures.add(Some(cost), Some(late));
            figures.over.len()
        };
        assert_eq!([of(0.01, 500), of(0.0101, 501), of(f64::NAN, 0)], [0, 2, 1]);
    }

    #[test]
    fn a_spread_is_of_those_that_there_are() {
        assert_eq!(Spread::of(Vec::new()), Spread::default());
        let spread = Spread::of((1..=50).rev().map(|ms| ms * 1000).collect());
        assert_eq!((spread.median, spread.p90, spread.worst), (25, 45, 50));
        let mut dice = 7;
        assert!((0..1000).all(|_| (0.0..1.0).contains(&chance(&mut dice))));
    }
}
