//! The command ring (xHCI 4.6).

use super::super::device::{Answer, CONTROL, Refusal, require};
use super::super::{MS, bit, bits};
use super::contexts::{EndpointState, Slot, SlotContext, SlotState};
use super::ring::{Code, LINK, Trb};
use super::{CONFIG, Xhci};

const ENABLE_SLOT: u32 = 9;
const DISABLE_SLOT: u32 = 10;
const ADDRESS_DEVICE: u32 = 11;
const CONFIGURE_ENDPOINT: u32 = 12;
const EVALUATE_CONTEXT: u32 = 13;
const RESET_ENDPOINT: u32 = 14;
const STOP_ENDPOINT: u32 = 15;
const SET_DEQUEUE: u32 = 16;
const NO_OP: u32 = 23;
const COMPLETION_EVENT: u32 = 33 << 10;

impl Xhci {
    pub(super) fn run_commands(&mut self) {
        while self.state.has_commands && !self.state.is_hung {
            let mut next = self.state.commands;
            match next.take(&self.dma, &self.state.ring_starts) {
                None => self.state.has_commands = false,
                Some(trb) if trb.kind() == LINK => {}
                Some(trb) => {
                    let mut id = trb.control >> 24;
                    let outcome = self.execute(trb, &mut id);
                    let Some(code) = outcome.map_or_else(|refusal| self.code_for(refusal), Some)
                    else {
                        return;
                    };
                    self.post(trb.at, code, COMPLETION_EVENT | id << 24);
                }
            }
            self.state.commands = next;
        }
    }

    pub(super) fn abort_command(&mut self) {
        if self.state.is_hung || !self.state.are_commands_running || !self.is_running() {
            return;
        }
        self.run_commands();
        if let Some(trb) = self.state.commands.take(&self.dma, &[]) {
            self.post(
                trb.at,
                Code::Aborted,
                COMPLETION_EVENT | trb.control & 0xff << 24,
            );
        }
        (self.state.are_commands_running, self.state.has_commands) = (false, false);
        self.post(self.state.commands.at, Code::RingStopped, COMPLETION_EVENT);
    }

    fn execute(&mut self, trb: Trb, id: &mut u32) -> Answer<Code> {
        match trb.kind() {
            NO_OP => {}
            ENABLE_SLOT => {
                // Slots are handed out in turn, so that a driver sees all of their numbers.
                let (slots, last) = (self.get(CONFIG), self.state.last_slot);
                let mut ids = (0..slots).map(|step| (last + step) % slots + 1);
                let Some(free) = ids.find(|id| !self.state.slots.contains_key(id)) else {
                    return Ok(Code::NoSlots);
                };
                self.state.slots.insert(free, Slot::default());
                (*id, self.state.last_slot) = (free, free);
            }
            DISABLE_SLOT => {
                let is_busy = self
                    .slot(*id)
                    .endpoints
                    .values()
                    .any(|endpoint| endpoint.is_busy);
                assert!(!is_busy, "a slot was disabled during a transfer");
                self.state.slots.remove(id);
            }
            ADDRESS_DEVICE => self.address_device(*id, trb)?,
            CONFIGURE_ENDPOINT => self.configure_endpoints(*id, trb)?,
            EVALUATE_CONTEXT => {
                // It ignores the hub fields, so all that it can do for this driver is to set a packet size.
                let (dropped, added, _) = self.input(trb);
                assert_eq!(
                    (dropped, added & !1),
                    (0, 2),
                    "the flags of Evaluate Context"
                );
                let [_, sizes] = self.dma.words(trb.parameter + 2 * self.context_bytes);
                assert!(
                    matches!(sizes >> 16, 8 | 16 | 32 | 64 | 512),
                    "the packet size"
                );
                self.endpoint(*id, CONTROL).context[1] = sizes;
            }
            RESET_ENDPOINT | STOP_ENDPOINT | SET_DEQUEUE => {
                return Ok(self.change_endpoint(*id, trb));
            }
            kind => panic!("TRB type {kind} is on the command ring"),
        }
        Ok(Code::Success)
    }

