//! Saving and restoring the devices of a record's [platform section](crate::record::platform).

use crate::guest::Guest;
use crate::record::platform::PlatformState;

impl Guest {
    /// The guest must be stopped.
    pub(super) fn platform_state(&self) -> PlatformState {
        PlatformState {
            alarm: self.clock.lock().alarm,
            fw_cfg: self.fw_cfg.lock().clone(),
            pci: self.pci_state(),
            flash: self
                .flash()
                .map(|it| it.state().clone())
                .unwrap_or_default(),
        }
    }

    pub(super) fn adopt_platform(&self, state: PlatformState) {
        if let Some(mut flash) = self.flash() {
            flash.adopt(state.flash);
        }
        self.clock.lock().alarm = state.alarm;
        self.set_fw_cfg(state.fw_cfg);
    }
}
