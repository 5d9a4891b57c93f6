//! A guest's devices as `hearth pack` and `hearth show` tell of them.

use std::fmt;
use std::net::Ipv4Addr;

use cluster_proto::manifest::ReplicaRules;
use cluster_proto::manifest::{Backing, Guest, Image, MachineOptions, Nic};
use serde::Serialize;

use crate::Size;
use crate::config::guest::machine::MachineKeys;
use crate::config::guest::nic_address::address_text;

/// The devices of a guest.
#[derive(Debug, Serialize)]
pub struct Devices {
    disks: Vec<Disk>,
    nics: Vec<String>,
    /// What of `nics` may do more than the usual.
    nic_rules: Vec<Rules>,
    /// Those of `nics` that have a configured address.
    nic_addresses: Vec<Address>,
    virtio_console: bool,
    entropy: bool,
    #[serde(flatten)]
    machine: MachineKeys,
}

/// A disk: over an image, or a volume.
#[derive(Debug, Serialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
enum Disk {
    Ephemeral {
        serial: String,
        read_only: bool,
        image: String,
        image_bytes: u32,
        size_bytes: u64,
        overlay_mib: u32,
    },
    Local {
        serial: String,
        read_only: bool,
        volume: String,
    },
    Replicated {
        serial: String,
        read_only: bool,
        volume: String,
        copies: usize,
        #[serde(flatten)]
        rules: ReplicaRules,
    },
}

/// What a NIC may do.
#[derive(Debug, Serialize)]
struct Rules {
    nic: String,
    /// From which addresses it may send besides its own; "any" for all.
    macs: Vec<String>,
    /// Frames to groups and unknown stations a second, if it is said.
    multicast: Option<u32>,
    /// Whether XDP programs can be attached.
    xdp: bool,
    /// The VLAN that it is in, if it is said.
    vlan: Option<u16>,
    /// Whether it is in all VLANs.
    trunk: bool,
}

impl Rules {
    fn of(nic: &Nic) -> Self {
        let rules = &nic.rules;
        let macs = match rules.any {
            true => vec!["any".into()],
            false => rules.macs.iter().map(written).collect(),
        };
        Self {
            nic: nic.mac.to_string(),
            macs,
            multicast: rules.multicast,
            xdp: rules.xdp,
            vlan: rules.vlan,
            trunk: rules.trunk,
        }
    }
}

/// What a NIC gets by DHCP.
#[derive(Debug, Serialize)]
struct Address {
    nic: String,
    address: Ipv4Addr,
    prefix: u8,
    gateway: Option<Ipv4Addr>,
    dns: Vec<Ipv4Addr>,
    #[serde(skip)]
    text: String,
}

impl Address {
    fn of(nic: &Nic) -> Option<Self> {
        let settings = nic.address.as_ref()?;
        Some(Self {
            nic: nic.mac.to_string(),
            address: settings.address.into(),
            prefix: settings.prefix,
            gateway: settings.gateway.map(Into::into),
            dns: settings.dns.iter().copied().map(Into::into).collect(),
            text: address_text(settings),
        })
    }
}

/// An Ethernet address as people write it.
pub fn written(mac: &[u8; 6]) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}

