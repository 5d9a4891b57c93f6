//! Measures fleets of 100 and of 10 sites, and prints the figures as JSON for `bench fleet`.
//!
//! The API server, etcd, the placer and one site's operator are processes of their own. The other operators are the
//! same code in threads of this one, and reach their boards in memory, since 400 boards cannot keep real time here.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use hearth_operator::{ApiServer, Candidate, site};
use kubernetes::{FakeSite, Fleet, Process, SiteOptions};
use serde_json::{Value, json};
use tokio::sync::oneshot;

const SITES: [usize; 2] = [100, 10];
const GUESTS_PER_SITE: usize = 50;
const BOARDS_PER_SITE: usize = 4;
/// The default of `--lease-seconds`.
const LEASE: Duration = Duration::from_secs(30);
/// It covers every periodic thing that a controller does.
const REST: Duration = Duration::from_secs(45);
/// A site's figures follow its last guest by up to 30 s, and by 10 s more if only a thorough poll finds them.
const AFTERMATH: Duration = Duration::from_secs(45);
const SINGLE_GUESTS: usize = 9;
const TIMEOUT: Duration = Duration::from_secs(1_800);
const TICK: Duration = Duration::from_millis(100);
const STACK_BYTES: usize = 128 << 20;

/// What one fleet has shown.
struct Run {
    create_s: f64,
    converge_s: f64,
    writes_per_guest: f64,
    apply_s: f64,
    rest_writes: u64,
    operator_mib: f64,
    placer_mib: f64,
    api_server_mib: f64,
    /// The processor time of the API server with etcd, and of the placer, until all guests run.
    converge_cpu_s: [f64; 2],
    /// The same at rest, in percent of a core.
    rest_cpu_percent: [f64; 2],
}

fn main() {
    let measure = || SITES.map(measure);
    let runs = thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(measure);
    let [large, small] = runs.expect("a thread").join().expect("the measurement");
    let round_to_tenths = |value: f64| (value * 10.0).round() / 10.0;
    let details = |run: &Run| {
        json!({
            "create_s": round_to_tenths(run.create_s),
            "converge_s": round_to_tenths(run.converge_s),
            "writes_per_guest": round_to_tenths(run.writes_per_guest),
            "placer_mib": round_to_tenths(run.placer_mib),
            "api_server_mib": round_to_tenths(run.api_server_mib),
            "api_server_cpu_s": round_to_tenths(run.converge_cpu_s[0]),
            "placer_cpu_s": round_to_tenths(run.converge_cpu_s[1]),
            "api_server_rest_percent": round_to_tenths(run.rest_cpu_percent[0]),
            "placer_rest_percent": round_to_tenths(run.rest_cpu_percent[1]),
        })
    };
    let figures = json!({
        "converge_ratio": large.converge_s / large.create_s,
        "apply_seconds": large.apply_s,
        "rest_writes": large.rest_writes + small.rest_writes,
        "operator_mib": large.operator_mib.max(small.operator_mib),
        "time_growth": large.converge_s / small.converge_s,
        "memory_growth": large.placer_mib / small.placer_mib,
        "sites_100": details(&large),
        "sites_10": details(&small),
    });
    println!("{figures}");
}

fn wait(what: &str, pause: Duration, mut is_done: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !is_done() {
        assert!(Instant::now() < deadline, "waited in vain for {what}");
        thread::sleep(pause);
    }
}

fn timed(work: impl FnOnce()) -> f64 {
    let started = Instant::now();
    work();
    started.elapsed().as_secs_f64()
}

/// The states that `kubectl get` shows for all objects of a kind, in the column at that position.
fn count_rows(fleet: &Fleet, what: &str, column: usize, word: &str) -> usize {
    let table = fleet.api.kubectl(&format!("get {what} --no-headers"));
    table
        .lines()
        .filter(|it| it.split_whitespace().nth(column) == Some(word))
        .count()
}

