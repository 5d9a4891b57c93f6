//! The key `pci` of NICs and disks. It keeps a device at its PCI address when one before it is removed.

use std::ops::RangeInclusive;

use cluster_proto::state::types::VirtioBus;
use hearth_common::source::Problem;
use toml::de::DeTable;

use crate::config::syntax::keys::{Keys, Located};

/// The PCI device numbers of NICs.
pub const NIC_NUMBERS: RangeInclusive<u8> = 1..=7;
/// The PCI device numbers that configured disks can have.
pub const DISK_NUMBERS: RangeInclusive<u8> = 8..=15;

/// The `bus` without the numbers that a guest's NICs and disks skip. Their tables' other keys are read elsewhere.
pub(crate) fn read_bus(
    bus: VirtioBus,
    nics: &[Located<&DeTable<'_>>],
    disks: &[Located<&DeTable<'_>>],
    problems: &mut Vec<Problem>,
) -> VirtioBus {
    let mut vacant = 0;
    for (tables, heading, numbers) in [
        (nics, "[[guest.nic]]", NIC_NUMBERS),
        (disks, "[[guest.disk]]", DISK_NUMBERS),
    ] {
        let (mut next, last) = (*numbers.start(), *numbers.end());
        for table in tables {
            let mut keys = Keys::of(table, heading, problems);
            if !bus.is_pci() {
                keys.refuse("pci", "remove it, or write virtio = \"pci\" for the guest");
                continue;
            }
            let given = keys.number("pci", numbers.clone(), &format!("pci = {last}"));
            let Located { value, span } = given.unwrap_or(Located::new(next, table.span.clone()));
            if !(next..=last).contains(&value) {
                let message = format!(
                    "this device follows the one with the PCI number {}",
                    next - 1
                );
                let help =
                    format!("list the devices in the order of their numbers, which end at {last}");
                keys.problem(span, message, help);
                break;
            }
            vacant = (next..value).fold(vacant, |all, number| all | 1 << number);
            next = value + 1;
        }
    }
    match bus.is_pci() {
        true => VirtioBus::pci(vacant),
        false => bus,
    }
}
