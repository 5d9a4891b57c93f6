//! The checker inside a running QEMU: finds the image, reads the board's RAM, and writes the report.

use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use crate::checker::Checker;
use crate::decode::Instruction;
use crate::lines::Line;
use crate::machine::{Machine, Register, exception_level};
use crate::options::Options;
use crate::report::Place;

/// The image's header: its size, Linux's magic number, and the mark that no other arm64 image has there.
const HEADER_BYTES: usize = 0x58;
const SIZE_AT: usize = 0x10;
const MARKS: [(usize, &[u8]); 2] = [(0x38, b"ARM\x64"), (0x50, b"PROT")];
/// A board that is killed cannot write its report at the end. So that is also written for each new kind of violation,
/// and after so many events.
const EVENTS_PER_REPORT: u64 = 1 << 20;

/// An instruction that QEMU is translating.
#[derive(Clone, Copy, Debug)]
pub struct Fetched {
    /// Its word.
    pub word: u32,
    /// Its virtual address.
    pub address: u64,
    /// Where QEMU keeps it, or 0 if it is not in RAM.
    pub host_address: u64,
}

/// What the checker wants to know when an instruction runs.
#[derive(Clone, Copy, Debug)]
pub struct Watch {
    /// The instruction's address.
    pub place: Place,
    /// If this is set, the instruction itself. Otherwise its loads and stores.
    pub instruction: Option<Instruction>,
}

/// The board's RAM. The plugin interface reads only virtual addresses, but QEMU maps all RAM in one piece, at a
/// distance from its physical addresses that the image's first instruction reveals.
struct Ram {
    process: File,
    distance: u64,
}

/// The board as the executing core sees it.
pub struct View<'a> {
    ram: &'a Ram,
    registers: fn(Register) -> u64,
}

impl Machine for View<'_> {
    fn register(&self, register: Register) -> u64 {
        (self.registers)(register)
    }

    fn read(&self, address: u64, bytes: &mut [u8]) {
        let read = self
            .ram
            .process
            .read_exact_at(bytes, address.wrapping_add(self.ram.distance));
        read.unwrap_or_else(|error| panic!("cannot read the board's RAM at {address:#x}: {error}"));
    }
}

/// All of the plugin's state.
pub struct Plugin {
    checker: Checker,
    ram: Ram,
    registers: fn(Register) -> u64,
    /// The image's physical addresses; empty until it starts.
    image: Range<u64>,
    report: PathBuf,
    events: u64,
    /// The violations that the written report describes.
    described: usize,
}

impl Plugin {
    /// `registers` reads those of the executing core.
    ///
    /// # Errors
    /// If the process's memory cannot be read.
    pub fn new(options: Options, registers: fn(Register) -> u64) -> Result<Self, String> {
        let process = File::open("/proc/self/mem");
        let process = process.map_err(|error| format!("cannot open /proc/self/mem: {error}"))?;
        Ok(Self {
            report: options
                .reports
                .join(format!("{}.report", std::process::id())),
            checker: Checker::new(options),
            ram: Ram {
                process,
                distance: 0,
            },
            registers,
            image: 0..0,
            events: 0,
            described: 0,
        })
    }

    /// Passes an event to the checker.
    pub fn with_checker(&mut self, event: impl FnOnce(&mut Checker, &View<'_>)) {
        let view = View {
            ram: &self.ram,
            registers: self.registers,
        };
        event(&mut self.checker, &view);
        self.events += 1;
        let described = self.checker.report().described();
        if described > self.described || self.events.is_multiple_of(EVENTS_PER_REPORT) {
            self.described = described;
            self.write_report();
        }
    }

    /// QEMU translates a block that a core is about to run. It does so again whenever the code was written to. Returns
    /// what to watch of each instruction, and nothing for a loader or other code at EL2 that is not the image.
    pub fn translate(&mut self, block: &[Fetched]) -> Vec<Watch> {
        let Some(first) = block.first() else {
            return Vec::new();
        };
        if exception_level((self.registers)(Register::Pstate)) < 2 {
            return self.translate_guest(block);
        }
        if self.image.is_empty() {
            self.find_image(first);
        }
        if !self.image.contains(&first.address) {
            return Vec::new();
        }
        let place = |address: u64| Place::image(address.wrapping_sub(self.image.start));
        let link = place((self.registers)(Register::X(30)).wrapping_sub(4));
        let watch = |it: &Fetched| {
            let place = place(it.address);
            let instruction = self.checker.fetch_el2(it.word, place, link);
            Watch { place, instruction }
        };
        block.iter().map(watch).collect()
    }

    fn translate_guest(&mut self, block: &[Fetched]) -> Vec<Watch> {
        let mut last = None;
        let control = (self.registers)(Register::GuestControl);
        let watch = |it: &Fetched| {
            let place = Place::guest(it.address);
            let line = Line::of(it.host_address.wrapping_sub(self.ram.distance));
            if it.host_address != 0 && last.replace(line) != Some(line) {
                self.checker.fetch_guest_line(line, place, control);
            }
            let instruction = self.checker.fetch_guest(it.word);
            Watch { place, instruction }
        };
        block.iter().map(watch).collect()
    }

    /// The image is entered at its header, with translation off.
    fn find_image(&mut self, first: &Fetched) {
        let mut header = [0; HEADER_BYTES];
        let is_read = self
            .ram
            .process
            .read_exact_at(&mut header, first.host_address)
            .is_ok();
        if is_read
            && MARKS
                .iter()
                .all(|(at, mark)| header[*at..].starts_with(mark))
        {
            let size = u64::from_le_bytes(std::array::from_fn(|n| header[SIZE_AT + n]));
            self.image = first.address..first.address + size;
            self.ram.distance = first.host_address.wrapping_sub(first.address);
        }
    }

    /// Replaces the report.
    ///
    /// # Panics
    /// If it cannot be written.
    pub fn write_report(&self) {
        let partial = self.report.with_extension("partial");
        fs::write(&partial, self.checker.report().to_string())
            .and_then(|()| fs::rename(&partial, &self.report))
            .unwrap_or_else(|error| panic!("cannot write {}: {error}", self.report.display()));
    }
}
