//! The mailbox of a Raspberry Pi's firmware: a word with the bus address of a message that is answered in place.

use super::{Decoder, RegisterAccess};
use crate::machine::Machine;
use crate::rules::dma::{Buffer, Handover};

pub const REGISTER_BYTES: u64 = 0x40;
const ANSWER: u64 = 0x00;
const QUESTION: u64 = 0x20;
/// The physical address in such a word: without the channel below it, and the bus's alias above it.
const ADDRESS: u32 = 0x3fff_fff0;

#[derive(Default)]
pub struct Mailbox {
    /// The words that are not answered yet, with their messages.
    asked: Vec<(u32, Buffer)>,
}

impl Decoder for Mailbox {
    fn decode(&mut self, access: RegisterAccess, machine: &dyn Machine) -> Vec<Handover> {
        match access {
            RegisterAccess::Write(QUESTION, word) => {
                // A message begins with its length.
                let start = u64::from(word & ADDRESS);
                let range = start..start + u64::from(machine.word(start) as u32);
                let message = Buffer {
                    range,
                    device_writes: true,
                };
                self.asked.push((word, message.clone()));
                vec![Handover::ToDevice(message)]
            }
            RegisterAccess::Read(ANSWER, word) => {
                let answered = self.asked.extract_if(.., |it| it.0 == word);
                answered.map(|it| Handover::ToDriver(it.1)).collect()
            }
            _ => Vec::new(),
        }
    }
}
