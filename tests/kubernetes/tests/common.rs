//! What the tests share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use kubernetes::{Fleet, Process, SiteOptions, eventually};
use serde_json::{Value, json};

/// A standby takes over after so many seconds, and a site is Unknown after twice as many.
const LEASE_SECONDS: u32 = 9;

/// Sites of three boards, each with its name and its region.
pub fn fleet(test: &str, sites: &[(&str, &str)]) -> Fleet {
    let options = sites.iter().map(|(name, region)| SiteOptions {
        name,
        labels: json!({ "region": region }),
        boards: 3,
    });
    let mut fleet = Fleet::new(test, &Vec::from_iter(options));
    fleet
        .arguments
        .push(format!("--lease-seconds={LEASE_SECONDS}"));
    fleet
}

/// Starts an operator for each site, in the order of their names, and then a placer.
pub fn start_all(fleet: &mut Fleet) -> Vec<Process> {
    let names: Vec<_> = fleet.sites.keys().cloned().collect();
    let mut all: Vec<_> = names.iter().map(|it| fleet.start_operator(it)).collect();
    all.push(fleet.start_placer(&["--replace-after-seconds=1"]));
    all
}

/// A site as `kubectl get` names it.
pub fn site(name: &str) -> String {
    format!("site {name} --namespace=hearth-site-{name}")
}

/// The guest `db` at a site. Its volume `db-data` has two copies, which begin with the word "seed".
pub fn database(fleet: &Fleet, site: &str, memory: &str) -> Value {
    let disk = json!({ "name": "data", "image": fleet.images.add("seed", b"seed"), "size": "2Mi", "copies": 2 });
    let spec = json!({ "site": site, "rollout": { "settleSeconds": 0 } });
    fleet.guest(
        "db",
        &spec,
        &json!({ "memory": memory, "nics": [{}], "disks": [disk] }),
    )
}

/// The memory of a site's guest in MiB, and its first MAC address.
pub fn machine(fleet: &Fleet, site: &str, guest: &str) -> (u32, [u8; 6]) {
    let id = fleet.sites[site].guest(guest).expect("the guest");
    let cluster = fleet.sites[site].cluster.lock();
    let definition = cluster.state().definition(id);
    (
        definition.memory_mib,
        definition.macs().next().unwrap_or_default(),
    )
}

#[track_caller]
pub fn wait_for(what: &str, mut holds: impl FnMut() -> bool) {
    eventually(what, || holds().then_some(()).ok_or_else(String::new));
}

/// Fails the test if two sites ever execute a guest at once.
pub struct Watchdog(Arc<AtomicBool>, Option<JoinHandle<()>>);

impl Watchdog {
    pub fn start(fleet: &Fleet, guest: &'static str) -> Self {
        let (sites, is_ending) = (fleet.sites.clone(), Arc::new(AtomicBool::new(false)));
        let flag = is_ending.clone();
        let thread = thread::spawn(move || {
            let hosts = || {
                Vec::from_iter(
                    sites
                        .values()
                        .filter(|it| it.host(guest).is_some())
                        .map(|it| &it.name),
                )
            };
            while !flag.load(Ordering::Relaxed) {
                // The sites are asked one after another, so only what two rounds agree on was so at one moment.
                let first = hosts();
                assert!(
                    first.len() < 2 || hosts() != first,
                    "{guest} runs at {first:?}"
                );
                thread::sleep(Duration::from_millis(5));
            }
        });
        Self(is_ending, Some(thread))
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
        let ended = self.1.take().map(JoinHandle::join);
        assert!(
            ended.is_none_or(|it| it.is_ok()) || thread::panicking(),
            "a guest ran twice"
        );
    }
}
