//! Maps the addresses of one subnet to another, also where they stand in a text.

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use cluster_proto::manifest::Ipv4Net;

use crate::{Code, Result};

/// The prefix lengths of a subnet that can hold a cluster.
const PREFIXES: RangeInclusive<u8> = 8..=30;

/// Reads `192.168.8.0/24`. Any address of the network will do.
pub fn parse_subnet(text: &str) -> Result<Ipv4Net> {
    match text.parse::<Ipv4Net>() {
        Ok(net) if PREFIXES.contains(&net.prefix) => Ok(net.network()),
        _ => Err(Code::InvalidRequest.error(format!(
            "`{text}` is not a network: write it like 192.168.8.0/24"
        ))),
    }
}

/// Every host keeps its number, except that the router may get another.
pub struct Mapping {
    pub from: Ipv4Net,
    pub to: Ipv4Net,
    /// The old router and the new one.
    pub gateway: Option<(Ipv4Addr, Ipv4Addr)>,
}

impl Mapping {
    /// The new address of a host. One outside the old subnet stays as it is.
    pub fn address(&self, old: Ipv4Addr) -> Result<Ipv4Addr> {
        if let Some((_, new)) = self.gateway.filter(|it| it.0 == old) {
            return Ok(new);
        }
        if !self.from.contains(old) {
            return Ok(old);
        }
        let host = old.to_bits() & self.from.host_bits();
        let new = self.to.network().address | Ipv4Addr::from_bits(host);
        if host >= self.to.host_bits() {
            let why = format!(
                "{old} has no counterpart in {}, which is too small",
                self.to
            );
            return Err(Code::InvalidRequest.error(why));
        }
        match self.gateway.filter(|it| it.1 == new) {
            Some(_) => Err(Code::AlreadyExists.error(format!(
                "{old} would become {new}, which is the new gateway"
            ))),
            None => Ok(new),
        }
    }

    /// A text with its addresses replaced, and with the prefix lengths and netmasks that follow them.
    pub fn text(&self, old: &str) -> Result<String> {
        let is_number = |it: char| it.is_ascii_digit() || it == '.';
        let (mut new, mut rest, mut has_changed) = (String::new(), old, false);
        while let Some(start) = rest.find(is_number) {
            let length = rest[start..].find(|it| !is_number(it));
            let (before, word) = rest[..length.map_or(rest.len(), |it| start + it)].split_at(start);
            rest = &rest[start + word.len()..];
            new += before;
            match word.parse::<Ipv4Addr>() {
                Ok(address) if has_changed && address == self.from.mask() => {
                    new += &self.to.mask().to_string()
                }
                Ok(address) if self.from.contains(address) => {
                    has_changed = true;
                    new += &self.address(address)?.to_string();
                    let behind = rest.strip_prefix(&format!("/{}", self.from.prefix));
                    if let Some(behind) = behind.filter(|it| !it.starts_with(is_number)) {
                        new += &format!("/{}", self.to.prefix);
                        rest = behind;
                    }
                }
                _ => new += word,
            }
        }
        Ok(new + rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mapping(to: &str) -> Mapping {
        Mapping {
            from: parse_subnet("10.7.0.9/24").unwrap(),
            to: parse_subnet(to).unwrap(),
            gateway: Some(([10, 7, 0, 254].into(), [192, 168, 8, 1].into())),
        }
    }

    #[test]
    fn hosts_keep_their_numbers_wherever_they_are_written() {
        for (old, new) in [
            ("10.7.0.21-10.7.0.29/24", "192.168.8.21-192.168.8.29/22"),
            ("10.7.0.50:80", "192.168.8.50:80"),
            (
                "quiet ip=10.7.0.11::10.7.0.254:255.255.255.0",
                "quiet ip=192.168.8.11::192.168.8.1:255.255.252.0",
            ),
            (
                "9.9.9.9 110.7.0.5 10.7.0.5.1 10.7.1.5/24 é",
                "9.9.9.9 110.7.0.5 10.7.0.5.1 10.7.1.5/24 é",
            ),
        ] {
            assert_eq!(mapping("192.168.8.0/22").text(old).unwrap(), new);
        }
    }

    #[test]
    fn a_host_without_a_place_is_refused() {
        let refusal = |to, old| mapping(to).text(old).unwrap_err().message;
        assert!(refusal("192.168.8.0/25", "10.7.0.127").contains("too small"));
        assert!(refusal("192.168.8.0/24", "10.7.0.1/24").contains("the new gateway"));
    }
}
