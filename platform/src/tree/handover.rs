//! What the firmware leaves behind for diagnostics.
//!
//! Source: Linux' binding display/simple-framebuffer.yaml; the Raspberry Pi's documentation for
//! `rsts` and `tryboot` in `/chosen/bootloader`.

use super::blob::Blob;
use super::node::{Node, Nodes};
use super::{Region, ReservedKind, Tree};
use crate::framebuffer::Framebuffer;

/// The digit of the loader's `BOOT_ORDER` for USB mass storage behind PCIe.
const USB_BOOT_MODE: u32 = 4;

/// The parts of a device tree that a board can do without. Whatever is wrong in them counts as absent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Handover {
    /// A framebuffer that the firmware has set up already. It may lie in RAM.
    pub framebuffer: Option<Framebuffer>,
    /// What has reset the chip, if its boot loader says.
    pub reset_cause: Option<ResetCause>,
    /// True if a Raspberry Pi's loader has booted from a USB disk.
    pub is_usb_boot: bool,
}

/// What has reset a Raspberry Pi.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResetCause {
    /// The power came on.
    PowerOn,
    /// The watchdog ran out, which is also how software restarts the board.
    Watchdog,
    /// The previous boot asked for a trial of this image.
    Trial,
}

impl ResetCause {
    /// From the power manager's status as the boot loader found it. The register itself has changed since.
    fn from_status(status: u32) -> Option<Self> {
        const HAD_WATCHDOG_RESET: u32 = 1 << 5;
        const HAD_POWER_ON: u32 = 1 << 12;
        // The power-on bit may still be set from an earlier boot.
        if status & HAD_WATCHDOG_RESET != 0 {
            Some(Self::Watchdog)
        } else {
            (status & HAD_POWER_ON != 0).then_some(Self::PowerOn)
        }
    }
}

impl Handover {
    /// Reads the flattened tree in `bytes`.
    pub fn read(bytes: &[u8]) -> Self {
        let mut found = Self::default();
        for node in Blob::new(bytes).into_iter().flat_map(Nodes::new) {
            if found.framebuffer.is_none() && node.base_name() == "framebuffer" {
                found.framebuffer = framebuffer(&node);
            } else if node.level() == 2 && node.name() == "bootloader" {
                found.is_usb_boot = node.cell("boot-mode") == Some(USB_BOOT_MODE);
                found.reset_cause = match node.cell("tryboot") {
                    Some(1) => Some(ResetCause::Trial),
                    _ => node.cell("rsts").and_then(ResetCause::from_status),
                };
            }
        }
        found
    }
}

fn framebuffer(node: &Node<'_>) -> Option<Framebuffer> {
    if !node.is_compatible(&["simple-framebuffer"]) || !node.is_usable() {
        return None;
    }
    // Only black and white are drawn, so the order of the colours does not matter.
    let depth = match node.text("format")? {
        "r5g6b5" => 16,
        "a8r8g8b8" | "x8r8g8b8" | "a8b8g8r8" | "x8b8g8r8" => 32,
        _ => return None,
    };
    let size = [node.cell("width")?, node.cell("height")?];
    Framebuffer::new(node.region().ok()?, size, node.cell("stride")?, depth)
}

impl Tree {
    /// Whether `region` overlaps this tree's own bytes or the initrd.
    pub fn holds_boot_data(&self, region: Region) -> bool {
        self.reserved.iter().any(|it| {
            matches!(it.kind, ReservedKind::DeviceTree | ReservedKind::Initrd)
                && it.region.overlaps(region)
        })
    }
}
