//! A PHY of the Raspberry Pi 4, and the cable in it.

use super::super::phy::*;

/// The clock register behind [`SHADOW`], selected.
const CLOCK: u16 = 3 << 10;

/// A BCM54213PE, whose registers are strict about being selected.
pub struct FakePhy {
    registers: [u16; 32],
    /// The miscellaneous and the clock register behind their windows.
    pub miscellaneous: u16,
    pub clock: u16,
    /// Register 7.60, and Broadcom's expansion register 0x0d00.
    pub eee_advertised: u16,
    pub buffer_control: u16,
    /// Whether the last negotiation has agreed on EEE. The switch always offers it.
    pub eee_agreed: bool,
    /// What the other side can do, and the cable bears.
    cable: Option<Mode>,
    /// It answers no question.
    pub silent: bool,
    /// How often somebody wanted a new negotiation.
    pub restarts: usize,
}

impl FakePhy {
    pub fn new() -> Self {
        let mut registers = [0; 32];
        registers[usize::from(CONTROL)] = 0x1140;
        registers[usize::from(STATUS)] = 0x7949;
        [registers[2], registers[3]] = [0x600d, 0x84a2];
        registers[usize::from(ADVERTISED)] = 0x1e1;
        registers[usize::from(GIGABIT_CONTROL)] = GigabitControl::FULL_DUPLEX::SET.value;
        Self {
            registers,
            miscellaneous: 0x00e7,
            clock: Shadow::DELAY_TRANSMIT::SET.value,
            eee_advertised: 0b110,
            buffer_control: 0x0081,
            eee_agreed: true,
            cable: None,
            silent: false,
            restarts: 0,
        }
    }

    pub fn set(&mut self, register: u8, value: u16) {
        self.registers[usize::from(register)] = value;
    }

    pub fn get(&self, register: u8) -> u16 {
        self.registers[usize::from(register)]
    }

    pub fn is_up(&self) -> bool {
        let works = BasicControl::POWER_DOWN::CLEAR + BasicControl::ISOLATE::CLEAR;
        let works = works + BasicControl::LOOPBACK::CLEAR;
        self.cable.is_some() && works.matches_all(self.get(CONTROL))
    }

    pub fn plug(&mut self, cable: Option<Mode>) {
        self.cable = cable;
        self.eee_agreed = self.eee_advertised != 0;
        // Whoever reads next hears that there was none for a moment.
        self.note_link(false);
        let (partner, gigabit, summary) = match cable {
            None => (0, 0, 0),
            Some(mode) => match (mode.speed, mode.full_duplex) {
                (Speed::Mbit10, false) => (0x20, 0, 1),
                (Speed::Mbit10, true) => (0x60, 0, 2),
                (Speed::Mbit100, false) => (0xe0, 0, 3),
                (Speed::Mbit100, true) => (0x1e0, 0, 5),
                (Speed::Mbit1000, _) => (0x1e0, GigabitStatus::FULL_DUPLEX::SET.value, 7),
            },
        };
        self.set(PARTNER, partner);
        self.set(GIGABIT_STATUS, gigabit);
        self.set(SUMMARY, summary << 8);
    }

    /// Two pairs of the cable are broken: both sides can do a gigabit, and the link does not.
    pub fn damage_cable(&mut self) {
        self.set(GIGABIT_STATUS, GigabitStatus::FULL_DUPLEX::SET.value);
    }

    fn note_link(&mut self, is_up: bool) {
        let link = BasicStatus::LINK.val(is_up.into());
        self.set(STATUS, link.modify(self.get(STATUS)));
    }

    /// The register behind the window of clause 45.
    fn mmd(&mut self) -> &mut u16 {
        assert_eq!((self.get(MMD_CONTROL), self.get(MMD_DATA)), (0x4007, 60));
        &mut self.eee_advertised
    }

    fn expansion(&mut self) -> &mut u16 {
        assert_eq!(self.get(IDENTITY[0]), 0x600d, "only Broadcom's have it");
        assert_eq!(self.get(EXPANSION_SELECT), 0x0d00);
        &mut self.buffer_control
    }

    pub fn read(&mut self, register: u8) -> u16 {
        let value = self.get(register);
        match register {
            STATUS => {
                self.note_link(self.is_up());
                value
            }
            MMD_DATA => *self.mmd(),
            EXPANSION_DATA => *self.expansion(),
            AUXILIARY if value == 0x7007 => self.miscellaneous,
            SHADOW if value == CLOCK => CLOCK | self.clock,
            AUXILIARY | SHADOW => panic!("nothing was selected behind {register:#x}"),
            _ => value,
        }
    }

    pub fn write(&mut self, register: u8, value: u16) {
        match register {
            CONTROL => {
                if BasicControl::RESTART.is_set(value) {
                    self.restarts += 1;
                    self.eee_agreed = self.eee_advertised != 0;
                }
                self.set(CONTROL, BasicControl::RESTART::CLEAR.modify(value));
            }
            MMD_DATA if self.get(MMD_CONTROL) == 7 => self.set(MMD_DATA, value),
            MMD_DATA => *self.mmd() = value,
            EXPANSION_DATA => *self.expansion() = value,
            MMD_CONTROL | EXPANSION_SELECT => self.set(register, value),
            AUXILIARY if value & 0x8000 != 0 => {
                assert_eq!(value & 7, 7, "the miscellaneous register");
                self.miscellaneous = value & 0x0fff;
            }
            SHADOW if value & 0x8000 != 0 => {
                assert_eq!(value & 0x7c00, CLOCK);
                self.clock = value & 0x3ff;
            }
            ADVERTISED | GIGABIT_CONTROL | AUXILIARY | SHADOW => self.set(register, value),
            _ => panic!("register {register:#x} of the PHY is not for writing"),
        }
    }
}