fn measure(sites: usize) -> Run {
    let names: Vec<_> = (0..sites).map(|it| format!("site-{it}")).collect();
    let options = names.iter().map(|name| SiteOptions {
        name,
        labels: json!({}),
        boards: BOARDS_PER_SITE,
    });
    let mut fleet = Fleet::new(&format!("bench-{sites}"), &Vec::from_iter(options));
    let guests = sites * GUESTS_PER_SITE;
    let create = |fleet: &Fleet, namespace: &str| {
        let items = (0..guests).map(|it| {
            let mut guest = anywhere(fleet, &format!("guest-{it}"));
            guest["metadata"]["namespace"] = namespace.into();
            guest
        });
        let list = json!({ "apiVersion": "v1", "kind": "List", "items": Value::from_iter(items) })
            .to_string();
        let arguments = ["create", "--filename=-", "--namespace", namespace];
        timed(|| drop(fleet.api.try_kubectl(&arguments, &list).unwrap()))
    };
    // No controller runs yet, and none will watch that namespace.
    eprintln!("fleet: {sites} sites, {guests} guests");
    let create_s = create(&fleet, "default");

    let (placer, operator) = (fleet.start_placer(&[]), fleet.start_operator(&names[0]));
    let others = names[1..].iter().map(|it| fleet.sites[it].clone());
    let _others = InProcess::start(others.collect());
    wait("the sites", Duration::from_secs(1), || {
        count_rows(&fleet, "sites -A", 2, "True") == sites
    });
    // The placer believes a site once it has seen its Lease renewed.
    thread::sleep(LEASE / 2);

    let cpu = |placer: &Process| {
        let (server, etcd) = fleet.api.processes();
        [
            server.cpu_seconds() + etcd.cpu_seconds(),
            placer.cpu_seconds(),
        ]
    };
    let cpu_since = |earlier: [f64; 2]| std::array::from_fn(|it| cpu(&placer)[it] - earlier[it]);
    let (writes, cpu_before) = (fleet.api.writes(), cpu(&placer));
    let running = || {
        fleet
            .sites
            .values()
            .map(|it| it.count_guests().0)
            .sum::<usize>()
    };
    let started = Instant::now();
    create(&fleet, "hearth");
    wait("all guests to run", TICK, || running() == guests);
    // Listing all guests costs the API server seconds, so the last one is awaited first.
    let last = format!("guest guest-{}", guests - 1);
    wait("the last status", 2 * TICK, || {
        count_rows(&fleet, &last, 2, "Running") == 1
    });
    let (mut converge_s, mut converge_cpu_s) = (0.0, [0.0; 2]);
    wait("all statuses", Duration::from_secs(1), || {
        // A list shows the moment at which it was asked for.
        (converge_s, converge_cpu_s) = (started.elapsed().as_secs_f64(), cpu_since(cpu_before));
        count_rows(&fleet, "guests", 2, "Running") == guests
    });

    thread::sleep(AFTERMATH);
    let (settled, cpu_before) = (fleet.api.writes(), cpu(&placer));
    thread::sleep(REST);
    let rest_cpu_percent: [f64; 2] =
        cpu_since(cpu_before).map(|it: f64| 100.0 * it / REST.as_secs_f64());
    let rest_writes = fleet.api.writes() - settled;

    let delays = (0..SINGLE_GUESTS).map(|it| {
        thread::sleep(Duration::from_secs(1));
        let guest = anywhere(&fleet, &format!("one-more-{it}"));
        timed(|| {
            fleet.apply(&guest);
            let is_there = |site: &FakeSite| site.guest(&format!("one-more-{it}")).is_some();
            wait("one more", Duration::from_millis(10), || {
                fleet.sites.values().any(is_there)
            });
        })
    });
    Run {
        create_s,
        converge_s,
        writes_per_guest: (settled - writes) as f64 / guests as f64,
        apply_s: delays.fold(0.0, f64::max),
        rest_writes,
        operator_mib: operator.peak_mib(),
        placer_mib: placer.peak_mib(),
        api_server_mib: fleet.api.processes().0.peak_mib(),
        converge_cpu_s,
        rest_cpu_percent,
    }
}

/// A guest for which the placer has to choose among all sites.
fn anywhere(fleet: &Fleet, name: &str) -> Value {
    fleet.guest(
        name,
        &json!({ "siteSelector": {} }),
        &json!({ "nics": [{}] }),
    )
}

/// Operators in threads, and one thread that lets time pass at their sites while anything happens there.
struct InProcess {
    stops: Vec<oneshot::Sender<()>>,
    is_ending: Arc<AtomicBool>,
    threads: Vec<thread::JoinHandle<()>>,
}

impl InProcess {
    fn start(sites: Vec<FakeSite>) -> Self {
        let mut all = Self {
            stops: Vec::new(),
            is_ending: Arc::default(),
            threads: Vec::new(),
        };
        for site in &sites {
            let (site, (stop, stopped)) = (site.clone(), oneshot::channel());
            all.stops.push(stop);
            all.spawn(move || operate(&site, stopped));
        }
        let is_ending = all.is_ending.clone();
        all.spawn(move || {
            let mut indexes = vec![0; sites.len()];
            while !is_ending.load(Ordering::Relaxed) {
                for (site, last) in sites.iter().zip(&mut indexes) {
                    let (running, wanted) = site.count_guests();
                    let index = site.cluster.lock().state().index.0;
                    if std::mem::replace(last, index) != index || running != wanted {
                        site.cluster.sleep(TICK);
                    }
                }
                thread::sleep(TICK);
            }
        });
        all
    }

    fn spawn(&mut self, work: impl FnOnce() + Send + 'static) {
        let thread = thread::Builder::new().stack_size(STACK_BYTES).spawn(work);
        self.threads.push(thread.expect("a thread"));
    }
}

impl Drop for InProcess {
    fn drop(&mut self) {
        self.stops.clear();
        self.is_ending.store(true, Ordering::Relaxed);
        self.threads.drain(..).for_each(|it| drop(it.join()));
    }
}

fn operate(site: &FakeSite, stopped: oneshot::Receiver<()>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(async {
        let api = ApiServer::connect(Some(&site.folder.join("kubeconfig")))
            .await
            .unwrap();
        let settings = site::Settings {
            fleet: "hearth".into(),
            site: site.name.clone(),
            source: site.source(),
            environment: site.environment(),
        };
        site::run(api, settings, Candidate::new(LEASE), stopped)
            .await
            .unwrap();
    });
}
