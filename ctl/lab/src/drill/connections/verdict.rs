//! Judges what the TCP clients of a service saw.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::time::Duration;

use clap::Args;
use serde::{Deserialize, Serialize};

use crate::drill::trace::{ConnectionError, Observation, Record, Timestamp, board_that};
use crate::duration;
use crate::protocol::KILLED;

/// What a drill of a service allows.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
#[command(next_help_heading = "After `watch --connections`")]
pub struct ConnectionLimits {
    /// New connections may fail only for this long after a board was killed.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub failover: Option<Duration>,
    /// At most this many new connections may fail.
    #[arg(long, value_name = "N")]
    pub failed: Option<usize>,
    /// At most this many back ends may be lost, with their connections.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub lost: usize,
}

/// What became of the connections.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionVerdict {
    /// Connections that were held open at a time.
    pub held: usize,
    /// Held connections that still worked at the end.
    pub survived: usize,
    /// Held connections that broke although their back end lived.
    pub broken: usize,
    /// Held connections that ended with their back end.
    pub lost: usize,
    /// Those of them that timed out instead of being reset.
    pub hung: usize,
    /// The back ends that they ended with.
    pub lost_backends: usize,
    /// The longest wait for an answer on a connection that survived, retransmissions included.
    pub longest_wait_ms: u64,
    /// New connections that failed.
    pub failed: usize,
    /// Those of them whose SYN was answered with a reset.
    pub refused: usize,
    /// Those of them that had failed before any board was killed.
    pub failed_before_kill: usize,
    /// For each kill, the time until the first SYN from which all new connections succeeded.
    pub failover_ms: Vec<u64>,
}

impl ConnectionVerdict {
    /// `None` if no connections were held. The records must be sorted by time.
    pub fn of(records: &[Record]) -> Option<Self> {
        let held = records.iter().find_map(|record| match record.what {
            Observation::Holding { connections } => Some(connections),
            _ => None,
        })?;
        let mut verdict = Self {
            held,
            ..Self::default()
        };
        verdict.count_held(records);
        verdict.count_new(records);
        Some(verdict)
    }

    fn count_held(&mut self, records: &[Record]) {
        let (mut living, mut lost) = (HashSet::new(), HashSet::new());
        // Backwards: a back end was alive when a connection broke if it answered anybody afterwards.
        for record in records.iter().rev() {
            match &record.what {
                Observation::Answered { boot, .. } => _ = living.insert(boot),
                Observation::Survived {
                    boot,
                    longest_wait_us,
                } => {
                    living.insert(boot);
                    self.survived += 1;
                    self.longest_wait_ms = self.longest_wait_ms.max(longest_wait_us / 1000);
                }
                Observation::Broke { boot, error }
                    if living.contains(boot) || *error == ConnectionError::WrongAnswer =>
                {
                    self.broken += 1;
                }
                Observation::Broke { boot, error } => {
                    lost.insert(boot);
                    self.lost += 1;
                    self.hung += usize::from(*error == ConnectionError::Timeout);
                }
                _ => {}
            }
        }
        self.lost_backends = lost.len();
    }

    fn count_new(&mut self, records: &[Record]) {
        let began = records.iter().filter_map(|record| match record.what {
            Observation::Asked { number } => Some((number, record.at)),
            _ => None,
        });
        let began: HashMap<u64, Timestamp> = began.collect();
        let first = began.values().min();
        let mut kills = Vec::new();
        // The lab also tells of kills from before the watch.
        for record in records
            .iter()
            .filter(|record| first.is_some_and(|first| record.at >= *first))
        {
            match &record.what {
                Observation::Lab { what } if board_that(what, KILLED).is_some() => {
                    kills.push(record.at);
                    self.failover_ms.push(0);
                }
                Observation::Failed { number, error } => {
                    self.failed += 1;
                    self.refused += usize::from(*error == ConnectionError::Refused);
                    // A connection that was in flight at a kill is that kill's, and adds nothing to its time.
                    let next_syn = *began.get(&(number + 1)).unwrap_or(&record.at);
                    match kills.last().zip(self.failover_ms.last_mut()) {
                        Some((kill, ms)) => {
                            *ms = next_syn.saturating_sub(*kill).div_ceil(1000).max(*ms)
                        }
                        None => self.failed_before_kill += 1,
                    }
                }
                _ => {}
            }
        }
    }

    /// What the limits do not allow. `stall_us` limits the wait on a held connection.
    pub fn violations(&self, limits: &ConnectionLimits, stall_us: Option<u64>) -> Vec<String> {
        let unchecked = self
            .held
            .saturating_sub(self.survived + self.broken + self.lost);
        let mut found = Vec::new();
        let mut check = |what: &str, count: usize, limit: Option<usize>| {
            if let Some(limit) = limit.filter(|limit| count > *limit) {
                found.push(format!("{what}: {count}, where {limit} are allowed"));
            }
        };
        let never_reset = "connections to lost back ends that were never reset";
        for (what, count, limit) in [
            ("connections to living back ends that broke", self.broken, 0),
            (never_reset, self.hung, 0),
            ("connections that were not checked at the end", unchecked, 0),
            ("back ends that were lost", self.lost_backends, limits.lost),
        ] {
            check(what, count, Some(limit));
        }
        check("new connections that failed", self.failed, limits.failed);
        let stall_ms = stall_us.map(|stall| (stall / 1000) as usize);
        let what = "milliseconds that an open connection waited";
        check(what, self.longest_wait_ms as usize, stall_ms);
        if let Some(limit) = limits.failover.map(|limit| limit.as_millis() as usize) {
            let what = "new connections that failed before any kill";
            check(what, self.failed_before_kill, Some(0));
            for ms in &self.failover_ms {
                let what = "milliseconds after a kill in which new connections failed";
                check(what, *ms as usize, Some(limit));
            }
        }
        found
    }
}

impl fmt::Display for ConnectionVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} connections held open: {} broke, {} ended with their back end; the longest wait was {} ms.",
            self.held, self.broken, self.lost, self.longest_wait_ms
        )?;
        write!(
            f,
            "{} new connections failed, {} of them refused",
            self.failed, self.refused
        )?;
        if !self.failover_ms.is_empty() {
            let times: Vec<_> = self.failover_ms.iter().map(u64::to_string).collect();
            write!(
                f,
                "; all succeeded again {} ms after a kill",
                times.join(", ")
            )?;
        }
        writeln!(f, ".")
    }
}
