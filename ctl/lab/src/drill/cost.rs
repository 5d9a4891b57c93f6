//! What boards say on their consoles of themselves: how late their heartbeats were, and what they spend on their
//! cluster.
//!
//! Each tells how many instructions that took so far, twice, and the difference is a share of a core. Only boards whose
//! time is made of their instructions count them: QEMU with `-icount shift=0`, where a core does one in a nanosecond of
//! the board's time.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use lab_clock::Instant;
use serde::{Deserialize, Serialize};

use crate::LabEventKind;

/// What a core does in a microsecond of its board's time under `-icount shift=0`, instructions.
const PER_MICROSECOND: f64 = 1000.0;
/// How late a heartbeat may leave, microseconds: what a board adds to the network's jitter.
const LATE_BUDGET: u64 = 500;
/// What is typed for a board's status: Ctrl-] s.
const STATUS: &str = "\x1ds";
/// What a board says before it tells how late its heartbeats were, behind `status: `.
const LATE: &str = "cluster: since it was asked last it has come to its heartbeats at most ";
/// How long a board's answer is waited for. One that counts is slow.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Between two looks at what boards have said.
const LOOK: Duration = Duration::from_millis(100);

/// What a board spends, as a share of one core: the greatest of all boards'.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Cost {
    /// On the cluster: what its agent takes.
    pub heartbeat_cpu: f64,
    /// On everything at EL2: the NIC's frames and the guests' exits, too.
    pub el2_cpu: f64,
    /// For how long that was counted, seconds of the boards' time.
    pub counted_s: f64,
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            heartbeat_cpu,
            el2_cpu,
            counted_s,
        } = self;
        write!(
            f,
            "{heartbeat_cpu:.5} of a core, {el2_cpu:.5} with all that EL2 does (counted for {counted_s:.1} s)"
        )
    }
}

/// How late each board came to a heartbeat at the most since it was asked last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Late {
    /// Of the latest board.
    pub late_us: u64,
    /// Of each by its name, microseconds of its own time.
    pub late_each_us: BTreeMap<String, u64>,
}

impl Late {
    /// What is over its budget.
    pub fn over(&self) -> Option<String> {
        let late_us = self.late_us;
        let said = format!("late_us is {late_us}, and was to be at most {LATE_BUDGET}");
        (late_us > LATE_BUDGET).then_some(said)
    }
}

impl fmt::Display for Late {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let each = self.late_each_us.iter().map(|(board, late_us)| {
            format!("{board} came to its heartbeats at most {late_us} us late")
        });
        f.write_str(&each.collect::<Vec<_>>().join("\n"))
    }
}

/// What a board has counted since it was switched on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Count {
    /// Instructions that the cluster took, and the board's time then, microseconds.
    cluster: Option<(u64, u64)>,
    /// Instructions of core 0 at EL2, and the board's time then.
    el2: Option<(u64, u64)>,
    /// How late a heartbeat left at the most since the board was asked last, microseconds.
    late: Option<u64>,
    /// It says that nothing counts there.
    uncounted: bool,
}

/// What a board has spent since it was switched on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Spent {
    cluster: (u64, u64),
    el2: (u64, u64),
}

impl Count {
    /// Takes a line of the board's.
    fn take(&mut self, line: &str) {
        let Some(rest) = line.strip_prefix("status: ") else {
            return;
        };
        if let Some(rest) = rest.strip_prefix("cluster: has taken ") {
            self.cluster = numbers(rest);
        } else if let Some(rest) = rest.strip_prefix("core 0 has retired ") {
            self.el2 = numbers(rest);
        } else if let Some(rest) = rest.strip_prefix(LATE) {
            self.late = rest.split(' ').next().and_then(|word| word.parse().ok());
        } else if rest.ends_with("is not counted") {
            self.uncounted = true;
        }
    }

    /// What it has spent, once it has told.
    ///
    /// # Errors
    /// It counts nothing.
    fn spent(&self) -> Result<Option<Spent>, String> {
        if self.uncounted {
            return Err(
                "counts no instructions: start the lab with --qemu-arg=-icount --qemu-arg=shift=0"
                    .into(),
            );
        }
        let both = self.cluster.zip(self.el2);
        Ok(both.map(|(cluster, el2)| Spent { cluster, el2 }))
    }
}

/// The first number of a text and the last.
fn numbers(text: &str) -> Option<(u64, u64)> {
    let mut numbers = text.split(' ').filter_map(|word| word.parse().ok());
    Some((numbers.next()?, numbers.next_back()?))
}

/// What was spent between two counts.
fn cost(before: Spent, after: Spent) -> Cost {
    let share = |(from, since): (u64, u64), (to, until): (u64, u64)| {
        // Counts and times are far below 2^52.
        to.saturating_sub(from) as f64 / (until.saturating_sub(since) as f64 * PER_MICROSECOND)
    };
    Cost {
        heartbeat_cpu: share(before.cluster, after.cluster),
        el2_cpu: share(before.el2, after.el2),
        counted_s: after.cluster.1.saturating_sub(before.cluster.1) as f64 / 1e6,
    }
}

