//! The subnet in which the lab serves DHCP and acts as a gateway. Its address is the lab's own, as DHCP server, router
//! and name server.

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use cluster_proto::manifest::Ipv4Net;

/// The subnet of a lab whose boards have no addresses.
const DEFAULT: Ipv4Net = Ipv4Net::new(Ipv4Addr::new(10, 7, 0, 0), 24);
/// The forwarder reaches a /24 with each of its few addresses, so leases stay within one.
const POOL_PREFIX: u8 = 24;

/// The subnet of a board's address, in which the lab is the last host of that board's /24.
pub fn of_board(board: Option<Ipv4Net>) -> Ipv4Net {
    let board = board.unwrap_or(DEFAULT);
    let last_host = leased_part(board).broadcast().to_bits() - 1;
    Ipv4Net::new(last_host.into(), board.prefix)
}

/// Moves the lab to the router's address that guests are configured with, if that is in the subnet.
pub fn with_router(subnet: Ipv4Net, router: Option<Ipv4Addr>) -> Ipv4Net {
    let router = router.filter(|it| subnet.contains(*it));
    Ipv4Net::new(router.unwrap_or(subnet.address), subnet.prefix)
}

/// The addresses to lease: hosts 128 to 239 of a /24. People configure low ones, and the lab uses the highest.
pub fn pool(subnet: Ipv4Net) -> RangeInclusive<Ipv4Addr> {
    let part = leased_part(subnet);
    let (base, size) = (part.address.to_bits(), part.host_bits() + 1);
    (base + size / 2).into()..=(base + (size * 15 / 16 - 1)).into()
}

fn leased_part(subnet: Ipv4Net) -> Ipv4Net {
    Ipv4Net::new(subnet.address, subnet.prefix.max(POOL_PREFIX)).network()
}
