//! Turns a board's measurements into verdicts, words and advice.

use cluster_proto::service::diagnostics::{CheckState, DiskFigures, Facts, Timed};
use cluster_proto::service::health::BoardHealth;

use super::CheckVerdict::{self, Fail, Pass, Skip, Warn};
use super::{CheckId, CheckResult};
use crate::operations::boards::alerts::Alert;
use crate::operations::boards::disk_io::DiskIo;
use crate::operations::boards::health::Throttle;
use crate::{Phrase, Text};

/// A healthy SD card stalls for up to 2 s, and the rest of the request comes on top.
const HEALTHY_STALL_NS: u64 = 2_500_000_000;
/// Half of what the class A1 guarantees.
const SLOW_WRITE_MB_PER_S: f64 = 5.0;
const MAX_LOSS_PERCENT: u64 = 1;
const GIGABIT: u32 = 1_000;
/// A Raspberry Pi 4 begins to throttle at the first temperature, and has reached its limit at the second.
const WARM_C: f64 = 80.0;
const HOT_C: f64 = 85.0;
/// The kind of alert for a core that has not come up, or an SError. A cluster is well in spite of it.
const HARDWARE_ALERT: &str = "hardware";
static REPORT_ADVICE: Phrase = Phrase::new(|| {
    text!("This may be a bug in Hearth. Please send the archive of `hearth report`.")
});
const CABLE_ADVICE: &str = "Try another cable, and another port of the switch.";

impl CheckResult {
    pub(super) fn of(check: CheckId) -> Self {
        Self {
            check,
            ..Self::default()
        }
    }

    pub(super) fn skipped(self, reason: &str) -> Self {
        Self {
            verdict: Skip,
            text: reason.into(),
            ..self
        }
    }

    /// Passes the check, unless [`Self::judged_if`] follows.
    fn found(self, text: impl Into<String>, figures: &[(&str, f64)]) -> Self {
        let rounded = |&(key, value): &(&str, f64)| (key.into(), (value * 1e3).round() / 1e3);
        Self {
            verdict: Pass,
            text: text.into(),
            figures: figures.iter().map(rounded).collect(),
            ..self
        }
    }

    /// Replaces the verdict if `applies`, so the most severe one has to come last.
    fn judged_if(mut self, applies: bool, verdict: CheckVerdict, advice: impl Into<Text>) -> Self {
        if applies {
            (self.verdict, self.advice) = (verdict, Some(advice.into()));
        }
        self
    }
}

fn per_second(timed: Timed) -> f64 {
    timed.amount as f64 * 1e9 / timed.nanoseconds.max(1) as f64
}

fn nanoseconds_each(timed: Timed) -> f64 {
    timed.nanoseconds as f64 / timed.amount.max(1) as f64
}

fn duration(nanoseconds: f64) -> String {
    match nanoseconds {
        // A lab's clock can stand still.
        ..1.0 => "not measurable".into(),
        ..1e3 => format!("{nanoseconds:.0} ns"),
        ..1e6 => format!("{:.1} us", nanoseconds / 1e3),
        ..1e9 => format!("{:.1} ms", nanoseconds / 1e6),
        _ => format!("{:.1} s", nanoseconds / 1e9),
    }
}

pub fn board_lost(result: CheckResult, board: &str) -> CheckResult {
    let advice = text!(
        "Check its power. When {board} is back, `hearth report --no-test` saves what it knows of the cause."
    );
    let text = "the board has restarted or stopped answering, so the test ends here";
    result.found(text, &[]).judged_if(true, Fail, advice)
}

