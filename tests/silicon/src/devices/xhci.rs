//! An xHCI controller with one interrupter and one event segment, whose bus addresses are physical ones (xHCI 1.2,
//! chapters 5 and 6). QEMU's has no scratchpads.
//!
//! A transfer's data belongs to the controller from the doorbell until the driver loads its event. Rings, tables and
//! contexts are shared all the time, so they are handed over and back at once: they have to be clean then, and what
//! the controller writes has to be invalidated afterwards.

use std::collections::BTreeMap;

use super::{Decoder, RegisterAccess};
use crate::lines::LINE_BYTES;
use crate::machine::Machine;
use crate::rules::dma::{Buffer, Handover};

pub const REGISTER_BYTES: u64 = 0x4000;

const CAPLENGTH: u64 = 0x00;
const HCCPARAMS1: u64 = 0x10;
const LARGE_CONTEXTS: u64 = 1 << 2;
const DBOFF: u64 = 0x14;
const RTSOFF: u64 = 0x18;
/// In the operational registers.
const USBCMD: u64 = 0x00;
const RUN: u32 = 1 << 0;
const CRCR: u64 = 0x18;
const DCBAAP: u64 = 0x30;
/// In the runtime registers.
const ERSTBA: u64 = 0x30;
const DOORBELL_BYTES: u64 = 4 * 256;

const TRB_BYTES: u64 = 16;
const TOGGLE_CYCLE: u64 = 1 << 1;
const IOC: u64 = 1 << 5;
const DIRECTION_IN: u64 = 1 << 16;
const NORMAL: u64 = 1;
const DATA_STAGE: u64 = 3;
const LINK: u64 = 6;
const DISABLE_SLOT: u64 = 10;
const ADDRESS_DEVICE: u64 = 11;
const EVALUATE_CONTEXT: u64 = 13;
const SET_DEQUEUE: u64 = 16;
const TRANSFER_EVENT: u64 = 32;
const CONTEXTS: u64 = 32;
/// Ends the walk of a ring that links to itself.
const MAX_TRBS: usize = 1 << 12;

/// A slot and the index of an endpoint's context. The command ring has zeros.
type Target = (u64, u64);

struct Trb {
    address: u64,
    parameter: u64,
    length: u64,
    control: u64,
}

impl Trb {
    /// The TRB at `pointer`, if it has the cycle bit that is the pointer's lowest.
    fn read(pointer: u64, machine: &dyn Machine) -> Option<Self> {
        let address = pointer & !(TRB_BYTES - 1);
        let second = machine.word(address + 8);
        (second >> 32 & 1 == pointer & 1).then(|| Self {
            address,
            parameter: machine.word(address),
            length: second & 0x1_ffff,
            control: second >> 32,
        })
    }

    fn kind(&self) -> u64 {
        self.control >> 10 & 0x3f
    }

    fn target(&self) -> Target {
        (self.control >> 24, self.control >> 16 & 0x1f)
    }
}

/// The TRBs up to one that asks for an event, and their data.
#[derive(Default)]
struct Transfer {
    trbs: Vec<u64>,
    buffers: Vec<Buffer>,
}

#[derive(Default)]
pub struct Xhci {
    /// The last value that was read from or written to each register.
    registers: BTreeMap<u64, u32>,
    /// Each ring's next TRB, with its cycle bit.
    rings: BTreeMap<Target, u64>,
    transfers: Vec<(Target, Transfer)>,
    event_ring: std::ops::Range<u64>,
    next_event: u64,
    handovers: Vec<Handover>,
}

impl Xhci {
    fn register(&self, offset: u64) -> u64 {
        self.registers.get(&offset).map_or(0, |it| (*it).into())
    }

    fn wide(&self, offset: u64) -> u64 {
        self.register(offset + 4) << 32 | self.register(offset)
    }

    fn operational(&self) -> u64 {
        self.register(CAPLENGTH) & 0xff
    }

    fn share(&mut self, address: u64, bytes: u64, device_writes: bool) {
        let buffer = Buffer {
            range: address..address + bytes,
            device_writes,
        };
        self.handovers.extend([
            Handover::ToDevice(buffer.clone()),
            Handover::ToDriver(buffer),
        ]);
    }

    fn end_transfers(&mut self, has_ended: impl Fn(Target, &Transfer) -> bool) {
        let ended = self
            .transfers
            .extract_if(.., |(target, it)| has_ended(*target, it));
        self.handovers
            .extend(ended.flat_map(|(_, it)| it.buffers).map(Handover::ToDriver));
    }

    fn start(&mut self, machine: &dyn Machine) {
        let table = self.wide(self.register(RTSOFF) + ERSTBA);
        let (start, bytes) = (
            machine.word(table),
            (machine.word(table + 8) & 0xffff) * TRB_BYTES,
        );
        self.share(table, 16, false);
        self.share(start, bytes, true);
        (self.event_ring, self.next_event) = (start..start + bytes, start | 1);
    }

