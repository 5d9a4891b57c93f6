//! The registers of an SD host controller, in words of 32 bits.
//!
//! The standard has registers of 8 and 16 bits; the Pi's controllers take only whole words, and any controller does.
//!
//! Source: SD Specifications, Part A2, SD Host Controller Simplified Specification 3.00, section 2.2.

use tock_registers::register_bitfields;

/// Where the words are.
pub mod offset {
    /// Block size and block count.
    pub const BLOCK: usize = 0x04;
    /// The command's argument.
    pub const ARGUMENT: usize = 0x08;
    /// Transfer mode and command. Writing it begins the command.
    pub const COMMAND: usize = 0x0c;
    /// The response, four words.
    pub const RESPONSE: usize = 0x10;
    /// The next word of a block, where no DMA moves them.
    pub const DATA: usize = 0x20;
    /// Present state.
    pub const STATE: usize = 0x24;
    /// Host control 1, power.
    pub const CONTROL: usize = 0x28;
    /// Clock, timeout, software reset.
    pub const CLOCK: usize = 0x2c;
    /// What has happened. Writing a one clears the bit.
    pub const EVENTS: usize = 0x30;
    /// Which events are noted in [`EVENTS`].
    pub const NOTED: usize = 0x34;
    /// Which noted events raise the interrupt.
    pub const SIGNALLED: usize = 0x38;
    /// What the controller can do.
    pub const CAPABILITIES: usize = 0x40;
    /// The bus address of the ADMA2 table.
    pub const TABLE: usize = 0x58;
    /// Slot interrupt status and the version.
    pub const VERSION: usize = 0xfc;
}

register_bitfields! { u32,
    pub BLOCK [
        SIZE OFFSET(0) NUMBITS(12) [],
        COUNT OFFSET(16) NUMBITS(16) []
    ],
    pub COMMAND [
        DMA OFFSET(0) NUMBITS(1) [],
        COUNTED OFFSET(1) NUMBITS(1) [],
        /// The controller sends CMD12 behind the last block.
        STOPS OFFSET(2) NUMBITS(1) [],
        READ OFFSET(4) NUMBITS(1) [],
        MULTIPLE OFFSET(5) NUMBITS(1) [],
        RESPONSE OFFSET(16) NUMBITS(2) [None = 0, Long = 1, Short = 2, Busy = 3],
        CHECK_SUM OFFSET(19) NUMBITS(1) [],
        CHECK_INDEX OFFSET(20) NUMBITS(1) [],
        DATA OFFSET(21) NUMBITS(1) [],
        INDEX OFFSET(24) NUMBITS(6) []
    ],
    pub STATE [
        COMMAND_INHIBITED OFFSET(0) NUMBITS(1) [],
        DATA_INHIBITED OFFSET(1) NUMBITS(1) [],
        /// The level of data line 0, which a busy card holds low.
        LINE_0 OFFSET(20) NUMBITS(1) []
    ],
    pub CONTROL [
        FOUR_LINES OFFSET(1) NUMBITS(1) [],
        HIGH_SPEED OFFSET(2) NUMBITS(1) [],
        DMA OFFSET(3) NUMBITS(2) [Adma2 = 2],
        POWER OFFSET(8) NUMBITS(1) [],
        VOLTAGE OFFSET(9) NUMBITS(3) [V3_0 = 6, V3_3 = 7]
    ],
    pub CLOCK [
        INTERNAL OFFSET(0) NUMBITS(1) [],
        STABLE OFFSET(1) NUMBITS(1) [],
        CARD OFFSET(2) NUMBITS(1) [],
        DIVISOR_HIGH OFFSET(6) NUMBITS(2) [],
        DIVISOR OFFSET(8) NUMBITS(8) [],
        TIMEOUT OFFSET(16) NUMBITS(4) [],
        RESET_ALL OFFSET(24) NUMBITS(1) [],
        RESET_COMMAND OFFSET(25) NUMBITS(1) [],
        RESET_DATA OFFSET(26) NUMBITS(1) []
    ],
    pub EVENTS [
        COMMAND_DONE OFFSET(0) NUMBITS(1) [],
        TRANSFER_DONE OFFSET(1) NUMBITS(1) [],
        WRITE_READY OFFSET(4) NUMBITS(1) [],
        READ_READY OFFSET(5) NUMBITS(1) [],
        COMMAND_TIMEOUT OFFSET(16) NUMBITS(1) [],
        COMMAND_SUM OFFSET(17) NUMBITS(1) [],
        COMMAND_END OFFSET(18) NUMBITS(1) [],
        COMMAND_INDEX OFFSET(19) NUMBITS(1) [],
        DATA_TIMEOUT OFFSET(20) NUMBITS(1) [],
        DATA_SUM OFFSET(21) NUMBITS(1) [],
        DATA_END OFFSET(22) NUMBITS(1) [],
        STOP OFFSET(24) NUMBITS(1) [],
        ADMA OFFSET(25) NUMBITS(1) []
    ],
    pub CAPABILITIES [
        /// The clock that data timeouts count, kHz or MHz; 0 if the controller does not tell.
        TIMEOUT_CLOCK OFFSET(0) NUMBITS(6) [],
        TIMEOUT_IN_MHZ OFFSET(7) NUMBITS(1) [],
        BASE_MHZ OFFSET(8) NUMBITS(8) [],
        ADMA2 OFFSET(19) NUMBITS(1) [],
        HIGH_SPEED OFFSET(21) NUMBITS(1) [],
        V3_3 OFFSET(24) NUMBITS(1) [],
        V3_0 OFFSET(25) NUMBITS(1) []
    ],
    pub VERSION [
        /// 2 is version 3.00 of the standard.
        STANDARD OFFSET(16) NUMBITS(8) []
    ]
}

/// The events that are looked at: errors, and the normal ones named here.
pub const NOTED: u32 = ERRORS | SIGNALS;
/// The normal ones of them.
pub const SIGNALS: u32 = 0x33;
/// The events that are errors.
pub const ERRORS: u32 = 0xffff_0000;
