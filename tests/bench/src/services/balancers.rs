//! The instructions that balancing adds to an HTTP request: by a service address, by HAProxy, and by IPVS.
//!
//! Two boards run an nginx each, the third one balances, and a machine without Hearth runs `wrk`. What each of them
//! does is in `scripts/lib/balancers-init`. A long run less a short one counts, so opening the connections does not.

use std::fs;
use std::time::Duration;

use hearth_client::services::ServiceList;
use system::cluster::BOARDS;
use system::{Cluster, Package, paths};

use super::FAILOVER_TIMEOUT_MS;
use super::reading::Reading;
use crate::counter::Counter;
use crate::measure::{Measured, add_details};

/// The board that balances; the others run the web servers.
const BALANCER: &str = BOARDS[2];
const CLIENT: &str = "client";
const INITRAMFS: &str = "initramfs-balancers.cpio";
/// Page table isolation is off, since it would make each of HAProxy's system calls dearer.
const COMMAND_LINE: &str = "console=ttyAMA0 quiet kpti=off cryptomgr.notests";

/// Where the client's two `wrk` of 32 connections each send to. Port 8080 is in no service.
type Targets<'a> = [&'a str; 2];
const DIRECT: Targets = ["10.7.0.21:8080", "10.7.0.22:8080"];
const HAPROXY_TCP: Targets = ["10.7.0.31:80"; 2];
const HAPROXY_HTTP: Targets = ["10.7.0.31:81"; 2];
const IPVS: Targets = ["10.8.0.1:80"; 2];
/// Addresses are spread over the boards, so the balancing board announces one of these.
const SERVICES: [&str; 3] = ["10.7.0.50:80", "10.7.0.51:80", "10.7.0.52:80"];

/// Of the lab's time, like all times here.
const SHORT_RUN: Duration = Duration::from_secs(1);
const LONG_RUN: Duration = Duration::from_secs(6);
/// For so long idle boards are watched.
const REST: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(240);

/// Instructions for one request.
#[derive(Clone, Copy)]
struct Cost {
    /// At EL2 of the web servers' boards together.
    servers_el2: f64,
    /// At EL2 of the balancing board.
    balancer_el2: f64,
    /// All that the balancing board retires.
    balancer: f64,
}

/// EL2's counter of each board, then QEMU's of the balancing one.
const COUNTERS: usize = BOARDS.len() + 1;

/// Counts everything once.
///
/// # Panics
/// If a board does not do what it should, or a request fails.
pub fn all() -> Measured {
    let mut measured = Measured::from(Vec::new());
    let mut testbed = Testbed::start();
    let mut count = |testbed: &mut Testbed, key, targets: Targets| {
        let cost = testbed.request_cost(targets);
        let details = [
            ("balancer", cost.balancer),
            ("balancer_el2", cost.balancer_el2),
            ("servers_el2", cost.servers_el2),
        ];
        add_details(&mut measured, key, &details);
        cost
    };
    let direct = count(&mut testbed, "request_direct", DIRECT);
    let haproxy = count(&mut testbed, "request_haproxy", HAPROXY_TCP);
    count(&mut testbed, "request_haproxy_http", HAPROXY_HTTP);
    let ipvs = count(&mut testbed, "request_ipvs", IPVS);
    let service = testbed.create_service();
    let hearth = count(&mut testbed, "request_hearth", [service; 2]);
    // Requests that happen to come in larger batches must not make up for the announcer's work.
    let added = hearth.balancer_el2 + (hearth.servers_el2 - direct.servers_el2).max(0.0);
    measured.values.extend([
        ("haproxy_ratio", haproxy.balancer / added),
        ("ipvs_ratio", ipvs.balancer / added),
    ]);
    measured
}

/// A lab that is up; it ends when this is dropped.
struct Testbed {
    cluster: Cluster,
    counter: Counter,
    /// How often the client has run `wrk`.
    runs: u32,
}

impl Testbed {
    fn start() -> Self {
        let package = Package::of([]).on(&BOARDS).patient(FAILOVER_TIMEOUT_MS);
        let cluster = Cluster::new("bench-balancers", &package);
        let counter = Counter::new(BALANCER);
        let [kernel, initrd] = ["Image", INITRAMFS].map(paths::material);
        let linux = format!("kernel = {kernel:?}\ninitrd = {initrd:?}\n");
        let guests = [
            ["web-1", BOARDS[0], "web", "10.7.0.21"],
            ["web-2", BOARDS[1], "web", "10.7.0.22"],
            ["haproxy", BALANCER, "balancer", "10.7.0.31"],
            ["ipvs", BALANCER, "director", "10.7.0.32"],
        ];
        let mut configuration = package.configuration();
        for [name, board, role, address] in guests {
            configuration += &format!(
                "\n[[guest]]\nname = {name:?}\nmemory = 256\nallowed = [{board:?}]\n{linux}\
                 command_line = \"{COMMAND_LINE} role={role} address={address}\"\n[[guest.nic]]\n"
            );
        }
        let image = paths::image();
        let mut lab = format!("[lab]\nsmp = 1\ncluster = \"cluster.toml\"\nimage = {image:?}\n");
        for board in BOARDS {
            let qemu = match board {
                BALANCER => counter.arguments(),
                _ => vec!["-icount".into(), "shift=0".into()],
            };
            lab += &format!("[[board]]\nname = {board:?}\nqemu = {qemu:?}\n");
        }
        lab += &format!(
            "[[board]]\nname = {CLIENT:?}\n{linux}append = \"{COMMAND_LINE} role=client address=10.7.0.100\"\n"
        );
        fs::write(cluster.folder().join("cluster.toml"), configuration)
            .expect("the configuration is written");
        fs::write(cluster.folder().join("lab.toml"), lab).expect("the lab's file is written");
        cluster.good(&["lab", "up", "lab.toml", "--folder=lab"]);
        cluster.wait_for_line(CLIENT, "client is ready");
        for [_, board, role, _] in guests {
            cluster.wait_for_line(board, &format!("{role} is ready"));
        }
        Self {
            cluster,
            counter,
            runs: 0,
        }
    }

