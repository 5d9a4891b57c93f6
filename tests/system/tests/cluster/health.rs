//! A Debian guest with a check, which reboots, loses its server and panics.

use std::time::Duration;

use hearth_client::status::ClusterStatus;
use system::cluster::{BOARDS, next};
use system::console::Console;
use system::{Cluster, Guest, Package};

#[track_caller]
fn why_says(cluster: &Cluster, text: &str) {
    let why = || cluster.good(&["why", "web"]);
    assert!(
        cluster.until(Duration::from_mins(2), || why().contains(text)),
        "{}",
        why()
    );
}

fn failures(cluster: &Cluster) -> u8 {
    cluster.query::<ClusterStatus>(&["status"]).guests[0].failures
}

fn attach(cluster: &Cluster) -> Console {
    let shell = Console::of(cluster, "web");
    shell.shows(cluster, " # ");
    shell
}

/// Types a command that must lead to another boot, and attaches to the new shell.
#[track_caller]
fn boot_by(cluster: &Cluster, mut shell: Console, command: &str) -> Console {
    let boots = || BOARDS.map(|it| cluster.log(it).matches("web serves on").count());
    let before = boots();
    shell.types(command);
    assert!(
        cluster.until(Duration::from_mins(2), || boots() != before),
        "{}",
        cluster.good(&["why", "web"])
    );
    attach(cluster)
}

#[test]
fn a_check_restarts_a_guest_and_a_reboot_is_no_failure() {
    let web = Guest::debian_web("web")
        .quick()
        .memory(192)
        .with("panic=1")
        .key("check = 'http:/health'\ncheck_startup = '5s'\ncheck_interval = '1s'");
    let cluster = Cluster::up(
        "health",
        Package::of([web]),
        "web",
        &["--smp=1", "--memory=512"],
    );
    let serve = |shell: &mut Console| {
        shell.run(&cluster, "echo ok >/www/health");
        why_says(&cluster, "it passes its check");
    };

    let mut shell = attach(&cluster);
    why_says(&cluster, "HTTP status 404. The check has never passed");
    assert!(!cluster.run(&["status", "--check"]).status.success());
    let first = cluster.owner("web");
    cluster.good(&["drain", first, "--wait"]);
    cluster.good(&["undrain", first]);
    serve(&mut shell);
    cluster.good(&["status", "--check"]);

    let mut shell = boot_by(&cluster, shell, "killall httpd");
    serve(&mut shell);
    why_says(&cluster, "its check has restarted it once");

    let board = next(cluster.owner("web"));
    cluster.good(&["migrate", "web", "--to", board, "--wait"]);
    let mut shell = boot_by(&cluster, shell, "reboot -f");
    serve(&mut shell);
    assert_eq!((cluster.owner("web"), failures(&cluster)), (board, 0));

    boot_by(&cluster, shell, "echo c >/proc/sysrq-trigger");
    assert_eq!(failures(&cluster), 1);
    let events = cluster.good(&["events"]);
    for text in [
        "web fails its check on",
        "it kept failing its check",
        "it rebooted itself",
    ] {
        assert!(events.contains(text), "{events}");
    }
}
