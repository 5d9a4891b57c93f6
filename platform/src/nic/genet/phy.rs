//! The PHY: what to ask it, and what its answers mean.
//!
//! It sits behind a slow serial bus, so [`Phy`] touches nothing: [`Phy::advance`] takes the answer to one
//! [`MdioRequest`] and gives the next, until there is nothing to ask for a while. Then [`Phy::mode`] is what the link
//! does.
//!
//! Energy-efficient Ethernet (EEE) is turned off: with some switches it drops the link for seconds, and the board is
//! fenced. Otherwise a link that works is left alone, since a new negotiation takes seconds.
//!
//! Registers up to 15 are IEEE 802.3's, clause 22; those behind them are Broadcom's, as in Linux'
//! include/linux/brcmphy.h.

use tock_registers::register_bitfields;

use crate::tree::ethernet::RgmiiDelays;

/// One access to a register of the PHY.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MdioRequest {
    /// Its answer is the value.
    Read(u8),
    /// Its answer means nothing.
    Write(u8, u16),
}
use MdioRequest::{Read, Write};

/// How fast a link is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Speed {
    Mbit10 = 10,
    Mbit100 = 100,
    Mbit1000 = 1000,
}

/// What both ends of a link have agreed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mode {
    pub speed: Speed,
    pub full_duplex: bool,
}

impl Mode {
    const fn full(speed: Speed) -> Option<Self> {
        Some(Self {
            speed,
            full_duplex: true,
        })
    }

    const fn half(speed: Speed) -> Option<Self> {
        Some(Self {
            speed,
            full_duplex: false,
        })
    }
}

pub const CONTROL: u8 = 0;
pub const STATUS: u8 = 1;
pub const IDENTITY: [u8; 2] = [2, 3];
pub const ADVERTISED: u8 = 4;
pub const PARTNER: u8 = 5;
pub const GIGABIT_CONTROL: u8 = 9;
pub const GIGABIT_STATUS: u8 = 10;
/// The window to the registers of clause 45 (annex 22D).
pub const MMD_CONTROL: u8 = 13;
pub const MMD_DATA: u8 = 14;
/// The window to Broadcom's expansion registers.
pub const EXPANSION_DATA: u8 = 0x15;
pub const EXPANSION_SELECT: u8 = 0x17;
pub const AUXILIARY: u8 = 0x18;
pub const SUMMARY: u8 = 0x19;
pub const SHADOW: u8 = 0x1c;

register_bitfields! { u16,
    pub BasicControl [
        RESTART OFFSET(9) NUMBITS(1) [],
        ISOLATE OFFSET(10) NUMBITS(1) [],
        POWER_DOWN OFFSET(11) NUMBITS(1) [],
        NEGOTIATE OFFSET(12) NUMBITS(1) [],
        LOOPBACK OFFSET(14) NUMBITS(1) [],
    ],
    pub BasicStatus [
        /// The link is up; a zero stays until it is read.
        LINK OFFSET(2) NUMBITS(1) [],
    ],
    /// Of this side, and of the other.
    pub Abilities [
        ETHERNET OFFSET(0) NUMBITS(1) [],
        /// A bit each: 10 Mbit/s with half and full duplex, and 100 Mbit/s.
        MODES OFFSET(5) NUMBITS(4) [ All = 0b1111 ],
    ],
    pub GigabitControl [
        FULL_DUPLEX OFFSET(9) NUMBITS(1) [],
    ],
    pub GigabitStatus [
        FULL_DUPLEX OFFSET(11) NUMBITS(1) [],
    ],
    /// Several registers, of which one is selected: to be written, or to be read next.
    pub Auxiliary [
        SELECT OFFSET(0) NUMBITS(3) [ Miscellaneous = 7 ],
        DELAY_RECEIVE OFFSET(8) NUMBITS(1) [],
        READ OFFSET(12) NUMBITS(3) [ Miscellaneous = 7 ],
        WRITE OFFSET(15) NUMBITS(1) [],
    ],
    pub Summary [
        MODE OFFSET(8) NUMBITS(3) [],
    ],
    /// Several registers, as behind the other one.
    pub Shadow [
        DELAY_TRANSMIT OFFSET(9) NUMBITS(1) [],
        SELECT OFFSET(10) NUMBITS(5) [ Clock = 3 ],
        WRITE OFFSET(15) NUMBITS(1) [],
    ],
}

/// The first word of a Broadcom PHY, and the second of the two kinds that the Raspberry Pi has, without the revision:
/// BCM54213PE and BCM54210E.
const BROADCOM: (u16, u16) = (0x600d, 0x84a0);

/// Opens the window on register 7.60, which advertises EEE: the device, the register, and then its data.
const SELECT_EEE: [MdioRequest; 3] = [
    Write(MMD_CONTROL, 7),
    Write(MMD_DATA, 60),
    Write(MMD_CONTROL, 0x4000 | 7),
];
/// The expansion register, and its bit, with which a Broadcom PHY saves energy whatever the MAC does.
const BUFFER_CONTROL: u16 = 0x0d00;
const AUTONOMOUS_EEE: u16 = 1 << 0;

