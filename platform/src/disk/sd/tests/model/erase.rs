//! The model card's erase commands, and the SD status that gives their timeout.

use super::*;

const ILLEGAL_COMMAND: u32 = 1 << 22;
/// Reported by a command that interrupts an erase sequence. That command is still carried out.
const ERASE_RESET: u32 = 1 << 13;

impl State {
    /// ACMD13.
    pub(super) fn send_sd_status(&mut self, card: Card) {
        let Some([unit, units, seconds, offset]) = card.erase_fields else {
            self.errors |= ILLEGAL_COMMAND;
            return self.raise(EVENTS::COMMAND_TIMEOUT::SET.value);
        };
        // The first 16 bytes are bits 511 to 384.
        let fields = [(unit, 428), (units, 408), (seconds, 402), (offset, 400)];
        let top: u128 = fields
            .map(|(it, bit)| u128::from(it) << (bit - 384))
            .iter()
            .sum();
        self.answer_status();
        self.port(
            true,
            0,
            1,
            [&top.to_be_bytes()[..], &[0; 48]].concat(),
            true,
        );
    }

    /// Only CMD13 may come between the commands of an erase.
    pub(super) fn check_erase_sequence(&mut self, index: u32) {
        if ![13, 32, 33, 38].contains(&index) && !std::mem::take(&mut self.erase_range).is_empty() {
            self.errors |= ERASE_RESET;
        }
    }

    /// CMD32, CMD33 or CMD38. Each takes one fate.
    pub(super) fn erase_command(&mut self, card: Card, index: u32, argument: u32) {
        assert!(card.classes & 1 << 5 != 0, "the card cannot erase");
        assert!(
            self.busy == 0 && self.now >= self.busy_until,
            "the card is busy"
        );
        assert_eq!(
            index,
            [32, 33, 38][self.erase_range.len()],
            "out of sequence"
        );
        let fate = self.fates.pop_front().unwrap_or(Fate::Good);
        match fate {
            Fate::Fails(events) => return self.raise(events),
            Fate::Refuses(bits) => {
                self.errors |= bits;
                return self.answer_status();
            }
            _ => self.answer_status(),
        }
        let [first, last] = self.erase_range[..] else {
            assert!(argument >> 10 <= card.size, "beyond the card");
            return self.erase_range.push(argument.into());
        };
        assert!(argument == 0 && first <= last);
        self.erase_range.clear();
        match fate {
            Fate::Loses { bits, busy } => (self.errors, self.busy) = (bits, busy),
            Fate::Collects(us) => self.busy_until = self.now + us,
            _ => self.busy = 1,
        }
        for (number, sector) in &mut self.sectors {
            if (first..=last).contains(number) {
                sector.fill(0xff);
            }
        }
    }
}
