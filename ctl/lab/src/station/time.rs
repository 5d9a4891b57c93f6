//! The lab's time server: boards whose configuration names an NTP server find one at its address, which tells the lab's
//! time.
//!
//! It answers even in a lab with a gateway. It shares the forwarder's MAC address, since both may be host
//! 254 of a network.

use crate::address::network;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use cluster_proto::ntp::{PORT, answer};

use super::super::forward::MAC;
use super::super::switch::pipe::Time;
use super::Station;

/// The time server.
#[derive(Debug)]
pub struct TimeServer {
    station: Option<Station>,
    /// When the lab's time began, after the Unix epoch.
    epoch: Duration,
}

impl TimeServer {
    /// One with the first of these addresses, which answers ARP for the others, too; without any there is none.
    pub fn new(addresses: &[Ipv4Addr], epoch: Duration) -> Self {
        let station = addresses.split_first().map(|(own, routers)| {
            let mut station = Station::new(MAC, Some(*own));
            station.own.extend(routers);
            station
        });
        Self { station, epoch }
    }

    /// Looks at a frame, and answers if it asks for the time or for the server's address; whether it asks for the time.
    pub fn receive(&mut self, now: Time, frame: &[u8]) -> bool {
        let Some(station) = &mut self.station else {
            return false;
        };
        let Some(datagram) = station.receive(now, frame) else {
            return false;
        };
        let own = SocketAddrV4::new(station.own[0], PORT);
        if datagram.to != own {
            return false;
        }
        let unix = self.epoch + Duration::from_nanos(now.0);
        if let Some(reply) = answer(datagram.payload, unix) {
            // It is short, and whoever asks has told its MAC address.
            let _ = station.send(now, PORT, datagram.from, &reply);
        }
        true
    }

    /// The next frame that it sends.
    pub fn take(&mut self) -> Option<Vec<u8>> {
        self.station.as_mut()?.take()
    }
}

/// Where the boards of a cluster's configuration expect a time server: its address, and those of the routers by which
/// boards of other networks reach it.
pub fn expected(cluster: &toml::Table) -> Vec<Ipv4Addr> {
    let server = cluster.get("cluster").and_then(|it| it.get("ntp"));
    let address = |it: Option<&toml::Value>| it?.as_str()?.parse::<Ipv4Addr>().ok();
    let Some(server) = address(server) else {
        return Vec::new();
    };
    let mut all = vec![server];
    let boards = cluster.get("board").and_then(toml::Value::as_array);
    for board in boards.into_iter().flatten() {
        let own = board.get("address").and_then(toml::Value::as_str);
        let own = own.and_then(|own| network(own).ok());
        let router = address(board.get("gateway"));
        if let Some((own, router)) = own.zip(router)
            && !own.contains(server)
            && !all.contains(&router)
        {
            all.push(router);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_proto::ids::Micros;
    use cluster_proto::ntp::{Client, Response};

    const SERVER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
    const ROUTER: Ipv4Addr = Ipv4Addr::new(10, 7, 0, 254);
    const BOARD: Ipv4Addr = Ipv4Addr::new(10, 7, 0, 1);

    #[test]
    fn a_description_says_where_boards_look_for_the_time() {
        let table = |text: &str| expected(&toml::from_str(text).unwrap());
        let boards = "[[board]]\naddress = '10.7.0.1/24'\ngateway = '10.7.0.254'\n\
                      [[board]]\naddress = '10.7.0.2/24'\ngateway = '10.7.0.254'\n";
        let with = |ntp: &str| table(&format!("cluster.ntp = '{ntp}'\n{boards}"));
        assert_eq!(with("192.0.2.1"), [SERVER, ROUTER]);
        assert_eq!(with("10.7.0.253"), [Ipv4Addr::new(10, 7, 0, 253)]);
        assert!(table(boards).is_empty());
    }

    #[test]
    fn who_asks_for_the_time_is_told() {
        // 2026-12-21, 02:00 UTC.
        let epoch = Duration::from_secs(1_797_818_400);
        let mut server = TimeServer::new(&[SERVER, ROUTER], epoch);
        let mut board = Station::new([2, 0, 0, 0, 0, 1], Some(BOARD));
        let now = Time(3_000_000_000);
        let mut client = Client::new();
        let request = client.poll_request(Micros(1), 77).unwrap();
        // By way of the router: its MAC address, the server's IP address.
        board
            .send(now, 50_000, SocketAddrV4::new(ROUTER, 9), b"")
            .unwrap();
        assert!(!server.receive(now, &board.take().unwrap()));
        assert_eq!(board.receive(now, &server.take().unwrap()), None);
        assert!(!server.receive(now, &board.take().unwrap()));
        let router = board.neighbours[&ROUTER];
        board.neighbours.insert(SERVER, router);
        let to = SocketAddrV4::new(SERVER, PORT);
        board.send(now, 50_000, to, &request).unwrap();
        assert!(server.receive(now, &board.take().unwrap()));
        let frame = server.take().unwrap();
        let reply = board.receive(now, &frame).unwrap();
        assert_eq!(reply.from, to);
        let told = client.on_reply(Micros(1), reply.payload);
        assert_eq!(told, Response::Time(1_797_818_403_000));
        let mut none = TimeServer::new(&[], epoch);
        assert!(!none.receive(now, &frame) && none.take().is_none());
    }
}
