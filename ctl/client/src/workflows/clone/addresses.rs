//! Gives a clone Ethernet and IPv4 addresses of its own.

use std::net::Ipv4Addr;

use cluster_proto::ids::GuestSet;
use cluster_proto::manifest::Ipv4Net;
use cluster_proto::manifest::{CommandLine, Guest, Mac, NicAddress};
use hearth_pack::{AddressMap, Claim, secret};

use crate::operations::guests::addresses::{LearnedAddressTable, kernel_address};
use crate::{Client, ClusterView, Code, Result, WithCode as _};

/// The first byte of a unicast, locally administered Ethernet address.
const LOCAL_UNICAST: u8 = 0x02;

/// Replaces the addresses of `guest` with those `wanted`, and then with free ones. Returns its new IPv4 addresses.
pub fn replace(
    client: &mut Client,
    view: &ClusterView,
    guest: &mut Guest,
    wanted: &[Ipv4Addr],
) -> Result<Vec<Ipv4Addr>> {
    let on_command_lines = view
        .state
        .all_definitions()
        .filter_map(|it| kernel_address(&it.1.command_line));
    let mut allocator = Allocator {
        guest: guest.name.to_string(),
        view,
        learned: LearnedAddressTable::ask(client, view)?,
        claims: AddressMap::of(&client.outline.boards, &view.state),
        on_command_lines: on_command_lines.map(|it| it.address.into()).collect(),
        wanted,
        given: Vec::new(),
    };
    let kernel = kernel_address(guest.command_line.as_str());
    let mut same_as_nic = None;
    for nic in &mut guest.nics {
        nic.mac = random_mac()?;
        // Further addresses, such as those of VRRP, would let it take the original's traffic.
        nic.rules.macs.clear();
        if let Some(settings) = &mut nic.address {
            let new = allocator.next(settings, nic.rules.vlan)?;
            if kernel.as_ref().map(|it| it.address) == Some(settings.address) {
                same_as_nic = Some(new);
            }
            settings.address = new.octets();
        }
    }
    if let Some(old) = kernel {
        let vlan = guest.nics.first().and_then(|it| it.rules.vlan);
        let new = same_as_nic.map_or_else(|| allocator.next(&old, vlan), Ok)?;
        let line = guest.command_line.as_str().replace(
            &format!("ip={}", Ipv4Addr::from(old.address)),
            &format!("ip={new}"),
        );
        guest.command_line =
            CommandLine::new(&line).map_err(|why| Code::InvalidRequest.error(why.to_string()))?;
    }
    match wanted.get(allocator.given.len()) {
        Some(surplus) => Err(Code::InvalidRequest.error(format!(
            "the original has no configured address that {surplus} could replace"
        ))),
        None => Ok(allocator.given),
    }
}

struct Allocator<'a> {
    guest: String,
    view: &'a ClusterView,
    learned: LearnedAddressTable,
    claims: AddressMap,
    on_command_lines: Vec<Ipv4Addr>,
    wanted: &'a [Ipv4Addr],
    given: Vec<Ipv4Addr>,
}

impl Allocator<'_> {
    /// The next wanted address, or else the first free one after `old` in its subnet.
    fn next(&mut self, old: &NicAddress, vlan: Option<u16>) -> Result<Ipv4Addr> {
        let new = match self.wanted.get(self.given.len()) {
            Some(&wanted) => self.check(old, vlan, wanted).map(|()| wanted)?,
            None => {
                let first = Ipv4Addr::from(old.address);
                let start = first.to_bits();
                let hosts = Ipv4Net::new(first, old.prefix).host_bits();
                let why = format!("the subnet of {first} has no free address");
                (1..=hosts)
                    .map(|step| Ipv4Addr::from(start & !hosts | start.wrapping_add(step) & hosts))
                    .find(|it| {
                        !old.dns.contains(&it.octets()) && self.check(old, vlan, *it).is_ok()
                    })
                    .ok_or(Code::NoSpace.error(why))?
            }
        };
        self.given.push(new);
        Ok(new)
    }

    fn check(&self, old: &NicAddress, vlan: Option<u16>, new: Ipv4Addr) -> Result<()> {
        let settings = NicAddress {
            address: new.octets(),
            ..old.clone()
        };
        if !settings.is_valid() {
            let old = format!("{}/{}", Ipv4Addr::from(old.address), old.prefix);
            return Err(Code::InvalidRequest.error(format!(
                "{new} cannot replace {old}: choose a host of that subnet other than its gateway"
            )));
        }
        if self.given.contains(&new) || self.on_command_lines.contains(&new) {
            return Err(
                Code::AlreadyExists.error(format!("{new} is in use: choose another address"))
            );
        }
        self.claims
            .check(&Claim::guest(&self.guest, &settings, vlan))
            .code(Code::AlreadyExists)?;
        self.learned
            .check_unused(self.view, new..=new, vlan, GuestSet::EMPTY)
            .code(Code::AlreadyExists)
    }
}

/// A random, locally administered MAC address.
pub fn random_mac() -> Result<Mac> {
    let mut octets = [LOCAL_UNICAST; 6];
    octets[1..].copy_from_slice(&secret::random_number().code(Code::Failed)?.to_le_bytes()[..5]);
    Ok(Mac::new(octets).expect("the first byte makes it valid"))
}
