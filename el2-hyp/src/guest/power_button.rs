//! The power button, by which the operator asks a guest to shut down.

use crate::guest::Guest;
use crate::host::Host;
use crate::machine;
use crate::vgic::{Intid, VcpuId};

const BUTTON_INTID: Intid = Intid::shared(machine::POWER_BUTTON_SPI);

impl Guest {
    /// Whether the guest has enabled its power button, or has ever had an agent, which a shutdown ends early. One that
    /// is suspended has disabled its devices, and enables them again when a press wakes it.
    #[cold]
    pub fn can_be_asked_to_shut_down<H: Host>(&self, host: &H) -> bool {
        let mut has_agent = false;
        self.with_agent(host, &mut |session, _| has_agent = session.has_had_agent());
        has_agent || self.is_asleep() || self.has_enabled_button()
    }

    fn has_enabled_button(&self) -> bool {
        match self.profile.has_acpi {
            true => self.vgic.lock().is_enabled(BUTTON_INTID),
            false => self.has_power_key_driver(),
        }
    }

    /// Presses the power button, and wakes the guest if it is suspended. Returns false if its machine has no button.
    /// Its agent is asked too, if the button is not enabled or the press is a repeated one.
    ///
    /// A guest that is not listening misses the press, rather than acting on it much later, so callers repeat it. The
    /// guest may be frozen or quiesced: its RAM does not change then, and at worst its record lacks the press.
    #[cold]
    pub fn press_power_button<H: Host>(&self, host: &H) -> bool {
        if self.profile.has_acpi {
            self.signal_acpi_button(host);
        } else if !self.press_power_key(host) {
            return false;
        }
        if !self.is_asleep() {
            let has_button = self.has_enabled_button();
            self.with_agent(host, &mut |session, now_ms| {
                session.shut_down(has_button, now_ms)
            });
        }
        self.wake(host);
        true
    }

    fn signal_acpi_button<H: Host>(&self, host: &H) {
        let mut vgic = self.vgic.lock();
        if vgic.forwards(BUTTON_INTID, VcpuId::ANY) {
            let to_notify = vgic.pulse(BUTTON_INTID, VcpuId::ANY);
            drop(vgic);
            self.notify_vcpus(host, to_notify);
        }
    }
}
