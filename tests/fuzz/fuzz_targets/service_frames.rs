//! Any frames from the wire and from back ends, DHCP requests and answers to health checks among them, while health
//! changes, time passes and connections migrate.
#![no_main]

use std::cell::{Cell, RefCell};
use std::net::Ipv4Addr;

use el2_hyp::balancer::{BackendNic, Check, Connections, Frontend, PortMapping, Protocol, Service};
use el2_hyp::frame::{Frame, MAX_WIRE, Mac, Vlan};
use el2_hyp::gate::{Authority, Gate, Permit, Ticks};
use el2_hyp::record::codec::Encoder;
use el2_hyp::switch::{
    Delivery, DhcpLease, NicPolicy, OwnFrame, PortId, Ports, Rules, Switch, Vlans,
};
use libfuzzer_sys::arbitrary::{self, Arbitrary};
use libfuzzer_sys::fuzz_target;

/// Stations 0 and 1 are back ends on this board, 2 is one elsewhere, 3 a client, and 4 the service.
const SERVICE: u8 = 4;
const PORTS: [u16; 4] = [80, 67, 513, 5000];
/// A broadcast reaches three ports, and is answered once.
const MOST_FRAMES_FOR_ONE: usize = 4;

fn mac(station: u8) -> Mac {
    match station % 6 {
        SERVICE => Mac([0x06, 0x48, 0x53, 0, 0, 1]),
        5 => Mac::BROADCAST,
        station => Mac([2, 0, 0, 0, 1, station]),
    }
}

fn address(station: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, 1 + station % 6)
}

#[derive(Arbitrary, Debug)]
enum Step {
    Raw {
        macs: [u8; 2],
        bytes: Vec<u8>,
    },
    Ipv4 {
        macs: [u8; 2],
        is_marked: bool,
        fragment: u16,
        protocol: u8,
        hosts: [u8; 2],
        ports: [u8; 2],
        rest: Vec<u8>,
    },
    /// The first back end answers the last TCP segment that it got.
    Answer {
        flags: u8,
        sequence: u8,
        payload: Vec<u8>,
    },
    Wait(u16),
    Health {
        healthy: u8,
        draining: u8,
    },
    Import(Vec<u8>),
    Migrate,
}

#[derive(Default)]
struct Ends {
    count: Cell<usize>,
    last_to_first: RefCell<Vec<u8>>,
}

impl Ports for Ends {
    fn guest(&self, to: PortId, frame: &Frame) -> Delivery {
        let mut bytes = [0; MAX_WIRE];
        let length = frame.write_whole(&mut bytes);
        self.count.update(|it| it + 1);
        if to.nic_index() == Some(0) {
            self.last_to_first.replace(bytes[..length].into());
        }
        Delivery::Done
    }
    fn uplink(&self, from: PortId, frame: &Frame) -> Delivery {
        assert_eq!(
            frame.source(),
            mac(from.nic_index().expect("a guest") as u8)
        );
        self.guest(PortId::UPLINK, frame)
    }
    fn uplink_service(&self, _: &Permit, _: PortId, frame: &Frame) -> Delivery {
        assert_eq!(frame.source(), mac(SERVICE));
        self.guest(PortId::UPLINK, frame)
    }
    fn board(&self, frame: &Frame) -> Delivery {
        self.guest(PortId::BOARD, frame)
    }
    fn uplink_own(&self, _: &OwnFrame) -> Delivery {
        unreachable!("the board itself is silent")
    }
    fn board_own(&self, _: &OwnFrame) -> Delivery {
        unreachable!("the board itself is silent")
    }
}

fn attach(switch: &Switch, station: u8, vlan: Vlan) -> PortId {
    let vlans = if vlan == Vlan::NONE {
        Vlans::Open
    } else {
        Vlans::One(vlan)
    };
    let port = switch
        .reserve(&NicPolicy {
            vlans,
            ..NicPolicy::USUAL
        })
        .expect("a free port");
    switch.join(port, mac(station)).expect("a free address");
    let address = address(station);
    switch.balancer().set_nic(
        port,
        &BackendNic {
            mac: mac(station),
            services: 1,
            addresses: &[address],
        },
    );
    let host_name = "web".try_into().expect("a short name");
    switch.set_lease(
        port,
        DhcpLease {
            address,
            prefix: 24,
            gateway: None,
            dns: [address].into(),
            host_name,
        },
    );
    port
}

