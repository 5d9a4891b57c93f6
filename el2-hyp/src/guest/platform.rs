//! Saving and restoring the devices of a record's [platform section](crate::record::platform).

use crate::guest::Guest;
use crate::record::platform::PlatformState;

impl Guest {
    /// The guest must be stopped.
    pub(super) fn platform_state(&self) -> PlatformState {
        PlatformState {
            pci: self.pci_state(),
        }
    }

    pub(super) fn adopt_platform(&self, _state: PlatformState) {}
}
