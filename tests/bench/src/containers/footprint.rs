//! What a container guest takes besides its program: the init's memory, and writes to the boards' disks.

use std::fs;
use std::process::Command;

use system::cluster::BOARDS;
use system::uefi::path_option;
use system::{Cluster, Package, paths};

use super::{LAB, material, new_cluster, succeed};
use crate::counter::Counter;
use crate::measure::{LIMIT, Measured};
use crate::{backup, disk};

/// What `watched-init` prints.
const PEAK: &str = "peak KiB: ";
/// Writes 2 MiB to the log, which keeps half of that, and 100 KiB to the tool.
const OUTPUT: &str = "seq 320000 >/proc/1/fd/1; seq 20000";

/// The command that creates an nginx guest, and waits until it is healthy. `host` is the last part of its address.
fn create_nginx(cluster: &Cluster, name: &str, host: u8) -> Command {
    let image = path_option("container", &paths::material("containers/nginx.tar"));
    let address = format!("--address=10.7.0.{host}/24");
    cluster.command(&["guest", "create", name, &image, &address])
}

/// Measures `init_mib`.
pub fn init_memory() -> Measured {
    let cluster = new_cluster("bench-init", Package::default().on(&["alpha"]), "");
    cluster.bring_up();
    let material = material();
    let runtime = material.path().join("watched");
    succeed(create_nginx(&cluster, "www", 21).env("HEARTH_CONTAINER_RUNTIME", runtime));
    cluster.good(&["guest", "exec", "www", "--", "sh", "-ec", OUTPUT]);
    cluster.good(&["guest", "logs", "www"]);
    let peaks = || cluster.numbers("alpha", PEAK);
    let earlier = peaks().len();
    assert!(
        cluster.until(LIMIT, || peaks().len() > earlier + 1),
        "the guest does not print its init's memory"
    );
    let peak_kib = peaks().into_iter().max().expect("a sample");
    backup::remove(cluster);
    vec![("init_mib", peak_kib as f64 / 1024.0)].into()
}

/// Measures `second_guest_bytes`.
pub fn second_guest() -> Measured {
    let cluster = new_cluster("bench-second-guest", Package::default().on(&BOARDS), "");
    let counters = BOARDS.map(Counter::new);
    let mut lab = format!(
        "[lab]\n{LAB}cluster = 'cluster.toml'\nimage = {:?}\n",
        paths::image()
    );
    for (board, counter) in BOARDS.iter().zip(&counters) {
        lab += &format!(
            "[[board]]\nname = {board:?}\nqemu = {:?}\n",
            counter.socket_arguments()
        );
    }
    fs::write(cluster.folder().join("lab.toml"), lab).expect("the lab's configuration");
    cluster.good(&["lab", "up", "lab.toml", "--folder=lab"]);
    let is_up = || cluster.run(&["status", "--check"]).status.success();
    assert!(cluster.until(LIMIT, is_up), "the cluster does not come up");
    let written = || {
        disk::start_checkpoint(&cluster);
        disk::at_rest(&cluster, || {
            counters
                .iter()
                .map(|it| it.disk().written_bytes)
                .sum::<f64>()
        })
    };
    let before = written();
    let [first, second] = [("first", 21), ("second", 22)].map(|(name, host)| {
        succeed(&mut create_nginx(&cluster, name, host));
        written()
    });
    backup::remove(cluster);
    Measured {
        values: vec![("second_guest_bytes", second - first)],
        extra: vec![("first_guest_bytes", (first - before).to_string())],
    }
}