    /// Returns the address and port of a service that the balancing board announces.
    fn create_service(&self) -> &'static str {
        let name = |at: usize| format!("www-{at}");
        for (at, endpoint) in SERVICES.iter().enumerate() {
            self.cluster.good(&[
                "service",
                "create",
                &name(at),
                endpoint,
                "--to",
                "web-1,web-2",
            ]);
        }
        let mut found = None;
        self.cluster.until(TIMEOUT, || {
            found = (0..SERVICES.len()).find(|&at| {
                let list: ServiceList = self.cluster.query(&["service", "list", &name(at)]);
                let service = &list.services[0];
                service.announcer.as_deref() == Some(BALANCER) && service.healthy == 2
            });
            found.is_some()
        });
        SERVICES[found.expect("the balancing board announces a service with two healthy back ends")]
    }

    fn request_cost(&mut self, targets: Targets) -> Cost {
        self.load(targets, SHORT_RUN);
        let [reading, rest] =
            [Duration::ZERO, REST].map(|time| self.watch(|it| it.cluster.sleep(time)).0);
        let (short, few) = self.watch(|it| it.load(targets, SHORT_RUN));
        let (long, many) = self.watch(|it| it.load(targets, LONG_RUN));
        assert!(many > few, "the long run serves more than the short one");
        let [first, second, balancer_el2, balancer] = std::array::from_fn(|at| {
            let idle_rate = rest[at].minus(reading[at]).rate();
            long[at].minus(short[at]).beyond(idle_rate) / (many - few)
        });
        Cost {
            servers_el2: first + second,
            balancer_el2,
            balancer,
        }
    }

    /// Runs `wrk`; returns how many requests were served.
    fn load(&mut self, targets: Targets, time: Duration) -> f64 {
        let known = self.cluster.log(CLIENT).trim_end().len();
        let line = format!("{} {}\\n", time.as_secs(), targets.join(" "));
        self.cluster.good(&["lab", "type", CLIENT, &line]);
        self.runs += 1;
        self.cluster
            .wait_for_line(CLIENT, &format!("run {} ended", self.runs));
        let output = self.cluster.log(CLIENT).split_off(known);
        served_requests(&output)
            .unwrap_or_else(|| panic!("wrk has failed for {targets:?}: {output:?}"))
    }

    fn watch<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> ([Reading; COUNTERS], T) {
        let before = self.read();
        let outcome = work(self);
        let after = self.read();
        (
            std::array::from_fn(|at| after[at].minus(before[at])),
            outcome,
        )
    }

    fn read(&self) -> [Reading; COUNTERS] {
        let statuses = BOARDS.map(|board| self.status(board));
        let total = Reading::of_total(self.counter.read(), &statuses[2]);
        let [first, second, balancer] = statuses.map(|it| Reading::of_el2(&it));
        [first, second, balancer, total]
    }

    /// What a board prints for `Ctrl-] s`.
    fn status(&self, board: &str) -> String {
        let known = self.cluster.log(board).trim_end().len();
        self.cluster.good(&["lab", "type", board, "\\x1ds"]);
        let mut status = String::new();
        let is_complete = self.cluster.until(TIMEOUT, || {
            status = self.cluster.log(board).split_off(known);
            let last_line = status.split_once("core 0 has retired ");
            last_line.is_some_and(|(_, rest)| rest.contains(" us"))
        });
        assert!(is_complete, "{board} tells what it has retired");
        status
    }
}

/// The requests of both `wrk` together; `None` if one of them has had errors or gave no report.
fn served_requests(output: &str) -> Option<f64> {
    let count = |line: &str| line.split_once(" requests in ")?.0.trim().parse().ok();
    let counts: Vec<f64> = output.lines().filter_map(count).collect();
    let has_errors = output.contains("Socket errors") || output.contains("Non-2xx");
    (counts.len() == DIRECT.len() && !has_errors).then(|| counts.iter().sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_with_errors_does_not_count() {
        let report = "  700 requests in 6.01s, 250.00KB read\r\n";
        assert_eq!(served_requests(&report.repeat(2)), Some(1400.0));
        assert_eq!(served_requests(report), None);
        for error in [
            "  Socket errors: connect 0, read 1",
            "  Non-2xx or 3xx responses: 3",
        ] {
            assert_eq!(served_requests(&(report.repeat(2) + error)), None);
        }
    }
}
