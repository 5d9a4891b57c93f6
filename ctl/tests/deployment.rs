//! Checks that the systemd units and the manual's examples suit the programs that they run, or that run them.

use std::fs;
use std::path::Path;

/// The units whose program runs restic.
const BACKUP_UNITS: [&str; 2] = [
    "systemd/hearth.service",
    "kubernetes/hearth-operator.service",
];
/// systemd's default `TimeoutStopSec`. NUT 2.8.1 to 2.8.4 report that they are stopping, and never extend it.
const STOP_TIMEOUT_S: u64 = 90;
/// NUT's default `FINALDELAY`, which passes between that report and the command.
const FINAL_DELAY_S: u64 = 5;
/// What is left for the command that shuts the machine down.
const POWER_OFF_S: u64 = 5;
/// What the manual allows the boards after their last guest.
const HALT_S: u64 = 30;

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).expect(path)
}

/// The rest of the last line that begins with `prefix`.
#[track_caller]
fn setting<'a>(text: &'a str, prefix: &str) -> &'a str {
    let mut lines = text.lines().rev();
    lines.find_map(|it| it.strip_prefix(prefix)).expect(prefix)
}

#[track_caller]
fn seconds(word: &str) -> u64 {
    let number = word.strip_suffix('s').and_then(|it| it.parse().ok());
    number.expect(word)
}

#[test]
fn units_give_restic_a_cache_that_it_can_write() {
    for path in BACKUP_UNITS {
        let unit = read(path);
        let writable = Path::new("/var/cache").join(setting(&unit, "CacheDirectory="));
        // restic prefers this variable to XDG_CACHE_HOME and HOME.
        let cache = Path::new(setting(&unit, "Environment=RESTIC_CACHE_DIR="));
        assert_eq!(cache, writable.join("restic"), "{path}");
    }
}

#[test]
fn the_ups_example_ends_before_systemd_kills_it() {
    let page = read("../docs/how-to/power.md");
    let line = setting(&page, "SHUTDOWNCMD ").trim_matches('"');
    // With a semicolon, the machine shuts down even if the tool has failed.
    let (first, last) = line.split_once("; ").expect("two commands");
    assert!(last.starts_with("/sbin/shutdown "), "{last}");
    let words: Vec<_> = first.split(' ').collect();
    let ["/usr/bin/timeout", "-k", grace, limit, tool @ ..] = words.as_slice() else {
        panic!("nothing limits the time of {first}");
    };
    let (grace, limit) = (seconds(grace), seconds(limit));
    assert!(FINAL_DELAY_S + limit + grace + POWER_OFF_S <= STOP_TIMEOUT_S);
    let force_after = tool.windows(2).find(|it| it[0] == "--force-after");
    assert!(seconds(force_after.expect("--force-after")[1]) + HALT_S <= limit);
}
