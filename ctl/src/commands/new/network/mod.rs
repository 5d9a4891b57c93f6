//! Chooses a new cluster's gateway, name servers and time server, from the options or from this machine.
//!
//! Nothing is proposed or sent unless there is a gateway in the boards' subnet. Without one, this machine's settings
//! are those of another network.

use std::fmt;
use std::net::Ipv4Addr;

use cluster_proto::limits::DNS_SERVERS;
use cluster_proto::manifest::Ipv4Net;
use hearth_client::{Code, Result};
use hearth_pack::parse;
use serde::Serialize;

use super::machine::Machine;

/// Boards keep one address for good. This server's are anycast, whereas the NTP pool's hosts come and go.
const PUBLIC_TIME_SERVER: &str = "time.cloudflare.com";
/// The value of an option that leaves its setting out.
const NONE: &str = "none";

/// The options that replace the proposals.
#[derive(clap::Args, Default)]
pub struct NetworkOptions {
    /// The router, or `none`; by default this machine's, if that is in the boards' subnet.
    #[arg(long, value_name = "ADDRESS", value_parser = |it: &str| or_none(it, parse::host))]
    gateway: Option<Given<Ipv4Addr>>,
    /// The guests' name servers, with commas between them, or `none`; by default this machine's, or else the router.
    #[arg(long, value_name = "ADDRESSES", value_parser = |it: &str| or_none(it, parse_name_servers))]
    dns: Option<Given<Vec<Ipv4Addr>>>,
    /// The time server's address or name, or `none`; by default the router if it answers, or else time.cloudflare.com.
    #[arg(long, value_name = "HOST", value_parser = |it: &str| or_none(it, parse_host))]
    ntp: Option<Given<Host>>,
}

/// An option's value, which is absent for `none`.
#[derive(Clone)]
struct Given<T>(Option<T>);

#[derive(Clone)]
enum Host {
    Address(Ipv4Addr),
    Name(String),
}

fn or_none<T>(text: &str, parse: fn(&str) -> Result<T, String>) -> Result<Given<T>, String> {
    (text != NONE).then(|| parse(text)).transpose().map(Given)
}

fn parse_name_servers(text: &str) -> Result<Vec<Ipv4Addr>, String> {
    if text.split(',').count() > DNS_SERVERS {
        return Err(format!("list at most {DNS_SERVERS} name servers"));
    }
    text.split(',').map(|it| parse::host(it.trim())).collect()
}

fn parse_host(text: &str) -> Result<Host, String> {
    let is_name = text.contains(char::is_alphabetic) && !text.contains([':', '/']);
    match is_name {
        true => Ok(Host::Name(text.into())),
        false => parse::host(text).map(Host::Address),
    }
}

/// Where a setting comes from, or why it is left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Source {
    Option,
    DefaultRoute,
    Resolver,
    Router,
    PublicServer,
    NoRoute,
    AddressTaken,
    NoGateway,
    Unresolved,
}

/// A key of `[cluster]`. It is left out if it has no address.
#[derive(Debug, Serialize)]
pub struct Setting {
    addresses: Vec<Ipv4Addr>,
    source: Source,
}

impl Setting {
    fn new(addresses: impl IntoIterator<Item = Ipv4Addr>, source: Source) -> Self {
        Self {
            addresses: addresses.into_iter().collect(),
            source,
        }
    }

    fn first(&self) -> Option<Ipv4Addr> {
        self.addresses.first().copied()
    }

    fn explain(&self, key: &str) -> String {
        match self.source {
            Source::Option => format!("from --{key}"),
            Source::DefaultRoute => "this machine's default route".into(),
            Source::Resolver => "this machine's name servers".into(),
            Source::Router if key == "ntp" => "the router, which answers NTP requests".into(),
            Source::Router => "the router, since this machine has no name server that guests could reach".into(),
            Source::PublicServer => format!("{PUBLIC_TIME_SERVER}, since the router has not told the time"),
            Source::NoRoute => "this machine has no default route in the boards' subnet".into(),
            Source::AddressTaken => {
                "this machine's router has the address of a board or the guest: correct that address".into()
            }
            Source::NoGateway => "there is no gateway".into(),
            Source::Unresolved => {
                format!("the router has not told the time, and {PUBLIC_TIME_SERVER} cannot be resolved")
            }
        }
    }
}

