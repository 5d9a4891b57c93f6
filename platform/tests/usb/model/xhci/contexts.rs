//! Slots and endpoints, and the rules for their contexts (xHCI 4.5, 4.8 and 6.2).

use std::collections::BTreeMap;

use super::super::device::{self, Answer, Device, Function, Refusal, Speed, require};
use super::super::hub::{self, Hub};
use super::super::port::Port;
use super::super::{bit, bits, join};
use super::Xhci;
use super::ring::{Dequeue, LINK};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SlotState {
    #[default]
    Enabled,
    Default,
    Addressed,
    Configured,
}

#[derive(Default)]
pub struct Slot {
    pub state: SlotState,
    pub context: SlotContext,
    pub address: u8,
    pub endpoints: BTreeMap<usize, Endpoint>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndpointState {
    Running = 1,
    Halted = 2,
    Stopped = 3,
}

#[derive(Clone, Copy)]
pub struct Endpoint {
    pub state: EndpointState,
    pub context: [u32; 5],
    pub dequeue: Dequeue,
    /// The doorbell has rung, and the ring has not run empty since.
    pub is_busy: bool,
    pub sequence: usize,
}

impl Endpoint {
    pub fn packet(&self) -> usize {
        bits(self.context[1], 16, 16) as usize
    }

    pub fn burst(&self) -> usize {
        bits(self.context[1], 8, 8) as usize
    }
}

#[derive(Clone, Copy, Default)]
pub struct SlotContext(pub [u32; 3]);

impl SlotContext {
    pub fn route(self) -> u32 {
        bits(self.0[0], 0, 20)
    }

    pub fn root_port(self) -> usize {
        bits(self.0[1], 16, 8) as usize
    }

    pub fn entries(self) -> usize {
        bits(self.0[0], 27, 5) as usize
    }

    /// Follows the route to the device's port, and shows `visit` each hub's address, speed, and port on the way.
    pub fn walk(
        self,
        ports: &mut [Port],
        mut visit: impl FnMut(u8, Speed, u32),
    ) -> Answer<&mut Port> {
        let mut port = &mut ports[self.root_port() - 1];
        for depth in (0..5).take_while(|depth| self.route() >> (4 * depth) != 0) {
            let device = port.reachable().filter(|device| device.address != 0);
            let Some(Device {
                function: Function::Hub(hub),
                address,
                speed,
                ..
            }) = device
            else {
                return Err(Refusal::Silence);
            };
            let number = bits(self.route(), 4 * depth, 4);
            require(
                (1..=hub::PORTS.into()).contains(&number),
                "the route string",
            )?;
            require(
                *speed != Speed::Super || hub.depth == Some(depth as u16),
                "the hub's depth",
            )?;
            visit(*address, *speed, number);
            port = &mut hub.ports[number as usize - 1];
        }
        Ok(port)
    }
}

impl Xhci {
    pub(super) fn slot(&mut self, id: u32) -> &mut Slot {
        self.state
            .slots
            .get_mut(&id)
            .expect("the slot is not enabled")
    }

    pub(super) fn endpoint(&mut self, id: u32, index: usize) -> &mut Endpoint {
        self.slot(id)
            .endpoints
            .get_mut(&index)
            .expect("the endpoint is not enabled")
    }

    /// The device that answers to a slot's route and address.
    pub(super) fn device(&mut self, id: u32) -> Answer<&mut Device> {
        let Slot {
            context, address, ..
        } = *self.state.slots.get(&id).ok_or(Refusal::Silence)?;
        let device = context.walk(&mut self.ports, |_, _, _| {})?.reachable();
        device
            .filter(|device| device.address == address)
            .ok_or(Refusal::Silence)
    }

    /// The hub that translates for a slot's bulk endpoint, and that endpoint's name in `CLEAR_TT_BUFFER`.
    pub(super) fn translator(&mut self, id: u32, index: usize) -> Option<(&mut Hub, u16)> {
        let Slot {
            context, address, ..
        } = *self.slot(id);
        let name =
            (index as u16 / 2) | u16::from(address) << 4 | 2 << 11 | (index as u16 % 2) << 15;
        match &mut self.device(bits(context.0[2], 0, 8)).ok()?.function {
            Function::Hub(hub) if index != device::CONTROL => Some((hub, name)),
            _ => None,
        }
    }