/// Whose answer comes next.
#[derive(Clone, Copy)]
enum Step {
    Begin,
    Vendor,
    Model { vendor: u16 },
    MiscellaneousSelected,
    Miscellaneous,
    DelaysReceive,
    ClockSelected,
    Clock,
    DelaysTransmit,
    BufferControlSelected,
    BufferControl,
    BufferControlSet,
    Prepared,
    Control,
    Woken,
    SelectingEee { sound: bool, asked: u8 },
    Eee { sound: bool },
    EeeCleared,
    Advertised { sound: bool },
    GigabitControl { sound: bool, advertised: u16 },
    AdvertisedSet { gigabit: u16 },
    GigabitSet,
    Restarted,
    Rested,
    Status { again: bool },
    Summary,
    GigabitStatus,
    Partner,
}

/// A PHY, as far as it is known.
pub struct Phy {
    delays_transmit: bool,
    is_broadcom: bool,
    step: Step,
    mode: Option<Mode>,
}

/// Whether the controller delays the clock that it sends by; otherwise the PHY does. As in Linux' driver: trees have
/// always said
/// `rgmii` where the PHY does both.
pub const fn controller_delays(delays: RgmiiDelays) -> bool {
    matches!(delays, RgmiiDelays::Receive | RgmiiDelays::Transmit)
}

impl Phy {
    pub const fn new(delays: RgmiiDelays) -> Self {
        Self {
            delays_transmit: !controller_delays(delays),
            is_broadcom: false,
            step: Step::Begin,
            mode: None,
        }
    }

    /// What the link does, if it is up.
    pub const fn mode(&self) -> Option<Mode> {
        self.mode
    }

    /// Takes the answer to the last question, if one was open; `None` if there came none. `None` is returned when all
    /// is known: it is to be called again after a while.
    pub fn advance(&mut self, answer: Option<u16>) -> Option<MdioRequest> {
        let Some(answer) = answer else {
            // Nobody is there, or it was reset: from the beginning.
            self.mode = None;
            self.step = Step::Begin;
            return None;
        };
        let (step, question) = match self.step {
            Step::Begin => (Step::Vendor, Some(Read(IDENTITY[0]))),
            Step::Vendor => (Step::Model { vendor: answer }, Some(Read(IDENTITY[1]))),
            Step::Model { vendor } => self.identify(vendor, answer),
            Step::MiscellaneousSelected => (Step::Miscellaneous, Some(Read(AUXILIARY))),
            Step::Miscellaneous => {
                let selected = Auxiliary::SELECT::Miscellaneous + Auxiliary::WRITE::SET;
                let value = (selected + Auxiliary::DELAY_RECEIVE::SET).modify(answer);
                (Step::DelaysReceive, Some(Write(AUXILIARY, value)))
            }
            Step::DelaysReceive => {
                let clock = Shadow::SELECT::Clock.value;
                (Step::ClockSelected, Some(Write(SHADOW, clock)))
            }
            Step::ClockSelected => (Step::Clock, Some(Read(SHADOW))),
            Step::Clock => {
                let delays = Shadow::DELAY_TRANSMIT.val(self.delays_transmit.into());
                let selected = Shadow::SELECT::Clock + Shadow::WRITE::SET;
                let value = (selected + delays).modify(answer);
                (Step::DelaysTransmit, Some(Write(SHADOW, value)))
            }
            Step::DelaysTransmit => (
                Step::BufferControlSelected,
                Some(Write(EXPANSION_SELECT, BUFFER_CONTROL)),
            ),
            Step::BufferControlSelected => (Step::BufferControl, Some(Read(EXPANSION_DATA))),
            Step::BufferControl => (
                Step::BufferControlSet,
                Some(Write(EXPANSION_DATA, answer & !AUTONOMOUS_EEE)),
            ),
            Step::BufferControlSet => (Step::Prepared, Some(Write(EXPANSION_SELECT, 0))),
            Step::Prepared => (Step::Control, Some(Read(CONTROL))),
            // It comes out of its sleep with what it was strapped to, and not at once.
            Step::Control if BasicControl::POWER_DOWN.is_set(answer) => {
                let value = BasicControl::NEGOTIATE::SET.value;
                (Step::Woken, Some(Write(CONTROL, value)))
            }
            Step::Woken => (Step::Begin, None),
            Step::Control => {
                let works = BasicControl::LOOPBACK::CLEAR + BasicControl::ISOLATE::CLEAR;
                let sound = (works + BasicControl::NEGOTIATE::SET).matches_all(answer);
                (Step::SelectingEee { sound, asked: 1 }, Some(SELECT_EEE[0]))
            }
            Step::SelectingEee { sound, asked } => match SELECT_EEE.get(usize::from(asked)) {
                Some(next) => (
                    Step::SelectingEee {
                        sound,
                        asked: asked + 1,
                    },
                    Some(*next),
                ),
                None => (Step::Eee { sound }, Some(Read(MMD_DATA))),
            },
            Step::Eee { .. } if answer != 0 => (Step::EeeCleared, Some(Write(MMD_DATA, 0))),
            Step::Eee { sound } => (Step::Advertised { sound }, Some(Read(ADVERTISED))),
            // The link keeps EEE until it is negotiated again.
            Step::EeeCleared => (Step::Advertised { sound: false }, Some(Read(ADVERTISED))),
            Step::Advertised { sound } => {
                let advertised = answer;
                let step = Step::GigabitControl { sound, advertised };
                (step, Some(Read(GIGABIT_CONTROL)))
            }
            Step::GigabitControl { sound, advertised } => {
                let slower = Abilities::ETHERNET::SET + Abilities::MODES::All;
                let gigabit = GigabitControl::FULL_DUPLEX.is_set(answer);
                let all = gigabit && slower.matches_all(advertised);
                if sound && all {
                    (Step::Status { again: false }, Some(Read(STATUS)))
                } else {
                    let step = Step::AdvertisedSet { gigabit: answer };
                    (step, Some(Write(ADVERTISED, slower.modify(advertised))))
                }
            }
            Step::AdvertisedSet { gigabit } => {
                let value = GigabitControl::FULL_DUPLEX::SET.modify(gigabit);
                (Step::GigabitSet, Some(Write(GIGABIT_CONTROL, value)))
            }
            Step::GigabitSet => {
                let value = BasicControl::NEGOTIATE::SET + BasicControl::RESTART::SET;
                (Step::Restarted, Some(Write(CONTROL, value.value)))
            }
            Step::Restarted => (Step::Rested, None),
            Step::Rested => (Step::Status { again: false }, Some(Read(STATUS))),
            Step::Status { again } => self.look(answer, again),
            Step::Summary => match mode_of_summary(answer) {
                None => (Step::GigabitStatus, Some(Read(GIGABIT_STATUS))),
                known => self.settle(known),
            },
            Step::GigabitStatus if GigabitStatus::FULL_DUPLEX.is_set(answer) => {
                self.settle(Mode::full(Speed::Mbit1000))
            }
            Step::GigabitStatus => (Step::Partner, Some(Read(PARTNER))),
            Step::Partner => self.settle(mode_of_partner(answer)),
        };
        self.step = step;
        question
    }

