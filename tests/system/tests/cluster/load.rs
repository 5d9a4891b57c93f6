//! How busy boards and guests are, as an operator and Prometheus see it.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use hearth_client::status::{ClusterStatus, Top};
use system::json;
use system::{Cluster, Guest, Package, paths, saw};

const NAME: &str = "load";
/// Boards look every three seconds, and the first look counts nothing yet.
const LOOKS: Duration = Duration::from_secs(30);
/// Prometheus starts within a second or two, of this machine's time, if that does nothing else.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The guests, in their order: three share alpha's only core, and one has beta's for itself.
const GUESTS: [&str; 4] = ["busy", "rival", "idle", "alone"];

/// A program that is ended with the test.
struct Ended(Child);

impl Drop for Ended {
    fn drop(&mut self) {
        // It may have ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Has Prometheus' own checker look at what a scrape answers.
fn please_prometheus(answer: &str) {
    let (_, page) = answer.split_once("\r\n\r\n").expect("a head");
    let mut promtool = Command::new(paths::material("promtool"))
        .args(["check", "metrics"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("promtool started");
    let mut input = promtool.stdin.take().expect("piped");
    input.write_all(page.as_bytes()).expect("it reads");
    drop(input);
    let output = promtool.wait_with_output().expect("it ends");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && said.is_empty(), "{said}");
}

/// What an HTTP server answers, head and all; nothing if it does not.
fn get(address: &str, path: &str) -> String {
    let mut answer = String::new();
    let mut ask = || -> std::io::Result<usize> {
        let mut stream = TcpStream::connect(address)?;
        let close = "Connection: close";
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nHost: {address}\r\n{close}\r\n\r\n"
        )?;
        stream.read_to_string(&mut answer)
    };
    // Who asks judges what there is.
    let _ = ask();
    answer
}

/// Has a Prometheus scrape `target`, and waits until it counts so many boards that are up.
fn scrape_boards(target: &str, boards: usize) {
    // It may be anybody's again, but hardly at once.
    let free = TcpListener::bind("127.0.0.1:0").and_then(|it| it.local_addr());
    let address = free.expect("a free port").to_string();
    let folder = paths::results().join("load-prometheus");
    // What an earlier run has left.
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder).expect("a folder");
    let settings = format!(
        "global: {{ scrape_interval: 1s }}\nscrape_configs:\n  - job_name: hearth\n    static_configs: [{{ targets: [\"{target}\"] }}]\n"
    );
    let file = folder.join("prometheus.yml");
    fs::write(&file, settings).expect("its settings");
    let log = File::create(folder.join("log")).expect("its log");
    let server = Command::new(paths::material("prometheus"))
        .arg(format!("--config.file={}", file.display()))
        .arg(format!("--storage.tsdb.path={}", folder.display()))
        .arg(format!("--web.listen-address={address}"))
        .stderr(log)
        .spawn();
    let _server = Ended(server.expect("prometheus started"));
    let sum = format!(",\"{boards}\"]");
    let end = Instant::now() + TIMEOUT;
    loop {
        let answer = get(&address, "/api/v1/query?query=sum(hearth_board_up)");
        if answer.contains(&sum) {
            return;
        }
        assert!(Instant::now() < end, "{answer}; see {}", folder.display());
        thread::sleep(Duration::from_millis(200));
    }
}

#[test]
fn who_works_and_who_waits_is_seen() {
    let guest = |program, name, board| Guest::bare_metal(program, 1).named(name).only_on(board);
    let package = Package::of([
        guest("spin", GUESTS[0], "alpha"),
        guest("spin", GUESTS[1], "alpha"),
        guest("answer", GUESTS[2], "alpha")
            .with("ip=10.7.0.11")
            .nic(),
        guest("answer", GUESTS[3], "beta")
            .with("ip=10.7.0.12")
            .nic(),
    ]);
    let cluster = Cluster::up(NAME, package, GUESTS[3], &["--smp", "1"]);

    // Busy ones share the core, each waits while the other runs; those that wait for work use nothing, also where
    // nobody else wants the core.
    let half = 35.0..=65.0;
    let mut seen = String::new();
    let is_so = cluster.until(LOOKS, || {
        seen = cluster.good(&["status", "--json"]);
        let ClusterStatus { guests, boards, .. } = json::parse(&seen);
        let percents: [Option<Vec<f64>>; 3] = [
            guests.iter().map(|it| it.cpu_used_percent).collect(),
            guests.iter().map(|it| it.cpu_waited_percent).collect(),
            boards.iter().map(|it| it.busy_percent).collect(),
        ];
        let [Some(used), Some(waited), Some(busy)] = percents else {
            return false;
        };
        let shared = [used[0], used[1], waited[0], waited[1]];
        shared.iter().all(|it| half.contains(it))
            && [used[2], used[3], waited[3], busy[1], busy[2]]
                .iter()
                .all(|it| *it < 20.0)
            && busy[0] > 90.0
    });
    assert!(is_so, "{seen}");

    let top: Top = cluster.query(&["top", "--once"]);
    // The busiest come first.
    assert_eq!(top.boards[0].name, "alpha", "{top:?}");
    assert!(
        ["busy", "rival"].contains(&top.guests[0].name.as_str()),
        "{top:?}"
    );
    let text = cluster.good(&["top"]);
    assert!(text.contains("\nalpha ") && text.contains('█'), "{text}");

    let mut command = cluster.command(&["metrics", "--listen", "127.0.0.1:0"]);
    let server = command.stdout(Stdio::piped()).spawn();
    let mut server = Ended(server.expect("hearth started"));
    let mut said = String::new();
    let output = server.0.stdout.take().expect("piped");
    BufReader::new(output).read_line(&mut said).expect("a line");
    let address = said.trim().strip_prefix("metrics are at http://");
    let address = address.and_then(|it| it.strip_suffix("/metrics"));
    let address = address.unwrap_or_else(|| panic!("no address: {said}"));
    let scrape = || get(address, "/metrics");
    let page = scrape();
    for line in [
        "\nhearth_guest_state{guest=\"busy\",state=\"running\"} 1\n",
        "\nhearth_guest_cpu_wait_seconds_total{board=\"alpha\",guest=\"rival\"} ",
        "\nhearth_guest_network_receive_bytes_total{board=\"beta\",guest=\"alone\"} ",
        "\nhearth_board_up{board=\"gamma\"} 1\n",
        "\nhearth_board_cores{board=\"gamma\"} 1\n",
    ] {
        assert!(page.contains(line), "{line} in {page}");
    }
    please_prometheus(&page);
    scrape_boards(address, 3);
    // What a board has said vanishes with it.
    cluster.good(&["lab", "kill", "gamma"]);
    let page = scrape();
    assert!(
        page.contains("\nhearth_board_up{board=\"gamma\"} 0\n"),
        "{page}"
    );
    assert!(
        !page.contains("\nhearth_board_cores{board=\"gamma\"}"),
        "{page}"
    );
    saw!(
        NAME,
        "guests on one core: {:?}",
        Vec::from_iter(
            json::parse::<ClusterStatus>(seen)
                .guests
                .iter()
                .filter_map(|it| it.cpu_waited_percent)
        )
    );
}
