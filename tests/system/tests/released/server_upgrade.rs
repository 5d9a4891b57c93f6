//! `hearth upgrade` takes a cluster here whose boards, witness and server guest are all 0.3.0's own.

use std::fs;
use std::os::unix::fs::symlink;
use std::time::Duration;

use hearth_client::server_guest::ServerStatus;
use system::server_guest::ServerGuest;
use system::{Cluster, Package, paths};

use super::rack::{EARLIER_PARTITION, Rack, earlier, firmware};

const TEST: &str = "released_server_upgrade";
const BOARDS: [&str; 2] = ["alpha", "beta"];
/// The copy of 0.3.0's tool that runs the lab.
const LAB_PROGRAM: &str = "hearth";
/// An emulated server guest starts within this.
const SERVER_TIMEOUT: Duration = Duration::from_mins(5);
const CONFIGURATION: &str = "
cluster = { name = 'home', encrypt = true, gateway = '10.7.0.254', ntp = '10.7.0.254' }
board = [{ name = 'alpha', address = '10.7.0.1/24' }, { name = 'beta', address = '10.7.0.2/24' }]
witness = [{ name = 'desk', address = '10.7.0.9/24' }]
";

/// Flashes the boards with 0.3.0's tool, and starts them in its lab, which also runs its witness.
fn start() -> Rack {
    let _ = fs::remove_dir_all(paths::results().join(TEST));
    let mut cluster = Cluster::new(TEST, &Package::of([]));
    let program = cluster.folder().join(LAB_PROGRAM);
    fs::copy(earlier("target/hearth"), &program).unwrap();
    cluster.use_tool(program);
    fs::write(cluster.folder().join("cluster.toml"), CONFIGURATION).unwrap();
    let rack = Rack::new(cluster, &BOARDS);
    let (image, firmware) = (earlier("hearth.img"), firmware());
    let image = format!("--image={}", image.display());
    let mut lab = "[lab]\ncluster = 'cluster.toml'\nsmp = 1\nmemory = '1G'\ncache = 'unsafe'\n\
                   [[board]]\nname = 'desk'\n"
        .to_string();
    for board in BOARDS {
        let card = format!("{board}.img");
        let flash = ["flash", "cluster.toml", "--board", board, "-o", &card];
        let options = ["--size=4G", "--firmware", &firmware, &image];
        rack.cluster.good(&[&flash[..], &options].concat());
        let loader = rack.loader(board);
        loader.set_boot_partition(EARLIER_PARTITION);
        let qemu = loader.qemu_arguments();
        lab += &format!("[[board]]\nname = '{board}'\ndisk = '{card}'\nqemu = {qemu:?}\n");
    }
    fs::write(rack.cluster.folder().join("lab.toml"), lab).unwrap();
    rack.cluster
        .good(&["lab", "up", "lab.toml", "--folder=lab", &image]);
    assert_becomes_well(&rack.cluster);
    rack
}

#[track_caller]
fn assert_becomes_well(cluster: &Cluster) {
    let is_well = || cluster.run(&["status", "--check"]).status.success();
    let has_become_well = cluster.until(SERVER_TIMEOUT, is_well);
    assert!(has_become_well, "{}", cluster.good(&["status"]));
}

/// Restarts the witness with today's tool. A lab runs its witnesses by the path of its own program, to which Linux
/// appends " (deleted)" once that file is gone.
fn replace_witness(cluster: &Cluster) {
    let program = cluster.folder().join(LAB_PROGRAM);
    fs::remove_file(&program).unwrap();
    symlink(paths::tool(), format!("{} (deleted)", program.display())).unwrap();
    cluster.good(&["lab", "restart", "desk"]);
}

#[test]
fn the_witness_votes_again_and_the_server_keeps_its_tokens_and_its_certificate() {
    let mut rack = start();
    rack.cluster.use_tool(earlier("target/hearth"));
    let server = ServerGuest::install_from(&rack.cluster, &earlier("hearth-server.tar"), "viewer");
    assert_becomes_well(&rack.cluster);

    rack.cluster.use_tool(paths::tool());
    let mut is_replaced = false;
    let report = rack.upgrade_while(
        |_, _| false,
        |rack| {
            if !is_replaced && BOARDS.iter().all(|it| rack.has_kept(it)) {
                replace_witness(&rack.cluster);
                is_replaced = true;
            }
        },
    );
    assert!(report.complete && report.next.is_empty(), "{report:?}");

    // Only today's server can read the state of today's boards.
    let cluster = &rack.cluster;
    let has_status = || {
        let answer = server.request("/api/v1/status", &[]);
        answer.status.success()
    };
    assert!(cluster.until(SERVER_TIMEOUT, has_status));
    assert_becomes_well(cluster);
    let status: ServerStatus = cluster.query(&["server", "status"]);
    assert_eq!(status.fingerprint.as_ref(), Some(&server.fingerprint));

    // The other board has a quorum only with the witness.
    cluster.good(&["lab", "kill", cluster.owner("server")]);
    assert!(cluster.until(SERVER_TIMEOUT, has_status));
}
