//! The agent's configuration of the switch: service addresses, and the addresses that guests may not take.

use std::cell::RefCell;
use std::rc::Rc;

use cluster_proto::ids::{GuestId, ServiceId};
use cluster_proto::state::types::{
    Backends, HealthCheck, Manager, Operation, Protocol, ServicePort, ServiceSpec,
};
use el2_hyp::frame::Mac;

use super::cluster::{Cluster, TOOL};
use crate::agent::addresses::AddressSync;
use crate::testing::package;

const ADDRESS: [u8; 4] = [10, 7, 0, 50];
const MAC: [u8; 6] = [0x06, 0x48, 0x53, 0, 0, 50];

pub fn create_service(cluster: &mut Cluster) {
    let spec = ServiceSpec {
        name: "www".try_into().unwrap(),
        address: ADDRESS,
        mac: MAC,
        vlan: None,
        ports: [ServicePort {
            protocol: Protocol::Tcp,
            port: 80,
            guest_port: 80,
        }]
        .into_iter()
        .collect(),
        backends: Backends::Guests {
            guests: [GuestId(0)].into_iter().collect(),
        },
        sticky: false,
        check: HealthCheck::None {},
        manager: Manager::Command,
    };
    cluster.submit(Operation::CreateService { spec });
    cluster.run_until("the service exists", |cluster| {
        cluster.state(0, |state| state.has_services())
    });
}

/// Asks for the service's address by ARP for two seconds. Returns the boards that answered, without repetitions.
pub fn announcers(cluster: &mut Cluster) -> Vec<usize> {
    const ARP_REQUEST: [u8; 10] = [0x08, 0x06, 0, 1, 0x08, 0, 6, 4, 0, 1];
    let request = [
        &[0xff; 6][..],
        &TOOL.mac,
        &ARP_REQUEST,
        &TOOL.mac,
        &TOOL.address,
        &[0; 6],
        &ADDRESS,
    ]
    .concat();
    let answers = Rc::new(RefCell::new(Vec::new()));
    let (recorded, mut drops) = (
        answers.clone(),
        std::mem::replace(&mut cluster.drops, Box::new(|_| false)),
    );
    cluster.drops = Box::new(move |hop| {
        if hop.to.is_none() && hop.frame[6..12] == MAC {
            recorded.borrow_mut().extend(hop.from);
        }
        drops(hop)
    });
    for _ in 0..200 {
        cluster.from_tool.push(request.clone());
        cluster.run_ms(10);
    }
    let mut boards = answers.take();
    boards.dedup();
    boards
}

#[test]
fn a_service_address_is_announced_by_one_board_at_a_time() {
    let mut cluster = Cluster::start(3, &[package::guest("web")]);
    create_service(&mut cluster);
    let [first] = announcers(&mut cluster)[..] else {
        panic!("exactly one board answers")
    };
    cluster.isolate(first);
    let boards = announcers(&mut cluster);
    assert!(boards.len() == 2 && boards[0] == first, "{boards:?}");
    cluster.heal();
    cluster.submit(Operation::DeleteService {
        service: ServiceId(0),
    });
    cluster.run_ms(200);
    assert!(announcers(&mut cluster).is_empty());
}

#[test]
fn reserved_addresses_are_rebuilt_only_when_they_change() {
    let web = package::guest("web");
    let web_mac = Mac(web.nics[0].mac.octets());
    let mut cluster = Cluster::start(3, &[web]);
    // This package has no guests, so their addresses can come only from the cluster state.
    let package =
        cluster_proto::package::Package::parse(package::archive(0, 3, &[]).leak()).unwrap();
    let mut sync = AddressSync::NEW;
    let mut poll = |cluster: &Cluster| {
        cluster.boards[0]
            .parts
            .member
            .inspect(|agent| sync.poll(agent, &package))
    };
    assert!(poll(&cluster).unwrap().owned.contains(&web_mac));
    cluster.run_ms(200);
    assert!(poll(&cluster).is_none());
    create_service(&mut cluster);
    assert!(poll(&cluster).unwrap().owned.contains(&Mac(MAC)));
}
