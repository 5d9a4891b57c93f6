//! Addresses as people write them.

use std::net::Ipv4Addr;

/// An address with the length of its network's prefix.
///
/// # Errors
/// How to write it.
pub fn network(text: &str) -> Result<(Ipv4Addr, u8), String> {
    let wrong = || format!("`{text}` is no address with a network: write 10.0.0.254/24");
    let (address, prefix) = text.split_once('/').ok_or_else(wrong)?;
    let address = address.parse().map_err(|_| wrong())?;
    let prefix = prefix
        .parse()
        .ok()
        .filter(|prefix| (1..=30).contains(prefix));
    Ok((address, prefix.ok_or_else(wrong)?))
}

/// An address as it is written.
///
/// # Errors
/// How to write it.
pub fn parse_mac(text: &str) -> Result<[u8; 6], String> {
    let wrong = || format!("`{text}` is no address of a NIC: write 02:68:6c:00:00:01");
    let mut mac = [0; 6];
    let mut parts = text.split(':');
    for byte in &mut mac {
        let part = parts
            .next()
            .filter(|part| part.len() == 2 && !part.starts_with('+'))
            .ok_or_else(wrong)?;
        *byte = u8::from_str_radix(part, 16).map_err(|_| wrong())?;
    }
    match parts.next().is_none() && mac[0] & 1 == 0 {
        true => Ok(mac),
        false => Err(wrong()),
    }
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
            Ok((Ipv4Addr::new(10, 0, 0, 254), 24))
        );
        for wrong in ["10.0.0.254", "10.0.0/24", "10.0.0.254/31", "10.0.0.254/0"] {
            assert!(network(wrong).is_err(), "{wrong}");
        }
    }
}
