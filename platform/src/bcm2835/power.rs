//! The power manager: it resets the board when its watchdog runs out.

use tock_registers::{LocalRegisterCopy, register_bitfields};

use crate::device::Host;

/// Where its registers are.
mod offset {
    /// What a watchdog that runs out does.
    pub const CONTROL: usize = 0x1c;
    /// Why the last reset was, and where the next boot looks.
    pub const STATUS: usize = 0x20;
    /// When the watchdog runs out.
    pub const WATCHDOG: usize = 0x24;
}

register_bitfields! { u32,
    CONTROL [
        /// Writes without it are ignored. All registers have it.
        PASSWORD OFFSET(24) NUMBITS(8) [Right = 0x5a],
        WHEN_OVER OFFSET(4) NUMBITS(2) [Nothing = 0, Reset = 2]
    ],
    WATCHDOG [
        TICKS OFFSET(0) NUMBITS(20) []
    ]
}

/// Ticks of the watchdog in a second.
const TICKS: u64 = 65_536;
/// The longest that the watchdog can wait, microseconds.
const LONGEST_US: u64 = 15_999_000;
/// After how long a board restarts that does nothing more, microseconds.
pub const HANG_US: u64 = 8_000_000;
/// How often somebody looks whether all cores do their part, microseconds; and how soon again if one has not yet.
const LOOK_US: u64 = 2_000_000;
const LOOK_AGAIN_US: u64 = 100_000;
/// Whatever hangs, and whenever: the board restarts within this, microseconds.
const RESTART_US: u64 = 10_000_000;

const _: () = assert!(HANG_US + LOOK_US <= RESTART_US && HANG_US <= LONGEST_US);
/// The partition that the next boot starts from stands in every second bit. There is no partition 63: the loader takes
/// it for the wish to stay off.
const PARTITION: u32 = 0x555;
/// A reset that is wished for comes after this, microseconds: the console's line empties meanwhile.
const SOON_US: u64 = 100_000;

/// The power manager.
pub struct PowerManager<H> {
    host: H,
}

impl<H: Host> PowerManager<H> {
    /// The manager with these registers.
    pub const fn new(host: H) -> Self {
        Self { host }
    }

    fn write(&self, offset: usize, value: u32) {
        let password = CONTROL::PASSWORD::Right;
        self.host
            .write(offset, value & !password.mask() | password.value);
    }

    /// Whether the watchdog runs: a loader may have started it.
    pub fn is_watching(&self) -> bool {
        let control: LocalRegisterCopy<u32, CONTROL::Register> =
            LocalRegisterCopy::new(self.host.read(offset::CONTROL));
        control.matches_all(CONTROL::WHEN_OVER::Reset)
    }

    /// Has the board reset itself, unless this is called again within so many microseconds, 16 s at most.
    pub fn watch(&self, microseconds: u64) {
        let ticks = microseconds.min(LONGEST_US) * TICKS / 1_000_000;
        self.write(offset::WATCHDOG, WATCHDOG::TICKS.val(ticks as u32).value);
        let mut control: LocalRegisterCopy<u32, CONTROL::Register> =
            LocalRegisterCopy::new(self.host.read(offset::CONTROL));
        control.modify(CONTROL::WHEN_OVER::Reset);
        self.write(offset::CONTROL, control.get());
    }

    /// Somebody has looked at the cores: the watchdog is put off if all have done their part since the last look. After
    /// how many microseconds to look again.
    pub fn feed_watchdog(&self, all_well: bool, is_watching: bool) -> u64 {
        if all_well && is_watching {
            self.watch(HANG_US);
        }
        if all_well { LOOK_US } else { LOOK_AGAIN_US }
    }

    /// Resets the board, in a moment. Its loader boots from the usual partition, whichever it was told to the last
    /// time.
    pub fn restart(&self) {
        let status = self.host.read(offset::STATUS);
        self.write(offset::STATUS, status & !PARTITION);
        self.watch(SOON_US);
    }

    /// Resets the board, in a moment, and has its loader stay off.
    pub fn halt(&self) {
        let status = self.host.read(offset::STATUS);
        self.write(offset::STATUS, status | PARTITION);
        self.watch(SOON_US);
    }
}
