//! The instructions of test guests: traps, and accesses to RAM through stage 2.

use el2_hyp::arch::enter::Frame;
use el2_hyp::arch::model::{self, Exit};

pub const PAGE: u64 = 4096;
/// The register from which a device's is written.
const SCRATCH: usize = 1;
// Fields of ESR_EL2.
const WFE: u64 = 0x01 << 26 | 1;
const HVC: u64 = 0x16 << 26;
const DATA_ABORT: u64 = 0x24 << 26;
const LONG_INSTRUCTION: u64 = 1 << 25;
const WORD_ACCESS: u64 = 1 << 24 | 2 << 22;
const WRITE: u64 = 1 << 6;
const TRANSLATION_FAULT: u64 = 0b0111;
const PERMISSION_FAULT: u64 = 0b1111;

fn trap(syndrome: u64, address: u64) -> Exit {
    Exit::Synchronous {
        esr: syndrome | LONG_INSTRUCTION,
        far: address,
        hpfar: address >> 12 << 4,
    }
}

fn data_abort(address: u64, details: u64) -> Exit {
    trap(DATA_ABORT | details, address)
}

pub fn load(address: u64, to: usize) -> Exit {
    data_abort(address, WORD_ACCESS | (to as u64) << 16 | TRANSLATION_FAULT)
}

pub fn store(frame: &mut Frame, address: u64, value: u64) -> Exit {
    frame.x[SCRATCH] = value;
    data_abort(
        address,
        WORD_ACCESS | (SCRATCH as u64) << 16 | WRITE | TRANSLATION_FAULT,
    )
}

pub fn psci(frame: &mut Frame, function: u64) -> Exit {
    frame.x[0] = function;
    trap(HVC, 0)
}

/// A trapped WFE always takes the vCPU off its core, which gives control back to the test.
pub fn yield_core(frame: &mut Frame) -> Exit {
    // EL2 steps over the instruction, and the guest is to execute it again. Firmware starts at address 0.
    frame.pc = frame.pc.wrapping_sub(4);
    trap(WFE, 0)
}

pub fn register(name: &str) -> u64 {
    // SAFETY: reading a model register has no precondition.
    unsafe { model::read(name) }
}

/// Walks stage 2 as the MMU does. `access` is zero or [`WRITE`].
fn translate(address: u64, access: u64) -> Result<*mut u8, Exit> {
    const OUTPUT_ADDRESS: u64 = 0xffff_ffff_f000;
    const VALID: u64 = 1;
    const TABLE: u64 = 1 << 1;
    const WRITABLE: u64 = 1 << 7;
    let (mut descriptor, mut shift) = (register("vttbr_el2") | TABLE, 39);
    while shift > 12 && descriptor & TABLE != 0 {
        shift -= 9;
        let entry = (descriptor & OUTPUT_ADDRESS) + 8 * (address >> shift & 511);
        // SAFETY: the loaded guest's tables lie in the machine's RAM.
        descriptor = unsafe { *(entry as *const u64) };
        if descriptor & VALID == 0 {
            return Err(data_abort(address, access | TRANSLATION_FAULT));
        }
    }
    if access == WRITE && descriptor & WRITABLE == 0 {
        return Err(data_abort(address, access | PERMISSION_FAULT));
    }
    Ok(((descriptor & OUTPUT_ADDRESS) + address % (1 << shift)) as *mut u8)
}

pub fn read<const N: usize>(address: u64) -> Result<[u8; N], Exit> {
    // SAFETY: the page is mapped, and no access of the program crosses its end.
    Ok(unsafe { *translate(address, 0)?.cast() })
}

pub fn write(address: u64, bytes: &[u8]) -> Result<(), Exit> {
    // SAFETY: as in `read`.
    unsafe { translate(address, WRITE)?.copy_from(bytes.as_ptr(), bytes.len()) };
    Ok(())
}

// PSCI functions.
pub const SYSTEM_OFF: u64 = 0x8400_0008;
pub const SYSTEM_RESET: u64 = 0x8400_0009;
