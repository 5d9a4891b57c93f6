//! What the bare-metal guest `bench` counts under KVM, with two vCPUs on two cores as under Hearth.

use system::paths;

use super::{INITRAMFS, KERNEL_WORDS};
use crate::measure::{self, Value};
use crate::{bare, orders};

/// As much as the guest has under Hearth.
const MEMORY_MIB: u32 = 64;

/// The same figures as [`measure::traps`] has from that guest.
///
/// # Panics
/// If the guest does not pass.
pub fn count() -> Vec<Value> {
    let words = format!("console=ttyAMA0 quiet {KERNEL_WORDS} guest=program memory={MEMORY_MIB}");
    let mut qemu = bare::qemu();
    // Later options win.
    qemu.args(["-M", "virtualization=on", "-smp", "2", "-m", "1024"])
        .args(orders::first_disk(&paths::bare_metal("bench")))
        .arg("-kernel")
        .arg(paths::material("Image"))
        .arg("-initrd")
        .arg(paths::material(INITRAMFS))
        .args(["-append", &words]);
    measure::trap_counts(&bare::run_until(qemu, "PASS bench", || {}))
}