impl Devices {
    /// Those of `guest`; `image` tells of its disk of that place what is known of the image, and what to call it.
    pub fn of(guest: &Guest, image: impl Fn(usize) -> Option<(String, Image)>) -> Self {
        let disk = |(place, disk): (usize, &cluster_proto::manifest::Disk)| {
            let (serial, read_only) = (disk.serial.as_str().to_string(), disk.read_only);
            match &disk.backing {
                Backing::Ephemeral { size, overlay, .. } => {
                    let (name, image_bytes) = image(place)
                        .map(|(name, image)| (name, image.length))
                        .unwrap_or_default();
                    Disk::Ephemeral {
                        serial,
                        read_only,
                        image: name,
                        image_bytes,
                        size_bytes: size.bytes(),
                        overlay_mib: overlay.map_or(0, |overlay| overlay.get()),
                    }
                }
                Backing::Local { volume } => Disk::Local {
                    serial,
                    read_only,
                    volume: volume.to_string(),
                },
                Backing::Replicated { volume, rules } => Disk::Replicated {
                    serial,
                    read_only,
                    volume: volume.to_string(),
                    copies: rules.copies.into(),
                    rules: *rules,
                },
            }
        };
        Self {
            disks: guest.disks.iter().enumerate().map(disk).collect(),
            nics: guest.nics.iter().map(|nic| nic.mac.to_string()).collect(),
            nic_rules: {
                let special = guest.nics.iter().filter(|nic| !nic.rules.is_default());
                special.map(Rules::of).collect()
            },
            nic_addresses: guest.nics.iter().filter_map(Address::of).collect(),
            virtio_console: guest.virtio_console,
            entropy: guest.entropy,
            machine: guest.machine.into(),
        }
    }

    /// What the guest starts from: `kernel` or `firmware`.
    pub fn boot(&self) -> &'static str {
        self.machine.boot
    }
}

impl fmt::Display for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (serial, read_only) = match self {
            Self::Ephemeral {
                serial,
                read_only,
                image,
                image_bytes,
                size_bytes,
                overlay_mib,
            } => {
                let (size, image_size) = (Size(*size_bytes), Size(u64::from(*image_bytes)));
                write!(f, "{size} over image {image} ({image_size})")?;
                if *overlay_mib > 0 {
                    write!(f, ", up to {overlay_mib} MiB written")?;
                }
                (serial, read_only)
            }
            Self::Local {
                serial,
                read_only,
                volume,
            } => {
                write!(f, "volume {volume}")?;
                (serial, read_only)
            }
            Self::Replicated {
                serial,
                read_only,
                volume,
                copies,
                rules,
            } => {
                write!(f, "volume {volume} on {copies} boards")?;
                if rules.min_copies > 1 {
                    write!(f, ", never on fewer than {}", rules.min_copies)?;
                }
                (serial, read_only)
            }
        };
        let only = if *read_only { ", read-only" } else { "" };
        write!(f, ", serial {serial}{only}")
    }
}

impl fmt::Display for Devices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.machine != MachineOptions::KERNEL.into() {
            let MachineKeys {
                acpi,
                virtio,
                on_poweroff,
                agent,
                uuid,
                ..
            } = self.machine;
            let uefi = uuid
                .map(|it| format!(", acpi {acpi}, uuid {it}"))
                .unwrap_or_default();
            writeln!(
                f,
                "  machine: virtio {virtio}, on_poweroff {on_poweroff}, agent {agent}{uefi}"
            )?;
        }
        for disk in &self.disks {
            writeln!(f, "  disk: {disk}")?;
        }
        for nic in &self.nics {
            write!(f, "  NIC: {nic}")?;
            if let Some(rules) = self.nic_rules.iter().find(|rules| rules.nic == *nic) {
                if !rules.macs.is_empty() {
                    write!(f, ", and from {}", rules.macs.join(", "))?;
                }
                if let Some(multicast) = rules.multicast {
                    write!(f, ", multicast {multicast}")?;
                }
                if rules.xdp {
                    write!(f, ", xdp")?;
                }
                if let Some(vlan) = rules.vlan {
                    write!(f, ", VLAN {vlan}")?;
                }
                if rules.trunk {
                    write!(f, ", trunk")?;
                }
            }
            if let Some(address) = self.nic_addresses.iter().find(|it| it.nic == *nic) {
                write!(f, ", address {}", address.text)?;
            }
            writeln!(f)?;
        }
        let others = [
            (self.virtio_console, "virtio console"),
            (self.entropy, "random numbers"),
        ];
        let names: Vec<_> = others.iter().filter(|it| it.0).map(|it| it.1).collect();
        if !names.is_empty() {
            writeln!(f, "  also: {}", names.join(", "))?;
        }
        Ok(())
    }
}
