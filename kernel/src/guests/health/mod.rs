//! Noticing that a running guest is dead, without any help from it (docs/how-to/health.md).
//!
//! A [`HealthMonitor`] takes a [`Sample`] of counters that exist anyway. It counts samples and reads no clock, so time
//! in which the guest is paused or asleep does not count. None of its state travels with the guest: the console's
//! backlog does, and the next board comes to the same verdict.

mod last_output;
#[cfg(test)]
mod tests;

use cluster_proto::service::guest_agent::GuestAgentStatus;
use cluster_proto::service::guest_health::Symptom;
use el2_hyp::guest::CodeSeen;

use super::table::Guests;
use last_output::{Crash, TAIL_BYTES, crash_at_end};

/// The time between two samples.
pub const SAMPLE_INTERVAL_US: u64 = 1_000_000;
/// For how many samples a crash must stay the last output.
const CRASH_SAMPLES: u32 = 3;
/// For how many samples a guest may do no I/O while it is in its firmware, or while its agent does not answer.
const STALL_SAMPLES: u32 = 20;
/// A guest spins if it wants at least this share of one core, or of its cap if that is lower.
const SPINNING_PERCENT: u64 = 60;
/// A hung guest's kernel may still answer ARP, neighbour discovery and the SYNs of health checks. So frames do not
/// count as I/O while a sample has at most this many, of at most this size on average.
const REFLEX_FRAMES: u64 = 16;
const REFLEX_FRAME_BYTES: u64 = 86;

/// What a guest has done. The counters only have to grow.
#[derive(Clone, Copy)]
pub struct Sample {
    pub console_position: u64,
    pub disk_requests: u64,
    /// A request is at the board's disk. However long that takes, it is not the guest's fault.
    pub waits_for_disk: bool,
    pub frames_sent: u64,
    pub bytes_sent: u64,
    /// The time for which its vCPUs have run or waited for a core.
    pub runnable_us: u64,
    /// In percent of one core; zero for none.
    pub cpu_cap: u16,
    pub has_firmware: bool,
    /// Where it was found since the last sample.
    pub code: CodeSeen,
    pub agent: GuestAgentStatus,
}

impl Sample {
    fn has_sent_data_since(&self, last: &Self) -> bool {
        let frames = self.frames_sent.saturating_sub(last.frames_sent);
        frames > REFLEX_FRAMES
            || self.bytes_sent.saturating_sub(last.bytes_sent) > frames * REFLEX_FRAME_BYTES
    }

    fn has_spun_since(&self, last: &Self) -> bool {
        let cap = match self.cpu_cap {
            cap @ 1..100 => u64::from(cap),
            _ => 100,
        };
        let available_us = SAMPLE_INTERVAL_US * cap / 100;
        self.runnable_us.saturating_sub(last.runnable_us) >= available_us * SPINNING_PERCENT / 100
    }
}

/// The time since a guest last used its console or a disk. Frames do not end it: a panicked Linux may answer pings.
#[derive(Default)]
struct QuietPeriod {
    crash: Option<Crash>,
    samples: u32,
    spinning_samples: u32,
    samples_without_traffic: u32,
    was_in_firmware: bool,
    was_in_os: bool,
}

/// Watches one boot of a guest on one board.
pub(super) struct HealthMonitor {
    last: Option<Sample>,
    quiet: Option<QuietPeriod>,
    has_had_agent: bool,
    samples_without_answer: u32,
}

impl HealthMonitor {
    pub const NEW: Self = Self {
        last: None,
        quiet: None,
        has_had_agent: false,
        samples_without_answer: 0,
    };