/// What a cluster needs to know of its network beyond its own addresses.
#[derive(Debug, Serialize)]
pub struct Network {
    gateway: Setting,
    dns: Setting,
    ntp: Setting,
    /// This machine's router, if no gateway was chosen because it is outside the boards' subnet.
    #[serde(skip)]
    other_router: Option<Ipv4Addr>,
}

impl NetworkOptions {
    /// Completes the options for a cluster in `subnet`, whose boards and guest have the addresses in `taken`.
    pub fn choose(
        &self,
        subnet: Ipv4Net,
        taken: &[Ipv4Addr],
        machine: &impl Machine,
    ) -> Result<Network> {
        let gateway = self.choose_gateway(subnet, taken, machine)?;
        let dns = self.choose_dns(subnet, gateway.first(), machine);
        let ntp = self.choose_ntp(subnet, gateway.first(), machine)?;
        for (key, setting) in [("dns", &dns), ("ntp", &ntp)] {
            let outside = setting.addresses.iter().find(|it| !subnet.contains(**it));
            if let (Some(server), None) = (outside, gateway.first()) {
                return Err(Code::InvalidRequest.error(format!(
                    "--{key} {server} is not in the network of {subnet}, and there is no gateway: give --gateway"
                )));
            }
        }
        let other_router = match gateway.source {
            Source::NoRoute => machine.gateways().first().copied(),
            _ => None,
        };
        Ok(Network {
            gateway,
            dns,
            ntp,
            other_router,
        })
    }

    fn choose_gateway(
        &self,
        subnet: Ipv4Net,
        taken: &[Ipv4Addr],
        machine: &impl Machine,
    ) -> Result<Setting> {
        let Some(Given(given)) = self.gateway else {
            let found = machine
                .gateways()
                .into_iter()
                .find(|it| subnet.has_host(*it));
            return Ok(match found {
                Some(router) if taken.contains(&router) => Setting::new(None, Source::AddressTaken),
                Some(router) => Setting::new([router], Source::DefaultRoute),
                None => Setting::new(None, Source::NoRoute),
            });
        };
        match given {
            Some(router) if !subnet.has_host(router) || taken.contains(&router) => {
                Err(Code::InvalidRequest.error(format!(
                    "--gateway {router} is not another host in the network of {subnet}: give your router's address"
                )))
            }
            _ => Ok(Setting::new(given, Source::Option)),
        }
    }

    fn choose_dns(
        &self,
        subnet: Ipv4Net,
        gateway: Option<Ipv4Addr>,
        machine: &impl Machine,
    ) -> Setting {
        if let Some(Given(given)) = &self.dns {
            return Setting::new(given.iter().flatten().copied(), Source::Option);
        }
        let Some(router) = gateway else {
            return Setting::new(None, Source::NoGateway);
        };
        let mut usable = Vec::new();
        for server in machine.name_servers() {
            // Guests cannot reach a private server that this machine reaches through a VPN or another interface.
            let is_reachable = subnet.contains(server)
                || is_public(server)
                || is_reached_from(subnet, server, machine);
            if is_reachable && !usable.contains(&server) && usable.len() < DNS_SERVERS {
                usable.push(server);
            }
        }
        match usable.is_empty() {
            true => Setting::new([router], Source::Router),
            false => Setting::new(usable, Source::Resolver),
        }
    }

