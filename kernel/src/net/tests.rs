use std::cell::{Cell, RefCell};
use std::time::Duration;

use cluster_proto::bulk::frame::{StreamId, StreamSecret};
use cluster_proto::ids::{Epoch, Era, GuestId, MigrationId};
use cluster_proto::node::{LinkState, Path};
use el2_hyp::gate::Authority;
use el2_hyp::host::Network as _;

use super::datagram::{BULK_PORT, FRAME_BYTES, PORT};
use super::*;
use crate::testing::{FakeNic, TestHost, advance_us, log};

const CHUNK: Body<'_> = Body::Chunk {
    number: 0,
    bytes: b"page",
};
const STATUS: Body<'_> = Body::Word(b"status");
const ROUTER: u8 = 254;

/// What the network has passed to its host.
#[derive(Debug, PartialEq)]
enum Upcall {
    Outbound,
    Inbound,
    Stream { from: [u8; 6] },
    Loopback,
}

thread_local! {
    /// The newest board's.
    static NETWORK: Cell<Option<&'static Network<FakeNic>>> = const { Cell::new(None) };
    static CLOCK: &'static WallClock = Box::leak(Box::default());
    static UPCALLS: RefCell<Vec<Upcall>> = const { RefCell::new(Vec::new()) };
}

fn record(upcall: Upcall) {
    UPCALLS.with_borrow_mut(|upcalls| upcalls.push(upcall));
}

impl NetHost for TestHost {
    type Nic = FakeNic;

    fn net(&self) -> &'static Network<FakeNic> {
        NETWORK.get().unwrap()
    }

    fn wall_clock(&self) -> &WallClock {
        CLOCK.with(|clock| *clock)
    }

    fn buffer_outbound(&self, _: usize, _: PortId, _: &Frame, _: &impl FrameBatch) -> Forwarded {
        record(Upcall::Outbound);
        Forwarded::Done
    }

    fn diverts_inbound(&self, _: usize) -> bool {
        true
    }

    fn buffer_inbound(&self, _: usize, _: PortId, _: &Frame, _: &impl FrameBatch) -> Delivery {
        record(Upcall::Inbound);
        Delivery::Done
    }

    fn receive_stream(&self, from: Endpoint, datagram: &[u8]) {
        assert!(key().read(datagram).is_some());
        record(Upcall::Stream { from: from.station });
    }

    fn receive_loopback(&self, datagram: &[u8]) {
        assert!(key().read(datagram).is_some());
        record(Upcall::Loopback);
    }
}

fn key() -> StreamKey {
    StreamSecret::new(&[1; 32], 1).stream(
        Era::BLANK,
        StreamId {
            guest: GuestId(0),
            epoch: Epoch(1),
            id: MigrationId(1),
        },
    )
}

fn address(station: u8) -> LocalAddress {
    LocalAddress {
        mac: [2, 0, 0, 0, 0, station],
        address: [192, 0, 2, station],
    }
}

fn link_mac(station: u8) -> [u8; 6] {
    [2, 0, 0, 0, 1, station]
}

fn endpoint(station: u8, port: u16) -> Endpoint {
    Endpoint {
        address: address(station).address,
        port,
        station: address(station).mac,
    }
}

fn udp(from: u8, port: u16, to: Endpoint, payload: &[u8]) -> Vec<u8> {
    let mut buffer = FrameBuffer::EMPTY;
    let frame = datagram::write(
        Destination::One(to),
        port,
        address(from),
        &mut buffer,
        |bytes| {
            bytes[..payload.len()].copy_from_slice(payload);
            payload.len()
        },
    );
    frame.to_vec()
}

struct Board {
    host: TestHost,
    net: &'static Network<FakeNic>,
    nic: FakeNic,
    link: FakeNic,
}

impl Board {
    fn new(station: u8) -> Self {
        let (nic, link) = (
            FakeNic::new(address(station).mac),
            FakeNic::new(link_mac(station)),
        );
        let ipv4 = Ipv4Cidr::new(
            address(station).address.into(),
            24,
            Some(address(ROUTER).address.into()),
        )
        .ok();
        let addresses = Addresses {
            mac: None,
            ipv4,
            member: true,
        };
        let net = Network::new(
            Some(nic.parts()),
            Some(link.parts()),
            addresses,
            Box::leak(Box::default()),
        );
        let board = Self {
            host: TestHost::new(),
            net: Box::leak(Box::new(net)),
            nic,
            link,
        };
        NETWORK.set(Some(board.net));
        board.net.join_cluster();
        board.poll();
        assert_eq!(board.sent(), [1, 0], "the IGMP join");
        board
    }

    fn poll(&self) {
        self.net.interrupt();
        self.net.poll(&self.host);
    }