/// Counts for `span` of this machine's time what the boards of a lab spend.
///
/// # Errors
/// If the lab is gone, or a board does not tell or does not count.
pub fn count(lab: &str, span: Duration) -> Result<Cost, String> {
    let boards = crate::boards(lab)?;
    let before = ask(lab, &boards, Count::spent)?;
    std::thread::sleep(span);
    let after = ask(lab, &boards, Count::spent)?;
    let each = before.into_iter().zip(after);
    let costs = each.map(|(before, after)| cost(before, after));
    let worse = |one: Cost, other: Cost| Cost {
        heartbeat_cpu: one.heartbeat_cpu.max(other.heartbeat_cpu),
        el2_cpu: one.el2_cpu.max(other.el2_cpu),
        counted_s: one.counted_s.min(other.counted_s),
    };
    costs.reduce(worse).ok_or("the lab has no boards".into())
}

/// How late the boards of a lab came to their heartbeats since they were asked last.
///
/// # Errors
/// If the lab is gone, or a board does not tell.
pub fn late(lab: &str) -> Result<Late, String> {
    let boards = crate::boards(lab)?;
    let each = ask(lab, &boards, |count| Ok(count.late))?;
    let late_us = each.iter().copied().max();
    Ok(Late {
        late_us: late_us.ok_or("the lab has no boards")?,
        late_each_us: boards.into_iter().zip(each).collect(),
    })
}

/// The number behind everything that has happened: a lab tells it part by part.
fn end_of_journal(lab: &str) -> Result<u64, String> {
    let mut next = 0;
    loop {
        let journal = crate::events(lab, next)?;
        next = journal.next;
        if journal.happened.is_empty() {
            return Ok(next);
        }
    }
}

/// What each board tells of itself.
fn ask<T>(
    lab: &str,
    boards: &[String],
    told: impl Fn(&Count) -> Result<Option<T>, String>,
) -> Result<Vec<T>, String> {
    let mut next = end_of_journal(lab)?;
    for board in boards {
        crate::type_in(lab, board, STATUS)?;
    }
    let mut counts = vec![Count::default(); boards.len()];
    let told = |(board, count): (&String, &Count)| {
        told(count).map_err(|why| format!("board {board} {why}"))
    };
    let late = Instant::now() + TIMEOUT;
    loop {
        let journal = crate::events(lab, next)?;
        next = journal.next;
        for happened in journal.happened {
            let LabEventKind::Said { board, line } = happened.what else {
                continue;
            };
            if let Some(at) = boards.iter().position(|it| *it == board) {
                counts[at].take(&line);
            }
        }
        let each: Vec<_> = boards
            .iter()
            .zip(&counts)
            .map(told)
            .collect::<Result<_, _>>()?;
        match each.iter().position(Option::is_none) {
            None => return Ok(each.into_iter().flatten().collect()),
            Some(silent) if Instant::now() >= late => {
                let board = &boards[silent];
                return Err(format!("board {board} does not tell what it has counted"));
            }
            Some(_) => std::thread::sleep(LOOK),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(lines: &[&str]) -> Count {
        let mut count = Count::default();
        lines.iter().for_each(|line| count.take(line));
        count
    }

    #[test]
    fn a_share_is_instructions_over_those_of_a_core() {
        let spent = |cluster: &str, el2: &str| {
            let begun = count(&["guest web starts: 1 vCPUs, 64 MiB", cluster]);
            assert_eq!(begun.spent(), Ok(None));
            count(&[cluster, el2]).spent().unwrap().unwrap()
        };
        let before = spent(
            "status: cluster: has taken 1000000 instructions of core 0 by 3000000 us",
            "status: core 0 has retired 5000000 instructions at EL2 by 3000500 us",
        );
        let after = spent(
            "status: cluster: has taken 21000000 instructions of core 0 by 13000000 us",
            "status: core 0 has retired 45000000 instructions at EL2 by 13000500 us",
        );
        let cost = cost(before, after);
        assert_eq!((cost.heartbeat_cpu, cost.el2_cpu), (0.002, 0.004));
        assert_eq!(cost.counted_s, 10.0);
    }

    #[test]
    fn a_board_tells_how_late_it_was_whether_it_counts_or_not() {
        let uncounted = "status: cluster: what it takes of core 0 is not counted";
        let count = count(&[&format!("status: {LATE}240 us late"), uncounted]);
        assert_eq!(count.late, Some(240));
        let why = count.spent().unwrap_err();
        assert!(why.contains("-icount"), "{why}");
    }

    #[test]
    fn each_board_has_a_line_of_its_own() {
        let late = Late {
            late_us: 240,
            late_each_us: [("alpha".into(), 12), ("beta".into(), 240)].into(),
        };
        let lines: Vec<_> = late.to_string().lines().map(String::from).collect();
        assert_eq!(lines[1], "beta came to its heartbeats at most 240 us late");
        assert_eq!(lines.len(), 2);
    }
}