    fn choose_ntp(
        &self,
        subnet: Ipv4Net,
        gateway: Option<Ipv4Addr>,
        machine: &impl Machine,
    ) -> Result<Setting> {
        if let Some(Given(given)) = &self.ntp {
            let address = given.as_ref().map(|it| it.address(machine)).transpose()?;
            return Ok(Setting::new(address, Source::Option));
        }
        let Some(router) = gateway else {
            return Ok(Setting::new(None, Source::NoGateway));
        };
        // From another network, the request would go to some other host with that address.
        if is_reached_from(subnet, router, machine) && machine.serves_time(router) {
            return Ok(Setting::new([router], Source::Router));
        }
        // A filtering resolver or a captive portal answers with an address of its own.
        Ok(
            match machine
                .resolve(PUBLIC_TIME_SERVER)
                .filter(|it| is_public(*it))
            {
                Some(server) => Setting::new([server], Source::PublicServer),
                None => Setting::new(None, Source::Unresolved),
            },
        )
    }
}

impl Host {
    fn address(&self, machine: &impl Machine) -> Result<Ipv4Addr> {
        match self {
            Self::Address(address) => Ok(*address),
            Self::Name(name) => machine.resolve(name).filter(|it| is_host(*it)).ok_or_else(|| {
                Code::NotFound.error(format!(
                    "--ntp {name} has no IPv4 address that boards could use: correct the name, or give the address"
                ))
            }),
        }
    }
}

/// Whether this machine sends to `host` from an address in `subnet`.
fn is_reached_from(subnet: Ipv4Net, host: Ipv4Addr, machine: &impl Machine) -> bool {
    machine
        .address_towards(host)
        .is_some_and(|it| subnet.contains(it))
}

fn is_host(address: Ipv4Addr) -> bool {
    parse::host(&address.to_string()).is_ok()
}

/// Whether an address means the same host in every network.
fn is_public(address: Ipv4Addr) -> bool {
    // VPNs and proxies take addresses from 100.64.0.0/10 (RFC 6598) and 198.18.0.0/15 (RFC 2544).
    let is_special = matches!(address.octets(), [100, 64..128, ..] | [198, 18..20, ..]);
    is_host(address) && !address.is_private() && !address.is_link_local() && !is_special
}

impl Network {
    fn settings(&self) -> [(&'static str, &Setting); 3] {
        [
            ("gateway", &self.gateway),
            ("dns", &self.dns),
            ("ntp", &self.ntp),
        ]
    }

    /// Its lines of `[cluster]`.
    pub fn cluster_keys(&self) -> String {
        let line = |(key, setting): (&str, &Setting)| {
            let quoted = setting.addresses.iter().map(|it| format!("\"{it}\""));
            let quoted = quoted.collect::<Vec<_>>().join(", ");
            match key {
                _ if quoted.is_empty() => String::new(),
                "dns" => format!("{key} = [{quoted}]\n"),
                _ => format!("{key} = {quoted}\n"),
            }
        };
        self.settings().map(line).concat()
    }

    /// Its line of each `[[board]]`. Boards get a route out of their subnet only if they may need it for the time.
    pub fn board_keys(&self, subnet: Ipv4Net) -> String {
        let needs_route = match self.ntp.first() {
            Some(server) => !subnet.contains(server),
            // The user may still add a public server.
            None => self.ntp.source == Source::Unresolved,
        };
        match self.gateway.first() {
            Some(router) if needs_route => format!("gateway = \"{router}\"\n"),
            _ => String::new(),
        }
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut missing = Vec::new();
        for (key, setting) in self.settings() {
            let addresses = setting.addresses.iter().map(Ipv4Addr::to_string);
            let mut value = addresses.collect::<Vec<_>>().join(", ");
            if value.is_empty() {
                value = NONE.into();
                missing
                    .extend((setting.source != Source::Option).then(|| format!("--{key} ADDRESS")));
            }
            writeln!(f, "  {key:<8} {value:<15}  {}", setting.explain(key))?;
        }
        if let Some(router) = self.other_router {
            writeln!(
                f,
                "\nThis machine's router is {router}. If the boards will use it too, they need addresses in its subnet."
            )?;
        }
        if !missing.is_empty() {
            writeln!(
                f,
                "\nGuests need a gateway and a name server to reach the Internet, and boards forget the time without \
                 power.\nFor real boards, delete the folder and repeat this command with {}.",
                missing.join(" ")
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests;
