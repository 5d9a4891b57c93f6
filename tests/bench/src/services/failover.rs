//! The loss of the announcing board, as the drill `service-failover` measures it by the lab's clock.

use std::fs::{self, File};
use std::process::{self, Command, Stdio};
use std::{env, iter};

use system::lab::OWNER;
use system::paths;

use crate::measure::Measured;

/// Runs the drill once.
///
/// # Panics
/// If the drill comes to no verdict, or fails for another reason than these figures.
pub fn all() -> Measured {
    let folder = paths::results().join("bench-service-failover");
    // An earlier run's verdict must not be read; there may be none.
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder).expect("a folder for the drill");
    let log_path = folder.with_extension("log");
    let log = File::create(&log_path).expect("the drill's log");
    let tool = paths::tool();
    let inherited = env::var_os("PATH").unwrap_or_default();
    let path = iter::once(tool.with_file_name("")).chain(env::split_paths(&inherited));
    let lab = format!("bench-service-failover-{}", process::id());
    let status = Command::new(paths::project().join("scripts/drills/service-failover.sh"))
        .current_dir(paths::project())
        .env("PATH", env::join_paths(path).expect("a PATH"))
        .env("HEARTH_LAB", &lab)
        .env("HEARTH_DRILL", &folder)
        .env("XDG_STATE_HOME", &folder)
        .env(OWNER, process::id().to_string())
        .stdin(Stdio::null())
        .stderr(log.try_clone().expect("the drill's log"))
        .stdout(log)
        .status()
        .expect("the drill starts");
    // The lab may be down already.
    let _ = Command::new(tool)
        .args(["lab", "--name", &lab, "down"])
        .output();

    let verdict = fs::read_to_string(folder.join("verdict.json")).ok();
    let measured = verdict.as_deref().and_then(read_verdict);
    measured
        .filter(|measured| status.success() || misses_budget(measured))
        .unwrap_or_else(|| panic!("the drill has failed: see {}", log_path.display()))
}

fn misses_budget(measured: &Measured) -> bool {
    iter::zip(crate::figures::ANNOUNCER, &measured.values)
        .any(|(figure, (_, value))| !figure.is_met(*value))
}

fn read_verdict(verdict: &str) -> Option<Measured> {
    let verdict: serde_json::Value = serde_json::from_str(verdict).ok()?;
    let connections = &verdict["connections"];
    let kills = connections["failover_ms"].as_array()?.iter();
    let kills: Vec<f64> = kills.map(|ms| ms.as_f64()).collect::<Option<_>>()?;
    Some(Measured {
        values: vec![
            ("service_failover_ms", kills.into_iter().reduce(f64::max)?),
            (
                "service_broken_connections",
                connections["broken"].as_f64()?,
            ),
        ],
        extra: vec![("failover", connections.to_string())],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slowest_failover_counts_and_a_missing_one_gives_no_figure() {
        let read = |kills| {
            read_verdict(&format!(
                r#"{{"connections":{{"broken":0,"failover_ms":{kills}}}}}"#
            ))
        };
        let slow = read("[250,701,300]").unwrap();
        assert_eq!(slow.values[0], ("service_failover_ms", 701.0));
        assert!(misses_budget(&slow) && !misses_budget(&read("[700]").unwrap()));
        assert!(read("[]").is_none() && read("[250,null]").is_none());
    }
}
