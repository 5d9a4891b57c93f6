//! An address has one user in each VLAN.

use super::*;

fn set(cluster: &Cluster, guest: GuestId, host: u8) -> Operation {
    redefine(&cluster.0, guest, |it| {
        it.nics[0].address = Some(address(host))
    })
}

#[test]
fn guests_services_and_ranges_clash_only_within_a_vlan() {
    let mut cluster = Cluster::with_group(group(1, 5), 64);
    let [db, other, tagged] = ["db", "other", "tagged"].map(|name| cluster.stopped(name, 64));
    cluster.done(redefine(&cluster.0, tagged, |it| {
        it.nics[0].rules.vlan = Some(20)
    }));
    cluster.done(set(&cluster, db, 30));
    for host in [21, 25, 50, 30] {
        cluster.refuses(set(&cluster, other, host), Denied::AddressTaken);
        cluster.done(set(&cluster, tagged, host));
    }
    for (host, vlan) in [(25, None), (30, None), (30, Some(20))] {
        let spec = ServiceSpec {
            vlan,
            ..service("new", host, &[])
        };
        cluster.refuses(Operation::CreateService { spec }, Denied::AddressTaken);
    }
    let wider = Operation::UpdateGroup {
        group: WEB,
        spec: group(1, 10),
        original: None,
    };
    cluster.refuses(wider, Denied::AddressTaken);
    let id = cluster.serve(ServiceSpec {
        vlan: Some(20),
        ..service("new", 25, &[db, tagged])
    });
    assert_eq!(cluster.0.backend_nic(id, db), None);
    assert_eq!(
        cluster.0.backend_nic(id, tagged).map(|it| it.index),
        Some(0)
    );
}

#[test]
fn services_share_an_address_with_its_mac_and_announcer_but_no_port() {
    let mut cluster = Cluster::without_guests();
    cluster.serve(service("www", 50, &[]));
    let mut udp = service("udp", 50, &[]);
    udp.ports[0].protocol = Protocol::Udp;
    for (spec, why) in [
        (service("www", 51, &[]), Denied::Taken),
        (service("again", 50, &[]), Denied::PortTaken),
        (service("lost", 51, &[GuestId(9)]), Denied::Unknown),
        (
            ServiceSpec {
                mac: [0x06, 0x48, 0x53, 9, 9, 9],
                ..udp.clone()
            },
            Denied::AddressTaken,
        ),
        (
            ServiceSpec {
                vlan: Some(2),
                ..udp.clone()
            },
            Denied::AddressTaken,
        ),
    ] {
        cluster.refuses(Operation::CreateService { spec }, why);
    }
    let udp = cluster.serve(udp);
    assert_eq!(
        [WWW, udp].map(|it| cluster.0.announcer(it)),
        [Some(BOARDS[0]); 2]
    );
    cluster.done(Operation::DeleteService { service: WWW });
    assert_eq!(cluster.0.announcer(udp), Some(BOARDS[0]));
}

#[test]
fn values_out_of_range_are_refused() {
    let mut cluster = Cluster::without_guests();
    let faults: [fn(&mut ServiceSpec); 8] = [
        |it| it.address = [224, 0, 0, 1],
        |it| it.mac[0] = 2,
        |it| it.vlan = Some(4_095),
        |it| it.ports.clear(),
        |it| it.ports[0].port = 0,
        |it| it.ports = [it.ports[0]; 2].into(),
        |it| (it.ports[0].protocol, it.ports[0].guest_port) = (Protocol::Udp, 7_266),
        |it| {
            it.check = HealthCheck::Http {
                port: 80,
                path: "/\r\nHost: x".try_into().unwrap(),
            }
        },
    ];
    for fault in faults {
        let mut spec = service("www", 50, &[]);
        fault(&mut spec);
        cluster.refuses(Operation::CreateService { spec }, Denied::Invalid);
    }
    let guest = cluster.stopped("db", 64);
    for host in [0, 254, 255] {
        cluster.refuses(set(&cluster, guest, host), Denied::Invalid);
    }
    for spec in [
        group(3, 2),
        group(1, 240),
        group(33, 40),
        GroupSpec {
            min: 3,
            ..group(2, 5)
        },
    ] {
        cluster.refuses(
            Operation::CreateGroup {
                spec,
                original: guest,
            },
            Denied::Invalid,
        );
    }
}

#[test]
fn a_change_brings_its_addresses_and_keeps_services_and_manager() {
    let mut cluster = Cluster::without_guests();
    let [guest, other] = ["db", "other"].map(|name| cluster.stopped(name, 64));
    cluster.done(set(&cluster, guest, 30));
    cluster.done(Operation::SetManager {
        guest,
        manager: Manager::Api,
    });
    cluster.done(revise(&cluster.0, guest, |it| {
        (it.prefer_apart, it.wanted) = (2, Wanted::Running)
    }));
    cluster.run(guest, BOARDS[0]);
    cluster.serve(service("www", 50, &[guest]));
    cluster.done(set(&cluster, guest, 30));
    cluster.done(set(&cluster, guest, 31));
    for host in [30, 31] {
        cluster.refuses(set(&cluster, other, host), Denied::AddressTaken);
    }
    cluster.stop(guest);
    assert_eq!(cluster.0.nic_address(guest, 0), Some(&address(31)));
    assert_eq!(
        (cluster.0.manager(guest), cluster.0.prefer_apart(guest)),
        (Manager::Api, 2)
    );
    assert_eq!(cluster.0.backends(WWW), GuestSet::of(guest));
    cluster.done(set(&cluster, other, 30));

    cluster.done(Operation::DeleteGuest { guest });
    assert_eq!(cluster.stopped("stranger", 64), guest, "the slot is reused");
    assert_eq!(cluster.0.nic_address(guest, 0), None);
    assert_eq!(
        (cluster.0.manager(guest), cluster.0.prefer_apart(guest)),
        (Manager::File, 0)
    );
    assert!(cluster.0.backends(WWW).is_empty());
}
