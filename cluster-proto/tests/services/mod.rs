//! Services, groups and addresses in the cluster state.

mod addresses;
mod announcers;
mod backends;
mod checks;
mod groups;
mod policies;
mod power;
mod rolls;
mod snapshots;
mod spreading;
mod volumes;

use cluster_proto::ids::*;
use cluster_proto::placement::{Choice, choose};
use cluster_proto::state::types::*;
use test_kit::{commit, create, redefine, revise, volume};

use crate::scene::{nic, stopped_guest};

type Cluster = crate::scene::Scene<16, 16>;

const BOARDS: [BoardId; 3] = [BoardId(0), BoardId(1), BoardId(2)];
const WWW: ServiceId = ServiceId(0);
const WEB: GroupId = GroupId(0);

fn address(host: u8) -> NicAddress {
    NicAddress {
        address: [10, 7, 0, host],
        prefix: 24,
        gateway: Some([10, 7, 0, 254]),
        dns: [[10, 7, 0, 253]].into(),
    }
}

/// A service on TCP port 80 of 10.7.0.`host`.
fn service(name: &str, host: u8, guests: &[GuestId]) -> ServiceSpec {
    ServiceSpec {
        name: name.try_into().unwrap(),
        address: [10, 7, 0, host],
        mac: [0x06, 0x48, 0x53, 0, 0, host],
        vlan: None,
        ports: [ServicePort {
            protocol: Protocol::Tcp,
            port: 80,
            guest_port: 8080,
        }]
        .into(),
        backends: Backends::Guests {
            guests: guests.iter().copied().collect(),
        },
        sticky: false,
        check: HealthCheck::Tcp { port: 8080 },
        manager: Manager::Command,
    }
}

/// The group `web`, with `count` addresses from 10.7.0.21 on.
fn group(size: u8, count: u8) -> GroupSpec {
    GroupSpec {
        name: "web".try_into().unwrap(),
        min: size,
        max: size,
        busy_percent: 70,
        addresses: Some(AddressRange {
            first: address(21),
            count,
        }),
        manager: Manager::File,
    }
}

/// A stopped guest with one NIC.
fn connected(name: &str, memory_mib: u32) -> NewGuest {
    let mut guest = stopped_guest(name, memory_mib);
    guest.definition.nics = [nic(1)].into();
    guest
}

fn template(memory_mib: u32) -> NewGuest {
    connected("template", memory_mib)
}

impl Cluster {
    /// Three boards of 1,024 MiB, with a group whose members are healthy back ends of `www`.
    fn with_group(spec: GroupSpec, memory_mib: u32) -> Self {
        let mut cluster = Self::with_new_group(spec, template(memory_mib));
        cluster.settle();
        cluster
    }

    /// The same before any member has started.
    fn with_new_group(spec: GroupSpec, template: NewGuest) -> Self {
        let mut cluster = Self::without_guests();
        cluster.done(commit(&Draft::Group {
            group: None,
            spec,
            template,
        }));
        cluster.serve(ServiceSpec {
            backends: Backends::Group { group: WEB },
            ..service("www", 50, &[])
        });
        cluster
    }

    #[track_caller]
    fn done(&mut self, operation: Operation) -> u16 {
        match self.order(operation) {
            Outcome::Done { number } => number,
            Outcome::Refused { why } => panic!("refused: {why:?}"),
        }
    }

    /// Asserts that the operation is refused for that reason, and changes nothing.
    #[track_caller]
    fn refuses(&mut self, operation: Operation, why: Denied) {
        let mut before = self.0.clone();
        assert_eq!(self.order(operation), Outcome::Refused { why });
        (before.index, before.term) = (self.0.index, self.0.term);
        before.answers = self.0.answers.clone();
        assert!(
            before == self.0,
            "a refused operation changed the cluster state"
        );
    }

    fn serve(&mut self, spec: ServiceSpec) -> ServiceId {
        ServiceId(self.done(Operation::CreateService { spec }) as u8)
    }

