//! The server as a guest, with its real image.

use std::fs;
use std::time::Duration;

use hearth_client::server_guest::ServerStatus;
use serde_json::Value;
use system::cluster::BOARDS;
use system::outside::{OutsideServer, in_own_network};
use system::server_guest::{ServerGuest, build_image};
use system::{Cluster, Package, json, paths, saw};

const TEST: &str = "server_guest";
const TIMEOUT: Duration = Duration::from_mins(10);
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const CONFIGURATION: &str = "
cluster = { name = 'home', encrypt = true, gateway = '10.7.0.254', ntp = '10.7.0.254' }
lab = { smp = 1, memory = '1G', disk_size = '4G', cache = 'unsafe', gateway = true }
board = [
  { name = 'alpha', address = '10.7.0.1/24' },
  { name = 'beta', address = '10.7.0.2/24' },
  { name = 'gamma', address = '10.7.0.3/24' },
]
[[guest]]
name = 'db'
memory = 16
kernel = 'web.bin'
wanted = 'stopped'
board = 'alpha'
# With equal pools, the server goes to alpha too.
disk = [{ image = 'data.img', volume = 'data', copies = 3 }]
[[notify]]
kind = 'json'
url_file = 'alerts.url'
";

/// A cluster with a server guest, and all that its operator has without the tool.
struct Site {
    cluster: Cluster,
    outside: OutsideServer,
    server: ServerGuest,
}

impl Site {
    fn install() -> Self {
        // An earlier run has left its disks.
        let _ = fs::remove_dir_all(paths::results().join(TEST));
        let cluster = Cluster::new(TEST, &Package::of([]));
        let path = |name| cluster.folder().join(name);
        let outside = OutsideServer::start(&path("repository"));
        fs::write(path("cluster.toml"), CONFIGURATION).unwrap();
        fs::write(path("alerts.url"), outside.alerts_url()).unwrap();
        fs::copy(paths::bare_metal("web"), path("web.bin")).unwrap();
        cluster.uses_repository(
            &outside.repository(),
            "",
            "trial = 'never'\nschedule = '03:00'",
        );
        // Five segments are more than a backup reads without a pass.
        cluster.with_restic(
            "mkdir files; head -c 1000000 /dev/urandom >files/photo; yes | head -c 20M >data.img
             PATH=$PATH:/usr/sbin:/sbin mke2fs -q -F -t ext4 -E nodiscard -d files data.img",
        );
        cluster.good(&["up", "--folder=lab"]);
        Self {
            server: ServerGuest::install(&cluster, "viewer"),
            cluster,
            outside,
        }
    }

    fn serves(&self, path: &str) -> bool {
        self.server.request(path, &[]).status.success()
    }

    /// The IDs of the complete backups, as restic alone lists them.
    fn backups(&self) -> Vec<Value> {
        self.cluster.with_restic(
            "restic snapshots --no-lock --json --tag guest=db,complete > backups.json",
        );
        let all: Vec<Value> =
            json::parse(fs::read(self.cluster.folder().join("backups.json")).unwrap());
        all.iter().map(|it| it["id"].clone()).collect()
    }

    fn alerts(&self, kind: &str) -> usize {
        self.outside
            .alerts()
            .iter()
            .filter(|it| it["kind"] == kind)
            .count()
    }

    #[track_caller]
    fn wait_for(&self, what: &str, is_so: impl Fn() -> bool) {
        let time = self.cluster.time();
        let (start, is_over) = (time.now(), time.limit(TIMEOUT));
        while !is_so() {
            assert!(
                !is_over(),
                "waited in vain for {what}: {:#?}",
                self.outside.alerts()
            );
            time.sleep(POLL_INTERVAL);
        }
        saw!(TEST, "{what} after {:.0?}", time.now() - start);
    }

    /// Moves the daily backup to the minute after next, by the server's clock and time zone.
    fn schedule_backup(&self) {
        let (cluster, script) = (&self.cluster, "date -d @$(($(date +%s) + 120)) +%H:%M");
        let time = cluster.good(&["guest", "exec", "server", "--", "sh", "-c", script]);
        let path = cluster.folder().join("cluster.toml");
        let text = fs::read_to_string(&path).unwrap();
        let (rest, _) = text.rsplit_once("schedule =").unwrap();
        fs::write(path, format!("{rest}schedule = '{}'\n", time.trim())).unwrap();
        cluster.good(&["apply"]);
    }

    /// No tool talks to the cluster from the `failure` until the next scheduled backup is complete.
    fn outlives(&self, alert: &str, failure: impl FnOnce()) {
        let cluster = &self.cluster;
        self.wait_for("a healthy cluster", || {
            cluster.run(&["status", "--check"]).status.success()
        });
        assert_eq!(self.alerts(alert), 0, "{:#?}", self.outside.alerts());
        self.schedule_backup();
        failure();
        let earlier = self.backups();
        self.wait_for("the page", || {
            self.serves("/") && self.serves("/api/v1/status")
        });
        self.wait_for(alert, || self.alerts(alert) > 0);
        self.wait_for("the next backup", || {
            self.backups().iter().any(|it| !earlier.contains(it))
        });
        assert_eq!(self.alerts(alert), 1, "{:#?}", self.outside.alerts());
    }

    fn restores_newest_backup(&self) {
        let cluster = &self.cluster;
        // The server may still be pruning.
        self.wait_for("the restore", || {
            let restore = [
                "backup",
                "restore",
                "db",
                "--as=copy",
                "--stopped",
                "--json",
            ];
            let answer: Value = json::parse(cluster.run(&restore).stdout);
            assert!(answer["ok"] == true || answer["code"] == "busy", "{answer}");
            answer["ok"] == true
        });
        cluster.good(&["volume", "export", "copy-data", "copy.img", "--force"]);
        cluster.with_restic("cmp data.img copy.img");
    }
}

#[test]
fn page_alerts_and_backups_outlive_the_servers_board_and_a_power_cut() {
    in_own_network(build_image, || {
        let site = Site::install();
        let cluster = &site.cluster;
        let lab = |verb, board| _ = cluster.good(&["lab", verb, board]);
        site.wait_for("the first backup", || !site.backups().is_empty());
        // The server's image would be larger than that.
        cluster.with_restic("test $(du -sm repository | cut -f1) -lt 10");
        // Folders have this time only if restic has read them through FUSE.
        cluster.with_restic("restic ls --no-lock -l --tag guest=db,complete latest | grep '^d.* 2001-09-0.*/volumes$'");
        cluster.good(&["backup", "get", "db", "/photo", "--to=fetched"]);
        cluster.with_restic("cmp files/photo fetched");

        let owner = cluster.owner("server");
        assert_eq!(owner, "alpha");
        site.outlives("board_lost", || lab("kill", owner));
        cluster.restic_restores("db", "data", &cluster.folder().join("data.img"));
        lab("restart", owner);
        site.wait_for("the all-clear", || site.alerts("well") > 0);

        let resolved = site.alerts("resolved");
        site.outlives("cluster_restarted", || {
            for verb in ["kill", "restart"] {
                BOARDS.into_iter().for_each(|it| lab(verb, it));
            }
        });
        site.restores_newest_backup();
        assert_eq!(site.alerts("board_lost"), 1, "{:#?}", site.outside.alerts());
        assert_eq!(
            site.alerts("resolved"),
            resolved,
            "{:#?}",
            site.outside.alerts()
        );
        let status: ServerStatus = cluster.query(&["server", "status"]);
        assert_eq!(status.fingerprint.as_ref(), Some(&site.server.fingerprint));
    });
}
