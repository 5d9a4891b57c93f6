//! Network outages under guests with open TCP connections, for tests and for `scripts/bench outages`.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use hearth_client::events::{EventList, EventRecord};
use hearth_client::transport::Wire as _;
use hearth_lab::{Ask, LabWire};

use crate::client::{Connection, LabTime};
use crate::cluster::BOARDS;
use crate::{Cluster, Guest, Package, paths};

/// The port on which the guest `steady` answers.
const PORT: u16 = 7007;
/// How often a guest that has not resumed yet is asked.
const PROBE_INTERVAL: Duration = Duration::from_millis(20);
/// How long guests may take to answer, and the cluster to be well.
const TIMEOUT: Duration = Duration::from_secs(90);
/// A needless fence comes just after the links have returned, so harm is counted only this much later.
const AFTERMATH: Duration = Duration::from_secs(1);

/// A guest without a disk. [`Site::start`] gives it its NIC.
pub fn plain(name: &str) -> Guest {
    Guest::bare_metal("steady", 1).named(name).memory(16)
}

/// A guest that keeps writing to a volume with two copies.
pub fn replicated(name: &str) -> Guest {
    plain(name)
        .volume_on_two(name)
        .key_of_device("size = \"4M\"")
}

/// What an outage has done.
#[derive(Debug)]
pub struct Harm {
    /// The guests that have booted again.
    pub rebooted: Vec<String>,
    /// The guests whose TCP connection has broken.
    pub disconnected: Vec<String>,
    /// The cluster's events since the outage before.
    pub events: Vec<EventRecord>,
    /// From the last link's return until every guest has answered.
    pub resume: Duration,
}

impl Harm {
    /// The events in which a replica or a standby was dropped, or a standby was used up by a failover.
    pub fn dropped_copies(&self) -> Vec<&str> {
        self.texts_of(&["outofstep", "unbacked", "continued"])
    }

    /// The events in which a board was fenced.
    pub fn fences(&self) -> Vec<&str> {
        self.texts_of(&["fenced"])
    }

    fn texts_of(&self, kinds: &[&str]) -> Vec<&str> {
        let events = self.events.iter().filter(|it| kinds.contains(&&*it.what));
        events.map(|it| &*it.text).collect()
    }

    /// Everything beyond a pause, in words.
    pub fn findings(&self) -> Vec<String> {
        let reboots = self.rebooted.iter().map(|it| format!("{it} rebooted"));
        let breaks = self
            .disconnected
            .iter()
            .map(|it| format!("the connection to {it} broke"));
        let events = [self.fences(), self.dropped_copies()].concat();
        reboots
            .chain(breaks)
            .chain(events.into_iter().map(String::from))
            .collect()
    }
}

/// A guest, as its client knows it.
struct Peer {
    name: String,
    address: SocketAddrV4,
    /// The random number that it has drawn when it booted.
    boot: String,
    connection: Option<BufReader<Connection>>,
}

impl Peer {
    fn ask(&mut self) {
        self.connection
            .take_if(|it| it.get_mut().write_all(b"1\n").is_err());
    }

    /// Reads the answer to [`Self::ask`], and drops the connection if none comes.
    fn is_answered(&mut self) -> bool {
        let mut line = String::new();
        self.connection
            .take_if(|it| it.read_line(&mut line).is_err() || !line.starts_with(&self.boot));
        self.connection.is_some()
    }
}

/// Three boards with disks, and a client of each guest. Its methods panic if the cluster does not recover.
pub struct Site {
    /// The boards.
    pub cluster: Cluster,
    time: LabTime,
    wire: LabWire,
    peers: Vec<Peer>,
    /// Tells the answers to a probe from late ones to an earlier probe.
    probes: u64,
    /// The log index of the newest event that has been reported.
    last_event: u64,
}

impl Site {
    /// Boots the boards, migrates each guest that names one to its board, and connects.
    pub fn start(test: &str, guests: Vec<(Guest, Option<&str>)>) -> Self {
        let peers = Vec::from_iter(guests.iter().zip(11..).map(|((guest, _), host)| Peer {
            name: guest.name.clone(),
            address: SocketAddrV4::new(Ipv4Addr::new(10, 7, 0, host), PORT),
            boot: String::new(),
            connection: None,
        }));
        let configured = guests.iter().zip(&peers).map(|((guest, _), peer)| {
            guest
                .clone()
                .with(&format!("ip={}", peer.address.ip()))
                .key("stay = true")
                .nic()
        });
        let package = Package::of(configured)
            .on(&BOARDS)
            .in_lab("smp = 1\nmemory = 384\ndisk_size = \"128M\"\n");
        // `hearth up` would continue from the disks of an earlier run, if there was one.
        let _ = fs::remove_dir_all(paths::results().join(test));
        let cluster = Cluster::new(test, &package);
        cluster.good(&[
            "up",
            "--folder=lab",
            &format!("--image={}", paths::image().display()),
        ]);
        for (guest, board) in &guests {
            if let Some(board) = board.filter(|it| *it != cluster.owner(&guest.name)) {
                cluster.good(&["migrate", &guest.name, "--to", board, "--wait"]);
            }
        }
        let mut site = Self {
            time: cluster.time(),
            wire: LabWire::connect(cluster.lab(), Ask::default()).expect("the lab's network"),
            cluster,
            peers,
            probes: 0,
            last_event: 0,
        };
        site.recover();
        site
    }