    fn identify(&mut self, vendor: u16, model: u16) -> (Step, Option<MdioRequest>) {
        if [0, 0xffff].contains(&vendor) {
            return (Step::Begin, None);
        }
        self.is_broadcom = (vendor, model & 0xfff0) == BROADCOM;
        if self.is_broadcom {
            let value = Auxiliary::SELECT::Miscellaneous + Auxiliary::READ::Miscellaneous;
            let question = Write(AUXILIARY, value.value);
            (Step::MiscellaneousSelected, Some(question))
        } else {
            (Step::Control, Some(Read(CONTROL)))
        }
    }

    fn look(&mut self, status: u16, again: bool) -> (Step, Option<MdioRequest>) {
        if !BasicStatus::LINK.is_set(status) {
            self.mode = None;
            // A zero may be older than the last look.
            return match again {
                false => (Step::Status { again: true }, Some(Read(STATUS))),
                true => (Step::Rested, None),
            };
        }
        match self.mode {
            Some(_) => (Step::Rested, None),
            // It also knows of a speed below what both can do, because of a bad cable.
            None if self.is_broadcom => (Step::Summary, Some(Read(SUMMARY))),
            None => (Step::GigabitStatus, Some(Read(GIGABIT_STATUS))),
        }
    }

    fn settle(&mut self, mode: Option<Mode>) -> (Step, Option<MdioRequest>) {
        self.mode = mode;
        (Step::Rested, None)
    }
}

fn mode_of_summary(summary: u16) -> Option<Mode> {
    match Summary::MODE.read(summary) {
        1 => Mode::half(Speed::Mbit10),
        2 => Mode::full(Speed::Mbit10),
        3 => Mode::half(Speed::Mbit100),
        5 => Mode::full(Speed::Mbit100),
        6 => Mode::half(Speed::Mbit1000),
        7 => Mode::full(Speed::Mbit1000),
        _ => None,
    }
}

/// The best of what the other side can do, since this side can do it all.
fn mode_of_partner(abilities: u16) -> Option<Mode> {
    match Abilities::MODES.read(abilities) {
        8.. => Mode::full(Speed::Mbit100),
        4.. => Mode::half(Speed::Mbit100),
        2.. => Mode::full(Speed::Mbit10),
        _ => Mode::half(Speed::Mbit10),
    }
}
