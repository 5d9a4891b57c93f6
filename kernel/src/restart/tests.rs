use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use platform::tree::Region;
use platform::tree::ResetCause::{PowerOn, Trial, Watchdog};

use super::*;
use crate::console::RemoteLog;
use crate::random;

const REPORT: &str = "\nhearth: PANIC on core 2: it is empty\nhearth: at kernel/src/pool.rs:7:9\n\
                      hearth: backtrace, image at 0x80000:\nhearth:   #0 image+0x1234\n";

fn ram() -> &'static [AtomicU64] {
    Vec::from_iter((0..RetainedLog::BYTES / 8).map(|_| AtomicU64::new(0))).leak()
}

fn boot(ram: &'static [AtomicU64], cause: Option<ResetCause>) -> Box<RemoteLog> {
    let log = Box::<RemoteLog>::default();
    log.recall(Some(ram), cause);
    log
}

fn panic(log: &RemoteLog) {
    let mut retained = log.retained().unwrap();
    retained.record(Ending::Panic);
    retained.write_str(REPORT).unwrap();
}

fn reason(log: &RemoteLog) -> Option<String> {
    Some(log.alert(0)?.kind.strip_prefix(RESTART_PREFIX)?.into())
}

/// Reads the previous log as a tool does. Returns how many bytes are missing before it, and its text.
fn previous(log: &RemoteLog) -> (u64, String) {
    let (mut position, mut text) = (PREVIOUS_BOOT, Vec::new());
    loop {
        let mut chunk = [0; 1000];
        let range = log.read(position, &mut chunk);
        text.extend(&chunk[..range.length]);
        position = range.from + range.length as u64;
        if position == range.end {
            let dropped = position - PREVIOUS_BOOT - text.len() as u64;
            return (dropped, String::from_utf8(text).unwrap());
        }
    }
}

/// Flips each bit with a probability of one in two to the power of `rarity`.
fn decay(ram: &[AtomicU64], rarity: u32) {
    for word in ram {
        let draws = (0..rarity).map(|_| u64::from_le_bytes(random::draw()));
        word.fetch_xor(draws.fold(u64::MAX, |all, it| all & it), Relaxed);
    }
}

#[test]
fn no_reason_is_claimed_that_the_witnesses_do_not_give() {
    let causes = [None, Some(PowerOn), Some(Watchdog)];
    for (ending, expected) in [
        (None, [None, Some("power"), Some("unknown")]),
        (
            Some(Ending::None),
            ["unknown", "power", "watchdog"].map(Some),
        ),
        (Some(Ending::Restart), [Some("ordered"); 3]),
        (Some(Ending::PowerOff), [Some("ordered"); 3]),
        (Some(Ending::FailedBoot), [Some("failed"); 3]),
        (Some(Ending::Panic), [Some("panic"); 3]),
        (Some(Ending::Fault), [Some("fault"); 3]),
    ] {
        for (cause, expected) in causes.into_iter().zip(expected) {
            let ram = ram();
            if let Some(ending) = ending {
                boot(ram, None).retained().unwrap().record(ending);
            }
            let log = boot(ram, cause);
            assert_eq!(reason(&log).as_deref(), expected, "{ending:?} {cause:?}");
            assert_eq!(
                log.last_restart().is_some_and(LastRestart::needs_report),
                matches!(expected, Some("watchdog" | "panic" | "fault" | "failed"))
            );
        }
    }
}

#[test]
fn a_panic_and_its_backtrace_survive_when_every_sixteenth_bit_flips() {
    let ram = ram();
    let first = boot(ram, Some(PowerOn));
    (0..1_000).for_each(|n| first.append(format_args!("line {n}")));
    panic(&first);
    let mut whole = vec![0; 32 << 10];
    let length = first.read(0, &mut whole).length;
    let whole = String::from_utf8_lossy(&whole[..length]).into_owned() + REPORT;
    decay(ram, 4);

    let second = boot(ram, Some(Watchdog));
    second.raise(Kind::Disk, format_args!("the disk has failed"));
    let [restart, disk] = [0, 1].map(|index| second.alert(index).unwrap());
    assert_eq!(
        restart.text,
        "restarted after a bug in Hearth: PANIC on core 2: it is empty, at kernel/src/pool.rs:7:9"
    );
    assert!(restart.cleared_at.is_some() && !restart.is_failure);
    assert_eq!(disk.kind, "disk");
    let (dropped, text) = previous(&second);
    assert!(text.len() > 8_000);
    assert_eq!(text, whole[dropped as usize..]);

    // The panic is reported once.
    second.append(format_args!("the second boot"));
    let third = boot(ram, Some(Watchdog));
    assert_eq!(reason(&third).unwrap(), "watchdog");
    let (dropped, text) = previous(&third);
    assert!(dropped == 0 && text.ends_with("] the second boot\n") && text.lines().count() == 1);
}

#[test]
fn memory_that_has_decayed_too_far_is_not_believed() {
    for rarity in [1, 2] {
        let ram = ram();
        panic(&boot(ram, None));
        decay(ram, rarity);
        let log = boot(ram, Some(Watchdog));
        assert_eq!(reason(&log).unwrap(), "unknown");
        assert_eq!(previous(&log), (0, String::new()));
    }
}

#[test]
fn a_forged_log_yields_only_printable_text() {
    for end in [5, 1 << 40, u64::MAX / 2 - 1, u64::MAX] {
        let ram = ram();
        boot(ram, None);
        for copy in ram.chunks(1024) {
            let values = [Ending::Panic as u64, 1 << 40, end, Phase::Normal as u64].into_iter();
            let values = values.chain(std::iter::repeat(0x1b1b_1b1b_ff00_1b1b));
            let words = copy[1..].iter().zip(values);
            words.for_each(|(word, value)| word.store(value, Relaxed));
        }
        let (_, text) = previous(&boot(ram, Some(Watchdog)));
        assert_eq!(text.is_empty(), end == u64::MAX);
        assert!(text.bytes().all(|byte| byte == b'?'));
    }
}

#[test]
fn a_trial_boot_believes_only_the_log_that_asked_for_it() {
    // The first trial panics. The release to which the board falls back leaves the RAM alone, and starts another.
    let ram = ram();
    panic(&boot(ram, Some(Trial)));
    let second = boot(ram, Some(Trial));
    assert_eq!(reason(&second).unwrap(), "ordered");
    assert_eq!(previous(&second), (0, String::new()));

    second.retained().unwrap().enter(Phase::TrialRequested);
    panic(&second);
    let third = boot(ram, Some(Trial));
    assert_eq!(reason(&third).unwrap(), "panic");

    // A request counts for one boot.
    panic(&third);
    assert_eq!(reason(&boot(ram, Some(Trial))).unwrap(), "ordered");
}

#[test]
fn a_large_package_or_little_ram_moves_the_log_to_the_end_of_the_bank() {
    let offsets_mib = |ram_mib: u64, package_mib: u64| {
        let ram = Region::new(1 << 30, ram_mib << 20).unwrap();
        let places = RetainedLog::places(ram, package_mib << 20);
        Vec::from_iter(places.map(|it| (it.base() - ram.base()) >> 20))
    };
    assert_eq!(offsets_mib(948, 128), [176, 947]);
    assert_eq!(offsets_mib(948, 129), [947]);
    assert_eq!(offsets_mib(176, 1), [175]);
    assert!(offsets_mib(0, 0).is_empty());
}