    /// `read_console` copies the output from a position on, and returns the number of bytes.
    fn observe(&mut self, now: Sample, read_console: &dyn Fn(u64, &mut [u8]) -> usize) {
        self.has_had_agent |= now.agent != GuestAgentStatus::Absent;
        self.samples_without_answer = match now.agent {
            GuestAgentStatus::Silent | GuestAgentStatus::Absent if self.has_had_agent => {
                self.samples_without_answer + 1
            }
            _ => 0,
        };
        let is_quiet = |last: &Sample| {
            (last.console_position, last.disk_requests) == (now.console_position, now.disk_requests)
                && !now.waits_for_disk
        };
        let Some(last) = self.last.replace(now).filter(is_quiet) else {
            self.quiet = None;
            return;
        };
        let quiet = self.quiet.get_or_insert_with(|| QuietPeriod {
            crash: last_crash(now.console_position, read_console),
            ..QuietPeriod::default()
        });
        quiet.samples += 1;
        quiet.spinning_samples += u32::from(now.has_spun_since(&last));
        quiet.samples_without_traffic = match now.has_sent_data_since(&last) {
            true => 0,
            false => quiet.samples_without_traffic + 1,
        };
        quiet.was_in_firmware |= now.has_firmware && now.code.firmware;
        quiet.was_in_os |= now.code.kernel || now.code.user;
        // No program runs after a real crash.
        quiet.crash.take_if(|_| now.code.user);
    }

    /// Whether the verdict depends on what code the guest runs next.
    fn needs_code_sample(&self) -> bool {
        let has_firmware = self.last.is_some_and(|it| it.has_firmware);
        self.quiet
            .as_ref()
            .is_some_and(|it| it.crash.is_some() || has_firmware && !it.was_in_os)
    }

    fn symptom(&self) -> Option<Symptom> {
        let quiet = self.quiet.as_ref()?;
        if quiet.samples < CRASH_SAMPLES || self.last?.agent == GuestAgentStatus::Done {
            return None;
        }
        let spins = quiet.spinning_samples > quiet.samples / 2;
        let is_in_firmware = quiet.was_in_firmware && !quiet.was_in_os;
        match quiet.crash {
            Some(Crash::Kernel) if spins => Some(Symptom::KernelPanic),
            Some(Crash::Kernel) => Some(Symptom::PanicOutput),
            Some(Crash::Firmware) if spins && is_in_firmware => Some(Symptom::FirmwareCrash),
            _ if quiet.samples_without_traffic < STALL_SAMPLES => None,
            _ if is_in_firmware => Some(Symptom::FirmwareStall),
            _ => (self.samples_without_answer >= STALL_SAMPLES).then_some(Symptom::AgentSilent),
        }
    }
}

/// Whether the console output up to `position` ends in a crash.
pub fn has_crashed(position: u64, read_console: &dyn Fn(u64, &mut [u8]) -> usize) -> bool {
    last_crash(position, read_console).is_some()
}

fn last_crash(position: u64, read_console: &dyn Fn(u64, &mut [u8]) -> usize) -> Option<Crash> {
    let mut tail = [0; TAIL_BYTES];
    let length = read_console(position.saturating_sub(TAIL_BYTES as u64), &mut tail);
    crash_at_end(&tail[..length])
}

impl Guests {
    /// Passes a sample to a guest's monitor, unless the guest cannot run. Returns whether the next sample has to show
    /// what code it runs.
    pub(crate) fn observe_health(
        &self,
        id: usize,
        sample: Sample,
        read_console: &dyn Fn(u64, &mut [u8]) -> usize,
    ) -> bool {
        let mut lifecycle = self.lifecycles[id].lock();
        if self.find(id).is_none_or(|it| it.guest.is_asleep()) {
            // Only a live guest suspends itself.
            lifecycle.health = HealthMonitor::NEW;
        } else if lifecycle.is_active() {
            lifecycle.health.observe(sample, read_console);
        }
        lifecycle.health.needs_code_sample()
    }

    /// Why a guest is dead or seems so. A pause does not change that.
    pub(crate) fn symptom(&self, id: usize) -> Option<Symptom> {
        self.lifecycles[id].lock().health.symptom()
    }
}
