//! When EL2 itself fails: say what is known, and stop the board, or restart it where that needs no firmware.
//!
//! A fault of EL2 is a bug of ours, whatever a guest did. Nothing is trusted any more: no lock is taken, nothing is
//! allocated, and the report goes straight to the UART, the retained log and the screen. `scripts/symbolize` turns its
//! addresses to functions and lines.

use core::arch::asm;
use core::fmt::{self, Write};
use core::panic::PanicInfo;
use core::sync::atomic::{AtomicBool, Ordering};

use kernel::restart::Ending;

use crate::boot::image;
use crate::console::{LOG, emergency};
use crate::smp::{halt, this_core};
use crate::{interrupts, percore, power, restart, screen};

/// Frames of a backtrace, at most.
const DEPTH: usize = 32;

static FAILED: AtomicBool = AtomicBool::new(false);

/// Whether some core has failed: then the others stop too.
pub fn has_failed() -> bool {
    FAILED.load(Ordering::Acquire)
}

/// The registers as `start.S` stores them.
#[repr(C)]
pub struct Registers {
    x: [u64; 31],
    sp: u64,
    vector: u64,
}

macro_rules! read {
    ($name:literal) => {{
        let value: u64;
        // SAFETY: reading this register has no effect.
        unsafe { asm!(concat!("mrs {}, ", $name), out(reg) value, options(nomem, nostack, preserves_flags)) };
        value
    }};
}

/// An exception that EL2 took from itself.
#[unsafe(no_mangle)]
extern "C" fn fault(registers: &Registers) -> ! {
    begin();
    let (esr, far) = (read!("esr_el2"), read!("far_el2"));
    let (elr, spsr) = (read!("elr_el2"), read!("spsr_el2"));
    let what = match registers.vector {
        0 => "synchronous exception",
        1 => "interrupt",
        2 => "fast interrupt",
        _ => "system error",
    };
    stop(Ending::Fault, &|out, audience| {
        writeln!(
            out,
            "hearth: FAULT at EL2 on core {}: {what}, class {:#x}, ESR {esr:#x}, FAR {far:#x}, ELR {elr:#x}, SPSR {spsr:#x}",
            this_core(),
            esr >> 26,
        )?;
        if audience == Audience::SerialLine {
            for (n, pair) in registers.x.chunks(4).enumerate() {
                write!(out, "hearth: ")?;
                for (m, value) in pair.iter().enumerate() {
                    write!(out, "x{:<2} {value:016x} ", n * 4 + m)?;
                }
                writeln!(out)?;
            }
        }
        writeln!(out, "hearth: sp  {:016x}", registers.sp)?;
        backtrace(out, elr, registers.x[29]);
        Ok(())
    })
}

#[panic_handler]
fn panic(info: &PanicInfo<'_>) -> ! {
    begin();
    let frame: u64;
    let here: u64;
    // SAFETY: reading the frame pointer and the program counter.
    unsafe {
        asm!("mov {}, x29", "adr {}, .", out(reg) frame, out(reg) here, options(nomem, nostack, preserves_flags))
    };
    stop(Ending::Panic, &|out, _| {
        let (core, message) = (this_core(), info.message());
        // A message that cannot be formatted must not cost the backtrace.
        let _ = writeln!(out, "hearth: PANIC on core {core}: {message}");
        if let Some(location) = info.location() {
            writeln!(out, "hearth: at {location}")?;
        }
        backtrace(out, here, frame);
        Ok(())
    })
}

/// The first core that fails speaks; one that fails while another does is silent.
fn begin() {
    if FAILED.swap(true, Ordering::AcqRel) {
        halt();
    }
}

fn backtrace(out: &mut dyn Write, pc: u64, mut frame: u64) {
    match percore::CORES[this_core()]
        .loaded()
        .map(kernel::run_queue::guest_and_vcpu)
    {
        Some((guest, vcpu)) => {
            let _ = writeln!(out, "hearth: guest {guest}, vCPU {vcpu} was loaded");
        }
        None => {
            let _ = writeln!(out, "hearth: no guest was loaded");
        }
    }
    let _ = writeln!(out, "hearth: backtrace, image at {:#x}:", image::start());
    let offset = |address: u64| address.wrapping_sub(image::start() as u64);
    let _ = writeln!(out, "hearth:   #0 image+{:#x}", offset(pc));
    for depth in 1..DEPTH {
        // A frame record lies in the image's own memory (stacks are part of it) and is aligned; records go up.
        let within = image::rodata_end() as u64..image::end() as u64 - 16;
        if !within.contains(&frame)
            || !frame.is_multiple_of(8)
            || image::guards().any(|g| frame & !0xfff == g as u64)
        {
            return;
        }
        // SAFETY: mapped memory of the image, checked just now.
        let (next, link) = unsafe { (*(frame as *const u64), *((frame + 8) as *const u64)) };
        if link == 0 {
            return;
        }
        // The call is the instruction before the return address.
        let _ = writeln!(out, "hearth:   #{depth} image+{:#x}", offset(link) - 4);
        if next <= frame {
            return;
        }
        frame = next;
    }
}

/// Who reads a report. Registers may hold parts of a key or of a guest's memory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Audience {
    /// Whoever has a cable on the board.
    SerialLine,
    /// Whoever is sent a photo of the screen, or the log.
    Public,
}

/// Writes the report to each output in turn, the most trusted first, so that a second fault costs only the later ones.
fn stop(ending: Ending, report: &dyn Fn(&mut dyn Write, Audience) -> fmt::Result) -> ! {
    let manager = power::manager();
    let what = manager.map_or("has stopped", |_| "restarts");
    let write_to = |out: &mut dyn Write, audience| {
        // None of the outputs can fail.
        let _ = report(out, audience).and_then(|()| writeln!(out, "hearth: the board {what}"));
    };
    restart::record(ending);
    let _ = writeln!(emergency());
    write_to(&mut emergency(), Audience::SerialLine);
    interrupts::kick_others();
    if let Some(mut log) = LOG.retained() {
        // The fault may have cut a line short.
        let _ = writeln!(log);
        write_to(&mut log, Audience::Public);
    }
    if let Some(mut overlay) = screen::emergency() {
        write_to(&mut overlay, Audience::Public);
    }
    if let Some(manager) = manager {
        screen::hold();
        manager.restart();
    }
    halt()
}
