//! A guest's accesses to its two flash banks.
//!
//! Both are read-only memory at stage 2, since firmware reads them with loads that cannot be emulated. The variable
//! bank is unmapped when a command begins, and mapped again by the first load that is to see its contents.

use alloc::boxed::Box;
use core::task::Poll;

use crate::addr::BLOCK_2M;
use crate::arch::timer;
use crate::device::flash::{Flash, Unreadable};
use crate::exit::{DataAbort, FaultKind};
use crate::guest::mmio::offset_within;
use crate::guest::run::{Leave, Next};
use crate::guest::{Guest, Stop};
use crate::host::Host;
use crate::lock::{Mutex, MutexGuard};
use crate::machine::{FIRMWARE_BASE, FIRMWARE_BYTES, VARIABLES_BASE};
use crate::vcpu::Context;
use crate::vgic::VcpuMask;

/// How often a vCPU that waits for the volume wakes without a completion. It then takes its timer's interrupts, and
/// tries again if the disk had no room.
const RETRIES_PER_SECOND: u64 = 250;

impl Guest {
    /// Gives a new guest with firmware its variable bank. `slot` has the disk whose volume that uses, and is taken off
    /// the bus.
    pub fn attach_flash(&mut self, flash: Flash, slot: Option<u8>) {
        self.flash = Some(Box::new(Mutex::new(flash)));
        self.variables_slot = slot;
        self.connect_devices();
    }

    pub(crate) fn flash(&self) -> Option<MutexGuard<'_, Flash>> {
        self.flash.as_deref().map(Mutex::lock)
    }

    /// Handles a data abort in either bank. Returns `None` if it is elsewhere, or cannot be emulated.
    #[cold]
    #[inline(never)]
    pub(super) fn flash_abort<H: Host>(
        &self,
        host: &H,
        context: &mut Context,
        abort: &DataAbort,
    ) -> Option<Next> {
        let mut flash = self
            .flash()
            .filter(|_| !abort.fault.on_walk && abort.fault.kind != FaultKind::Other)?;
        let within = |base, bytes| offset_within(abort.fault.ipa, base, bytes);
        if abort.write && within(FIRMWARE_BASE, FIRMWARE_BYTES).is_some() {
            // Some builds of EDK2 and U-Boot store to their own variables before they have moved to RAM.
            context.frame.skip();
            return Some(Next::Enter);
        }
        // The bank is mapped as one block, the rest of which is zeros.
        let offset = within(VARIABLES_BASE, BLOCK_2M)? as u32;
        if let Some(slot) = self.variables_slot {
            let progress = flash.poll(&mut host.disk(self.id, slot.into()));
            match progress {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(Unreadable)) => {
                    return Some(self.stop_all(host, Stop::VariablesUnreadable));
                }
                Poll::Pending => {
                    let retry_at = timer::now() + timer::frequency() / RETRIES_PER_SECOND;
                    return Some(Next::Leave(Leave::Parked(Some(retry_at))));
                }
            }
        }
        let was_readable = flash.is_readable();
        if was_readable && !abort.write {
            host.map_variables(self.id, true);
            return Some(Next::Enter);
        }
        let access = abort.access?;
        // There is none for the zero register.
        let register = context.frame.x.get_mut(usize::from(access.register));
        if abort.write {
            let value = register.map_or(0, |it| *it & access.width.mask());
            flash.write(offset, access.width, value as u32);
            if was_readable && !flash.is_readable() {
                host.map_variables(self.id, false);
            }
        } else if let Some(register) = register {
            *register = access.extend(flash.read(offset).into());
        }
        context.frame.skip();
        Some(Next::Enter)
    }

    /// Ends the flash's disk request, if it has one, and wakes the vCPU that waits for it.
    #[cold]
    #[inline(never)]
    pub(super) fn complete_flash<H: Host>(&self, host: &H, has_succeeded: bool) {
        if let Some(mut flash) = self.flash() {
            flash.complete(has_succeeded);
            self.notify_vcpus(host, VcpuMask::first(self.vcpus.len()));
        }
    }
}
