//! Control and bulk transfers (xHCI 4.10 and 4.11).

use super::super::device::{Answer, CONTROL, Refusal, Setup};
use super::super::port::Link;
use super::super::{bit, bits};
use super::Xhci;
use super::contexts::{Endpoint, EndpointState};
use super::ring::{Code, Dequeue, LINK, Trb};

const NORMAL: u32 = 1;
const SETUP: u32 = 2;
const DATA: u32 = 3;
const STATUS: u32 = 4;

/// Bits of a TRB's control word.
const INTERRUPT_ON_SHORT: u32 = 2;
const INTERRUPT_ON_COMPLETION: u32 = 5;
const IMMEDIATE: u32 = 6;
const BLOCK_INTERRUPT: u32 = 9;
const DIRECTION_IN: u32 = 16;

/// A transfer descriptor, and the endpoint that it is for.
struct Td {
    slot: u32,
    index: usize,
    start: Dequeue,
    trbs: Vec<Trb>,
    bytes: usize,
}

impl Xhci {
    pub(super) fn ring_doorbell(&mut self, id: u32, index: usize) {
        let endpoint = self.endpoint(id, index);
        if endpoint.state != EndpointState::Halted {
            // The output context lags behind, as it may.
            (endpoint.state, endpoint.is_busy) = (EndpointState::Running, true);
        }
    }

    pub(super) fn stop(&mut self, id: u32, index: usize) {
        let endpoint = self.endpoint(id, index);
        let (at, was_busy) = (endpoint.dequeue.at, std::mem::take(&mut endpoint.is_busy));
        if was_busy && let Some((hub, name)) = self.translator(id, index) {
            hub.blocked.push(name);
        }
        let code = if was_busy {
            Code::Stopped
        } else {
            Code::StoppedLengthInvalid
        };
        self.post(at, code, transfer_event(id, index));
    }

    /// Tries one transfer on each busy endpoint, and returns true if any ended.
    pub(super) fn run_transfers(&mut self) -> bool {
        let mut busy = Vec::new();
        for (&id, slot) in &self.state.slots {
            let endpoints = slot
                .endpoints
                .iter()
                .filter(|(_, endpoint)| endpoint.is_busy);
            busy.extend(endpoints.map(|(&index, &endpoint)| (id, index, endpoint)));
        }
        let mut has_progressed = false;
        for (id, index, mut endpoint) in busy {
            let Some(mut td) = self.fetch(id, index, &mut endpoint) else {
                *self.endpoint(id, index) = Endpoint {
                    is_busy: false,
                    ..endpoint
                };
                continue;
            };
            let outcome = match index {
                CONTROL => self.control(&mut td, &mut endpoint),
                _ => self.bulk(&td, &mut endpoint),
            };
            match outcome.map_err(|refusal| self.code_for(refusal)) {
                Ok(()) => *self.endpoint(id, index) = endpoint,
                Err(Some(code)) if self.is_root_port_enabled(id) => self.halt(&td, code),
                // A transfer to a root port that is down never ends.
                Err(_) => continue,
            }
            has_progressed = true;
        }
        has_progressed
    }

    fn is_root_port_enabled(&self, id: u32) -> bool {
        self.ports[self.state.slots[&id].context.root_port() - 1].link == Link::Enabled
    }

    /// Takes the next TD from a ring, and checks its shape.
    fn fetch(&self, slot: u32, index: usize, endpoint: &mut Endpoint) -> Option<Td> {
        let mut td = Td {
            slot,
            index,
            start: endpoint.dequeue,
            trbs: Vec::new(),
            bytes: 0,
        };
        let packet = endpoint.packet();
        while td.trbs.last().is_none_or(Trb::is_chained) {
            let Some(trb) = endpoint.dequeue.take(&self.dma, &self.state.ring_starts) else {
                assert!(td.trbs.is_empty(), "half of a TD was handed over");
                return None;
            };
            if trb.kind() == LINK {
                assert_eq!(trb.is_chained(), !td.trbs.is_empty(), "a link's chain bit");
                assert_eq!(
                    td.bytes % (packet * (endpoint.burst() + 1)),
                    0,
                    "a link splits a burst"
                );
            } else {
                td.bytes += trb.length();
                td.trbs.push(trb);
            }
        }
        let mut done = 0;
        for trb in &td.trbs {
            done += trb.length();
            let packets = if trb.is_chained() {
                td.bytes.div_ceil(packet) - done / packet
            } else {
                0
            };
            assert_eq!(trb.status as usize >> 17, packets.min(31), "the TD size");
            assert_eq!(
                bit(trb.control, IMMEDIATE),
                trb.kind() == SETUP,
                "immediate data"
            );
            let end = trb.parameter as usize % 0x1_0000 + trb.length();
            assert!(
                trb.kind() == SETUP || end <= 0x1_0000,
                "a buffer crosses a 64 KiB boundary"
            );
        }
        Some(td)
    }

