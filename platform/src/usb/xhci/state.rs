//! A running controller's rings and slots, and what its events do to them. Nothing here waits.

use alloc::vec::Vec;

use super::commands::Commands;
use super::memory::{Arena, PAGE_WORDS, SharedPage};
use super::pipe::{FollowUp, PipeId};
use super::registers::{Registers, Tables, port};
use super::ring::{EVENT_TRBS, EventRing};
use super::slot::{Route, SLOT_PAGES, Slot, SlotId};
use super::trb::{Trb, code, kind};
use crate::device::Host;
use crate::usb::Error;

/// How often the controller's health and the commands' timeouts are checked while it is polled.
const CHECK_US: u64 = 50_000;
/// The table of contexts, the table of scratchpads, the command ring, the event ring and its table of segments.
const OWN_PAGES: usize = 5;

pub struct State {
    /// The controller has been shut down, and its registers and memory may belong to its successor.
    pub failure: Option<Error>,
    /// When events were last looked for. A timeout counts only if it had passed by then.
    pub now: u64,
    check_at: u64,
    pub commands: Commands,
    pub events: EventRing,
    /// How many events the controller knows to be consumed.
    released: usize,
    /// The interrupt has been acknowledged, and not rearmed.
    pub is_acknowledged: bool,
    contexts: SharedPage,
    /// Both by the slot's number less one.
    slots: Vec<Option<Slot>>,
    slot_pages: Vec<[SharedPage; SLOT_PAGES]>,
    generation: u32,
}

impl State {
    /// Lays out the memory of a controller that has been reset.
    pub fn new(
        registers: &Registers<impl Host>,
        arena: &mut Arena,
    ) -> Result<(Self, Tables), Error> {
        let (host, slots) = (&registers.function.host, usize::from(registers.slots));
        if registers.scratchpads > PAGE_WORDS {
            return Err(Error::UnsupportedController);
        }
        let pages = arena.pages(host, OWN_PAGES + registers.scratchpads + slots * SLOT_PAGES)?;
        let (own, rest) = pages
            .split_first_chunk::<OWN_PAGES>()
            .ok_or(Error::Memory)?;
        let [contexts, scratchpad_table, commands, events, event_segments] = *own;
        let (scratchpads, slot_pages) = rest.split_at(registers.scratchpads);
        contexts.clear(host);
        for (index, page) in scratchpads.iter().enumerate() {
            page.clear(host);
            scratchpad_table.set(index, page.bus);
        }
        if !scratchpads.is_empty() {
            contexts.set(0, scratchpad_table.bus);
        }
        event_segments.set(0, events.bus);
        event_segments.set(1, EVENT_TRBS as u64);
        for table in [contexts, scratchpad_table, event_segments] {
            table.give(host, 0..PAGE_WORDS);
        }
        let state = Self {
            failure: None,
            now: host.now(),
            check_at: 0,
            commands: Commands::new(host, commands),
            events: EventRing::new(host, events),
            released: 0,
            is_acknowledged: false,
            contexts,
            slots: (0..slots).map(|_| None).collect(),
            slot_pages: slot_pages.as_chunks().0.into(),
            generation: 0,
        };
        let tables = Tables {
            contexts: contexts.bus,
            commands: state.commands.ring.enqueue_pointer(),
            event_segments: event_segments.bus,
            events: events.bus,
        };
        Ok((state, tables))
    }

    #[inline(always)]
    fn place(&mut self, number: u8) -> Option<&mut Option<Slot>> {
        self.slots.get_mut(usize::from(number).wrapping_sub(1))
    }

    /// A slot that has not been removed.
    #[inline(always)]
    pub fn slot(&mut self, id: SlotId) -> Result<&mut Slot, Error> {
        let slot = self.place(id.number).and_then(Option::as_mut);
        slot.filter(|it| it.id.generation == id.generation)
            .ok_or(Error::Disconnected)
    }

    pub fn has_free_slot(&self) -> bool {
        self.slots.iter().any(Option::is_none)
    }

