//! Rule 4: a stage 2 entry that a TLB may hold changes only by break-before-make, and what is taken from a guest is
//! invalidated on every core (Arm ARM DDI 0487, D8.17).
//!
//! The rule keeps a copy of a guest's tables from the moment a core enters it, until all its TLB entries are
//! invalidated while no core is in it. Tables have 4 KiB granules and start at level 1.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::machine::{Core, MAX_CORES, Machine, OUTPUT_ADDRESS};
use crate::report::{Place, Report, Rule, Violation};

const TABLE_BYTES: u64 = 4096;
/// An entry of the root table maps 2 to the power of this many bytes, and one of the last level 2 to that of the next.
const ROOT_SHIFT: u32 = 30;
const PAGE_SHIFT: u32 = 12;

const VALID: u64 = 1 << 0;
const TABLE: u64 = 1 << 1;
/// S2AP and the access flag, which allow something when they are set, and XN, which does when it is clear.
const ALLOWS: u64 = 3 << 6 | 1 << 10;
const FORBIDS: u64 = 3 << 53;
/// Bits that the hardware ignores.
const SOFTWARE: u64 = 15 << 55;

/// A TLB invalidation that reaches every core, for the VMID in VTTBR_EL2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Invalidation {
    /// The stage 2 entries of one IPA.
    Address,
    /// All entries that combine both stages.
    Combined,
    /// Everything.
    Guest,
}

/// How far the invalidation of an old entry has come. Each step needs the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Stored,
    Published,
    InvalidatingAddress,
    AddressInvalidated,
    InvalidatingRest,
}

/// An entry that has left its table, and may still be in a TLB.
#[derive(Debug)]
struct OldEntry {
    vmid: u16,
    ipas: Range<u64>,
    /// Whether it was made invalid. Otherwise it only lost a permission.
    is_broken: bool,
    /// One invalidation by address does not cover all the pages below a table.
    was_table: bool,
    /// The tables that were unlinked with it.
    tables: Vec<u64>,
    core: Core,
    place: Place,
    step: Step,
}

#[derive(Debug)]
struct Table {
    vmid: u16,
    first_ipa: u64,
    shift: u32,
    entries: Vec<u64>,
}

/// The table that a descriptor points to, at the level with this shift.
fn next_table(descriptor: u64, shift: u32) -> Option<u64> {
    let is_table = shift > PAGE_SHIFT && descriptor & (VALID | TABLE) == VALID | TABLE;
    is_table.then_some(descriptor & OUTPUT_ADDRESS)
}

const fn vmid_of(vttbr: u64) -> u16 {
    (vttbr >> 48) as u16
}

fn violation(fault: &'static str, subject: u64, places: [(&'static str, Place); 2]) -> Violation {
    Violation {
        rule: Rule::Stage2,
        fault,
        subject,
        places,
    }
}

/// What the TLBs may hold.
#[derive(Debug, Default)]
pub struct Stage2Rule {
    /// By physical address.
    tables: BTreeMap<u64, Table>,
    /// For each VMID its root table, and where it was first entered.
    roots: BTreeMap<u16, (u64, Place)>,
    old: Vec<OldEntry>,
    /// The tables that a walker may still reach through an old entry, and where each was unlinked.
    unlinked: BTreeMap<u64, Place>,
    /// The VMID of the guest that each core is in.
    running: [Option<u16>; MAX_CORES],
    /// The VMIDs that each core is invalidating as a whole.
    invalidating: [Vec<u16>; MAX_CORES],
}

impl Stage2Rule {
    /// A core enters the guest with this VTTBR_EL2.
    pub fn enter(
        &mut self,
        core: Core,
        vttbr: u64,
        place: Place,
        machine: &impl Machine,
        report: &mut Report,
    ) {
        self.finish(core, place, report);
        let (vmid, root) = (vmid_of(vttbr), vttbr & OUTPUT_ADDRESS);
        self.running[core] = Some(vmid);
        match self.roots.get(&vmid) {
            Some(&(known, _)) if known == root => return,
            Some(&(_, first)) => {
                let places = [
                    ("first entered", first),
                    ("entered with other tables", place),
                ];
                report.add(violation(
                    "a VMID is reused without its invalidation",
                    0,
                    places,
                ));
                self.forget(vmid);
            }
            None => {}
        }
        self.roots.insert(vmid, (root, place));
        self.copy_table(root, vmid, 0, ROOT_SHIFT, machine);
    }