/// Judges a check that `board` has finished. `disk_io` says what kind of disk it has.
pub fn of_state(
    result: CheckResult,
    state: &CheckState,
    board: &str,
    disk_io: Option<&DiskIo>,
) -> CheckResult {
    match *state {
        CheckState::Running { .. } | CheckState::Busy {} | CheckState::Restarted {} => {
            result.skipped("it has not finished")
        }
        CheckState::Skipped { ref reason } => result.skipped(reason),
        CheckState::Failed { ref reason } => {
            let advice = match result.check {
                CheckId::Memory => text!(
                    "Move its guests away with `hearth drain {board}`. If another power supply does not help, replace \
                     the board."
                ),
                CheckId::Dma | CheckId::Disk if disk_io.is_some_and(|it| !it.sd_card) => {
                    text!(
                        "Back up its guests (`hearth backup run`), and check the SSD's cable, adapter and power. If it \
                     still fails, replace it."
                    )
                }
                CheckId::Dma | CheckId::Disk => {
                    text!(
                        "Back up its guests (`hearth backup run`), and flash a new SD card. If that fails too, run \
                         `hearth report`."
                    )
                }
                _ => Text::from(&REPORT_ADVICE),
            };
            let result = result.found(reason.as_str(), &[]);
            result.judged_if(true, Fail, advice)
        }
        CheckState::Memory {
            tested_mib,
            total_mib,
        } => result.found(
            format!("{tested_mib} of {total_mib} MiB were free, and work"),
            &[
                ("tested_mib", tested_mib.into()),
                ("total_mib", total_mib.into()),
            ],
        ),
        CheckState::Core {
            interrupt_ns,
            timer_ns,
        } => {
            let (interrupt_ns, timer_ns) = (interrupt_ns as f64, timer_ns as f64);
            let [interrupt, timer] = [interrupt_ns, timer_ns].map(duration);
            result.found(
                format!("interrupt latency {interrupt}, timer latency {timer}"),
                &[("interrupt_ns", interrupt_ns), ("timer_ns", timer_ns)],
            )
        }
        CheckState::Guest {
            hypercalls,
            device_reads,
        } => {
            let [hypercall_ns, read_ns] = [hypercalls, device_reads].map(nanoseconds_each);
            let [hypercall, read] = [hypercall_ns, read_ns].map(duration);
            result.found(
                format!("null hypercall {hypercall}, device read {read}"),
                &[("hypercall_ns", hypercall_ns), ("device_read_ns", read_ns)],
            )
        }
        CheckState::Dma { transfers } => result.found(
            format!("{transfers} disk transfers through cached buffers were right"),
            &[("transfers", transfers.into())],
        ),
        CheckState::Disk { ref figures } => disk(result, figures, disk_io),
        CheckState::Link { sent, returned } => link(result, sent.into(), returned),
        CheckState::Cipher { encrypted } => {
            let rate = per_second(encrypted) / 1e6;
            result.found(
                format!("ChaCha20-Poly1305 encrypts {rate:.0} MB/s on one core"),
                &[("encrypt_mb_per_s", rate)],
            )
        }
    }
}

fn disk(result: CheckResult, figures: &DiskFigures, disk_io: Option<&DiskIo>) -> CheckResult {
    let [write, read] = [figures.written, figures.read].map(|it| per_second(it) / 1e6);
    let [reads, commits] = [figures.random_reads, figures.commits].map(per_second);
    let (stalls, longest_ns) = (figures.stalls, figures.longest_ns);
    let kind = disk_io
        .map(|it| format!("an {}; ", it.kind()))
        .unwrap_or_default();
    let text = format!(
        "{kind}sequential: writes {write:.1} MB/s, reads {read:.1} MB/s; random 4 KiB: {reads:.0} reads or {commits:.0} \
         flushed writes a second; stalls: {stalls}, slowest request {}",
        duration(longest_ns as f64)
    );
    let figures = [
        ("write_mb_per_s", write),
        ("read_mb_per_s", read),
        ("random_reads_per_s", reads),
        ("flushed_writes_per_s", commits),
        ("stalls", stalls.into()),
        ("slowest_request_ms", longest_ns as f64 / 1e6),
    ];
    let [slow, worn] = match disk_io.is_some_and(|it| !it.sd_card) {
        true => [
            "Unless guests kept it busy, the SSD is slow. Connect it to a blue socket, or try another adapter.",
            "If this recurs while no guest is busy, check the SSD's cable and power, or replace it.",
        ],
        false => [
            "Unless guests kept it busy, the SD card is slow. Use one of the class A1 or A2.",
            "If this recurs while no guest is busy, the SD card is worn. Replace it.",
        ],
    };
    result
        .found(text, &figures)
        .judged_if(write < SLOW_WRITE_MB_PER_S, Warn, slow)
        .judged_if(longest_ns > HEALTHY_STALL_NS, Warn, worn)
}

