//! A guest's network card, and what its description lets it do.

use heapless::Vec;
use serde::{Deserialize, Serialize};

use super::{MAX_NICS, Mac};
use crate::state::nic_rules::NicRules;
use crate::state::types::{NicAddress, NicAddresses};

/// A guest's network card: a port of its board's switch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Nic {
    /// Its address, different from every other in the cluster. It goes where the guest goes.
    pub mac: Mac,
    /// What it may do beyond the usual. A manifest has that behind all guests, where a board of an older release sees
    /// that it does not know it.
    #[serde(skip)]
    pub rules: NicRules,
    /// What the board's switch answers its DHCP requests with; none: they pass. Stored since version 8.
    #[serde(skip)]
    pub address: Option<NicAddress>,
}

impl From<Mac> for Nic {
    /// One of which nothing else is said.
    fn from(mac: Mac) -> Self {
        Self {
            mac,
            rules: NicRules::default(),
            address: None,
        }
    }
}

/// The rules of one card, as a manifest has them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct NicRulesRecord {
    /// The guest's place in the list.
    pub guest: u8,
    /// The card's place among the guest's.
    pub nic: u8,
    pub rules: NicRules,
}

/// The rules of a guest's cards in their order; none if all are as usual.
#[must_use]
pub fn rules_of(nics: &[Nic]) -> Vec<NicRules, MAX_NICS> {
    let rules = nics.iter().map(|nic| nic.rules.clone());
    match nics.iter().all(|nic| nic.rules.is_default()) {
        true => Vec::new(),
        false => rules.take(MAX_NICS).collect(),
    }
}

/// The addresses of a guest's NICs in their order; empty if none has one.
#[must_use]
pub fn addresses_of(nics: &[Nic]) -> NicAddresses {
    let addresses = nics.iter().map(|nic| nic.address.clone());
    match nics.iter().all(|nic| nic.address.is_none()) {
        true => Vec::new(),
        false => addresses.take(MAX_NICS).collect(),
    }
}

#[cfg(test)]
mod tests {
    use std::vec;
    use std::vec::Vec;

    use super::super::*;
    use super::*;
    use crate::package::crc32c;

    /// The manifest of a board and a guest whose cards have these rules.
    fn manifest(rules: &[NicRules]) -> Vec<u8> {
        let name = |text| Name::new(text).unwrap();
        let summary = Summary {
            cluster: name("home"),
            board: BoardNumber(0),
            console: ConsoleMode::Focus,
            key: None,
            boards: 0,
            images: 0,
            guests: 0,
        };
        let board = Board {
            name: name("alpha"),
            memory: None,
            address: None,
            mac: None,
            witness: false,
        };
        let nic = |(last, rules): (u8, &NicRules)| Nic {
            mac: Mac::new([2, 0, 0, 0, 0, last]).unwrap(),
            rules: rules.clone(),
            address: None,
        };
        let guest = Guest {
            name: name("web"),
            vcpus: VcpuCount::new(1).unwrap(),
            memory: MemoryMib::new(16).unwrap(),
            priority: DEFAULT_PRIORITY,
            kernel: ImageNumber(0),
            initrd: None,
            command_line: CommandLine::default(),
            board: None,
            allowed: 0,
            apart: 0,
            starts: true,
            disks: heapless::Vec::new(),
            nics: (0..).zip(rules).map(nic).collect(),
            virtio_console: false,
            entropy: true,
            stay: false,
            protect: crate::manifest::Protection::None,
            prefer_apart: 0,
            machine: Default::default(),
        };
        let mut buffer = vec![0; MAX_MANIFEST_BYTES];
        let bytes = encode(summary, &[board], &[], &[guest], &mut buffer);
        bytes.unwrap().to_vec()
    }

    fn any() -> NicRules {
        NicRules {
            any: true,
            ..NicRules::default()
        }
    }