    fn change(&mut self, change: ServiceChange) {
        self.apply(Command::Service { change });
    }

    fn create(&mut self, guest: NewGuest) -> GuestId {
        GuestId(self.done(create(guest)))
    }

    /// Adds a stopped guest with one NIC.
    fn stopped(&mut self, name: &str, memory_mib: u32) -> GuestId {
        self.create(connected(name, memory_mib))
    }

    fn running(&mut self, name: &str, memory_mib: u32, board: BoardId) -> GuestId {
        let guest = self.stopped(name, memory_mib);
        self.done(Operation::Want {
            guest,
            wanted: Wanted::Running,
        });
        self.run(guest, board);
        guest
    }

    fn stop(&mut self, guest: GuestId) {
        self.done(Operation::Want {
            guest,
            wanted: Wanted::Stopped,
        });
        self.end(guest);
    }

    fn end(&mut self, guest: GuestId) {
        self.observe(
            guest,
            Observation::Gone {
                reason: Reason::Crashed,
            },
        );
    }

    fn rejoin(&mut self, board: BoardId) {
        self.apply(Command::Join {
            board,
            incarnation: Incarnation(1),
            after: self.0.index,
            capacity: Capacity::new(1_024, 4),
        });
    }

    fn update(&mut self, spec: GroupSpec, template: Option<NewGuest>) {
        self.done(match template {
            Some(template) => commit(&Draft::Group {
                group: Some(WEB),
                spec,
                template,
            }),
            None => Operation::UpdateGroup {
                group: WEB,
                spec,
                original: None,
            },
        });
    }

    fn report(&mut self, guest: GuestId, change: BackendChange) {
        self.change(self.finding(guest, change));
    }

    fn finding(&self, guest: GuestId, change: BackendChange) -> ServiceChange {
        ServiceChange::Backend {
            service: WWW,
            revision: self.www().revision,
            guest,
            epoch: self.0.epoch(guest),
            change,
        }
    }

    fn www(&self) -> &Service {
        self.0.service(WWW).unwrap()
    }

    fn web(&self) -> &Group {
        self.0.group(WEB).unwrap()
    }

    fn named(&self, name: &str) -> GuestId {
        self.0.guests().find(|it| it.2.name == name).unwrap().0
    }

    fn names(&self, guests: GuestSet) -> Vec<&str> {
        let mut names: Vec<_> = guests
            .iter()
            .map(|it| self.0.guest(it).unwrap().name.as_str())
            .collect();
        names.sort_unstable();
        names
    }

    /// Does the next thing that boards would do for a guest. Returns false if there is none.
    fn advance(&mut self, id: GuestId) -> bool {
        let Some(guest) = self.0.guest(id) else {
            return false;
        };
        let www = self.0.service(WWW);
        match (guest.phase, choose(&self.0, id)) {
            (Phase::Unowned, Choice::Board(board)) if guest.wanted == Wanted::Running => {
                self.run(id, board)
            }
            (Phase::Leaving, _) => self.end(id),
            _ if self.0.forced_shutdown(id).is_some() => {
                let reason = Reason::PoweredOff;
                self.observe(id, Observation::Gone { reason });
            }
            _ if www.is_some_and(|it| it.draining.has(id)) => {
                self.report(id, BackendChange::Drained)
            }
            _ if self.0.probed(WWW).has(id) && !self.www().healthy.has(id) => {
                self.report(id, BackendChange::Healthy)
            }
            _ => return false,
        }
        true
    }

    /// Advances guests until nothing is left to do. Returns the fewest ready members that `web` had meanwhile.
    fn settle(&mut self) -> usize {
        let mut fewest = usize::MAX;
        for _ in 0..1_000 {
            fewest = fewest.min(self.0.ready_members(WEB).len());
            if !GuestSet::ALL.iter().any(|id| self.advance(id)) {
                return fewest;
            }
        }
        panic!("the cluster never settles");
    }
}
