//! How long this machine kept a board from a core. One that gets none is silent, and the others take it for lost:
//! whoever judges them is to know.

use std::collections::HashMap;
use std::fs;
use std::time::{Duration, Instant};

/// Between two looks.
pub const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Shorter waits are not told: every machine with more to do than cores has them. Those of twice this surely are.
const TOLD: Duration = Duration::from_millis(100);

/// How long each thread of a process has waited for a core since it began.
type Waits = HashMap<u32, Duration>;

/// Looks at a process from time to time.
#[derive(Debug, Default)]
pub struct Starved {
    before: Option<(Instant, Waits)>,
}

impl Starved {
    /// The longest wait for a core that a thread of the process has had since the last look, if there was one that is
    /// worth telling.
    pub fn sample(&mut self, process: u32) -> Option<Duration> {
        let now = Instant::now();
        let waits = waits(process);
        let longest = self.before.as_ref().and_then(|(looked, before)| {
            let longest = waits.iter().filter_map(|(thread, wait)| {
                let before = before.get(thread)?;
                Some(wait.saturating_sub(*before))
            });
            longest.max().and_then(|sum| one_of(sum, now - *looked))
        });
        self.before = Some((now, waits));
        longest
    }
}

/// Waits are counted when they end. Those that began since the last look are no longer than the time since then; what
/// the sum is longer is a part of one that had begun before.
fn one_of(sum: Duration, since: Duration) -> Option<Duration> {
    (sum >= since + TOLD).then_some(sum)
}

/// Of each thread as it stands in its `schedstat` (Linux, Documentation/scheduler/sched-stats.rst): time on a core,
/// time spent waiting for one, turns. A kernel without it tells of none.
fn waits(process: u32) -> Waits {
    let threads = fs::read_dir(format!("/proc/{process}/task"));
    let threads = threads.into_iter().flatten().flatten();
    let wait = |entry: fs::DirEntry| {
        let thread = entry.file_name().to_str()?.parse().ok()?;
        let told = fs::read_to_string(entry.path().join("schedstat")).ok()?;
        let nanos = told.split_ascii_whitespace().nth(1)?.parse().ok()?;
        Some((thread, Duration::from_nanos(nanos)))
    };
    threads.filter_map(wait).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: fn(u64) -> Duration = Duration::from_millis;

    #[test]
    fn many_short_waits_are_not_one_long_one() {
        assert_eq!(one_of(MS(100), MS(100)), None);
        assert_eq!(one_of(MS(199), MS(100)), None);
        assert_eq!(one_of(MS(350), MS(100)), Some(MS(350)));
        // Who looks late has seen less of it.
        assert_eq!(one_of(MS(350), MS(300)), None);
    }

    #[test]
    fn this_process_has_threads_and_waits() {
        let waits = waits(std::process::id());
        assert!(!waits.is_empty());
        assert!(Starved::default().sample(std::process::id()).is_none());
        // A process that has ended has none.
        assert!(super::waits(u32::MAX).is_empty());
    }
}
