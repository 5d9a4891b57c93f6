//! The values of services and groups, written the same way in `cluster.toml` and on the command line.
//!
//! Every error is a whole message that shows the expected form.

use std::fmt;
use std::net::Ipv4Addr;

use cluster_proto::limits::{CHECK_PATH_BYTES, GROUP_SIZE_MAX};
use cluster_proto::manifest::Ipv4Cidr;
use cluster_proto::state::types::{
    AddressRange, CheckPath, HealthCheck, NicAddress, Protocol, RESERVED_UDP_PORTS, ServicePort,
};

/// A service's address, and the port that was written behind it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The address.
    pub address: Ipv4Addr,
    /// The port, if there was one.
    pub port: Option<ServicePort>,
}

/// How many members a group may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupSize {
    /// The least.
    pub min: u8,
    /// The most.
    pub max: u8,
}

impl fmt::Display for GroupSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.min == self.max {
            true => write!(f, "{}", self.min),
            false => write!(f, "{}..{}", self.min, self.max),
        }
    }
}

/// Consecutive host addresses of one subnet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ipv4Range {
    /// The lowest address.
    pub first: Ipv4Addr,
    /// The highest address, which is part of the range.
    pub last: Ipv4Addr,
    /// The subnet's prefix length.
    pub prefix: u8,
}

impl Ipv4Range {
    /// How many addresses it has.
    pub fn count(&self) -> u32 {
        self.last.to_bits().saturating_sub(self.first.to_bits()) + 1
    }

    /// Whether `address` is one of them.
    pub fn contains(&self, address: Ipv4Addr) -> bool {
        (self.first..=self.last).contains(&address)
    }

    /// The range of a group of that size, whose members get the settings of `first`.
    ///
    /// # Errors
    /// It is too small or too large, or has the members' own gateway in it.
    pub fn for_group(&self, first: NicAddress, size: GroupSize) -> Result<AddressRange, String> {
        let (count, max) = (self.count(), size.max);
        let Ok(count) = u8::try_from(count) else {
            return Err(format!(
                "{self} has {count} addresses: give a group at most {}",
                u8::MAX
            ));
        };
        if count < max {
            return Err(format!(
                "{self} is too small for {max} members: widen it, or lower the size"
            ));
        }
        match first.gateway.map(Ipv4Addr::from) {
            Some(gateway) if self.contains(gateway) => Err(format!(
                "{gateway} is the members' gateway: leave it out of the range"
            )),
            _ => Ok(AddressRange { first, count }),
        }
    }
}

impl From<&AddressRange> for Ipv4Range {
    fn from(range: &AddressRange) -> Self {
        Self {
            first: range.first.address.into(),
            last: range.last().into(),
            prefix: range.first.prefix,
        }
    }
}

impl fmt::Display for Ipv4Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}/{}", self.first, self.last, self.prefix)
    }
}

/// Parses a unicast address without a prefix length.
///
/// # Errors
/// It is no IPv4 address, or no host can have it.
pub fn host(text: &str) -> Result<Ipv4Addr, String> {
    let address: Ipv4Addr = text.parse().map_err(|_| match text.contains('/') {
        true => format!("\"{text}\" must have no prefix length here: write it like 10.7.0.50"),
        false => format!("\"{text}\" is not an IPv4 address: write it like 10.7.0.50"),
    })?;
    match (1..224).contains(&address.octets()[0]) && !address.is_loopback() {
        true => Ok(address),
        false => Err(format!(
            "{address} is a loopback, multicast or reserved address: use one of your network"
        )),
    }
}

/// Parses a host's address with its prefix length, like `10.7.0.21/24`.
///
/// # Errors
/// It is malformed, or the subnet's network or broadcast address.
pub fn cidr(text: &str) -> Result<Ipv4Cidr, String> {
    let (address, prefix) = text
        .split_once('/')
        .ok_or_else(|| format!("\"{text}\" has no prefix length: write it like 10.7.0.21/24"))?;
    let (address, longest) = (host(address)?, Ipv4Cidr::MAX_PREFIX);
    let length = prefix.parse().ok().filter(|it| (1..=longest).contains(it));
    let length = length
        .ok_or_else(|| format!("\"{prefix}\" is not a prefix length: give 1 to {longest}"))?;
    Ipv4Cidr::new(address, length, None).map_err(|_| {
        format!("{address} is the network or broadcast address of its /{length}: use a host's")
    })
}