fn link(result: CheckResult, sent: u64, returned: Timed) -> CheckResult {
    let lost = sent.saturating_sub(returned.amount);
    let mut text = format!("{lost} of {sent} frames lost");
    let mut figures = vec![("sent", sent as f64), ("lost", lost as f64)];
    if returned.amount > 0 {
        let round_trip_ns = nanoseconds_each(returned);
        text += &format!(", round trip {}", duration(round_trip_ns));
        figures.push(("round_trip_us", round_trip_ns / 1e3));
    }
    let advice = "Try other cables and ports of the switch, at both ends.";
    result
        .found(text, &figures)
        .judged_if(lost > 0, Warn, advice)
        .judged_if(100 * lost > MAX_LOSS_PERCENT * sent, Fail, advice)
}

pub fn network(facts: &Facts) -> CheckResult {
    let result = CheckResult::of(CheckId::Network);
    let Some(speed) = facts.nic_mbit_per_s else {
        return result.skipped("the NIC does not report its speed");
    };
    result
        .found(
            format!("{speed} Mbit/s"),
            &[("speed_mbit_per_s", speed.into())],
        )
        .judged_if(speed < GIGABIT, Warn, CABLE_ADVICE)
}

pub fn spectre(facts: &Facts, is_emulated: bool) -> CheckResult {
    let result = CheckResult::of(CheckId::Spectre);
    if is_emulated && facts.is_vulnerable {
        return result.skipped(&format!(
            "{} (an emulated core does not speculate)",
            facts.spectre
        ));
    }
    let advice = "Run only guests that you trust, or remove `spectre_mitigations = false` if cluster.toml has it.";
    let result = result.found(facts.spectre.as_str(), &[]);
    result.judged_if(facts.is_vulnerable, Warn, advice)
}

pub fn temperature(health: Option<BoardHealth>) -> CheckResult {
    let result = CheckResult::of(CheckId::Temperature);
    let Some(celsius) = health.map(|it| f64::from(it.temperature) / 1e3) else {
        return result.skipped("the board's firmware does not report it");
    };
    let advice = "The board slows down at this temperature. Give it a heat sink or a fan.";
    result
        .found(
            format!("{celsius:.1} degrees Celsius"),
            &[("temperature_c", celsius)],
        )
        .judged_if(celsius >= WARM_C, Warn, advice)
        .judged_if(celsius >= HOT_C, Fail, advice)
}

pub fn voltage(health: Option<BoardHealth>) -> CheckResult {
    let result = CheckResult::of(CheckId::Voltage);
    let Some(health) = health else {
        return result.skipped("the board's firmware does not report it");
    };
    let is_low = |bits| Throttle::from_bits(bits).contains(&Throttle::UnderVoltage);
    let (verdict, text) = match (is_low(health.slowed), is_low(health.slowed_earlier)) {
        (true, _) => (Fail, "it is too low"),
        (_, true) => (Warn, "it has been too low at times"),
        _ => (Pass, "it has been sufficient since power-on"),
    };
    let advice =
        "Low voltage corrupts SD cards. Use a supply of 5.1 V and 3 A, with a short cable.";
    result
        .found(text, &[])
        .judged_if(verdict != Pass, verdict, advice)
}