    /// A core is at EL2.
    pub fn leave(&mut self, core: Core) {
        self.running[core] = None;
    }

    /// A core goes on to a guest or to sleep, so it must have invalidated what it changed.
    pub fn finish(&mut self, core: Core, place: Place, report: &mut Report) {
        for old in self.old.extract_if(.., |it| it.core == core) {
            for table in &old.tables {
                self.unlinked.remove(table);
            }
            let places = [("changed", old.place), ("left", place)];
            report.add(violation(
                "an entry is changed and not invalidated",
                old.ipas.start,
                places,
            ));
        }
    }

    /// The physical address of an IPA of the guest that a core is in.
    pub fn translate(&self, core: Core, ipa: u64) -> Option<u64> {
        let mut table = &self.tables[&self.roots.get(&self.running[core]?)?.0];
        loop {
            let descriptor = *table
                .entries
                .get(((ipa - table.first_ipa) >> table.shift) as usize)?;
            let within = ipa & ((1 << table.shift) - 1);
            match next_table(descriptor, table.shift) {
                Some(next) => table = self.tables.get(&next)?,
                None => {
                    return (descriptor & VALID != 0)
                        .then_some(descriptor & OUTPUT_ADDRESS | within);
                }
            }
        }
    }

    /// EL2 has stored to a range within one page.
    pub fn write(
        &mut self,
        core: Core,
        range: Range<u64>,
        place: Place,
        machine: &impl Machine,
        report: &mut Report,
    ) {
        let page = range.start & OUTPUT_ADDRESS;
        if let Some(&unlinked) = self.unlinked.get(&page) {
            report.count(Rule::Stage2);
            let places = [("unlinked", unlinked), ("written", place)];
            report.add(violation(
                "an unlinked table is written before its invalidation",
                range.start,
                places,
            ));
        }
        if self.tables.contains_key(&page) {
            for address in (range.start & !7..range.end).step_by(8) {
                self.write_entry(core, address, place, machine, report);
            }
        }
    }

    fn write_entry(
        &mut self,
        core: Core,
        address: u64,
        place: Place,
        machine: &impl Machine,
        report: &mut Report,
    ) {
        let Some(table) = self.tables.get_mut(&(address & OUTPUT_ADDRESS)) else {
            return;
        };
        report.count(Rule::Stage2);
        let index = address % TABLE_BYTES / 8;
        let new = machine.word(address);
        let old = std::mem::replace(&mut table.entries[index as usize], new);
        let (vmid, shift) = (table.vmid, table.shift);
        let ipa = table.first_ipa + (index << shift);
        let ipas = ipa..ipa + (1 << shift);
        let [unlinked, linked] = [old, new].map(|it| next_table(it, shift));
        let mut tables = Vec::new();
        if unlinked != linked {
            unlinked.inspect(|&table| tables = self.drop_table(table));
            linked.inspect(|&table| self.copy_table(table, vmid, ipa, shift - 9, machine));
        }
        match (old & VALID != 0, new & VALID != 0) {
            (false, true) => self.check_make(vmid, &ipas, place, report),
            (true, true) if (old ^ new) & !(ALLOWS | FORBIDS | SOFTWARE) != 0 => {
                let places = [("guest entered", self.roots[&vmid].1), ("replaced", place)];
                report.add(violation(
                    "a valid entry is replaced without a break",
                    ipa,
                    places,
                ));
            }
            (true, is_valid)
                if !is_valid || old & !new & ALLOWS != 0 || new & !old & FORBIDS != 0 =>
            {
                self.unlinked.extend(tables.iter().map(|&it| (it, place)));
                self.old.push(OldEntry {
                    vmid,
                    ipas,
                    is_broken: !is_valid,
                    was_table: unlinked.is_some(),
                    tables,
                    core,
                    place,
                    step: Step::Stored,
                });
            }
            // A TLB that lacks a new permission only causes another fault.
            _ => {}
        }
    }

