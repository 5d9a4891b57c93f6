//! The keys that say how a guest boots and which optional parts its machine has.

use cluster_proto::state::types::{BootMethod, MachineOptions, PowerOffAction, VirtioBus};
use serde::Serialize;

use crate::config::syntax::keys::{Keys, Located};
use crate::config::uuid::Uuid;

/// The memory of a guest with firmware unless it says otherwise, in MiB.
pub const DEFAULT_FIRMWARE_MEMORY_MIB: u32 = 1024;
const EXAMPLE_UUID: &str = "uuid = \"5f0c1c9e-8f4b-4a53-9d52-0b1f6e0a7c11\"";

/// A guest's [`MachineOptions`] in the words of `cluster.toml`.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct MachineKeys {
    /// `kernel` or `firmware`.
    pub boot: &'static str,
    /// Whether it gets ACPI tables instead of a device tree.
    pub acpi: bool,
    /// The bus of its virtio devices.
    pub virtio: &'static str,
    /// What happens when it powers itself off.
    pub on_poweroff: &'static str,
    /// Whether it has a port for the guest agent.
    pub agent: bool,
    /// Its UUID, if it has firmware.
    pub uuid: Option<Uuid>,
}

impl From<MachineOptions> for MachineKeys {
    fn from(options: MachineOptions) -> Self {
        Self {
            boot: if options.has_firmware() {
                "firmware"
            } else {
                "kernel"
            },
            acpi: options.boot == BootMethod::UefiAcpi,
            virtio: bus_name(options.bus),
            on_poweroff: action_name(options.on_poweroff),
            agent: options.has_agent_port,
            uuid: options.has_firmware().then_some(Uuid(options.uuid)),
        }
    }
}

fn bus_name(bus: VirtioBus) -> &'static str {
    match bus {
        VirtioBus::Mmio => "mmio",
        VirtioBus::Pci | VirtioBus::SparsePci { .. } => "pci",
    }
}

fn action_name(action: PowerOffAction) -> &'static str {
    match action {
        PowerOffAction::Restart => "restart",
        PowerOffAction::Stop => "stop",
    }
}

/// Decides whether a guest starts by firmware, and refuses the keys that belong to the other way.
pub fn starts_by_firmware(keys: &mut Keys<'_, '_, '_>) -> bool {
    const KERNEL_KEYS: [&str; 2] = ["initrd", "command_line"];
    // Without a disk, or with a kernel's keys, it is more likely that `kernel` was forgotten.
    let is_implied = keys.has("disk") && !KERNEL_KEYS.iter().any(|it| keys.has(it));
    let has_firmware = !keys.has("kernel") && (keys.has("firmware") || is_implied);
    if has_firmware {
        for key in KERNEL_KEYS {
            keys.refuse(
                key,
                "remove it; with firmware, the boot loader on the guest's disk starts the kernel",
            );
        }
    } else {
        for key in ["firmware", "acpi", "uuid", "cloud"] {
            keys.refuse(key, "it is for UEFI guests, which have a disk and no `kernel`, `initrd` or `command_line`");
        }
    }
    has_firmware
}

/// The `uuid` of a guest, if it has a valid one.
pub fn read_uuid(keys: &mut Keys<'_, '_, '_>) -> Option<Located<Uuid>> {
    keys.parsed("uuid", EXAMPLE_UUID, str::parse)
}

/// Applies a guest's keys to its `defaults`, and notes their mistakes.
pub fn read_options(keys: &mut Keys<'_, '_, '_>, defaults: MachineOptions) -> MachineOptions {
    let has_tree = keys.truth("acpi", true).is_some_and(|it| !it.value);
    let actions = [PowerOffAction::Stop, PowerOffAction::Restart];
    MachineOptions {
        boot: if has_tree {
            BootMethod::UefiDeviceTree
        } else {
            defaults.boot
        },
        bus: read_choice(keys, "virtio", [VirtioBus::Pci, VirtioBus::Mmio], bus_name)
            .unwrap_or(defaults.bus),
        on_poweroff: read_choice(keys, "on_poweroff", actions, action_name)
            .unwrap_or(defaults.on_poweroff),
        has_agent_port: keys.is_true("agent", defaults.has_agent_port),
        ..defaults
    }
}

fn read_choice<T: Copy>(
    keys: &mut Keys<'_, '_, '_>,
    key: &'static str,
    choices: [T; 2],
    name: fn(T) -> &'static str,
) -> Option<T> {
    let [first, second] = choices.map(name);
    let Located { value, span } = keys.text(key, &format!("{key} = \"{first}\""))?;
    let choice = choices.into_iter().find(|it| name(*it) == value);
    keys.checked(
        span,
        choice.ok_or_else(|| {
            format!("`{key}` cannot be \"{value}\": write \"{first}\" or \"{second}\"")
        }),
    )
}