pub fn alerts(all: &[Alert]) -> CheckResult {
    let lasting = || all.iter().filter(|it| it.cleared.is_none());
    let texts = Vec::from_iter(lasting().map(|it| it.text.as_str()));
    let result = CheckResult::of(CheckId::Alerts);
    if texts.is_empty() {
        return result.found("none", &[]);
    }
    CheckResult {
        verdict: if lasting().any(|it| it.failure || it.kind == HARDWARE_ALERT) {
            Fail
        } else {
            Warn
        },
        ..result.found(texts.join("; "), &[])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timed(amount: u64, milliseconds: u64) -> Timed {
        let nanoseconds = milliseconds * 1_000_000;
        Timed {
            amount,
            nanoseconds,
        }
    }

    #[test]
    fn a_disk_is_judged_by_its_speed_and_its_longest_stall() {
        let judge_as = |sd_card, write_ms, longest_ms: u64| {
            let figures = DiskFigures {
                written: timed(20_000_000, write_ms),
                read: timed(22_000_000, 1_000),
                random_reads: timed(1_000, 800),
                commits: timed(1_000, 5_000),
                stalls: 1,
                longest_ns: longest_ms * 1_000_000,
            };
            let io = DiskIo {
                sd_card,
                ..DiskIo::new(&Default::default())
            };
            disk(CheckResult::of(CheckId::Disk), &figures, Some(&io))
        };
        let judge = |write_ms, longest_ms| judge_as(true, write_ms, longest_ms);
        let ssd = judge_as(false, 5_000, 3_000).to_string();
        assert!(ssd.contains("an SSD") && !ssd.contains("card"), "{ssd}");
        let cases = [(1_000, 2_000), (5_000, 10), (1_000, 2_600)];
        assert_eq!(
            cases.map(|it| judge(it.0, it.1).verdict),
            [Pass, Warn, Warn]
        );
        assert_eq!(
            judge(1_000, 3_000).to_string(),
            "\
warn  disk         an SD card
                   sequential: writes 20.0 MB/s, reads 22.0 MB/s
                   random 4 KiB: 1250 reads or 200 flushed writes a second
                   stalls: 1, slowest request 3.0 s
                   If this recurs while no guest is busy, the SD card is worn. Replace it."
        );
    }

    #[test]
    fn a_link_fails_above_one_percent_of_loss() {
        let judge = |back| link(CheckResult::of(CheckId::Link), 1_000, timed(back, 1)).verdict;
        assert_eq!([1_000, 990, 989, 0].map(judge), [Pass, Warn, Fail, Fail]);
    }

    #[test]
    fn heat_and_low_voltage_are_judged_apart() {
        let judge = |celsius: u32, slowed, slowed_earlier| {
            let health = Some(BoardHealth {
                temperature: celsius * 1_000,
                slowed,
                slowed_earlier,
            });
            [temperature(health).verdict, voltage(health).verdict]
        };
        assert_eq!(judge(50, 0, 0), [Pass, Pass]);
        assert_eq!(judge(81, 0b1000, 0b1001), [Warn, Warn]);
        assert_eq!(judge(85, 0b0110, 0b0110), [Fail, Pass]);
        assert_eq!(judge(50, 0b0101, 0b0101), [Pass, Fail]);
    }

    #[test]
    fn a_core_that_has_not_come_up_fails_the_test() {
        let judge = |(kind, failure)| {
            let alert = serde_json::json!({"kind": kind, "failure": failure, "text": "", "since": "", "board": ""});
            alerts(&[serde_json::from_value(alert).unwrap()]).verdict
        };
        let cases = [("hardware", false), ("disk", true), ("disk_errors", false)];
        assert_eq!(cases.map(judge), [Fail, Fail, Warn]);
    }

    #[test]
    fn a_slow_nic_and_an_open_spectre_variant_are_warnings() {
        let judge = |speed, is_vulnerable| {
            let facts = Facts {
                cores: 4,
                nic_mbit_per_s: Some(speed),
                spectre: Default::default(),
                is_vulnerable,
            };
            [network(&facts).verdict, spectre(&facts, false).verdict]
        };
        assert_eq!(
            [judge(1_000, true), judge(100, false)],
            [[Pass, Warn], [Warn, Pass]]
        );
    }
}
