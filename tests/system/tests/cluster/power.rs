//! The whole cluster shuts down and comes back, at an operator's command and at that of NUT.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use hearth_client::power::ClusterShutdownReport;
use system::cluster::BOARDS;
use system::console::Console;
use system::replicas::GUEST;
use system::{Cluster, Guest, Package, paths, seed, uefi};

const PRESSED: &str = "hearth-guest: the power button was pressed";
const OFF: &str = "the board turns itself off";
/// Where distributions keep NUT's daemons and drivers. Debian's `/usr/sbin` has wrappers that obey `/etc/nut`.
const NUT_FOLDERS: [&str; 4] = ["/usr/lib/nut", "/usr/libexec/nut", "/usr/sbin", "/usr/bin"];
/// NUT 2.8.0 ignores `NUT_PIDPATH` for this file, and `upsmon` does not start beside the process that it names.
const UPSMON_PID: &str = "/run/nut/upsmon.pid";
const TIMEOUT: Duration = Duration::from_secs(120);

/// A guest that handles its power button, has a replicated volume, and has written to it.
fn start(test: &str) -> Cluster {
    let image = format!("image = {:?}", uefi::small_disk());
    let guest = Guest::uefi(GUEST, 13)
        .volume_on_two("data")
        .key_of_device(&image);
    // An idle board drives its interrupt controller outside the core loop.
    let lab = format!("memory = 512\ngic = {}", 2 + seed() % 2);
    let cluster = Cluster::with_empty_disks(test, Package::of([guest]), &lab);
    let mut shell = Console::of_shell(&cluster, GUEST);
    cluster.is_in_sync();
    shell.run(
        &cluster,
        "mount -t vfat /dev/vda1 /data && echo kept >/data/note && umount /data",
    );
    cluster
}

fn logs(cluster: &Cluster) -> String {
    BOARDS.map(|board| cluster.log(board)).concat()
}

/// Checks that the guest took its button once, and comes back after `cause` with its data and without a resync.
#[track_caller]
fn assert_returns(cluster: &Cluster, cause: impl FnOnce()) {
    let mut shell = Console::after_boot(cluster, GUEST, cause);
    shell.run(
        cluster,
        "mount -t vfat -o ro /dev/vda1 /data && grep kept /data/note",
    );
    cluster.is_in_sync();
    let logs = logs(cluster);
    assert_eq!(logs.matches(PRESSED).count(), 1);
    assert_eq!(logs.matches("cluster: it has shut down").count(), 3);
    assert!(!logs.contains("halts all the same"), "{logs}");
    let owner = cluster.log(cluster.owner(GUEST));
    let (_, since) = owner.split_once("cluster: it has shut down").unwrap();
    let resync = since.lines().find(|it| it.contains("in sync again"));
    assert!(
        resync.is_some_and(|it| it.contains("for 0 KiB that were sent")),
        "{resync:?}"
    );
}

#[test]
fn a_cluster_shuts_down_and_wakes_by_itself() {
    let cluster = &start("power_wake");
    assert_returns(cluster, || {
        let report: ClusterShutdownReport =
            cluster.query(&["shutdown", "--wake-after=5s", "--yes"]);
        assert_eq!((report.done.complete, report.unclean), (Some(true), vec![]));
    });
}

/// One of NUT's programs, which ends with the test.
struct Daemon(Child);

impl Drop for Daemon {
    fn drop(&mut self) {
        // `upsmon` has ended by itself if all went well.
        let _ = self.0.kill().and_then(|()| self.0.wait());
        if fs::read_to_string(UPSMON_PID).is_ok_and(|it| it.trim() == self.0.id().to_string()) {
            let _ = fs::remove_file(UPSMON_PID);
        }
    }
}

fn find_nut(program: &str) -> Option<PathBuf> {
    let mut paths = NUT_FOLDERS.iter().map(|it| Path::new(it).join(program));
    paths.find(|it| it.exists())
}

