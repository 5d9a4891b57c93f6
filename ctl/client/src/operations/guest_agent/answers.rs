//! Parses what an agent has said. The guest chooses every byte, so all results are bounded, and all text is printable
//! ASCII.

use std::fmt;
use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The most addresses that are reported of one guest.
pub const MAX_ADDRESSES: usize = 32;
/// The longest name of an interface, in characters.
pub const MAX_NAME: usize = 24;
/// The longest error message, in characters.
pub const MAX_MESSAGE: usize = 160;

/// An address that a guest's agent claims to have. It may be anybody's, so prefer any other source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClaimedAddress {
    /// The guest's name for the interface.
    pub interface: String,
    /// The index of the NIC with that interface's Ethernet address, if there is one.
    pub nic: Option<usize>,
    /// The address.
    pub address: IpAddr,
}

impl fmt::Display for ClaimedAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "its agent claims the address {} on {:?}",
            self.address, self.interface
        )
    }
}

/// The addresses in an answer to `guest-network-get-interfaces`, without loopback. `macs` are those of the guest's
/// NICs.
pub fn parse_addresses(answer: &[u8], macs: &[[u8; 6]]) -> Vec<ClaimedAddress> {
    let mut claims = Vec::new();
    for interface in array_elements(answer) {
        let name = printable(interface["name"].as_str().unwrap_or_default(), MAX_NAME);
        let mac = interface["hardware-address"].as_str().unwrap_or_default();
        let octets = || mac.split(':').map(|it| u8::from_str_radix(it, 16).ok());
        let nic = macs.iter().position(|it| octets().eq(it.map(Some)));
        let entries = interface["ip-addresses"].as_array().into_iter().flatten();
        let addresses = entries.filter_map(|it| it["ip-address"].as_str()?.parse::<IpAddr>().ok());
        for address in addresses.filter(|it| !it.is_loopback() && !it.is_unspecified()) {
            claims.push(ClaimedAddress {
                interface: name.clone(),
                nic,
                address,
            });
        }
    }
    // The bridges and links of containers must not crowd out the NICs.
    claims.sort_by_key(|it| it.nic.is_none());
    claims.truncate(MAX_ADDRESSES);
    claims
}

/// The complete elements of the first array in `answer`, which the board may have cut short.
fn array_elements(answer: &[u8]) -> impl Iterator<Item = Value> {
    let mut rest = answer.splitn(2, |it| *it == b'[').nth(1);
    std::iter::from_fn(move || {
        let bytes = rest.take()?;
        let mut values = serde_json::Deserializer::from_slice(bytes).into_iter();
        let value = values.next()?.ok()?;
        rest = bytes[values.byte_offset()..]
            .trim_ascii_start()
            .strip_prefix(b",");
        Some(value)
    })
}

/// The number of file systems in an answer to `guest-fsfreeze-freeze`.
///
/// # Errors
/// The agent's error message.
pub fn parse_frozen_count(answer: &[u8]) -> Result<u64, String> {
    let answer: Value = serde_json::from_slice(answer).unwrap_or_default();
    let message = answer["error"]["desc"].as_str().unwrap_or("(unreadable)");
    answer["return"]
        .as_u64()
        .ok_or_else(|| printable(message, MAX_MESSAGE))
}

/// Unicode has further characters that reorder or hide text, so only ASCII is kept.
fn printable(text: &str, limit: usize) -> String {
    let replace = |it| if matches!(it, ' '..='~') { it } else { '?' };
    text.chars().take(limit).map(replace).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACS: [[u8; 6]; 2] = [[2; 6], [2, 0, 0, 0, 0, 0xab]];
    const ANSWER: &[u8] = br#"{"return": [
        {"name": "lo", "ip-addresses": [{"ip-address": "127.0.0.1"}, {"ip-address": "::1"}]},
        {"name": "a\u001b[2J\u009b\u202e\n", "ip-addresses": [{"ip-address": "-oProxy"}, 7, {"ip-address": "fd00::1"}]},
        null, {"name": "down"},
        {"name": "eth0", "ip-addresses": [{"ip-address": "10.7.0.9"}], "hardware-address": "02:00:00:00:00:AB"}]}"#;

    #[test]
    fn addresses_of_nics_come_first_and_names_are_printable() {
        let claims = parse_addresses(ANSWER, &MACS);
        let claims: Vec<_> = claims
            .iter()
            .map(|it| format!("{} {} {:?}", it.interface, it.address, it.nic))
            .collect();
        assert_eq!(claims, ["eth0 10.7.0.9 Some(1)", "a?[2J??? fd00::1 None"]);
    }

    #[test]
    fn a_cut_answer_gives_its_complete_interfaces() {
        let mut counts: Vec<_> = (0..ANSWER.len())
            .map(|end| parse_addresses(&ANSWER[..end], &MACS).len())
            .collect();
        counts.dedup();
        assert_eq!(counts, [0, 1, 2]);
    }

    #[test]
    fn results_are_bounded() {
        let (name, entries) = (
            "n".repeat(500),
            r#"{"ip-address": "10.0.0.1"},"#.repeat(100),
        );
        let claims = parse_addresses(
            format!(r#"[{{"name": "{name}", "ip-addresses": [{entries}0]}}"#).as_bytes(),
            &[],
        );
        assert_eq!(
            (claims.len(), claims[0].interface.len()),
            (MAX_ADDRESSES, MAX_NAME)
        );
        assert_eq!(parse_addresses(&[b'['; 8192], &[]), []);
    }

    #[test]
    fn an_error_message_is_printable() {
        assert_eq!(parse_frozen_count(br#"{"return": 2}"#), Ok(2));
        assert_eq!(
            parse_frozen_count(br#"{"error": {"desc": "no\r\u0007"}}"#),
            Err("no??".into())
        );
        assert_eq!(parse_frozen_count(b"\x1b[2J"), Err("(unreadable)".into()));
    }
}
