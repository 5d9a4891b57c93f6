//! The state of the devices outside the virtio slots that came with guest machine 4. They share one section.

use super::codec::{Decoder, Encoder, Malformed};
use crate::device::flash::FlashState;
use crate::device::fw_cfg::FwCfg;
use crate::device::pci::BusState;
use crate::device::pl031::Alarm;
use crate::machine::Profile;

/// The contents of the platform section. Parts that a guest does not have keep their defaults.
#[derive(Default)]
pub struct PlatformState {
    /// The clock's alarm.
    pub alarm: Alarm,
    /// The firmware configuration device, with its contents.
    pub fw_cfg: FwCfg,
    /// The PCI functions.
    pub pci: BusState,
    /// The variable bank, without its contents.
    pub flash: FlashState,
}

impl PlatformState {
    /// Writes the parts that a guest with `profile` has.
    pub fn to_record(&self, to: &mut Encoder<'_>, profile: Profile) {
        self.alarm.to_record(to);
        if profile.has_firmware {
            self.fw_cfg.to_record(to);
        }
        if profile.has_pci {
            self.pci.to_record(to);
        }
        if profile.has_firmware {
            self.flash.to_record(to);
        }
    }

    /// Reads what [`to_record`](Self::to_record) wrote.
    ///
    /// # Errors
    /// If a device cannot be in that state.
    pub fn from_record(from: &mut Decoder<'_>, profile: Profile) -> Result<Self, Malformed> {
        let mut state = Self {
            alarm: Alarm::from_record(from)?,
            ..Self::default()
        };
        if profile.has_firmware {
            state.fw_cfg = FwCfg::from_record(from)?;
        }
        if profile.has_pci {
            state.pci = BusState::from_record(from)?;
        }
        if profile.has_firmware {
            state.flash = FlashState::from_record(from)?;
        }
        Ok(state)
    }
}