    /// Sets up the slot that the controller has enabled, unless its number is impossible.
    pub fn add_slot(&mut self, host: &impl Host, number: u8, route: Route) -> Option<SlotId> {
        self.place(number).filter(|it| it.is_none())?;
        self.generation = self.generation.wrapping_add(1);
        let (id, index) = (
            SlotId {
                number,
                generation: self.generation,
            },
            usize::from(number),
        );
        let slot = Slot::new(host, id, route, self.slot_pages[index - 1]);
        self.contexts.set(index, slot.output.bus);
        self.contexts.give(host, index..index + 1);
        self.slots[index - 1] = Some(slot);
        Some(id)
    }

    pub fn remove_slot(&mut self, id: SlotId) {
        self.place(id.number).and_then(Option::take);
    }

    /// Shuts the controller down. It accesses no memory when this returns.
    #[cold]
    pub fn fail(&mut self, registers: &Registers<impl Host>) -> Error {
        *self.failure.get_or_insert_with(|| {
            let failure = registers.failure();
            registers.shut_down();
            failure
        })
    }

    /// Reads the clock, handles the events, and now and then checks the controller.
    #[inline(always)]
    pub fn poll(&mut self, registers: &Registers<impl Host>) {
        self.now = registers.function.host.now();
        self.take_events(registers);
        if self.now >= self.check_at {
            self.check(registers);
        }
    }

    #[cold]
    pub fn check(&mut self, registers: &Registers<impl Host>) {
        self.check_at = self.now + CHECK_US;
        if self.failure.is_none()
            && !(registers.is_running() && self.commands.check(registers, self.now))
        {
            self.fail(registers);
        }
    }

    #[inline(always)]
    pub fn take_events(&mut self, registers: &Registers<impl Host>) {
        while self.failure.is_none()
            && self.events.count.wrapping_sub(self.released) < EVENT_TRBS
            && let Some(event) = self.events.pop(&registers.function.host)
        {
            if event.kind() != kind::TRANSFER_EVENT {
                self.handle_other(registers, event);
            } else if let Some(Some(slot)) = self.place(event.slot())
                && let has_failed = slot.has_failed
                && let pipe = slot.pipe(PipeId::of_context(event.endpoint()))
                && pipe.context_index() == event.endpoint()
                && pipe.handle(event)
                && let FollowUp::Wanted(bytes) = pipe.follow_up
                && !has_failed
            {
                registers.synchronize();
                pipe.receive(bytes.into());
                pipe.publish(&registers.function.host, FollowUp::Started);
                registers.ring_doorbell(event.slot(), event.endpoint());
            }
        }
    }

    #[cold]
    #[inline(never)]
    fn handle_other(&mut self, registers: &Registers<impl Host>, event: Trb) {
        match event.kind() {
            kind::COMMAND_EVENT => self.commands.handle(registers, event),
            // The transfers of a device that was unplugged from a root port may never end by themselves.
            kind::PORT_EVENT => {
                const WORKING: u32 = port::CONNECTED | port::ENABLED;
                let slots = self.slots.iter_mut().flatten();
                for slot in slots.filter(|it| it.route.port.root() == event.port()) {
                    let status = registers.read_port(event.port());
                    slot.has_failed |= status & (WORKING | port::CONNECTION_CHANGED) != WORKING;
                }
            }
            kind::CONTROLLER_EVENT if event.code() != code::EVENT_RING_FULL => {
                self.fail(registers);
            }
            _ => {}
        }
    }

    /// Returns the consumed events to the controller.
    ///
    /// Only the task that the interrupt wakes `rearms` it. Any other may have consumed that task's event, so it keeps
    /// the last one back, for which the controller interrupts.
    #[inline(always)]
    pub fn release_events(&mut self, registers: &Registers<impl Host>, rearms: bool) {
        let count = self.events.count;
        if self.failure.is_some() {
            return;
        }
        if rearms && (self.is_acknowledged || self.released < count) {
            if !core::mem::take(&mut self.is_acknowledged) {
                registers.clear_interrupt(true);
            }
            self.released = count;
        } else if self.released + 1 < count {
            self.released = count - 1;
        } else {
            return;
        }
        registers.set_dequeue(self.events.pointer(self.released), rearms);
    }
}
