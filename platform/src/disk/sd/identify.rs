//! From power to a card that takes blocks of 512 bytes by their number.
//!
//! Source: SD Specifications, Part 1, Physical Layer Simplified Specification, sections 4.2 (identification), 4.3.10
//! (CMD6), 4.7 (commands), 4.10 (status), 5.3 (CSD).

use core::fmt;

use super::controller::{CommandError, Controller, ControllerError, Response, ResponseKind};
use super::{SECTOR_BYTES, Sector, erase};
use crate::device::Host;

/// A card is identified at 100 to 400 kHz; the Pi's controller hangs below 200.
pub const IDENTIFY_HZ: u32 = 400_000;
const DEFAULT_HZ: u32 = 25_000_000;
const HIGH_SPEED_HZ: u32 = 50_000_000;

/// Supply and clock before the first command, microseconds.
const POWER_UP_US: u64 = 2_000;
/// A card is ready within a second.
const READY_US: u64 = 1_500_000;
/// Between two questions whether it is, microseconds.
const READY_STEP_US: u64 = 1_000;

/// CMD8's argument: 2.7 to 3.6 V, and a pattern that comes back.
const CONDITION: u32 = 0x1aa;
/// ACMD41's: the host takes cards that count in blocks; 3.2 to 3.4 V and 3.0 to 3.2 V.
const WISHED: u32 = 1 << 30 | 0x0f << 18;
/// ACMD41's answer: the card is ready; it counts in blocks.
const READY: u32 = 1 << 31;
const IN_BLOCKS: u32 = 1 << 30;
/// CMD6: function 1 of group 1 (High Speed), all others as they are.
const TO_HIGH_SPEED: u32 = 0x80ff_fff1;

/// Why a controller's card cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdentifyError {
    /// The controller cannot be used.
    Controller(ControllerError),
    /// There is none, or one that is no memory card.
    Absent,
    /// It counts in bytes: a card of up to 2 GB.
    Small,
    /// It is of a kind that is not known, such as one beyond 2 TB.
    Unknown,
    /// It does not become ready.
    NotReady,
    /// It fails to answer this command.
    Silent(u32),
    /// Too little memory was given.
    Memory,
}

impl From<ControllerError> for IdentifyError {
    fn from(unfit: ControllerError) -> Self {
        Self::Controller(unfit)
    }
}

impl fmt::Display for IdentifyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Controller(ControllerError::Version) => {
                write!(f, "its controller is older than SD Host 3.00")
            }
            Self::Controller(ControllerError::Clock) => {
                write!(f, "its controller does not tell its clock")
            }
            Self::Controller(ControllerError::Voltage) => write!(f, "its controller has no 3.3 V"),
            Self::Controller(ControllerError::Stuck) => {
                write!(f, "its controller does not come out of reset")
            }
            Self::Absent => write!(f, "there is none"),
            Self::Small => write!(
                f,
                "an SD card of up to 2 GB; SDHC and SDXC cards are driven"
            ),
            Self::Unknown => write!(
                f,
                "a card of an unknown kind; SDHC and SDXC cards are driven"
            ),
            Self::NotReady => write!(f, "it does not become ready"),
            Self::Silent(index) => write!(f, "it does not answer command {index}"),
            Self::Memory => write!(f, "no memory for its driver"),
        }
    }
}

/// The card's own register of what it is (CSD).
#[derive(Clone, Copy)]
pub struct Csd(Response);

impl Csd {
    /// From a response, in which the controller has left the checksum out: bits 8 up stand at 0 up.
    pub fn new(response: Response) -> Self {
        Self(response)
    }

    /// `count` bits from bit `first` on, as the standard counts them.
    fn bits(self, first: usize, count: usize) -> u32 {
        let at = first - 8;
        let [low, high] = [at / 32, at / 32 + 1].map(|n| self.0.get(n).copied().unwrap_or(0));
        let both = u64::from(low) | u64::from(high) << 32;
        (both >> (at % 32) & ((1 << count) - 1)) as u32
    }

    /// How many sectors the card has, if the register is of an SDHC or SDXC card.
    pub fn sectors(self) -> Option<Sector> {
        const UNIT_BYTES: u64 = 512 << 10;
        let high_capacity = self.bits(126, 2) == 1;
        high_capacity
            .then(|| Sector((u64::from(self.bits(48, 22)) + 1) * (UNIT_BYTES / SECTOR_BYTES)))
    }

    /// Whether the card refuses to be written to, for good or for now.
    pub fn is_read_only(self) -> bool {
        self.bits(12, 2) != 0
    }

    /// Whether it knows the erase commands (class 5).
    pub fn has_erase(self) -> bool {
        self.bits(84, 12) >> 5 & 1 != 0
    }

    /// Whether it knows CMD6 (class 10).
    pub fn has_switch(self) -> bool {
        self.bits(84, 12) >> 10 & 1 != 0
    }
}

/// A card that is ready for data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Its address, as it stands in arguments.
    pub address: u32,
    /// Its maker's name for it.
    name: [u8; 5],
    /// How many sectors it has.
    pub sectors: Sector,
    /// Whether it cannot be written to.
    pub read_only: bool,
    /// The clock of its bus, Hz.
    pub hz: u32,
    /// How long a discard may take in microseconds, if the card takes discards.
    pub(super) erase_timeout_us: Option<u64>,
}

impl Identity {
    /// The card's name, as far as it is readable.
    pub fn name(&self) -> &str {
        let length = self.name.iter().position(|it| !it.is_ascii_graphic());
        core::str::from_utf8(&self.name[..length.unwrap_or(self.name.len())]).unwrap_or_default()
    }
}