fuzz_target!(|input: (bool, Vec<Step>)| {
    let (is_in_vlan, steps) = input;
    let vlan = Vlan::new(is_in_vlan.into());
    let switch = Switch::new(
        Mac([2, 0, 0, 0, 0, 9]),
        1000.try_into().expect("not zero"),
        Rules::default(),
    );
    let (balancer, ends) = (switch.balancer(), Ends::default());
    balancer.enable(1, 0).expect("memory");
    balancer.gate.open(&Authority::new(), Ticks::NEVER, 0);
    let mut service = Service {
        frontend: Frontend {
            address: address(SERVICE),
            mac: mac(SERVICE),
            vlan,
        },
        ports: [Protocol::Tcp, Protocol::Udp]
            .map(|protocol| PortMapping {
                protocol,
                port: 80,
                guest_port: 80,
            })
            .into(),
        is_sticky: false,
        check: Check::Http(
            80,
            "/".repeat(64)
                .as_str()
                .try_into()
                .expect("the longest path"),
        ),
        is_announced: true,
        healthy: 0b111,
        candidates: 0b111,
        macs: std::array::from_fn(|it| mac(it as u8)),
    };
    balancer.set_service(0, Some(&service));
    let guests = [0, 1].map(|station| attach(&switch, station, vlan));
    let now_ms = Cell::new(0);
    let send = |[from, to]: [u8; 2], rest: &[u8]| {
        let guest = guests.get(usize::from(from % 6));
        let tag: &[u8] = if is_in_vlan && guest.is_none() {
            &[0x81, 0, 0, 1]
        } else {
            &[]
        };
        let bytes = [&mac(to).0, &mac(from).0, tag, rest].concat();
        let (Ok(frame), Some(cleared)) = (Frame::read_finished(&bytes), Gate::shut().clear())
        else {
            return;
        };
        ends.count.set(0);
        match guest {
            Some(&port) => switch.forward(port, &frame, &cleared, Ticks(now_ms.get()), &ends),
            None => switch.receive(&frame, Ticks(now_ms.get()), &ends),
        };
        assert!(ends.count.get() <= MOST_FRAMES_FOR_ONE);
    };
    for step in steps {
        match step {
            Step::Raw { macs, bytes } => send(macs, &bytes),
            Step::Ipv4 {
                macs,
                is_marked,
                fragment,
                protocol,
                hosts,
                ports,
                rest,
            } => {
                let ether_type = if is_marked { 0x88b5 } else { 0x0800 };
                let words = [
                    ether_type,
                    0x4500,
                    24 + rest.len() as u16,
                    0,
                    fragment,
                    protocol.into(),
                    0,
                ];
                let (words, hosts) = (
                    words.map(u16::to_be_bytes),
                    hosts.map(|it| address(it).octets()),
                );
                let ports = ports.map(|it| PORTS[usize::from(it) % PORTS.len()].to_be_bytes());
                let ports = if protocol == 1 {
                    &[]
                } else {
                    ports.as_flattened()
                };
                send(
                    macs,
                    &[words.as_flattened(), hosts.as_flattened(), ports, &rest].concat(),
                );
            }
            Step::Answer {
                flags,
                sequence,
                payload,
            } => {
                let Some(mut head) = ends.last_to_first.borrow().first_chunk::<54>().copied()
                else {
                    continue;
                };
                head[16..18].copy_from_slice(&(40 + payload.len() as u16).to_be_bytes());
                head[26..34].rotate_left(4);
                head[34..38].rotate_left(2);
                head[38..46].rotate_left(4);
                (head[41], head[45], head[47]) = (sequence, head[45].wrapping_add(1), flags);
                send([0, SERVICE], &[&head[12..], &payload].concat());
            }
            Step::Wait(ms) => {
                now_ms.update(|it| it + u64::from(ms));
                switch.poll_services(Ticks(now_ms.get()), now_ms.get(), &ends);
            }
            Step::Health { healthy, draining } => {
                (service.healthy, service.candidates) =
                    (u64::from(healthy % 8), u64::from((healthy | draining) % 8));
                balancer.set_service(0, Some(&service));
            }
            Step::Import(payload) => {
                if let Ok(connections) = Connections::read(&payload) {
                    balancer.import(guests[0], &connections).expect("space");
                }
            }
            Step::Migrate => {
                let mut next = balancer.begin_export(guests[0]).then_some(0);
                while let Some(position) = next {
                    let mut payload = vec![0; 16 << 10];
                    let mut encoder = Encoder::new(&mut payload);
                    next = balancer.export(guests[0], position, &mut encoder);
                    let length = encoder.finish().expect("a section's worth");
                    let connections =
                        Connections::read(&payload[..length]).expect("what was written");
                    balancer.import(guests[1], &connections).expect("space");
                }
            }
        }
    }
});
