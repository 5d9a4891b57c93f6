//! The figures of a Compose guest. `docs/reference/figures.md#compose` has their methods.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use hearth_pack::container_runtime::COMMAND_LINE;
use system::compose::{registry, set_up};
use system::{Cluster, Package, json, outside, paths};

use super::new_cluster;
use crate::backup;
use crate::counter::Counter;
use crate::measure::Measured;

const NAME: &str = "bench-compose";
const KEYS: [&str; 2] = ["engine_mib", "restart_overhead"];
const EXTRA_KEYS: [&str; 3] = ["init_s", "docker_s", "answer_s"];
const TIMEOUT: Duration = Duration::from_mins(30);
/// By then the start's garbage is collected, and all services count as up.
const IDLE: Duration = Duration::from_secs(30);
const AVAILABLE_KIB: &str = "awk '/MemAvailable/ { print $2 }' /proc/meminfo";
/// Prints three uptimes in seconds: when the kernel ran the init, when Docker began with containerd, and the
/// first answer.
const TIMES: &str = r#"
    dmesg | sed -n 's/^\[ *\([0-9.]*\)\] Run \/init .*/\1/p'
    cat /proc/[0-9]*/stat 2>/dev/null | awk '$2 == "(containerd)" { print $22 / 100 }'
    cat /projects/idle/times/answered"#;

/// Measures both figures, in a second process that has the network for a registry.
pub fn all() -> Measured {
    let Some(mut bench) = outside::rerun_in_own_network() else {
        return measure();
    };
    set_up();
    let output = bench
        .args(["compose", "--json"])
        .stderr(Stdio::inherit())
        .output();
    let answer = output.expect("unshare").stdout;
    assert!(!answer.is_empty(), "the figures were not measured");
    let field = |key: &str| json::field::<f64>(&answer, &format!("/{key}"));
    Measured {
        values: KEYS.map(|it| (it, field(it))).into(),
        extra: EXTRA_KEYS.map(|it| (it, field(it).to_string())).into(),
    }
}

fn measure() -> Measured {
    let (counter, registry) = (Counter::new(NAME), registry());
    let package = Package::default().on(&["alpha"]).mitigated();
    let cluster = new_cluster(
        NAME,
        package,
        &format!("gateway = true\nqemu = {:?}", counter.arguments()),
    );
    cluster.use_gateway();
    cluster.bring_up();
    let numbers = |guest, script| {
        let output = cluster
            .run(&["guest", "exec", guest, "--", "sh", "-ec", script])
            .stdout;
        Vec::from_iter(
            String::from_utf8_lossy(&output)
                .lines()
                .filter_map(|it| it.parse::<f64>().ok()),
        )
    };
    create_plain_guest(&cluster);
    cluster.sleep(IDLE);
    let plain_kib = numbers("plain", AVAILABLE_KIB)[0];
    cluster.good(&["guest", "stop", "plain", "--force"]);

    cluster.write_projects(&registry);
    cluster.create_compose_guest("idle", &[]);
    drop(registry);
    numbers("apps", "rm /projects/idle/times/answered; sync");
    // A guest that fails over has not shut down either.
    cluster.good(&["guest", "stop", "apps", "--force"]);
    counter.make_disk_instant();
    cluster.good(&["guest", "start", "apps"]);
    // A question costs the guest instructions, so the first comes after the answer.
    cluster.sleep(IDLE);
    let mut times = Vec::new();
    let has_answered = cluster.until(TIMEOUT, || {
        cluster.sleep(IDLE);
        times = numbers("apps", TIMES);
        times.len() == EXTRA_KEYS.len()
    });
    assert!(has_answered, "the project does not answer");
    let engine_mib = (plain_kib - numbers("apps", AVAILABLE_KIB)[0]) / 1024.0;
    backup::remove(cluster);
    Measured {
        values: KEYS
            .into_iter()
            .zip([engine_mib, (times[1] - times[0]) / times[2]])
            .collect(),
        extra: EXTRA_KEYS
            .into_iter()
            .zip(times.iter().map(|it| format!("{it:.2}")))
            .collect(),
    }
}

/// A container of the same size that only sleeps. It has no huge pages, like a Compose guest, so that the kernel's
/// reserve for them does not hide what the engine costs.
fn create_plain_guest(cluster: &Cluster) {
    let image = paths::material("containers/redis.tar");
    let guest = format!(
        "\n[[guest]]\nname = 'plain'\nmemory = '640M'\ncommand_line = '{COMMAND_LINE} transparent_hugepage=never'\n\
         container = {{ image = '{}', size = '1G', command = ['sleep', '1d'] }}\n",
        image.display()
    );
    let path = cluster.folder().join("cluster.toml");
    let text = fs::read_to_string(&path).expect("the configuration");
    fs::write(path, text + &guest).expect("the configuration");
    cluster.good(&["apply", "--yes"]);
}