    /// Unplugs a board's cable, or plugs it in.
    pub fn set_cut(&self, board: &str, is_cut: bool) {
        hearth_lab::set_cut(self.cluster.lab(), board, is_cut).expect("the lab's switch");
    }

    /// Cuts each of these boards off from its first time to its second, both counted from now.
    pub fn outage(&mut self, ports: &[(&str, Duration, Duration)]) -> Harm {
        let changes = ports
            .iter()
            .flat_map(|&(board, down, up)| [(down, board, true), (up, board, false)]);
        let mut changes = Vec::from_iter(changes);
        changes.sort();
        let start = self.time.now();
        let mut has_asked = false;
        for (at, board, is_cut) in changes {
            if !is_cut && !has_asked {
                // The requests are lost, and TCP has to repeat them. Earlier ones would only add its back-off.
                self.time
                    .sleep((start + at).saturating_sub(self.time.now() + 5 * PROBE_INTERVAL));
                self.peers.iter_mut().for_each(Peer::ask);
                has_asked = true;
            }
            self.time
                .sleep((start + at).saturating_sub(self.time.now()));
            self.set_cut(board, is_cut);
        }
        self.recover()
    }

    /// Ends all faults that the caller has made.
    pub fn heal(&mut self) -> Harm {
        self.peers.iter_mut().for_each(Peer::ask);
        self.cluster.good(&["lab", "heal"]);
        self.recover()
    }

    /// Waits until the cluster is well, finds the harm, and replaces broken connections.
    fn recover(&mut self) -> Harm {
        let returned = self.time.now();
        self.probe();
        let resume = self.time.now() - returned;
        self.time.sleep(AFTERMATH);
        let is_well = || self.cluster.run(&["status", "--check"]).status.success();
        assert!(
            self.time.until(TIMEOUT, is_well),
            "{}",
            self.cluster.good(&["status"])
        );

        let (boots, mut rebooted, mut disconnected) = (self.probe(), Vec::new(), Vec::new());
        for (peer, boot) in self.peers.iter_mut().zip(boots) {
            if peer.boot != boot {
                rebooted.push(peer.name.clone());
                (peer.boot, peer.connection) = (boot, None);
            }
            if !peer.is_answered() {
                disconnected.push(peer.name.clone());
                peer.connection = Some(BufReader::new(
                    self.cluster.connect(&peer.address.to_string()),
                ));
                peer.ask();
                assert!(peer.is_answered(), "{} takes no connection", peer.name);
            }
        }
        let mut events = self.cluster.query::<EventList>(&["events"]).events;
        events.retain(|it| it.index > self.last_event);
        self.last_event = events.last().map_or(self.last_event, |it| it.index);
        Harm {
            rebooted,
            disconnected,
            events,
            resume,
        }
    }

    /// Asks every guest until it answers, and returns their boot numbers. UDP keeps TCP's back-off out of the time.
    fn probe(&mut self) -> Vec<String> {
        self.probes += 1;
        let (question, is_over) = (self.probes.to_string(), self.time.limit(TIMEOUT));
        let (mut boots, mut due) = (vec![None; self.peers.len()], Duration::ZERO);
        while boots.contains(&None) {
            if self.time.now() >= due {
                due = self.time.now() + PROBE_INTERVAL;
                for (peer, _) in self.peers.iter().zip(&boots).filter(|it| it.1.is_none()) {
                    assert!(
                        !is_over(),
                        "{} does not answer\n{}",
                        peer.name,
                        self.cluster.good(&["status"])
                    );
                    self.wire
                        .send(peer.address, question.as_bytes())
                        .expect("the lab's network");
                }
            }
            let left = due.saturating_sub(self.time.now());
            if let Some((from, answer)) = self.wire.receive(left).expect("the lab's network")
                && let Some(at) = self.peers.iter().position(|it| it.address == from)
                && let [boot, _, echo] =
                    Vec::from_iter(String::from_utf8_lossy(&answer).split_whitespace())[..]
                && echo == question
            {
                boots[at] = Some(boot.to_string());
            }
        }
        boots.into_iter().flatten().collect()
    }
}