/// Writes the files for a `dummy-ups` on loopback, whose `upsmon` runs the `SHUTDOWNCMD` of the how-to.
fn configure_nut(folder: &Path) {
    let how_to = fs::read_to_string(paths::project().join("docs/how-to/power.md")).unwrap();
    let line = how_to.lines().find(|it| it.starts_with("SHUTDOWNCMD"));
    let (_, command) = line.unwrap().split_once("hearth shutdown").unwrap();
    // The rest of that line names the operator's files, and shuts the machine of `upsmon` down.
    let (options, _) = command.split_once(" --cluster").unwrap();
    assert!(!options.contains([';', '&', '|']), "{options}");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let (tool, at) = (paths::tool(), folder.display());
    let files = [
        (
            "ups.conf",
            "[ups]\ndriver = dummy-ups\nport = ups.seq\n".into(),
        ),
        ("ups.seq", "ups.status: OL\nTIMER 1\n".into()),
        ("upsd.conf", format!("LISTEN 127.0.0.1 {port}\n")),
        (
            "upsd.users",
            "[monitor]\npassword = test\nupsmon primary\n".into(),
        ),
        (
            "upsmon.conf",
            format!(
                "MONITOR ups@127.0.0.1:{port} 1 monitor test primary\nPOLLFREQ 1\nPOLLFREQALERT 1\nFINALDELAY 0\n\
                 POWERDOWNFLAG {at}/killpower\n\
                 NOTIFYFLAG ONBATT SYSLOG\nNOTIFYFLAG LOWBATT SYSLOG\nNOTIFYFLAG FSD SYSLOG\n\
                 NOTIFYFLAG SHUTDOWN SYSLOG\nNOTIFYFLAG COMMOK SYSLOG\nNOTIFYFLAG COMMBAD SYSLOG\n\
                 NOTIFYFLAG NOCOMM SYSLOG\n\
                 SHUTDOWNCMD \"{} shutdown{options} --json >{at}/answer.new; mv {at}/answer.new {at}/answer\"\n",
                tool.display()
            ),
        ),
    ];
    for (name, text) in files {
        fs::write(folder.join(name), text).unwrap();
    }
}

#[test]
fn a_ups_that_runs_low_ends_the_cluster_cleanly() {
    let [Some(driver), Some(upsd), Some(upsmon)] = ["dummy-ups", "upsd", "upsmon"].map(find_nut)
    else {
        panic!("NUT is not installed. Run scripts/setup backups");
    };
    if Path::new(UPSMON_PID).exists() {
        return eprintln!("TEST SKIPPED: this machine runs an upsmon of its own ({UPSMON_PID})");
    }
    let cluster = &start("power_nut");
    // The path of the driver's socket has to be short.
    let folder = &std::env::temp_dir().join(format!("hearth-nut-{}", std::process::id()));
    fs::create_dir(folder).unwrap();
    configure_nut(folder);
    let user = Command::new("id").arg("-un").output().unwrap().stdout;
    let user = String::from_utf8(user).unwrap();
    let hearth = cluster.command(&[]);
    let spawn = |program: &Path, options: &[&str]| {
        let mut command = Command::new(program);
        command.args(["-F", "-u", user.trim()]).args(options);
        for variable in [
            "NUT_CONFPATH",
            "NUT_STATEPATH",
            "NUT_ALTPIDPATH",
            "NUT_PIDPATH",
        ] {
            command.env(variable, folder);
        }
        command.envs(hearth.get_envs().filter_map(|it| Some((it.0, it.1?))));
        Daemon(command.current_dir(cluster.folder()).spawn().unwrap())
    };
    let _driver = spawn(&driver, &["-a", "ups"]);
    assert!(cluster.until(TIMEOUT, || folder.join("dummy-ups-ups").exists()));
    let _daemons = [spawn(&upsd, &[]), spawn(&upsmon, &["-p"])];
    cluster.sleep(Duration::from_secs(3));
    assert!(!logs(cluster).contains(PRESSED), "the mains are still on");

    fs::write(folder.join("ups.new"), "ups.status: OB LB\nTIMER 1\n").unwrap();
    fs::rename(folder.join("ups.new"), folder.join("ups.seq")).unwrap();
    assert!(cluster.until(TIMEOUT, || folder.join("answer").exists()));
    let answer = fs::read_to_string(folder.join("answer")).unwrap();
    fs::remove_dir_all(folder).unwrap();
    let report: ClusterShutdownReport = system::json::parse(answer);
    assert_eq!((report.done.complete, report.unclean), (Some(true), vec![]));
    // The UPS cuts its outlets long before the boards would wake.
    assert_returns(cluster, || cluster.power_cycle());
}

#[test]
fn boards_turn_themselves_off_and_return_with_the_power() {
    let cluster = &start("power_off");
    cluster.good(&["shutdown", "--yes"]);
    assert_eq!(logs(cluster).matches(OFF).count(), 3);
    assert_returns(cluster, || {
        for board in BOARDS {
            cluster.good(&["lab", "restart", board]);
        }
    });
}