/// Brings up the card behind a controller that was just started, in steps of a few milliseconds at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identification {
    started_at: u64,
    /// Whether the card has answered CMD8, once that has been sent.
    knows_condition: Option<bool>,
}

impl Identification {
    /// For a card that has just got its power.
    pub fn new<H: Host>(controller: &Controller<H>) -> Self {
        Self {
            started_at: controller.host().now(),
            knows_condition: None,
        }
    }

    /// Takes the next step. Returns `None` until the card is ready.
    pub fn step<H: Host>(
        &mut self,
        controller: &mut Controller<H>,
    ) -> Result<Option<Identity>, IdentifyError> {
        let elapsed = controller.host().now() - self.started_at;
        if elapsed < POWER_UP_US {
            return Ok(None);
        }
        let knows_condition = *self.knows_condition.get_or_insert_with(|| {
            // There is no answer to fail.
            let _ = controller.command(0, 0, ResponseKind::None);
            let answer = controller.command(8, CONDITION, ResponseKind::Short);
            answer.is_ok_and(|it| it[0] & 0xfff == CONDITION)
        });
        match is_awake(controller, knows_condition)? {
            true => select(controller).map(Some),
            false if elapsed > READY_US => Err(IdentifyError::NotReady),
            false => Ok(None),
        }
    }
}

/// Takes all steps of an [`Identification`], and waits in between.
pub fn identify<H: Host>(controller: &mut Controller<H>) -> Result<Identity, IdentifyError> {
    let mut identification = Identification::new(controller);
    loop {
        controller.wait(READY_STEP_US);
        if let Some(identity) = identification.step(controller)? {
            return Ok(identity);
        }
    }
}

/// Gives a card that is awake its address, and the widest and fastest bus that it takes.
fn select<H: Host>(controller: &mut Controller<H>) -> Result<Identity, IdentifyError> {
    let silent = |index| move |_: CommandError| IdentifyError::Silent(index);
    let cid = controller
        .command(2, 0, ResponseKind::Long)
        .map_err(silent(2))?;
    let published = controller
        .command(3, 0, ResponseKind::Short)
        .map_err(silent(3))?;
    let address = published[0] & 0xffff_0000;
    let csd = controller.command(9, address, ResponseKind::Long);
    let csd = Csd::new(csd.map_err(silent(9))?);
    let sectors = csd.sectors().ok_or(IdentifyError::Unknown)?;
    controller
        .command(7, address, ResponseKind::Busy)
        .map_err(silent(7))?;
    controller.set_clock(DEFAULT_HZ)?;
    application(controller, address, 6, 2).map_err(silent(6))?;
    controller.set_bus(true, false);
    let mut hz = DEFAULT_HZ;
    if csd.has_switch() && controller.has_high_speed() && switch(controller) {
        controller.set_bus(true, true);
        controller.set_clock(HIGH_SPEED_HZ)?;
        hz = HIGH_SPEED_HZ;
    }
    // The name stands in bits 103 to 64, 8 less in the response.
    let name = [
        cid[2] >> 24,
        cid[2] >> 16,
        cid[2] >> 8,
        cid[2],
        cid[1] >> 24,
    ]
    .map(|it| it as u8);
    Ok(Identity {
        address,
        name,
        sectors,
        read_only: csd.is_read_only(),
        hz,
        erase_timeout_us: erase_timeout_us(controller, address, csd),
    })
}

/// Reads the timeout from the SD status (ACMD13). A card that does not send it works without discards.
fn erase_timeout_us<H: Host>(controller: &Controller<H>, address: u32, csd: Csd) -> Option<u64> {
    if !csd.has_erase() || csd.is_read_only() {
        return None;
    }
    let mut status = [0; 16];
    let announced = controller.command(55, address, ResponseKind::Short);
    if announced.is_err() || controller.command_for_data(13, 0, &mut status).is_err() {
        // The card reports the failure in its next answer, which must not be that to the first request.
        let _ = controller.command(13, address, ResponseKind::Short);
        return None;
    }
    erase::timeout_us(&status)
}

/// Has the card begin, and returns true if it has.
fn is_awake<H: Host>(
    controller: &Controller<H>,
    knows_condition: bool,
) -> Result<bool, IdentifyError> {
    let wished = if knows_condition {
        WISHED
    } else {
        WISHED & !IN_BLOCKS
    };
    let answer = application_with(controller, 0, 41, wished, ResponseKind::Plain);
    let [condition, ..] = answer.map_err(|_| IdentifyError::Absent)?;
    match condition & (READY | IN_BLOCKS) {
        READY => Err(IdentifyError::Small),
        bits => Ok(bits & READY != 0),
    }
}

/// A command of the SD card's own set, which CMD55 announces.
fn application<H: Host>(
    controller: &Controller<H>,
    address: u32,
    index: u32,
    argument: u32,
) -> Result<Response, CommandError> {
    application_with(controller, address, index, argument, ResponseKind::Short)
}

fn application_with<H: Host>(
    controller: &Controller<H>,
    address: u32,
    index: u32,
    argument: u32,
    answer: ResponseKind,
) -> Result<Response, CommandError> {
    controller.command(55, address, ResponseKind::Short)?;
    controller.command(index, argument, answer)
}

/// Asks the card for High Speed; whether it has gone there. One that has not goes on as it was.
fn switch<H: Host>(controller: &Controller<H>) -> bool {
    let mut status = [0; 16];
    let answered = controller.command_for_data(6, TO_HIGH_SPEED, &mut status);
    // Bits 379 to 376 of 512, the first byte being the highest: which function group 1 has now.
    answered.is_ok() && status[4].to_le_bytes()[0] & 0xf == 1
}