    /// Reads an input context's drop flags, add flags and slot context.
    fn input(&self, trb: Trb) -> (u32, u32, SlotContext) {
        let (at, size) = (trb.parameter, self.context_bytes);
        assert!(
            at.is_multiple_of(16) && at % 4096 + 33 * size <= 4096,
            "a misplaced input context"
        );
        let [dropped, added] = self.dma.words(at);
        (dropped, added, SlotContext(self.dma.words(at + size)))
    }

    fn address_device(&mut self, id: u32, trb: Trb) -> Answer<()> {
        let (dropped, added, context) = self.input(trb);
        assert_eq!(
            (dropped, added, context.entries()),
            (0, 3, 1),
            "the flags of Address Device"
        );
        assert!(
            self.slot(id).state <= SlotState::Default,
            "the slot has an address"
        );
        let place = |context: SlotContext| (context.root_port(), context.route());
        let mut others = self.state.slots.iter().filter(|(other, _)| **other != id);
        assert!(
            others.all(|(_, slot)| place(slot.context) != place(context)),
            "a port has two slots"
        );
        self.check_slot(context)?;
        let now = self.now;
        let port = context.walk(&mut self.ports, |_, _, _| {})?;
        if !port.is_super {
            require(
                now >= port.since + 10 * MS,
                "a device needs 10 ms after a reset",
            )?;
            require(
                self.ports[0].unaddressed() <= 1,
                "two devices listen to address 0",
            )?;
        }
        self.slot(id).context = context;
        let endpoint = self.load_endpoint(id, trb.parameter, CONTROL)?;
        if bit(trb.control, 9) {
            self.slot(id).state = SlotState::Default;
        } else {
            // An address need not equal the slot's number.
            let address = id as u8 + 40;
            self.device(id)?
                .set_address(now, address)
                .map_err(|refusal| match refusal {
                    Refusal::Nak => Refusal::Nak,
                    _ => Refusal::Silence,
                })?;
            let slot = self.slot(id);
            (slot.state, slot.address) = (SlotState::Addressed, address);
        }
        self.slot(id).endpoints.insert(CONTROL, endpoint);
        self.publish(id);
        Ok(())
    }

    fn configure_endpoints(&mut self, id: u32, trb: Trb) -> Answer<()> {
        let (dropped, added, context) = self.input(trb);
        assert_eq!(
            (dropped & 3, added & 3),
            (0, 1),
            "the flags of Configure Endpoint"
        );
        assert!(
            self.slot(id).state >= SlotState::Addressed,
            "the slot has no address"
        );
        let mut endpoints = self.slot(id).endpoints.clone();
        for index in 2..32 {
            if bit(dropped, index as u32)
                && let Some(old) = endpoints.remove(&index)
            {
                assert!(
                    !old.is_busy && old.state != EndpointState::Halted,
                    "a busy or halted endpoint was dropped"
                );
            }
            if bit(added, index as u32) {
                let old = endpoints.insert(index, self.load_endpoint(id, trb.parameter, index)?);
                assert!(old.is_none(), "an endpoint was added twice");
            }
        }
        assert!(
            endpoints.keys().all(|&index| index <= context.entries()),
            "too few context entries"
        );
        let slot = self.slot(id);
        let identity =
            |SlotContext([first, second, third])| (first << 8, bits(second, 16, 8), third << 16);
        assert_eq!(
            identity(context),
            identity(slot.context),
            "the slot's route or speed changed"
        );
        (slot.state, slot.context, slot.endpoints) = (SlotState::Configured, context, endpoints);
        self.publish(id);
        Ok(())
    }

    fn change_endpoint(&mut self, id: u32, trb: Trb) -> Code {
        let index = bits(trb.control, 16, 5) as usize;
        let Some(&endpoint) = self.slot(id).endpoints.get(&index) else {
            return Code::ContextStateError;
        };
        match (trb.kind(), endpoint.state) {
            (RESET_ENDPOINT, EndpointState::Halted) if bit(trb.control, 9) => {}
            (RESET_ENDPOINT, EndpointState::Halted) => self.endpoint(id, index).sequence = 0,
            (STOP_ENDPOINT, EndpointState::Running) => self.stop(id, index),
            (SET_DEQUEUE, EndpointState::Stopped) => {
                self.endpoint(id, index).dequeue = self.checked_dequeue(trb.parameter)
            }
            _ => return Code::ContextStateError,
        }
        self.endpoint(id, index).state = EndpointState::Stopped;
        self.publish(id);
        Code::Success
    }
}
