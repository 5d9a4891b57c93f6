//! An input device (section 5.8) with the one key KEY_POWER: the power button of a guest without ACPI.

use super::message_queues::MessageQueues;
use super::signals::Signals;
use super::transport::Written;
use super::{DeviceId, Served};
use crate::memory::GuestMemory;
use crate::record::codec::{Decoder, Encoder, Malformed, require};
use crate::vgic::Width;

/// The queue of buffers for events.
pub const EVENTS: usize = 0;
/// The queue in which a driver sets LEDs. There are none.
pub const STATUS: usize = 1;

const EV_KEY: u8 = 1;
const KEY_POWER: u8 = 116;
const SYN_REPORT: [u8; 8] = [0; 8];
/// The key goes down and up again. An event is a type (u16), a code (u16) and a value (u32).
const KEYSTROKE: [[u8; 8]; 4] = [
    [EV_KEY, 0, KEY_POWER, 0, 1, 0, 0, 0],
    SYN_REPORT,
    [EV_KEY, 0, KEY_POWER, 0, 0, 0, 0, 0],
    SYN_REPORT,
];

/// Values of the configuration's `select`.
const SELECT_NAME: u8 = 0x01;
const SELECT_EVENT_BITS: u8 = 0x11;
/// Offsets in the configuration, which begins with `select` and `subsel`.
const SIZE_AT: usize = 2;
const DATA_AT: usize = 8;

const NAME: &[u8] = b"Hearth Power Button";
const KEY_BITS: [u8; 16] = (1_u128 << KEY_POWER).to_le_bytes();
const _: () = assert!(KEY_BITS.len() <= NAME.len());

/// The device.
pub struct PowerKey {
    queues: MessageQueues<2>,
    /// `select` and `subsel`.
    selection: [u8; 2],
    /// How many events at the end of [`KEYSTROKE`] the driver has yet to get.
    events_left: u8,
}

impl Default for PowerKey {
    #[inline(never)]
    fn default() -> Self {
        Self {
            queues: MessageQueues::new(DeviceId::Input, 0),
            selection: [0; 2],
            events_left: 0,
        }
    }
}

impl PowerKey {
    /// Reads a register.
    pub fn read(&self, offset: u64, width: Width, signals: &Signals) -> u64 {
        let data: &[u8] = match self.selection {
            [SELECT_NAME, 0] => NAME,
            [SELECT_EVENT_BITS, EV_KEY] => &KEY_BITS,
            _ => &[],
        };
        let mut config = [0; DATA_AT + NAME.len()];
        config[..SIZE_AT].copy_from_slice(&self.selection);
        config[SIZE_AT] = data.len() as u8;
        config[DATA_AT..][..data.len()].copy_from_slice(data);
        self.queues.transport.read(offset, width, &config, signals)
    }

    /// Writes a register. Returns whether [`serve`](Self::serve) is to be called.
    pub fn write(&mut self, offset: u64, width: Width, value: u64, signals: &Signals) -> bool {
        match self.queues.write(offset, width, value, signals) {
            Written::Notify(_) => return true,
            Written::Stop => (self.selection, self.events_left) = ([0; 2], 0),
            Written::Config { offset, .. } => {
                let fields = self.selection.iter_mut().skip(offset as usize);
                for (field, byte) in fields.zip(&value.to_le_bytes()[..width.bytes() as usize]) {
                    *field = *byte;
                }
            }
            _ => {}
        }
        false
    }

    /// Whether a driver is up.
    pub fn has_driver(&self) -> bool {
        self.queues.is_running(EVENTS)
    }

    /// Queues a keystroke for [`serve`](Self::serve), unless one is waiting. Returns false if no driver is up.
    pub fn press(&mut self) -> bool {
        let has_driver = self.has_driver();
        if has_driver && self.events_left == 0 {
            self.events_left = KEYSTROKE.len() as u8;
        }
        has_driver
    }

    /// Serves one chain of each queue.
    pub fn serve(&mut self, memory: &GuestMemory, signals: &Signals) -> Served {
        let mut step = self.queues.step(memory, signals);
        step.receive(STATUS, &mut |_| {});
        if let Some(event) = KEYSTROKE.get(KEYSTROKE.len() - usize::from(self.events_left))
            && step.send(EVENTS, event).is_some()
        {
            self.events_left -= 1;
        }
        step.served
    }

    /// Writes the device's state.
    pub fn to_record(&self, to: &mut Encoder<'_>) {
        self.queues.to_record(to);
        to.bytes(&self.selection);
        to.u8(self.events_left);
    }

    /// Reads what [`to_record`](Self::to_record) wrote. The device is then to be served once.
    ///
    /// # Errors
    /// If no device can be in that state.
    #[inline(never)]
    pub fn from_record(from: &mut Decoder<'_>) -> Result<Self, Malformed> {
        let mut key = Self::default();
        key.queues.restore(from)?;
        key.selection = from.array()?;
        key.events_left = from.u8()?;
        require(
            usize::from(key.events_left) <= KEYSTROKE.len(),
            "the events of the power key",
        )?;
        Ok(key)
    }
}