    /// Checks a slot context against the device and the hubs above it.
    pub(super) fn check_slot(&mut self, context: SlotContext) -> Answer<()> {
        let mut hubs = Vec::new();
        let port = context.walk(&mut self.ports, |address, speed, port| {
            hubs.push((address, speed, port))
        })?;
        let speed = port.reachable().ok_or(Refusal::Silence)?.speed;
        require(
            bits(context.0[0], 20, 4) == speed as u32,
            "the slot's speed",
        )?;
        require(!bit(context.0[0], 25), "no hub has multiple translators")?;
        let mut translator = 0;
        for (address, hub_speed, port) in hubs {
            let found = self
                .state
                .slots
                .iter()
                .find(|(_, slot)| slot.address == address);
            let (id, slot) = found.ok_or(Refusal::Violation("a hub on the route has no slot"))?;
            let [first, second, third] = slot.context.0;
            require(
                bit(first, 26) && second >> 24 == hub::PORTS.into(),
                "a hub was not declared",
            )?;
            let think_time = if hub_speed == Speed::High {
                hub::THINK_TIME
            } else {
                0
            };
            require(
                bits(third, 16, 2) == think_time.into(),
                "the hub's think time",
            )?;
            if hub_speed == Speed::High && speed != Speed::High {
                translator = id | port << 8;
            }
        }
        require(
            bits(context.0[2], 0, 16) == translator,
            "the transaction translator",
        )
    }

    /// Reads and checks an endpoint of an input context.
    pub(super) fn load_endpoint(&mut self, id: u32, input: u64, index: usize) -> Answer<Endpoint> {
        let context: [u32; 5] = self
            .dma
            .words(input + (index as u64 + 1) * self.context_bytes);
        let dequeue = self.checked_dequeue(join(context[2], context[3]));
        self.note_ring(dequeue.at);
        assert_eq!(bits(context[0], 0, 16), 0, "the state, Mult and streams");
        assert_ne!(bits(context[1], 1, 2), 0, "errors would be retried forever");
        assert_ne!(bits(context[4], 0, 16), 0, "the average TRB length");
        let endpoint = Endpoint {
            state: EndpointState::Running,
            context,
            dequeue,
            is_busy: false,
            sequence: 0,
        };
        let is_behind_hub = self.slot(id).context.route() != 0;
        let Ok(device) = self.device(id) else {
            return Ok(endpoint);
        };
        let burst = if device.speed == Speed::Super {
            device::MAX_BURST.into()
        } else {
            0
        };
        let (kind, packet, burst) = match index {
            device::CONTROL if device.speed == Speed::Full => (4, endpoint.packet(), 0),
            device::CONTROL => (4, device.control_packet, 0),
            device::INTERRUPT_IN => {
                let intervals = if device.speed == Speed::Full {
                    3..=10
                } else {
                    0..=15
                };
                require(intervals.contains(&bits(context[0], 16, 8)), "the interval")?;
                require(context[4] >> 16 != 0, "the payload of an interval")?;
                (7, 2, 0)
            }
            // The VL805 corrupts OUT bursts that go through a hub.
            device::BULK_OUT if is_behind_hub => (2, device.bulk_packet(), 0),
            device::BULK_OUT => (2, device.bulk_packet(), burst),
            device::BULK_IN => (6, device.bulk_packet(), burst),
            _ => return Err(Refusal::Violation("the device has no such endpoint")),
        };
        require(bits(context[1], 3, 3) == kind, "the endpoint's type")?;
        require(endpoint.packet() == packet, "the endpoint's packet size")?;
        require(endpoint.burst() == burst, "the endpoint's burst size")?;
        Ok(endpoint)
    }

    pub(super) fn checked_dequeue(&self, pointer: u64) -> Dequeue {
        let dequeue = Dequeue::new(pointer);
        assert_ne!(
            self.dma.trb(dequeue.at).kind(),
            LINK,
            "the VL805 sticks on a link TRB"
        );
        dequeue
    }

    /// Writes a slot's output context.
    pub(super) fn publish(&mut self, id: u32) {
        let (slot, size) = (&self.state.slots[&id], self.context_bytes);
        let output = self
            .dma
            .pointer(self.state.context_array + 8 * u64::from(id), 32 * size);
        let [first, second, third] = slot.context.0;
        let state = (slot.state as u32) << 27 | u32::from(slot.address);
        self.dma.write_words(output, [first, second, third, state]);
        for (&index, endpoint) in &slot.endpoints {
            let mut words = endpoint.context;
            words[0] |= endpoint.state as u32;
            // The VL805 does not update the cycle state.
            words[2] = endpoint.dequeue.at as u32 | words[2] & 1;
            self.dma.write_words(output + index as u64 * size, words);
        }
    }
}
