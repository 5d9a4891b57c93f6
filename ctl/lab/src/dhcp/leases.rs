//! Who holds which address of the pool.

use std::fs;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use cluster_proto::manifest::Ipv4Net;
use hearth_common::private;
use serde::{Deserialize, Serialize};

use crate::subnet;

#[derive(Serialize, Deserialize)]
struct Lease {
    address: Ipv4Addr,
    mac: [u8; 6],
}

pub struct Leases {
    subnet: Ipv4Net,
    /// At most one for each address of the pool, the least recently used first.
    held: Vec<Lease>,
    /// Keeps `held` from one run of the lab to the next.
    file: PathBuf,
    /// No address that these files mention is leased. They are read for each choice, since `apply` may add some.
    configurations: Vec<PathBuf>,
}

impl Leases {
    pub fn load(subnet: Ipv4Net, file: PathBuf, configurations: Vec<PathBuf>) -> Self {
        let mut held: Vec<Lease> = fs::read(&file)
            .ok()
            .and_then(|it| serde_json::from_slice(&it).ok())
            .unwrap_or_default();
        held.retain(|it| subnet::pool(subnet).contains(&it.address));
        Self {
            subnet,
            held,
            file,
            configurations,
        }
    }

    pub fn save(&self) {
        if let Err(error) = private::write(&self.file, serde_json::json!(self.held).to_string()) {
            eprintln!("{}: {error}", self.file.display());
        }
    }

    pub fn holder(&self, address: Ipv4Addr) -> Option<[u8; 6]> {
        self.held
            .iter()
            .find(|it| it.address == address)
            .map(|it| it.mac)
    }

    /// Records that `mac` was offered `address`, or uses it.
    pub fn assign(&mut self, address: Ipv4Addr, mac: [u8; 6]) {
        if subnet::pool(self.subnet).contains(&address) {
            self.held.retain(|it| it.address != address);
            self.held.push(Lease { address, mac });
        }
    }

    /// The address that `mac` holds, or else a free one that depends on `mac`, or else the least recently used.
    pub fn choose(&self, mac: [u8; 6]) -> Option<Ipv4Addr> {
        let texts = self
            .configurations
            .iter()
            .filter_map(|it| hearth_common::source::read(it).ok());
        let configured: Vec<_> = texts.flat_map(|it| configured_addresses(&it)).collect();
        let is_usable = |address: &Ipv4Addr| {
            *address != self.subnet.address && !configured.iter().any(|it| it.contains(address))
        };
        let mut pool: Vec<_> = subnet::pool(self.subnet).collect();
        let first = hearth_pack::crc32c(&mac) as usize % pool.len();
        pool.rotate_left(first);
        let own = self
            .held
            .iter()
            .rev()
            .filter(|it| it.mac == mac)
            .map(|it| it.address);
        let free = pool.into_iter().filter(|it| self.holder(*it).is_none());
        own.chain(free)
            .chain(self.held.iter().map(|it| it.address))
            .find(is_usable)
    }
}

/// Every address and range in a configuration's strings, which includes kernel command lines. The target of a
/// `forward` does not count, because it may well be a lease.
fn configured_addresses(text: &str) -> Vec<RangeInclusive<Ipv4Addr>> {
    let mut values = vec![toml::Value::Table(toml::from_str(text).unwrap_or_default())];
    let mut ranges = Vec::new();
    while let Some(value) = values.pop() {
        match value {
            toml::Value::Table(table) => values.extend(
                table
                    .into_iter()
                    .filter(|it| it.0 != "forward")
                    .map(|it| it.1),
            ),
            toml::Value::Array(array) => values.extend(array),
            toml::Value::String(text) => {
                let text = text.replace(" - ", "-");
                let words = text.split(|it: char| !it.is_ascii_digit() && it != '.' && it != '-');
                ranges.extend(words.filter_map(|word| {
                    let mut ends = word.split('-').filter_map(|it| it.parse::<Ipv4Addr>().ok());
                    let first = ends.next()?;
                    Some(first..=ends.next().unwrap_or(first))
                }));
            }
            _ => {}
        }
    }
    ranges
}
