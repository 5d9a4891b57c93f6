//! Addresses as people write them.

use cluster_proto::manifest::{Ipv4Net, octets_of};

/// An address with the length of its network's prefix.
///
/// # Errors
/// How to write it.
pub fn network(text: &str) -> Result<Ipv4Net, String> {
    let net = text.parse::<Ipv4Net>().ok();
    net.filter(|it| (1..=30).contains(&it.prefix))
        .ok_or_else(|| format!("`{text}` is no address with a network: write 10.0.0.254/24"))
}

/// An address as it is written.
///
/// # Errors
/// How to write it.
pub fn parse_mac(text: &str) -> Result<[u8; 6], String> {
    let unicast = octets_of(text).filter(|mac| mac[0] & 1 == 0);
    unicast.ok_or_else(|| format!("`{text}` is no address of a NIC: write 02:68:6c:00:00:01"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_checked() {
        assert_eq!(parse_mac("02:68:6c:00:00:01"), Ok([2, 0x68, 0x6c, 0, 0, 1]));
        for wrong in [
            "",
            "02:68:6c:00:00",
            "02:68:6c:00:00:01:02",
            "03:68:6c:00:00:01",
            "2:68:6c:00:00:01",
            "+2:68:6c:00:00:01",
        ] {
            assert!(parse_mac(wrong).is_err(), "{wrong}");
        }
        assert_eq!(
            network("10.0.0.254/24"),
            Ok(Ipv4Net::new([10, 0, 0, 254].into(), 24))
        );
        for wrong in ["10.0.0.254", "10.0.0/24", "10.0.0.254/31", "10.0.0.254/0"] {
            assert!(network(wrong).is_err(), "{wrong}");
        }
    }
}
