//! Chooses and checks the server's address, router and name servers.

use std::net::Ipv4Addr;

use cluster_proto::limits::DNS_SERVERS;
use cluster_proto::manifest::{Ipv4Cidr, NicAddress};
use hearth_pack::Outline;

use super::InstallRequest;

/// The settings of the server's NIC. What the request leaves out comes from the `present` ones, or else from the
/// configuration.
pub fn choose(
    request: &InstallRequest,
    present: Option<&NicAddress>,
    outline: &Outline,
) -> Result<NicAddress, String> {
    let (address, prefix) = match (&request.address, present) {
        (Some(text), _) => parse(text)?,
        (None, Some(present)) => (present.address.into(), Some(present.prefix)),
        (None, None) => {
            return Err(
                "the server needs an address. Add --address with a free one of the boards' subnet, which your router \
                 does not hand out"
                    .into(),
            );
        }
    };
    let boards = || outline.used().filter_map(|it| it.address);
    let is_neighbour = |prefix, other| Ipv4Cidr::new(address, prefix, Some(other)).is_ok();
    let shares_subnet = |board: &Ipv4Cidr| {
        let mut prefixes = prefix.into_iter().chain([board.prefix()]);
        prefixes.all(|it| is_neighbour(it, board.address()))
    };
    let Some(board) = boards().find(shares_subnet) else {
        let example = boards().next().map(|it| format!(", like {it}"));
        return Err(format!(
            "{address} is not a free host address of the boards' subnet. Give an --address that is in it{}",
            example.unwrap_or_default()
        ));
    };
    let prefix = prefix.unwrap_or(board.prefix());
    let mut nic = outline.nic_address(address, prefix);
    // Seen from a board, since a NIC with the router's own address gets no router.
    let configured = outline.nic_address(board.address(), prefix).gateway;
    let kept =
        present.filter(|it| it.address == nic.address || is_neighbour(prefix, it.address.into()));
    let usual = kept.and_then(|it| it.gateway).or(configured);
    let usual = usual.map(Ipv4Addr::from).or(board.gateway());
    let gateway = request.gateway.or(usual);
    if let Some(gateway) = gateway.filter(|it| !is_neighbour(prefix, *it)) {
        return Err(format!(
            "the router {gateway} is not another host of the subnet of {address}/{prefix}. Correct --address or \
             --gateway"
        ));
    }
    nic.gateway = gateway.map(|it| it.octets());

    if request.dns.len() > DNS_SERVERS {
        return Err(format!("a guest has at most {DNS_SERVERS} name servers"));
    }
    // A name server that was only the default follows the router.
    let chosen_before = kept.filter(|it| !it.dns.iter().eq(&it.gateway));
    if !request.dns.is_empty() {
        nic.dns = request.dns.iter().map(Ipv4Addr::octets).collect();
    } else if let Some(kept) = chosen_before {
        nic.dns = kept.dns.clone();
    } else if nic.dns.is_empty() {
        nic.dns = nic.gateway.into_iter().collect();
    }
    Ok(nic)
}

fn parse(text: &str) -> Result<(Ipv4Addr, Option<u8>), String> {
    let (address, prefix) = text
        .split_once('/')
        .map_or((text, None), |it| (it.0, Some(it.1)));
    match (address.parse(), prefix.map(str::parse).transpose()) {
        (Ok(address), Ok(prefix)) => Ok((address, prefix)),
        _ => Err(format!(
            "{text:?} is not an IPv4 address. Write it like 192.168.1.230, or 192.168.1.230/24"
        )),
    }
}

#[cfg(test)]
mod tests {
    use hearth_common::source::Source;
    use hearth_pack::address_text;
    use serde_json::{Value, json};

    use super::*;

    fn chosen(
        keys: &str,
        request: Value,
        present: Option<&NicAddress>,
    ) -> Result<NicAddress, String> {
        let folder = tempfile::tempdir().unwrap();
        let source = Source {
            path: folder.path().join("cluster.toml"),
            text: format!(
                "[cluster]\nname = 'home'\nstandalone = false\n{keys}\n\
                 [[board]]\nname = 'alpha'\naddress = '10.7.0.1/22'\n"
            ),
        };
        let outline = hearth_pack::outline(&source).unwrap();
        choose(&serde_json::from_value(request).unwrap(), present, &outline)
    }

    #[test]
    fn defaults_come_from_the_present_settings_and_then_from_the_configuration() {
        let first = chosen(
            "gateway = '10.7.0.254'",
            json!({"address": "10.7.1.9"}),
            None,
        )
        .unwrap();
        let next = |request, present| chosen("", request, Some(present)).unwrap();
        assert_eq!(
            address_text(&first),
            "10.7.1.9/22, gateway 10.7.0.254, DNS 10.7.0.254"
        );
        assert_eq!(next(json!({}), &first), first);
        assert_eq!(
            address_text(&next(json!({"gateway": "10.7.0.9"}), &first)),
            "10.7.1.9/22, gateway 10.7.0.9, DNS 10.7.0.9"
        );
        let own_dns = next(json!({"dns": ["192.0.2.53"]}), &first);
        assert_eq!(
            address_text(&next(json!({"address": "10.7.0.8"}), &own_dns)),
            "10.7.0.8/22, gateway 10.7.0.254, DNS 192.0.2.53"
        );
    }

    #[test]
    fn unusable_addresses_are_refused() {
        for (address, reason) in [
            ("hearth.local", "not an IPv4 address"),
            ("10.7.0.9/", "not an IPv4 address"),
            ("10.8.0.9", "boards' subnet"),
            ("10.7.1.9/24", "boards' subnet"),
            ("10.7.0.9/99", "boards' subnet"),
            ("10.7.3.255", "boards' subnet"),
            ("10.7.0.1", "not a free"),
            ("10.7.0.254", "the router"),
        ] {
            let error =
                chosen("gateway = '10.7.0.254'", json!({"address": address}), None).unwrap_err();
            assert!(error.contains(reason), "{address}: {error}");
        }
    }
}
