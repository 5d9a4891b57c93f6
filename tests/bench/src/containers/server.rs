//! The memory with which the server guest backs up a volume of 32 GiB.

use std::process::Stdio;
use std::time::{Duration, Instant};

use serde_json::Value;
use system::outside::{self, OutsideServer};
use system::server_guest::{self, ServerGuest};
use system::{Cluster, Guest, Package, json};

use super::new_cluster;
use crate::backup;
use crate::measure::{Measured, number};

const KEY: &str = "server_guest_mib";
/// What `hearth server install` gives the guest.
const MEMORY_MIB: f64 = 512.0;
/// The random data in the volume, which is more than one pass. An emulated server would take a day for a full volume.
const DATA_MIB: u64 = 96;
/// The files that a full volume makes. restic cuts each into three or four blobs.
const SEGMENTS: u32 = 8192;
const BLOBS_PER_SEGMENT: u32 = 4;
/// The most that the server may write to its own volume meanwhile: its history, its log and restic's cache.
const MAX_WRITTEN_MIB: f64 = 16.0;
/// The lab's own address, which is the gateway and the time server.
const LAB_ADDRESS: &str = "10.7.0.254";
const TIMEOUT: Duration = Duration::from_hours(1);
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const SAMPLER: &str =
    "while sleep 1; do grep MemAvailable /proc/meminfo; done >/dev/shm/samples 2>&1 &";

/// Measures `server_guest_mib`, in a second process that has the network for an [`OutsideServer`].
pub fn peak_memory() -> Measured {
    let mib = outside::rerun_in_own_network().map_or_else(measure, |mut bench| {
        server_guest::build_image();
        let output = bench
            .args([KEY, "--json"])
            .stderr(Stdio::inherit())
            .output();
        let answer = output.expect("unshare").stdout;
        assert!(!answer.is_empty(), "{KEY} was not measured");
        json::field(answer, &format!("/{KEY}"))
    });
    vec![(KEY, mib)].into()
}

fn measure() -> f64 {
    let guest = Guest::bare_metal("dirty", 1).named("db").stopped();
    let package = Package::of([guest.with_volumes_on("alpha").volume("data")]);
    let package = package
        .on(&["alpha"])
        .encrypted()
        .timed_by(LAB_ADDRESS, LAB_ADDRESS);
    let cluster = new_cluster("bench-server-guest", package, "gateway = true");
    let outside = OutsideServer::start(&cluster.folder().join("repository"));
    cluster.uses_repository(
        &outside.repository(),
        "",
        "schedule = 'manual'\ntrial = 'never'",
    );
    // The tests' key takes less memory to open than one that restic has made.
    cluster.with_restic("restic key passwd --new-password-file backup.key");
    fill_index(&cluster);
    cluster.with_restic(&format!("head -c {DATA_MIB}M /dev/urandom >data.img"));
    cluster.good(&["volume", "init", "alpha.img", "--format=pool", "--size=64G"]);
    cluster.good(&[
        "volume",
        "create",
        "alpha.img",
        "data",
        "--from=data.img",
        "--size=32G",
    ]);
    cluster.bring_up();

    let server = ServerGuest::install(&cluster, "operator");
    let shell = |script: &str| cluster.good(&["guest", "exec", "server", "--", "sh", "-c", script]);
    let call = |path: &str, options: &[&str]| -> Value {
        let output = server.request(&format!("/api/v1/{path}"), options);
        assert!(output.status.success(), "{path}: {output:?}");
        json::parse(output.stdout)
    };
    // These take the memory of a full volume's placeholders.
    shell(&format!(
        "cd /dev/shm; n=0; while [ $((n += 1)) -le {SEGMENTS} ]; do : >placeholder-with-a-long-digest-$n; done"
    ));
    let counter = |name| number(&shell("sync; cat /proc/vmstat"), name);
    let (written_kib, started) = (counter("pgpgout "), Instant::now());
    shell(SAMPLER);
    let mut task = call("guests/db/backups?timeout=0", &["--json", "{}"]);
    let is_over = cluster.time().limit(TIMEOUT);
    while task["state"] == "running" && !is_over() {
        cluster.sleep(POLL_INTERVAL);
        task = call(&format!("tasks/{}", task["id"]), &[]);
    }
    assert!(
        task["state"] == "succeeded" && task["result"]["guests"][0]["read_bytes"] == DATA_MIB << 20,
        "the backup is incomplete: {task}"
    );
    assert!(
        counter("oom_kill ") < 1.0,
        "the server guest has run out of memory"
    );
    let written_mib = (counter("pgpgout ") - written_kib) / 1024.0;
    eprintln!(
        "the server's backup took {:.0?}, and wrote {written_mib:.0} MiB to its volume",
        started.elapsed()
    );
    assert!(
        written_mib <= MAX_WRITTEN_MIB,
        "the server has staged the backup on its volume"
    );
    let samples = shell("cat /dev/shm/samples");
    let available_kib = samples
        .split_whitespace()
        .filter_map(|it| it.parse::<u32>().ok());
    backup::remove(cluster);
    MEMORY_MIB - f64::from(available_kib.min().expect("a sample")) / 1024.0
}

/// Stores as many blobs as a full volume makes. restic's memory depends on their number, and not on their size.
fn fill_index(cluster: &Cluster) {
    const PER_FOLDER: u32 = 256;
    let folders = SEGMENTS * BLOBS_PER_SEGMENT / PER_FOLDER;
    cluster.with_restic(&format!(
        "for n in $(seq {folders}); do mkdir -p blobs/$n; seq -f $n-%g {PER_FOLDER} | split -l 1 - blobs/$n/; done
         restic backup blobs"
    ));
}
