//! From a guest's configuration to what its firmware reads at boot.

use alloc::vec::Vec;

use cluster_proto::manifest::Disk;
use cluster_proto::state::types::SEED_SERIAL;
use el2_hyp::device::fw_cfg::FwCfg;
use el2_hyp::device::pci::BusDevice;
use el2_hyp::tables::{self, Description, SystemIdentity};

use super::slot::GuestSlot;

/// Builds the fw_cfg device of a guest that sees `devices`.
#[cold]
pub(super) fn build(slot: &GuestSlot, devices: &[BusDevice]) -> FwCfg {
    let (guest, config) = (&slot.guest, &slot.source().guest);
    tables::build(&Description {
        profile: guest.profile(),
        vcpus: guest.vcpus().len() as u8,
        gic: guest.gic_version(),
        devices,
        boot_order: &boot_order(&config.disks, devices),
        identity: SystemIdentity {
            uuid: config.machine.uuid,
            cloud_host_name: config
                .disks
                .iter()
                .any(is_seed)
                .then(|| config.name.as_str()),
        },
    })
}

fn is_seed(disk: &Disk) -> bool {
    disk.serial.as_str() == SEED_SERIAL
}

/// Writable disks come first, so that an installer's ISO starts only until it has installed something.
fn boot_order(disks: &[Disk], devices: &[BusDevice]) -> Vec<BusDevice> {
    let mut order = Vec::new();
    for read_only in [false, true] {
        for device in devices {
            // Disks fill the first slots, in the order of the configuration.
            let disk = disks.get(usize::from(device.slot));
            if disk.is_some_and(|disk| disk.read_only == read_only && !is_seed(disk)) {
                order.push(*device);
            }
        }
    }
    order
}

#[cfg(test)]
mod tests {
    use cluster_proto::manifest::{Backing, Name, Serial};
    use cluster_proto::state::types::VARIABLES_SERIAL;
    use el2_hyp::device::pci::Role;

    use super::*;

    #[test]
    fn an_installer_boots_last_and_seed_variables_and_nic_never() {
        let disks = [
            ("iso", true),
            ("root", false),
            ("data", false),
            (SEED_SERIAL, true),
            (VARIABLES_SERIAL, false),
        ];
        let disks = disks.map(|(serial, read_only)| Disk {
            backing: Backing::Local {
                volume: Name::new(serial).unwrap(),
            },
            serial: Serial::new(serial).unwrap(),
            read_only,
        });
        let devices = [0, 1, 2, 3, 5].map(|slot| BusDevice {
            slot,
            role: if slot == 5 { Role::Nic } else { Role::Disk },
            pci_number: slot + 1,
        });
        let slots: Vec<_> = boot_order(&disks, &devices)
            .iter()
            .map(|disk| disk.slot)
            .collect();
        assert_eq!(slots, [1, 2, 0]);
    }
}