    fn send(&self, body: impl FnOnce(&Batch<'_, TestHost>)) {
        let batch = self.net.batch(&self.host);
        body(&batch);
        batch.finish();
    }

    fn send_bulk(&self, to: Endpoint, body: &Body<'_>) {
        let mut buffer = FrameBuffer::EMPTY;
        self.send(|batch| batch.send_bulk(to, &key(), body, &mut buffer));
    }

    /// Drops the frames on the guests' network and on the link, and returns their numbers.
    fn sent(&self) -> [usize; 2] {
        [&self.nic, &self.link].map(|nic| nic.take_sent().len())
    }

    fn deliver_to(&self, other: &Self) {
        self.nic
            .take_sent()
            .iter()
            .for_each(|frame| other.nic.inject(frame));
        self.link
            .take_sent()
            .iter()
            .for_each(|frame| other.link.inject(frame));
        other.poll();
    }

    fn datagram(&self, path: Path) -> Option<Vec<u8>> {
        let mut buffer = [0; FRAME_BYTES];
        let (_, length) = self.net.next_datagram(path, &mut buffer)?;
        Some(buffer[..length].to_vec())
    }

    fn set_peer(&self, station: u8, state: LinkState) {
        let peer = Linked {
            address: address(station).address,
            station: link_mac(station),
            state,
        };
        self.net.set_link_peers([peer].into_iter());
    }

    fn attach_guest(&self, guest: usize, station: u8) -> PortId {
        let policy = addresses::nic_rules(&Default::default());
        let port = self
            .net
            .reserve(DeviceAddress { guest, device: 0 }, &policy)
            .unwrap();
        self.net.join(port, Mac(address(station).mac)).unwrap();
        port
    }
}

#[test]
fn heartbeats_arrive_on_both_networks() {
    let (alpha, beta) = (Board::new(1), Board::new(2));
    alpha.send(|batch| batch.send_datagram(Destination::Everyone, b"beat"));
    alpha.deliver_to(&beta);
    for path in [Path::Network, Path::Link] {
        assert!(beta.net.has_datagram());
        assert_eq!(beta.datagram(path).unwrap(), b"beat");
    }
    assert!(!beta.net.has_datagram());
}

#[test]
fn an_unknown_peer_is_resolved_by_arp() {
    let (alpha, beta) = (Board::new(1), Board::new(2));
    let to = Destination::One(Endpoint {
        station: neighbours::UNKNOWN_MAC,
        ..endpoint(2, PORT)
    });
    for (payload, expected) in [(b"lost", None), (b"sent", Some(b"sent".to_vec()))] {
        alpha.send(|batch| batch.send_datagram(to, payload));
        alpha.deliver_to(&beta);
        beta.deliver_to(&alpha);
        assert_eq!(beta.datagram(Path::Network), expected);
    }
}

#[test]
fn another_subnet_is_answered_the_way_it_came_until_that_station_falls_silent() {
    let (alpha, router) = (Board::new(1), address(ROUTER));
    let tool = LocalAddress {
        address: [192, 168, 7, 9],
        ..address(9)
    };
    let to = Destination::One(Endpoint {
        address: tool.address,
        ..endpoint(9, PORT)
    });
    let next_hop = || {
        alpha.send(|batch| batch.send_datagram(to, b"here"));
        let sent = alpha.nic.take_sent();
        sent.iter()
            .find(|it| it.windows(4).any(|it| it == b"here"))
            .unwrap()[..6]
            .to_vec()
    };
    next_hop();
    let mut buffer = FrameBuffer::EMPTY;
    let to_alpha = Destination::One(endpoint(1, PORT));
    alpha
        .nic
        .inject(datagram::write(to_alpha, PORT, tool, &mut buffer, |_| 4));
    alpha
        .nic
        .inject(&neighbours::arp_request(router, address(1).address));
    alpha.poll();
    assert!(alpha.datagram(Path::Network).is_some());
    assert_eq!(next_hop(), tool.mac);
    advance_us(1_200_000);
    assert_eq!(next_hop(), router.mac);
}

#[test]
fn truncated_and_corrupted_datagrams_are_skipped() {
    let (board, good) = (Board::new(1), udp(2, PORT, endpoint(1, PORT), b"beat"));
    for at in 14..good.len() {
        let mut corrupted = good.clone();
        corrupted[at] ^= 0x10;
        [&good[..at], &corrupted, &good]
            .into_iter()
            .for_each(|frame| board.nic.inject(frame));
        board.poll();
        assert_eq!(board.datagram(Path::Network).unwrap(), b"beat");
        assert_eq!(board.datagram(Path::Network), None, "byte {at}");
    }
}

#[test]
fn a_flood_neither_keeps_the_core_nor_crowds_out_heartbeats() {
    let board = Board::new(1);
    (1..receive::RECEIVE_BUDGET)
        .for_each(|_| board.nic.inject(&udp(2, 9, endpoint(1, 9), b"noise")));
    (0..2).for_each(|_| board.nic.inject(&udp(2, PORT, endpoint(1, PORT), b"beat")));
    board.poll();
    assert!(board.datagram(Path::Network).is_some());
    assert!(!board.net.has_datagram() && !board.net.is_due());
    advance_us(receive::FLOOD_PAUSE_US);
    board.net.poll(&board.host);
    assert!(board.net.has_datagram());
}

#[test]
fn streams_follow_the_health_of_the_link() {
    let board = Board::new(1);
    let route = |body| {
        board.send_bulk(endpoint(2, BULK_PORT), body);
        board.sent()
    };
    assert_eq!(route(&CHUNK), [1, 0]);
    for (state, expected) in [
        (LinkState::Silent, [1, 0]),
        (LinkState::Doubtful, [1, 1]),
        (LinkState::Sound, [0, 1]),
    ] {
        board.set_peer(2, state);
        assert_eq!(route(&CHUNK), expected);
    }
    assert_eq!(route(&STATUS), [1, 1]);
    board.net.report_link_loss(address(2).address);
    board.set_peer(2, LinkState::Sound);
    assert_eq!(route(&CHUNK), [1, 1]);
    advance_us(link::SUSPECT_US);
    assert_eq!(route(&CHUNK), [0, 1]);
    board.link.set_link(Link::Down);
    board.poll();
    assert_eq!(route(&CHUNK), [1, 0]);
}

#[test]
fn stream_frames_go_to_the_host_without_the_links_address() {
    let (alpha, beta) = (Board::new(1), Board::new(2));
    alpha.set_peer(2, LinkState::Doubtful);
    alpha.send_bulk(alpha.net.loopback_endpoint(), &CHUNK);
    alpha.send_bulk(endpoint(2, BULK_PORT), &CHUNK);
    alpha.deliver_to(&beta);
    let [by_switch, by_link] =
        [address(1).mac, neighbours::UNKNOWN_MAC].map(|from| Upcall::Stream { from });
    assert_eq!(UPCALLS.take(), [Upcall::Loopback, by_switch, by_link]);
}

#[test]
fn crossed_cables_deliver_nothing_and_raise_one_alert() {
    let (alpha, mut beta) = (Board::new(1), Board::new(2));
    std::mem::swap(&mut beta.nic, &mut beta.link);
    alpha.send(|batch| batch.send_datagram(Destination::Everyone, b"beat"));
    alpha.deliver_to(&beta);
    assert!(!beta.net.has_datagram());
    assert_eq!(log().matches("alert Cabling").count(), 1);
}

#[test]
fn a_new_carrier_repeats_the_multicast_join() {
    let board = Board::new(1);
    for (link, joins) in [(Link::Down, 0), (Link::Up, 1)] {
        board.nic.set_link(link);
        board.poll();
        assert_eq!(
            (board.net.has_carrier(), board.sent()),
            (link == Link::Up, [joins, 0])
        );
    }
}

#[test]
fn a_guests_frame_needs_a_lease_and_no_pending_checkpoint() {
    let board = Board::new(1);
    let (port, gate) = (board.attach_guest(0, 50), board.host.guests().gate(0));
    let leaves = |udp_port| {
        let bytes = udp(50, udp_port, endpoint(2, udp_port), b"hello");
        board.send(|batch| _ = batch.forward(0, port, Ok(&Frame::read_finished(&bytes).unwrap())));
        board.sent() != [0, 0]
    };
    gate.open(&Authority::new(), time::after_us(1_000), 1);
    assert!(leaves(9) && !leaves(PORT));
    advance_us(1_000);
    assert!(!leaves(9));
    gate.open(&Authority::new(), time::after_us(1_000), 1);
    gate.checkpoint();
    assert!(!leaves(9));
    assert_eq!(UPCALLS.take(), [Upcall::Outbound]);
}

#[test]
fn a_guest_is_reachable_only_by_the_switch_and_until_it_is_detached() {
    let board = Board::new(1);
    let port = board.attach_guest(board.host.start_guest("web").guest.id, 50);
    let arrives_by = |nic: &FakeNic| {
        nic.inject(&udp(2, 9, endpoint(50, 9), b"hello"));
        board.poll();
        UPCALLS.take() == [Upcall::Inbound]
    };
    assert!(arrives_by(&board.nic) && !arrives_by(&board.link));
    board.net.detach(port);
    assert!(!arrives_by(&board.nic));
}

#[test]
fn an_ntp_reply_sets_the_clock() {
    use cluster_proto::ntp;
    const SECONDS: u32 = 1_800_000_000;
    let board = Board::new(1);
    board.net.set_time_server(address(9).address);
    board
        .nic
        .inject(&neighbours::arp_request(address(9), address(1).address));
    board.poll();
    assert!(board.net.is_time_awaited());
    let sent = board.nic.take_sent();
    let (client, request) = sent
        .iter()
        .find_map(|frame| datagram::read(frame, address(9), ntp::PORT))
        .unwrap();
    let reply = ntp::answer(request, Duration::from_secs(SECONDS.into())).unwrap();
    board.nic.inject(&udp(9, ntp::PORT, client, &reply));
    board.poll();
    assert_eq!(board.host.wall_clock().seconds(), SECONDS);
    assert!(board.net.take_time().is_some() && !board.net.is_time_awaited());
}

#[test]
fn a_silent_ntp_server_is_not_awaited_for_long() {
    let board = Board::new(1);
    board.net.set_time_server(address(9).address);
    for _ in 0..70 {
        advance_us(100_000);
        board.poll();
    }
    assert!(!board.net.is_time_awaited() && board.net.take_time().is_none());
    assert!(log().contains("the time server 192.0.2.9 does not answer yet"));
}
