//! The peak resident memory of the tool and of the programs that it runs.

use std::process::Child;
use std::time::Duration;
use std::{fs, thread};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Default)]
pub struct Peaks {
    own_kib: u64,
    /// The largest sum of the peaks of children that have run at the same time.
    pub children_kib: u64,
}

impl Peaks {
    /// An upper bound, since the two peaks need not coincide.
    pub fn total_mib(&self) -> f64 {
        (self.own_kib + self.children_kib) as f64 / 1024.0
    }
}

/// Samples `tool` and the children of its main thread until it ends.
pub fn watch(tool: &mut Child) -> Peaks {
    let (process, mut peaks) = (tool.id().to_string(), Peaks::default());
    while tool.try_wait().expect("its status").is_none() {
        let children = fs::read_to_string(format!("/proc/{process}/task/{process}/children"));
        let children_kib = children
            .unwrap_or_default()
            .split_whitespace()
            .map(peak_kib)
            .sum();
        peaks.children_kib = peaks.children_kib.max(children_kib);
        peaks.own_kib = peaks.own_kib.max(peak_kib(&process));
        thread::sleep(SAMPLE_INTERVAL);
    }
    peaks
}

/// The most memory that a process has had so far; 0 once it has ended.
fn peak_kib(process: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let line = status.lines().find_map(|it| it.strip_prefix("VmHWM:"));
    line.and_then(|it| it.split_whitespace().next()?.parse().ok())
        .unwrap_or(0)
}
