//! What a guest's NIC may do: the keys of `[[guest.nic]]` beyond its address.

use std::ops::Range;

use cluster_proto::manifest::{
    MAX_NIC_MACS, MULTICAST_MAX, MULTICAST_MIN, NicRules, VLAN_MAX, is_station_address, octets_of,
};

use crate::config::syntax::keys::Keys;

const EXAMPLE_MACS: &str = "macs = \"any\", or macs = [\"00:00:5e:00:01:05\"]";
const EXAMPLE_MULTICAST: &str = "multicast = 5000";
const EXAMPLE_VLAN: &str = "vlan = 20";

/// Addresses that cards list besides their own, and where.
pub type Listed = Vec<([u8; 6], Range<usize>)>;

/// The rules of a NIC, with defaults for wrong values. What it lists is noted in `listed`.
pub fn read_rules(keys: &mut Keys<'_, '_, '_>, listed: &mut Listed) -> NicRules {
    let any = keys.is_word("macs", "any");
    let texts = match any {
        true => Vec::new(),
        false => keys.texts("macs", EXAMPLE_MACS).unwrap_or_default(),
    };
    let mut rules = NicRules {
        any,
        ..NicRules::default()
    };
    if let Some(extra) = texts.get(MAX_NIC_MACS) {
        let help = format!(
            "a NIC lists at most {MAX_NIC_MACS} besides its own; macs = \"any\" allows all"
        );
        keys.problem(
            extra.span.clone(),
            format!("{} addresses", texts.len()),
            help,
        );
    }
    for text in texts.into_iter().take(MAX_NIC_MACS) {
        let octets = octets_of(text.value).filter(|octets| is_station_address(*octets));
        match octets {
            Some(octets) => {
                listed.push((octets, text.span));
                // There are no more than fit.
                let _ = rules.macs.push(octets);
            }
            None => {
                let message = format!("\"{}\" is no station's address", text.value);
                let help = "six pairs of hexadecimal digits, the first one even: 00:00:5e:00:01:05";
                keys.problem(text.span, message, help);
            }
        }
    }
    let range = MULTICAST_MIN..=MULTICAST_MAX;
    let multicast = keys.number("multicast", range, EXAMPLE_MULTICAST);
    rules.multicast = multicast.map(|it| it.value);
    rules.xdp = keys.is_true("xdp", false);
    rules.vlan = read_vlan(keys);
    let trunk = keys.truth("trunk", false).filter(|it| it.value);
    rules.trunk = trunk.is_some();
    if let Some(trunk) = trunk.filter(|_| rules.vlan.is_some()) {
        let help =
            "leave out `trunk` for a NIC in that VLAN alone, or `vlan` for one in all of them";
        keys.problem(trunk.span, "a NIC with `vlan` is no trunk", help);
    }
    rules
}

/// The `vlan` of a NIC or a service.
pub fn read_vlan(keys: &mut Keys<'_, '_, '_>) -> Option<u16> {
    Some(keys.number("vlan", 1..=VLAN_MAX, EXAMPLE_VLAN)?.value)
}