    fn check_make(&self, vmid: u16, ipas: &Range<u64>, place: Place, report: &mut Report) {
        let overlaps = |it: &&OldEntry| it.ipas.start < ipas.end && ipas.start < it.ipas.end;
        let mut broken = self.old.iter().filter(|it| it.vmid == vmid && it.is_broken);
        if let Some(old) = broken.find(overlaps) {
            let places = [("broken", old.place), ("made", place)];
            report.add(violation(
                "an entry is made before the old one is invalidated",
                ipas.start,
                places,
            ));
        }
    }

    /// A core starts an invalidation. `operand` is the instruction's.
    pub fn invalidate(&mut self, core: Core, vttbr: u64, invalidation: Invalidation, operand: u64) {
        let vmid = vmid_of(vttbr);
        let ipa = operand << PAGE_SHIFT & OUTPUT_ADDRESS;
        for old in self
            .old
            .iter_mut()
            .filter(|it| it.core == core && it.vmid == vmid)
        {
            old.step = match (invalidation, old.step) {
                (_, Step::Stored) => Step::Stored,
                (Invalidation::Address, Step::Published)
                    if !old.was_table && old.ipas.contains(&ipa) =>
                {
                    Step::InvalidatingAddress
                }
                (Invalidation::Combined, Step::AddressInvalidated) | (Invalidation::Guest, _) => {
                    Step::InvalidatingRest
                }
                (_, step) => step,
            };
        }
        if invalidation == Invalidation::Guest {
            self.invalidating[core].push(vmid);
        }
    }

    /// A core's stores become visible to every table walker.
    pub fn publish(&mut self, core: Core) {
        self.advance(core, Step::Stored, Step::Published);
    }

    /// A barrier completes a core's stores and invalidations.
    pub fn complete(&mut self, core: Core) {
        self.publish(core);
        self.advance(core, Step::InvalidatingAddress, Step::AddressInvalidated);
        let is_gone = |it: &mut OldEntry| it.core == core && it.step == Step::InvalidatingRest;
        for table in self.old.extract_if(.., is_gone).flat_map(|it| it.tables) {
            self.unlinked.remove(&table);
        }
        while let Some(vmid) = self.invalidating[core].pop() {
            if !self.running.contains(&Some(vmid)) {
                self.forget(vmid);
            }
        }
    }

    fn advance(&mut self, core: Core, from: Step, to: Step) {
        for old in self
            .old
            .iter_mut()
            .filter(|it| it.core == core && it.step == from)
        {
            old.step = to;
        }
    }

    fn copy_table(
        &mut self,
        address: u64,
        vmid: u16,
        first_ipa: u64,
        shift: u32,
        machine: &impl Machine,
    ) {
        let mut bytes = [0; TABLE_BYTES as usize];
        machine.read(address, &mut bytes);
        let words = bytes.as_chunks().0.iter();
        let entries: Vec<_> = words.map(|it| u64::from_le_bytes(*it)).collect();
        for (&entry, index) in entries.iter().zip(0u64..) {
            if let Some(next) = next_table(entry, shift) {
                let ipa = first_ipa + (index << shift);
                self.copy_table(next, vmid, ipa, shift - 9, machine);
            }
        }
        self.tables.insert(
            address,
            Table {
                vmid,
                first_ipa,
                shift,
                entries,
            },
        );
    }

    /// Drops the copies of a table and of those below it, and returns their addresses.
    fn drop_table(&mut self, address: u64) -> Vec<u64> {
        let Some(table) = self.tables.remove(&address) else {
            return Vec::new();
        };
        let below = table
            .entries
            .iter()
            .filter_map(|&it| next_table(it, table.shift));
        below
            .flat_map(|next| self.drop_table(next))
            .chain([address])
            .collect()
    }

    fn forget(&mut self, vmid: u16) {
        if let Some((root, _)) = self.roots.remove(&vmid) {
            self.drop_table(root);
        }
    }
}

#[cfg(test)]
mod tests;
