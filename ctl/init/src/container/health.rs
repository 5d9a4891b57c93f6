//! The image's HEALTHCHECK.

use std::io::{self, Read as _};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::Duration;

use hearth_init_protocol::image::HealthCheck;
use hearth_init_protocol::stream::{Command, Health};

use super::{Container, process};
use crate::log::mask::Masker;
use crate::storage::data::DataVolume;
use crate::support::{background, lock, spawn};

/// The interval until the first verdict, so that an update or a service need not wait for a long one.
const STARTING_INTERVAL: Duration = Duration::from_secs(2);
const MAX_OUTPUT_BYTES: u64 = 1 << 10;
/// How long a check's output may stay open after its end, as it does if the check has left a process behind.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(1);

/// The results so far.
pub struct Verdict {
    pub health: Health,
    /// The start of the last run's output.
    pub output: String,
    failures: u32,
}

impl Verdict {
    pub fn new() -> Self {
        Self {
            health: Health::Starting,
            output: String::new(),
            failures: 0,
        }
    }

    /// Counts a run. The additional runs at the start never make a container unhealthy sooner than its image allows.
    pub fn record(&mut self, check: &HealthCheck, has_passed: bool, uptime: Duration) {
        let allowed_ms = check
            .interval_ms
            .saturating_mul(check.retries.into())
            .saturating_add(check.start_period_ms);
        let is_excused =
            self.health == Health::Starting && uptime < Duration::from_millis(allowed_ms);
        if has_passed {
            (self.health, self.failures) = (Health::Healthy, 0);
        } else {
            self.failures = self.failures.saturating_add(1);
            if self.failures >= check.retries && !is_excused {
                self.health = Health::Unhealthy;
            }
        }
    }
}

/// Keeps running the container's check, if it has one.
pub fn start(
    container: &Arc<Container>,
    data: &Arc<DataVolume>,
    masker: &Masker,
) -> io::Result<Option<Arc<Mutex<Verdict>>>> {
    let Some(check) = container.spec.health_check.clone() else {
        return Ok(None);
    };
    let shared = Arc::new(Mutex::new(Verdict::new()));
    let (container, data, masker, verdict) = (
        container.clone(),
        data.clone(),
        masker.clone(),
        shared.clone(),
    );
    let interval = Duration::from_millis(check.interval_ms);
    background(move || {
        loop {
            let is_starting = lock(&verdict).health == Health::Starting;
            thread::sleep(if is_starting {
                interval.min(STARTING_INTERVAL)
            } else {
                interval
            });
            data.wait_until_thawed();
            let (has_passed, output) =
                probe(&container, &check).unwrap_or_else(|it| (false, it.to_string().into()));
            // A snapshot must not make a guest unhealthy.
            if has_passed || !data.is_frozen() {
                let mut verdict = lock(&verdict);
                verdict.output = masker.mask_text(&output);
                verdict.record(&check, has_passed, container.started.elapsed());
            }
        }
    })?;
    Ok(Some(shared))
}

/// Runs the check once. Returns whether it has passed, and the start of its output.
fn probe(container: &Container, check: &HealthCheck) -> io::Result<(bool, Vec<u8>)> {
    let (mut reader, writer) = process::pipe()?;
    let (sender, output) = mpsc::channel();
    spawn(move || {
        let mut start = Vec::new();
        (&mut reader)
            .take(MAX_OUTPUT_BYTES)
            .read_to_end(&mut start)?;
        _ = sender.send(start);
        io::copy(&mut reader, &mut io::sink())
    })?;
    let command = Command {
        arguments: check.command.clone(),
        ..Command::default()
    };
    let process = container.exec(command, process::output_only(writer)?)?;
    let Some(code) = process.wait(Duration::from_millis(check.timeout_ms)) else {
        process.kill();
        return Err(io::Error::other(format!(
            "the check took longer than {} ms",
            check.timeout_ms
        )));
    };
    Ok((
        code == 0,
        output.recv_timeout(OUTPUT_TIMEOUT).unwrap_or_default(),
    ))
}
