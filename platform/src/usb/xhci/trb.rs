//! Transfer request blocks: the entries of all rings (xHCI, section 6.4).

use crate::usb::Error;

pub const CYCLE: u32 = 1 << 0;
pub const TOGGLE_CYCLE: u32 = 1 << 1;
pub const EVENT_IF_SHORT: u32 = 1 << 2;
pub const CHAIN: u32 = 1 << 4;
pub const EVENT: u32 = 1 << 5;
pub const IMMEDIATE: u32 = 1 << 6;
/// The event raises no interrupt, unless it reports an error.
pub const NO_INTERRUPT: u32 = 1 << 9;
/// Of a Reset Endpoint command: the data toggle and the position within the transfer stay.
pub const PRESERVE_TRANSFER_STATE: u32 = 1 << 9;
/// Of a data or status stage.
pub const STAGE_IN: u32 = 1 << 16;
/// Of a setup stage.
pub const HAS_DATA_IN: u32 = 3 << 16;

/// A TRB's data must not cross a multiple of this.
pub const BOUNDARY: u64 = 1 << 16;
pub const LENGTH_MASK: u32 = (1 << PACKETS_LEFT_SHIFT) - 1;
pub const PACKETS_LEFT_SHIFT: u32 = 17;
pub const MAX_PACKETS_LEFT: u32 = 31;

/// The types.
pub mod kind {
    pub const NORMAL: u32 = 1;
    pub const SETUP: u32 = 2;
    pub const DATA: u32 = 3;
    pub const STATUS: u32 = 4;
    pub const LINK: u32 = 6;
    pub const ENABLE_SLOT: u32 = 9;
    pub const DISABLE_SLOT: u32 = 10;
    pub const ADDRESS_DEVICE: u32 = 11;
    pub const CONFIGURE_ENDPOINT: u32 = 12;
    pub const EVALUATE_CONTEXT: u32 = 13;
    pub const RESET_ENDPOINT: u32 = 14;
    pub const STOP_ENDPOINT: u32 = 15;
    pub const SET_DEQUEUE: u32 = 16;
    pub const TRANSFER_EVENT: u32 = 32;
    pub const COMMAND_EVENT: u32 = 33;
    pub const PORT_EVENT: u32 = 34;
    pub const CONTROLLER_EVENT: u32 = 37;
}

/// The completion codes.
pub mod code {
    pub const SUCCESS: u8 = 1;
    pub const TRANSACTION_ERROR: u8 = 4;
    pub const STALL: u8 = 6;
    pub const NO_SLOTS: u8 = 9;
    pub const SHORT_PACKET: u8 = 13;
    pub const WRONG_STATE: u8 = 19;
    pub const EVENT_RING_FULL: u8 = 21;
    pub const COMMAND_RING_STOPPED: u8 = 24;
    pub const COMMAND_ABORTED: u8 = 25;
    pub const STOPPED: u8 = 26;
    pub const STOPPED_SHORT: u8 = 28;
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Trb {
    pub parameter: u64,
    pub status: u32,
    pub control: u32,
}

impl Trb {
    #[inline]
    pub const fn new(kind: u32, parameter: u64, status: u32, flags: u32) -> Self {
        Self {
            parameter,
            status,
            control: kind << 10 | flags,
        }
    }

    pub fn command(kind: u32, slot: u8, endpoint: u8, parameter: u64) -> Self {
        Self::new(
            kind,
            parameter,
            0,
            u32::from(slot) << 24 | u32::from(endpoint) << 16,
        )
    }

    pub fn kind(self) -> u32 {
        self.control >> 10 & 0x3f
    }

    pub fn slot(self) -> u8 {
        (self.control >> 24) as u8
    }

    pub fn endpoint(self) -> u8 {
        (self.control >> 16) as u8 & 0x1f
    }

    /// The root port of a port event.
    pub fn port(self) -> u8 {
        (self.parameter >> 24) as u8
    }

    pub fn code(self) -> u8 {
        (self.status >> 24) as u8
    }

    /// The bytes of a transfer event's TRB that were not transferred.
    pub fn residue(self) -> u32 {
        self.status & 0xff_ffff
    }

    /// What an event reports that is no success.
    pub fn error(self) -> Error {
        match self.code() {
            code::STALL => Error::Stall,
            code::NO_SLOTS => Error::TooManyDevices,
            code::COMMAND_ABORTED => Error::Timeout,
            code => Error::Transfer(code),
        }
    }
}