/// Parses `ADDRESS` or `ADDRESS:PORT`, where the port is as [`port`] takes it.
///
/// # Errors
/// Those of [`host`] and [`port`].
pub fn endpoint(text: &str) -> Result<Endpoint, String> {
    if text.contains("::") || text.starts_with('[') {
        return Err(format!(
            "\"{text}\" is not an IPv4 address: write it like 10.7.0.50:80"
        ));
    }
    let (address, rest) = text.split_once(':').unzip();
    Ok(Endpoint {
        address: host(address.unwrap_or(text))?,
        port: rest.map(port).transpose()?,
    })
}

/// Parses `PORT[:GUEST_PORT][/tcp|/udp]`.
///
/// # Errors
/// It is malformed, or one of the cluster's own UDP ports.
pub fn port(text: &str) -> Result<ServicePort, String> {
    let malformed =
        || format!("\"{text}\" is not a port: write 1 to 65535, like 80, 443:8443 or 53/udp");
    let (numbers, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol = match protocol.to_ascii_lowercase().as_str() {
        "tcp" => Protocol::Tcp,
        "udp" => Protocol::Udp,
        _ => return Err(malformed()),
    };
    let number = |it: &str| it.parse().ok().filter(|it| *it != 0).ok_or_else(malformed);
    let (port, guest_port) = numbers.split_once(':').unwrap_or((numbers, numbers));
    let (port, guest_port) = (number(port)?, number(guest_port)?);
    if protocol == Protocol::Udp
        && [port, guest_port]
            .iter()
            .any(|it| RESERVED_UDP_PORTS.contains(it))
    {
        let (first, last) = RESERVED_UDP_PORTS.into_inner();
        return Err(format!(
            "UDP ports {first} to {last} are the cluster's own: use another"
        ));
    }
    Ok(ServicePort {
        protocol,
        port,
        guest_port,
    })
}

/// The shortest text that [`port`] parses to this port.
pub fn port_text(port: &ServicePort) -> String {
    let suffix = match port.protocol {
        Protocol::Tcp => "",
        Protocol::Udp => "/udp",
    };
    match port.port == port.guest_port {
        true => format!("{}{suffix}", port.port),
        false => format!("{}:{}{suffix}", port.port, port.guest_port),
    }
}

/// Parses `MIN..MAX`, or one number for both.
///
/// # Errors
/// It is malformed, descending or out of range.
pub fn size(text: &str) -> Result<GroupSize, String> {
    let number = |it: &str| {
        let number = it.trim().parse::<u8>().ok();
        number.filter(|it| *it <= GROUP_SIZE_MAX)
    };
    let (min, max) = text.split_once("..").unwrap_or((text, text));
    match number(min).zip(number(max)) {
        Some((min, max)) if min <= max => Ok(GroupSize { min, max }),
        Some((min, max)) => Err(format!("\"{text}\" is descending: write {max}..{min}")),
        None => Err(format!(
            "\"{text}\" is not a group's size: write up to {GROUP_SIZE_MAX} members, like 3 or 2..5"
        )),
    }
}

/// Parses `FIRST-LAST/PREFIX`.
///
/// # Errors
/// It is malformed, descending, or has more than the hosts of one subnet.
pub fn range(text: &str) -> Result<Ipv4Range, String> {
    let malformed =
        || format!("\"{text}\" is not a range of addresses: write it like 10.7.0.21-10.7.0.29/24");
    let (ends, prefix) = text.split_once('/').ok_or_else(malformed)?;
    let (first, last) = ends.split_once('-').ok_or_else(malformed)?;
    let end = |it: &str| {
        let address: Ipv4Addr = it.trim().parse().map_err(|_| malformed())?;
        cidr(&format!("{address}/{prefix}"))
    };
    let (first, last) = (end(first)?, end(last)?.address());
    let (net, first, prefix) = (first.net(), first.address(), first.prefix());
    if first > last {
        return Err(format!(
            "\"{text}\" is descending: write {last}-{first}/{prefix}"
        ));
    }
    if !net.contains(last) {
        return Err(format!(
            "{first} and {last} are not in the same /{prefix}: keep the range in one subnet"
        ));
    }
    Ok(Ipv4Range {
        first,
        last,
        prefix,
    })
}

/// Parses the path of an HTTP health check.
///
/// # Errors
/// It is too long, or could not stand in a request line.
pub fn http_path(text: &str) -> Result<CheckPath, String> {
    let is_path = text.starts_with('/') && text.bytes().all(|it| it.is_ascii_graphic());
    let path = CheckPath::try_from(text).ok().filter(|_| is_path);
    path.ok_or_else(|| {
        format!(
            "{text:?} is not a path: write it like /health, in at most {CHECK_PATH_BYTES} ASCII characters \
             without spaces"
        )
    })
}

/// The health check of a service. It goes to `check_port`, or else to the first TCP port's guest port.
///
/// # Errors
/// There is a path, but no TCP port to ask for it.
pub fn check(
    ports: &[ServicePort],
    http: Option<CheckPath>,
    check_port: Option<u16>,
) -> Result<HealthCheck, String> {
    let first_tcp = ports.iter().find(|it| it.protocol == Protocol::Tcp);
    match (check_port.or(first_tcp.map(|it| it.guest_port)), http) {
        (Some(port), Some(path)) => Ok(HealthCheck::Http { port, path }),
        (Some(port), None) => Ok(HealthCheck::Tcp { port }),
        (None, None) => Ok(HealthCheck::None {}),
        (None, Some(_)) => Err(
            "the service has no TCP port for its HTTP check: name one with `check_port` (--check-port)".into(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn values_are_printed_as_they_were_written() {
        for text in ["80", "443:8443", "53/udp", "53:5353/udp", "7266"] {
            assert_eq!(port_text(&port(text).unwrap()), text);
        }
        for text in ["3", "2..5"] {
            assert_eq!(size(text).unwrap().to_string(), text);
        }
        let text = "10.7.0.250-10.7.1.3/16";
        let parsed = range(text).unwrap();
        assert_eq!((parsed.to_string().as_str(), parsed.count()), (text, 10));
        assert_eq!(
            endpoint("10.7.0.50:53/UDP").unwrap().port,
            port("53/udp").ok()
        );
    }

    #[test]
    fn wrong_values_are_refused_with_the_reason() {
        for (error, reason) in [
            (port("0").err(), "not a port"),
            (port("65536").err(), "not a port"),
            (port("80/sctp").err(), "not a port"),
            (port("53:7269/udp").err(), "the cluster's own"),
            (size("5..2").err(), "write 2..5"),
            (size("2..200").err(), "not a group's size"),
            (endpoint("224.0.0.1:80").err(), "multicast"),
            (endpoint("10.7.0.50/24").err(), "no prefix length"),
            (endpoint("fd00::1").err(), "not an IPv4 address"),
            (cidr("10.7.0.21/32").err(), "not a prefix length"),
            (range("10.7.0.21-29/24").err(), "not a range"),
            (range("10.7.0.9-10.7.0.1/24").err(), "descending"),
            (range("10.7.0.250-10.7.0.255/24").err(), "broadcast"),
            (range("10.7.0.250-10.7.1.3/24").err(), "same /24"),
            (http_path("health").err(), "not a path"),
            (http_path("/a\r\nHost").err(), "not a path"),
        ] {
            assert!(
                error.as_ref().is_some_and(|it| it.contains(reason)),
                "{reason}: {error:?}"
            );
        }
    }

    proptest! {
        #[test]
        fn a_range_has_only_hosts_of_one_subnet(first: u32, more in 0..600u32, prefix in 0..34u8) {
            let (from, to) = (Ipv4Addr::from(first), Ipv4Addr::from(first.wrapping_add(more)));
            if let Ok(range) = range(&format!("{from}-{to}/{prefix}")) {
                prop_assert_eq!(range.count(), more + 1);
                prop_assert!((from..=to).skip(1).all(|it| Ipv4Cidr::new(it, prefix, Some(from)).is_ok()));
            }
        }
    }
}
