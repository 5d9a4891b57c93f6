//! What only VIA's VL805, the controller of a Raspberry Pi 4, needs. The rings avoid its other faults on every
//! controller.

use core::task::Poll;

use crate::pci::{Board, Function, sleep, wait_until};
use crate::tree::PciKind;
use crate::usb::Error;

const ID: [u16; 2] = [0x1106, 0x3483];
/// In configuration space. It is zero until a firmware runs, and may stay so.
const FIRMWARE_VERSION: usize = 0x50;
const FIRST_WITH_SOUND_SPLITS: u32 = 0x01_38c0;
const LOAD_TIMEOUT_US: u64 = 2_000_000;
const START_US: u64 = 1_000;

/// A controller's faults.
#[derive(Clone, Copy, Debug, Default)]
pub struct Quirks {
    /// Bursts to a SuperSpeed device behind a hub may corrupt data.
    pub corrupts_bursts_behind_hubs: bool,
    /// Transfers through a transaction translator are unreliable.
    pub mishandles_splits: bool,
}

/// Has a VL805's firmware loaded. Call it once after each PCIe reset: loading it twice breaks the controller.
pub async fn prepare<B: Board>(
    board: &B,
    function: &Function<B::Host>,
    bridge: PciKind,
) -> Result<Quirks, Error> {
    if function.id() != ID {
        return Ok(Quirks::default());
    }
    let mut answer = Poll::Pending;
    if bridge == PciKind::Bcm2711 {
        // A refusal is no failure, since on early boards the VL805 has an EEPROM of its own.
        let has_answered = || {
            answer = board.load_vl805_firmware(function.ecam_offset());
            answer.is_ready()
        };
        if !wait_until(&function.host, LOAD_TIMEOUT_US, has_answered).await {
            return Err(Error::NoFirmware);
        }
        // The firmware is handed over in memory. The controller has just been reset, so it has no old transfers.
        function.enable_dma();
        sleep(&function.host, START_US).await;
    }
    let version = || function.read_configuration(FIRMWARE_VERSION);
    let has_version = || !matches!(version(), 0 | u32::MAX);
    let runs = wait_until(&function.host, LOAD_TIMEOUT_US, has_version).await
        || answer == Poll::Ready(true) && version() == 0;
    if !runs {
        return Err(Error::NoFirmware);
    }
    Ok(Quirks {
        corrupts_bursts_behind_hubs: true,
        mishandles_splits: version() < FIRST_WITH_SOUND_SPLITS,
    })
}