    fn doorbell(&mut self, target: Target, machine: &dyn Machine) {
        let Some(mut pointer) = self.rings.get(&target).copied() else {
            return;
        };
        let mut transfer = Transfer::default();
        for _ in 0..MAX_TRBS {
            // The controller also reads the TRB at which it stops.
            self.share(pointer & !(TRB_BYTES - 1), TRB_BYTES, false);
            let Some(trb) = Trb::read(pointer, machine) else {
                break;
            };
            pointer += TRB_BYTES;
            transfer.trbs.push(trb.address);
            match trb.kind() {
                LINK => {
                    pointer =
                        trb.parameter | (pointer & 1 ^ u64::from(trb.control & TOGGLE_CYCLE != 0))
                }
                kind @ (NORMAL | DATA_STAGE) => {
                    let device_writes = if kind == NORMAL {
                        target.1 & 1 == 1
                    } else {
                        trb.control & DIRECTION_IN != 0
                    };
                    let buffer = Buffer {
                        range: trb.parameter..trb.parameter + trb.length,
                        device_writes,
                    };
                    self.handovers.push(Handover::ToDevice(buffer.clone()));
                    transfer.buffers.push(buffer);
                }
                _ => self.command(&trb, machine),
            }
            if trb.control & IOC != 0 {
                self.transfers.push((target, std::mem::take(&mut transfer)));
            }
        }
        // No event will say when these have ended.
        self.handovers
            .extend(transfer.buffers.into_iter().map(Handover::ToDriver));
        self.rings.insert(target, pointer);
    }

    fn command(&mut self, trb: &Trb, machine: &dyn Machine) {
        let (slot, _) = trb.target();
        match trb.kind() {
            kind @ ADDRESS_DEVICE..=EVALUATE_CONTEXT => {
                let bytes = if self.register(HCCPARAMS1) & LARGE_CONTEXTS != 0 {
                    64
                } else {
                    32
                };
                let entry = self.wide(self.operational() + DCBAAP) + 8 * slot;
                self.share(entry, 8, false);
                self.share(machine.word(entry), CONTEXTS * bytes, true);
                self.share(trb.parameter, (CONTEXTS + 1) * bytes, false);
                let added = machine.word(trb.parameter) >> 32;
                for index in
                    (1..CONTEXTS).filter(|it| added >> it & 1 == 1 && kind != EVALUATE_CONTEXT)
                {
                    self.rings.insert(
                        (slot, index),
                        machine.word(trb.parameter + (index + 1) * bytes + 8),
                    );
                }
            }
            SET_DEQUEUE => {
                self.rings.insert(trb.target(), trb.parameter);
                self.end_transfers(|target, _| target == trb.target());
            }
            DISABLE_SLOT => self.end_transfers(|target, _| target.0 == slot),
            _ => {}
        }
    }
}

impl Decoder for Xhci {
    fn decode(&mut self, access: RegisterAccess, machine: &dyn Machine) -> Vec<Handover> {
        let (RegisterAccess::Read(offset, value) | RegisterAccess::Write(offset, value)) = access;
        self.registers.insert(offset, value);
        let doorbell = offset.wrapping_sub(self.register(DBOFF));
        match offset.wrapping_sub(self.operational()) {
            _ if matches!(access, RegisterAccess::Read(..)) => {}
            USBCMD if value & RUN != 0 => self.start(machine),
            USBCMD => self.end_transfers(|_, _| true),
            high if high == CRCR + 4 => drop(self.rings.insert((0, 0), self.wide(offset - 4))),
            _ if doorbell < DOORBELL_BYTES => self.doorbell((doorbell / 4, value.into()), machine),
            _ => {}
        }
        std::mem::take(&mut self.handovers)
    }

    fn polled_address(&self) -> Option<u64> {
        (!self.event_ring.is_empty()).then_some((self.next_event & !1) + 12)
    }

    fn poll(&mut self, machine: &dyn Machine) -> Vec<Handover> {
        let event = Trb::read(self.next_event, machine);
        if let Some(event) = &event {
            self.end_transfers(|_, it| {
                event.kind() == TRANSFER_EVENT && it.trbs.contains(&event.parameter)
            });
            self.next_event += TRB_BYTES;
            if self.next_event >= self.event_ring.end {
                self.next_event = self.event_ring.start | !self.next_event & 1;
            }
        }
        // The driver sees the next event only after it has invalidated its line again.
        let next = self.next_event & !1;
        if event.is_none() || next.is_multiple_of(LINE_BYTES) {
            self.share(next, TRB_BYTES, true);
        }
        std::mem::take(&mut self.handovers)
    }
}
