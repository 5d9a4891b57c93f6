//! An SD host controller with 32-bit ADMA2, whose bus addresses are physical ones (SD Host Controller Simplified
//! Specification 3.00, sections 1.13 and 2.2).

use super::{Decoder, RegisterAccess};
use crate::machine::Machine;
use crate::rules::dma::{Buffer, Handover};

pub const REGISTER_BYTES: u64 = 0x100;

const COMMAND: u64 = 0x0c;
/// DMA is enabled, and the command has data.
const USES_DMA: u32 = 1 << 0 | 1 << 21;
const READS_CARD: u32 = 1 << 4;
const RESET: u64 = 0x2c;
/// The resets of everything and of the data line.
const STOPS_DMA: u32 = 1 << 24 | 1 << 26;
const STATUS: u64 = 0x30;
const TRANSFER_COMPLETE: u32 = 1 << 1;
const TABLE: u64 = 0x58;

const DESCRIPTOR_BYTES: u64 = 8;
const VALID: u64 = 1 << 0;
const END: u64 = 1 << 1;
const ACTION: u64 = 3 << 4;
const TRANSFER: u64 = 2 << 4;
const LINK: u64 = 3 << 4;
/// Ends the walk of a table that links to itself.
const MAX_DESCRIPTORS: usize = 1 << 16;

#[derive(Default)]
pub struct Sdhci {
    table: u32,
    /// The descriptors and data of the command in flight.
    owned: Vec<Buffer>,
}

impl Sdhci {
    fn buffers(&self, reads_card: bool, machine: &dyn Machine) -> Vec<Buffer> {
        let mut buffers = Vec::new();
        let mut at = u64::from(self.table);
        for _ in 0..MAX_DESCRIPTORS {
            buffers.push(Buffer {
                range: at..at + DESCRIPTOR_BYTES,
                device_writes: false,
            });
            let descriptor = machine.word(at);
            let address = descriptor >> 32;
            at += DESCRIPTOR_BYTES;
            match descriptor & ACTION {
                _ if descriptor & VALID == 0 => break,
                TRANSFER => {
                    // A length of zero stands for 64 KiB.
                    let bytes = u64::from(((descriptor >> 16) as u16).wrapping_sub(1)) + 1;
                    buffers.push(Buffer {
                        range: address..address + bytes,
                        device_writes: reads_card,
                    });
                }
                LINK => at = address,
                _ => {}
            }
            if descriptor & END != 0 {
                break;
            }
        }
        buffers
    }
}

impl Decoder for Sdhci {
    fn decode(&mut self, access: RegisterAccess, machine: &dyn Machine) -> Vec<Handover> {
        let is_done = match access {
            RegisterAccess::Write(COMMAND, command) if command & USES_DMA == USES_DMA => {
                let buffers = self.buffers(command & READS_CARD != 0, machine);
                self.owned.extend(buffers.iter().cloned());
                return buffers.into_iter().map(Handover::ToDevice).collect();
            }
            RegisterAccess::Write(TABLE, address) => {
                self.table = address;
                false
            }
            RegisterAccess::Write(RESET, value) => value & STOPS_DMA != 0,
            RegisterAccess::Read(STATUS, value) => value & TRANSFER_COMPLETE != 0,
            _ => false,
        };
        match is_done {
            true => self.owned.drain(..).map(Handover::ToDriver).collect(),
            false => Vec::new(),
        }
    }
}