    fn bulk(&mut self, td: &Td, endpoint: &mut Endpoint) -> Answer<()> {
        assert!(
            td.trbs.iter().all(|trb| trb.kind() == NORMAL),
            "a bulk TRB's type"
        );
        // The buffers are accessed on every attempt, which shows a TD that outlives its request.
        let buffers = td
            .trbs
            .iter()
            .map(|trb| self.dma.read(trb.parameter, trb.length()));
        let data = buffers.collect::<Vec<_>>().concat();
        if self
            .translator(td.slot, td.index)
            .is_some_and(|(hub, name)| hub.blocked.contains(&name))
        {
            return Err(Refusal::Nak);
        }
        let now = self.now;
        let moved = self
            .device(td.slot)?
            .bulk(now, td.index, &mut endpoint.sequence, &data)?;
        if td.index % 2 == 1 {
            self.state.just_received = Some((td.slot, td.index));
            return self.deliver(td, moved);
        }
        self.complete(td, td.bytes);
        Ok(())
    }

    /// Runs the stages of a control transfer. After a refusal, `td` is the stage that failed.
    fn control(&mut self, td: &mut Td, endpoint: &mut Endpoint) -> Answer<()> {
        let first = td.trbs[0];
        let [request, value, index, length] =
            [0, 16, 32, 48].map(|at| (first.parameter >> at) as u16);
        let [kind, request] = request.to_le_bytes();
        let has_data = length != 0;
        assert!(
            !has_data || kind & 0x80 != 0,
            "no device takes control data"
        );
        let shape = |td: &Td| {
            (
                td.trbs[0].kind(),
                td.bytes,
                bits(td.trbs[0].control, DIRECTION_IN, 2),
            )
        };
        assert_eq!(
            shape(td),
            (SETUP, 8, 3 * u32::from(has_data)),
            "the setup stage"
        );
        let mut next = || {
            self.fetch(td.slot, CONTROL, endpoint)
                .expect("a stage is missing")
        };
        let (second, third) = (next(), has_data.then(next));
        assert!(
            !has_data || shape(&second) == (DATA, length.into(), 1),
            "the data stage"
        );
        assert_eq!(
            shape(third.as_ref().unwrap_or(&second)),
            (STATUS, 0, (!has_data).into()),
            "the status stage"
        );

        let now = self.now;
        let device = self.device(td.slot)?;
        let (setup_stage, packet) = (std::mem::replace(td, second), device.control_packet);
        let mut reply = device.control(
            now,
            Setup {
                kind,
                request,
                value,
                index,
                length,
            },
        )?;
        self.complete(&setup_stage, 8);
        reply.truncate(length.into());
        if reply.len().min(packet) > endpoint.packet() {
            return Err(Refusal::Babble);
        } else if packet < endpoint.packet() {
            reply.truncate(packet);
        }
        if has_data {
            self.deliver(td, reply)?;
        }
        self.complete(third.as_ref().unwrap_or(td), 0);
        Ok(())
    }

    /// Stores what a device has sent.
    fn deliver(&mut self, td: &Td, mut data: Vec<u8>) -> Answer<()> {
        if let Some(tamper) = &mut self.tamper {
            tamper(&mut data);
        }
        if data.len() > td.bytes {
            return Err(Refusal::Babble);
        }
        let mut rest = &data[..];
        for trb in &td.trbs {
            let part = rest.split_off(..trb.length().min(rest.len())).unwrap();
            self.dma.write(trb.parameter, part);
        }
        self.complete(td, data.len());
        Ok(())
    }

    fn complete(&mut self, td: &Td, mut bytes: usize) {
        let mut has_ended = false;
        for trb in &td.trbs {
            let wants_event = bit(trb.control, INTERRUPT_ON_COMPLETION);
            if !has_ended && bytes < trb.length() {
                has_ended = true;
                if wants_event || bit(trb.control, INTERRUPT_ON_SHORT) {
                    self.report(td, trb, Code::ShortPacket, trb.length() - bytes);
                }
            } else if wants_event {
                // Controllers of version 1.0 may report success for the last TRB even after a short packet.
                self.report(td, trb, Code::Success, 0);
            }
            bytes = bytes.saturating_sub(trb.length());
        }
    }

    fn halt(&mut self, td: &Td, code: Code) {
        let endpoint = self.endpoint(td.slot, td.index);
        (endpoint.state, endpoint.is_busy, endpoint.dequeue) =
            (EndpointState::Halted, false, td.start);
        self.publish(td.slot);
        self.report(td, &td.trbs[0], code, td.trbs[0].length());
    }

    fn report(&mut self, td: &Td, trb: &Trb, code: Code, residue: usize) {
        let is_error = !matches!(code, Code::Success | Code::ShortPacket);
        let interrupts = is_error || !bit(trb.control, BLOCK_INTERRUPT);
        let (status, control) = (
            (code as u32) << 24 | residue as u32,
            transfer_event(td.slot, td.index),
        );
        self.state
            .interrupter
            .post(&mut self.dma, trb.at, status, control, interrupts);
    }
}

fn transfer_event(slot: u32, index: usize) -> u32 {
    slot << 24 | (index as u32) << 16 | 32 << 10
}
