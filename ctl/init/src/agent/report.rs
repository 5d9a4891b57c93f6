//! Gathers the [`Report`] from memory, so it never waits for a disk or for the container.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::sync::Arc;
use std::time::Duration;

use hearth_init_protocol::report::Report;

use crate::compose::REPORT_FILE;
use crate::shares::Shares;
use crate::storage::data::DataVolume;
use crate::storage::engine;
use crate::support::uptime;

/// The kernel's log returns one record for each read.
const MAX_RECORD_BYTES: usize = 8 << 10;
/// The engine could write any amount.
const MAX_ENGINE_REPORT_BYTES: u64 = 256 << 10;

pub struct Reporter {
    shares: Arc<Shares>,
    is_compose: bool,
    kernel_log: Option<File>,
    /// The last process that was killed for lack of memory, and the uptime at which it was.
    last_killed: Option<(String, Duration)>,
}

impl Reporter {
    pub fn new(shares: Arc<Shares>, is_compose: bool) -> Self {
        Self {
            shares,
            is_compose,
            kernel_log: None,
            last_killed: None,
        }
    }

    pub fn report(&mut self, data: &DataVolume) -> Report {
        self.read_kernel_log();
        let mut report = Report::default();
        (report.used_percent, report.is_full) = (data.used_percent(), data.is_full());
        report.last_killed = (self.last_killed.clone())
            .map(|(name, at)| (name, uptime().saturating_sub(at).as_secs()));
        report.uptime_s = uptime().as_secs();
        report.missing_shares = self.shares.troubles();
        report.engine = self.is_compose.then(|| {
            let path = engine::shared_folder().join(REPORT_FILE);
            let is_sound = fs::symlink_metadata(&path)
                .is_ok_and(|it| it.is_file() && it.len() <= MAX_ENGINE_REPORT_BYTES);
            let json = is_sound.then(|| fs::read(path).ok()).flatten();
            json.and_then(|it| serde_json::from_slice(&it).ok())
                .unwrap_or_default()
        });
        report
    }

    fn read_kernel_log(&mut self) {
        if self.kernel_log.is_none() {
            let opened = File::options()
                .read(true)
                .custom_flags(nix::libc::O_NONBLOCK)
                .open("/dev/kmsg");
            self.kernel_log = opened.ok();
        }
        let mut record = [0; MAX_RECORD_BYTES];
        while let Some(result) = self.kernel_log.as_mut().map(|it| it.read(&mut record)) {
            match result {
                Ok(length @ 1..) => {
                    let killed = killed_process(&String::from_utf8_lossy(&record[..length]));
                    self.last_killed = killed.or(self.last_killed.take());
                }
                // Older records have been overwritten.
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {}
                _ => return,
            }
        }
    }
}

/// The name and the time in a record that says that a process was killed for lack of memory.
pub(super) fn killed_process(record: &str) -> Option<(String, Duration)> {
    let (head, text) = record.split_once(';')?;
    let (_, rest) = text.split_once("ut of memory: Killed process ")?;
    let (name, _) = rest.split_once(" (")?.1.split_once(") total-vm")?;
    let micros = head.split(',').nth(2)?.parse().ok()?;
    Some((name.into(), Duration::from_micros(micros)))
}
