//! Passes what the cores execute to the rules.

use std::ops::Range;

use crate::cache::DataCache;
use crate::decode::{Instruction, Operation};
use crate::devices::RegisterAccess;
use crate::lines::{LINE_BYTES, Line};
use crate::machine::{Core, MAX_CORES, Machine, Register, Zeroed, exception_level};
use crate::options::Options;
use crate::report::{Place, Report};
use crate::rules::code::CodeRule;
use crate::rules::dma::DmaRule;
use crate::rules::stage2::Stage2Rule;
use crate::rules::{instructions, uncached};
use crate::stage1::{self, TRANSLATES};

/// The end of the guest machine's flash, which firmware maps one to one and uncached.
pub const FLASH_END: u64 = 0x0800_0000;
/// SCTLR_ELx.M and C. Without both, data accesses bypass the caches.
const CACHED: u64 = TRANSLATES | 1 << 2;

/// A load or store.
#[derive(Clone, Copy, Debug)]
pub struct Access {
    /// The instruction.
    pub place: Place,
    /// The virtual address.
    pub address: u64,
    /// The physical address.
    pub physical: u64,
    /// How many bytes.
    pub bytes: u64,
    /// Whether it is a store.
    pub is_store: bool,
}

impl Access {
    fn range(&self) -> Range<u64> {
        self.physical..self.physical + self.bytes
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct CoreState {
    el2_is_cached: bool,
    guest_is_cached: bool,
    /// The virtual and physical address of the line that the guest maintained last.
    maintained: Option<(u64, u64)>,
}

/// The state of all rules.
#[derive(Default)]
pub struct Checker {
    options: Options,
    cores: [CoreState; MAX_CORES],
    /// Until a core turns its caches on, no line can be dirty, and there is nothing to check.
    has_cached: bool,
    cache: DataCache,
    dma: DmaRule,
    code: CodeRule,
    stage2: Stage2Rule,
    report: Report,
}

impl Checker {
    /// A checker for a board that has not run yet.
    pub fn new(options: Options) -> Self {
        Self {
            options,
            ..Self::default()
        }
    }

    /// What it has found so far.
    pub fn report(&self) -> &Report {
        &self.report
    }

    /// Whether all accesses of the guest on this core matter. Otherwise only those below [`FLASH_END`] do.
    pub fn watches_guest(&self, core: Core) -> bool {
        !self.cores[core].guest_is_cached || !self.options.devices.is_empty()
    }

    /// EL2 is about to execute an instruction for the first time. Returns it if it is to be [executed](Self::execute).
    pub fn fetch_el2(&mut self, word: u32, place: Place, link: Place) -> Option<Instruction> {
        instructions::check(word, place, link, &self.options.lacking, &mut self.report);
        let instruction = Instruction::decode(word)?;
        // EL2 writes SCTLR_EL1 for a guest that it is not in; `eret` reads it.
        let is_needed = instruction.operation != Operation::SetGuestControl;
        (is_needed && !self.options.ignored.contains(&instruction.name)).then_some(instruction)
    }

    /// A guest is about to run code in this line for the first time since it was written. `control` is its
    /// SCTLR_EL1.
    pub fn fetch_guest_line(&mut self, line: Line, place: Place, control: u64) {
        self.code.fetch(line, place, &mut self.report);
        if control & CACHED != CACHED {
            uncached::check(&self.cache, line, place, &mut self.report);
        }
    }

    /// Returns a guest's instruction if it is to be [executed](Self::execute).
    pub fn fetch_guest(&self, word: u32) -> Option<Instruction> {
        Instruction::decode(word).filter(|it| match it.operation {
            Operation::Zero => !self.options.devices.is_empty(),
            Operation::InvalidateTlb(_)
            | Operation::StoreBarrier
            | Operation::InnerBarrier
            | Operation::OuterBarrier
            | Operation::SetControl
            | Operation::Return
            | Operation::Wait => false,
            _ => true,
        })
    }

    /// A core is about to execute an instruction.
    pub fn execute(
        &mut self,
        core: Core,
        instruction: Instruction,
        place: Place,
        machine: &impl Machine,
    ) {
        let operand = || machine.register(instruction.operand);
        let is_el2 = place.is_image();
        match instruction.operation {
            Operation::InvalidateAllCode if is_el2 => self.code.invalidate_all(core),
            Operation::InvalidateLocalCode if is_el2 => {}
            // HCR_EL2.FB broadcasts a guest's, and its barriers are its own concern.
            Operation::InvalidateAllCode | Operation::InvalidateLocalCode => {
                self.code.invalidate_all(core);
                self.code.complete(core);
            }
            Operation::InvalidateTlb(invalidation) => {
                let vttbr = machine.register(Register::Stage2Table);
                self.stage2.invalidate(core, vttbr, invalidation, operand());
            }
            Operation::StoreBarrier => self.stage2.publish(core),
            Operation::InnerBarrier => {
                self.code.complete(core);
                self.stage2.complete(core);
            }
            Operation::OuterBarrier => {
                self.complete_cache_maintenance(core);
                self.stage2.complete(core);
            }
            Operation::SetGuestControl => {
                self.cores[core].guest_is_cached = operand() & CACHED == CACHED
            }
            Operation::SetControl => {
                self.cores[core].el2_is_cached = operand() & CACHED == CACHED;
                self.has_cached |= self.cores[core].el2_is_cached;
            }
            Operation::Return => self.enter_guest(core, place, machine),
            Operation::Wait => self.stage2.finish(core, place, &mut self.report),
            // EL2's map is the identity.
            by_address if is_el2 => {
                self.maintain(core, by_address, Line::of(operand()), place, machine)
            }
            by_address => {
                if let Some(line) = self.guest_line(core, operand(), machine) {
                    self.maintain(core, by_address, line, place, machine);
                    // A guest's barriers are its own concern.
                    self.complete_cache_maintenance(core);
                }
            }
        }
    }

    fn complete_cache_maintenance(&mut self, core: Core) {
        self.cache.complete(core);
        self.dma.complete(core);
        self.code.complete(core);
    }

    fn enter_guest(&mut self, core: Core, place: Place, machine: &impl Machine) {
        if exception_level(machine.register(Register::SavedPstate)) < 2 {
            let state = &mut self.cores[core];
            state.guest_is_cached = machine.register(Register::GuestControl) & CACHED == CACHED;
            state.maintained = None;
            let vttbr = machine.register(Register::Stage2Table);
            self.stage2
                .enter(core, vttbr, place, machine, &mut self.report);
        }
    }

    /// The line at a guest's virtual address. A loop over a page costs one walk.
    fn guest_line(&mut self, core: Core, address: u64, machine: &impl Machine) -> Option<Line> {
        let address = Line::of(address).address();
        let physical = match self.cores[core].maintained.take() {
            Some((last, physical))
                if address == last.wrapping_add(LINE_BYTES) && !address.is_multiple_of(4096) =>
            {
                physical + LINE_BYTES
            }
            _ => stage1::translate(machine, address, |ipa| self.stage2.translate(core, ipa))?,
        };
        self.cores[core].maintained = Some((address, physical));
        Some(Line::of(physical))
    }

    fn maintain(
        &mut self,
        core: Core,
        operation: Operation,
        line: Line,
        place: Place,
        machine: &impl Machine,
    ) {
        match operation {
            Operation::Zero => {
                let physical = line.address();
                let access = Access {
                    place,
                    address: physical,
                    physical,
                    bytes: LINE_BYTES,
                    is_store: true,
                };
                self.access_memory(core, &access, &Zeroed(machine));
            }
            Operation::InvalidateCodeLine => self.code.invalidate(core, line),
            Operation::CleanToUnification => self.code.clean(core, line),
            // Under stage 2 a guest's invalidation cleans as well.
            Operation::Invalidate if place.is_image() => {
                self.dma.discard(line, place, &self.cache, &mut self.report);
                self.cache.discard(line);
                self.dma.invalidate(core, line);
            }
            _ => {
                self.cache.clean(core, line);
                self.code.clean(core, line);
                if operation != Operation::Clean {
                    self.dma.invalidate(core, line);
                }
            }
        }
    }

    /// A core has made an access. `value` gives what was loaded or stored.
    pub fn access(
        &mut self,
        core: Core,
        access: &Access,
        value: impl FnOnce() -> u32,
        machine: &impl Machine,
    ) {
        let mut devices = self.options.devices.iter_mut();
        let Some(device) = devices.find(|it| it.registers.contains(&access.physical)) else {
            self.access_memory(core, access, machine);
            return self.poll_devices(access, machine);
        };
        let offset = access.physical - device.registers.start;
        let register = match access.is_store {
            true => RegisterAccess::Write(offset, value()),
            false => RegisterAccess::Read(offset, value()),
        };
        for handover in device.decoder.decode(register, machine) {
            self.dma
                .hand_over(handover, access.place, &self.cache, &mut self.report);
        }
    }

    fn poll_devices(&mut self, access: &Access, machine: &impl Machine) {
        for device in &mut self.options.devices {
            let is_polled = |address| access.range().contains(&address);
            if !access.is_store && device.decoder.polled_address().is_some_and(is_polled) {
                for handover in device.decoder.poll(machine) {
                    self.dma
                        .hand_over(handover, access.place, &self.cache, &mut self.report);
                }
            }
        }
    }

    fn access_memory(&mut self, core: Core, access: &Access, machine: &impl Machine) {
        let Access {
            place, is_store, ..
        } = *access;
        let is_cached = if place.is_image() {
            self.stage2.leave(core);
            self.cores[core].el2_is_cached
        } else {
            self.cores[core].guest_is_cached && !self.is_flash(core, access)
        };
        for line in Line::covering(access.range()) {
            if is_cached {
                self.dma.access(line, is_store, place, &mut self.report);
            } else if self.has_cached {
                uncached::check(&self.cache, line, place, &mut self.report);
            }
            if is_cached && is_store {
                self.cache.write(line, place);
                if place.is_image() {
                    self.code.write(line, place);
                }
            }
        }
        if is_store && place.is_image() {
            self.stage2
                .write(core, access.range(), place, machine, &mut self.report);
        }
    }

    fn is_flash(&self, core: Core, access: &Access) -> bool {
        access.address < FLASH_END
            && self.stage2.translate(core, access.address) == Some(access.physical)
    }
}

#[cfg(test)]
mod tests;
