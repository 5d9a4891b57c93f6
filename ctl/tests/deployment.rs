//! Checks that the systemd units and the manual's examples suit the programs that they run, or that run them.

use std::fs;
use std::path::Path;

/// The units whose program runs restic.
const BACKUP_UNITS: [&str; 2] = [
    "systemd/hearth.service",
    "kubernetes/hearth-operator.service",
];

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).expect(path)
}

/// The rest of the last line that begins with `prefix`.
#[track_caller]
fn setting<'a>(text: &'a str, prefix: &str) -> &'a str {
    let mut lines = text.lines().rev();
    lines.find_map(|it| it.strip_prefix(prefix)).expect(prefix)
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