    #[test]
    fn only_a_manifest_with_rules_is_another_for_older_boards() {
        let version = |bytes: &[u8]| bytes[8];
        let plain = manifest(&[NicRules::default()]);
        let ruled = manifest(&[NicRules::default(), any()]);
        assert_eq!((version(&plain), version(&ruled)), (3, 5));
        let view = ManifestView::parse(&ruled).unwrap();
        let guest = view.guests().next().unwrap();
        assert_eq!(rules_of(&guest.nics)[..], [NicRules::default(), any()]);
        let guest = ManifestView::parse(&plain).unwrap().guests().next();
        assert!(rules_of(&guest.unwrap().nics).is_empty());
    }

    #[test]
    fn rules_that_nobody_can_write_are_noticed() {
        let sound = manifest(&[any(), any()]);
        // The last two records: guest, card, any, no addresses, no rate, no XDP, no VLAN, no trunk.
        let parsed = |change: fn(&mut Vec<u8>)| {
            let mut bytes = sound.clone();
            change(&mut bytes);
            let length = (bytes.len() - HEAD_BYTES) as u32;
            bytes[12..16].copy_from_slice(&length.to_le_bytes());
            let sum = crc32c(&bytes[HEAD_BYTES..]).to_le_bytes();
            bytes[16..20].copy_from_slice(&sum);
            ManifestView::parse(&bytes).map(|_| ())
        };
        assert!(sound.ends_with(&[0, 0, 1, 0, 0, 0, 0, 0, 0, 1, 1, 0, 0, 0, 0, 0]));
        assert_eq!(parsed(|_| {}), Ok(()));
        let wrong = |index| Err(ManifestError::Record { index });
        type Change = fn(&mut Vec<u8>);
        let cases: [(Change, _); 6] = [
            // Another guest's, a third card's, the first one's again, as usual, half a record, as if boards of old
            // could read it.
            (|bytes| put(bytes, 8, 1), wrong(2)),
            (|bytes| put(bytes, 7, 2), wrong(1)),
            (|bytes| put(bytes, 7, 0), wrong(1)),
            (|bytes| put(bytes, 6, 0), wrong(1)),
            (
                |bytes| bytes.truncate(bytes.len() - 1),
                Err(ManifestError::Trailing),
            ),
            (|bytes| bytes[8] = 3, Err(ManifestError::Trailing)),
        ];
        for (at, (change, expected)) in cases.into_iter().enumerate() {
            assert_eq!(parsed(change), expected, "{at}");
        }
    }

    fn put(bytes: &mut [u8], from_end: usize, value: u8) {
        let at = bytes.len() - from_end;
        bytes[at] = value;
    }

    #[test]
    fn what_a_description_can_say() {
        let multicast = |rate| NicRules {
            multicast: Some(rate),
            ..NicRules::default()
        };
        let macs = |any, mac| NicRules {
            any,
            macs: [mac].into_iter().collect(),
            ..NicRules::default()
        };
        let vlan = |vlan, trunk| NicRules {
            vlan,
            trunk,
            ..NicRules::default()
        };
        let virtual_router = [0, 0, 0x5e, 0, 1, 5];
        for (rules, sound) in [
            (any(), true),
            (multicast(MULTICAST_MIN), true),
            (multicast(0), false),
            (multicast(MULTICAST_MAX + 1), false),
            (macs(false, virtual_router), true),
            (macs(true, virtual_router), false),
            (macs(false, [1, 0, 0, 0, 0, 0]), false),
            (macs(false, [0; 6]), false),
            (vlan(Some(VLAN_MAX), false), true),
            (vlan(Some(NicRules::NOWHERE), false), true),
            (vlan(Some(NicRules::NOWHERE + 1), false), false),
            (vlan(Some(0), false), false),
            (vlan(None, true), true),
            (vlan(Some(20), true), false),
        ] {
            assert_eq!(rules.is_valid(), sound, "{rules:?}");
        }
    }
}
