//! What the driver keeps of a device, and the contexts that describe it to the controller (xHCI, section 6.2).

use super::memory::{PAGE_WORDS, SharedPage};
use super::pipe::{Pipe, PipeId};
use crate::device::Host;
use crate::usb::descriptor::HubDescriptor;
use crate::usb::{Port, Speed};

/// The output and input contexts, and three pipes.
pub const SLOT_PAGES: usize = 5;

const BULK_OUT: u64 = 2;
const CONTROL: u64 = 4;
const BULK_IN: u64 = 6;
const INTERRUPT_IN: u64 = 7;
/// How often the controller tries a transaction.
const ATTEMPTS: u64 = 3;
/// A hub's status endpoint is never read, so it has the longest period that all speeds allow: 2¹⁰ microframes.
const HUB_INTERVAL: u64 = 10;
const AVERAGE_CONTROL_BYTES: u64 = 8;
const AVERAGE_BULK_BYTES: u64 = 3072;

/// How a device is reached.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    pub port: Port,
    pub speed: Speed,
    pub translator: Option<Translator>,
}

/// The high-speed hub that translates for a slower device, and its port that leads there.
#[derive(Clone, Copy, Debug)]
pub struct Translator {
    pub hub: SlotId,
    pub port: u8,
}

/// The controller's number for a device, and what tells that device from later ones with the same number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotId {
    pub number: u8,
    pub generation: u32,
}

pub struct Slot {
    pub id: SlotId,
    pub route: Route,
    pub hub: Option<HubDescriptor>,
    /// The device takes no more transfers. The next scan removes it, and resets its port.
    pub has_failed: bool,
    pub is_control_pipe_taken: bool,
    pub pipes: [Pipe; 3],
    pub output: SharedPage,
    input: SharedPage,
}

impl Slot {
    pub fn new(
        host: &impl Host,
        id: SlotId,
        route: Route,
        pages: [SharedPage; SLOT_PAGES],
    ) -> Self {
        let [output, input, pipes @ ..] = pages;
        let packet_bytes = match route.speed {
            Speed::Low => 8,
            Speed::Full | Speed::High => 64,
            Speed::Super | Speed::SuperPlus => 512,
        };
        output.clear(host);
        Self {
            id,
            route,
            hub: None,
            has_failed: false,
            is_control_pipe_taken: false,
            pipes: pipes.map(|page| Pipe::new(host, page, packet_bytes)),
            output,
            input,
        }
    }

    #[inline(always)]
    pub fn pipe(&mut self, id: PipeId) -> &mut Pipe {
        &mut self.pipes[id as usize]
    }

    /// The USB address that the controller has given the device.
    pub fn address(&self, host: &impl Host) -> u8 {
        self.output.take(host, 0..2);
        (self.output.get(1) >> 32) as u8
    }

    /// Writes an input context that adds the slot and `pipes`, after dropping those if it `replaces` them. Returns its
    /// bus address.
    pub fn write_input(
        &self,
        host: &impl Host,
        context_words: usize,
        pipes: &[PipeId],
        replaces: bool,
    ) -> u64 {
        self.input.clear(host);
        let write = |index: u8, words: &[u64]| {
            let start = (usize::from(index) + 1) * context_words;
            words
                .iter()
                .zip(start..)
                .for_each(|(word, at)| self.input.set(at, *word));
        };
        let mut flags = 0u64;
        for &id in pipes {
            let index = self.pipes[id as usize].context_index();
            flags |= 1 << index;
            write(index, &self.endpoint_context(id));
        }
        write(0, &self.slot_context());
        self.input
            .set(0, (flags | 1) << 32 | if replaces { flags } else { 0 });
        self.input.give(host, 0..PAGE_WORDS);
        self.input.bus
    }

    fn slot_context(&self) -> [u64; 2] {
        let Route {
            port,
            speed,
            translator,
        } = self.route;
        let speed_id = match speed {
            Speed::Full => 1,
            Speed::Low => 2,
            Speed::High => 3,
            Speed::Super => 4,
            Speed::SuperPlus => 5,
        };
        let last_context = self.pipes.iter().map(Pipe::context_index).fold(1, u8::max);
        let think_time = self
            .hub
            .filter(|_| speed == Speed::High)
            .map_or(0, |it| it.think_time);
        let [hub, hub_port] = translator.map_or([0; 2], |it| [it.hub.number, it.port]);
        [
            u64::from(port.route_string())
                | speed_id << 20
                | u64::from(self.hub.is_some()) << 26
                | u64::from(last_context) << 27
                | u64::from(port.root()) << 48
                | u64::from(self.hub.map_or(0, |it| it.ports)) << 56,
            u32::from_le_bytes([hub, hub_port, think_time, 0]).into(),
        ]
    }

    fn endpoint_context(&self, id: PipeId) -> [u64; 3] {
        let pipe = &self.pipes[id as usize];
        let (packet, burst) = (
            u64::from(pipe.endpoint.packet_bytes),
            u64::from(pipe.endpoint.burst),
        );
        let (kind, interval, average_bytes, bytes_per_interval) = match id {
            PipeId::Control => (CONTROL, 0, AVERAGE_CONTROL_BYTES, 0),
            PipeId::In if self.hub.is_some() => (INTERRUPT_IN, HUB_INTERVAL, packet, packet),
            PipeId::In => (BULK_IN, 0, AVERAGE_BULK_BYTES, 0),
            PipeId::Out => (BULK_OUT, 0, AVERAGE_BULK_BYTES, 0),
        };
        [
            interval << 16 | ATTEMPTS << 33 | kind << 35 | burst << 40 | packet << 48,
            pipe.ring.enqueue_pointer(),
            average_bytes | bytes_per_interval << 16,
        ]
    }
}
