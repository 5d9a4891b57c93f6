//! Kernels that are no `Image` as Linux makes one: a program in an ELF file, and one for pages that the board has not.

use std::fs;
use std::time::Duration;

use system::{Board, Guest, Machine, Package, paths};

const LIMIT: Duration = Duration::from_secs(120);
/// Where a guest's memory begins.
const RAM: u64 = 0x4000_0000;

/// An ELF file that loads `program` to `address` and enters its first byte.
fn elf(address: u64, program: &[u8]) -> Vec<u8> {
    const HEADERS: usize = 64 + 56;
    let mut file = vec![0; HEADERS];
    let mut put = |at: usize, bytes: &[u8]| file[at..][..bytes.len()].copy_from_slice(bytes);
    put(0, b"\x7fELF\x02\x01\x01");
    put(16, &[2, 0, 183, 0, 1]);
    put(24, &address.to_le_bytes());
    put(32, &64u64.to_le_bytes());
    put(52, &[64, 0, 56, 0, 1]);
    put(64, &[1, 0, 0, 0, 7]);
    let length = program.len() as u64;
    let fields = [HEADERS as u64, address, address, length, length];
    for (field, at) in fields.iter().zip((72..).step_by(8)) {
        put(at, &field.to_le_bytes());
    }
    file.extend_from_slice(program);
    file
}

#[test]
fn elf_programs_start_and_pages_that_are_not_there_are_named() {
    const NAME: &str = "elf_programs_start_and_pages_that_are_not_there_are_named";
    let stem = paths::results().join(NAME);
    let program = fs::read(paths::bare_metal("count").with_extension("flat")).expect("a guest");
    let guest = |name: &str, kernel: &[u8]| {
        let path = stem.with_extension(name);
        fs::write(&path, kernel).expect("a kernel");
        let guest = Guest::bare_metal("count", 1).with("ticks=3");
        guest.named(name).kernel(path)
    };
    let mut wide = fs::read(paths::bare_metal("count")).expect("a guest");
    // Its header's flags: pages of 16 KiB, which a Cortex-A72 has not.
    wide[24] = 0b0100;
    let package = Package::of([
        // Its first bytes, which the header covers, are its first instructions; they lie at the very start of memory.
        guest("low", &elf(RAM, &program)),
        guest("high", &elf(RAM + 0x20_0000, &program)),
        guest("wide", &wide),
    ]);
    let package = package.pack(NAME);
    let mut board = Board::boot_with(NAME, Machine::virt(2), Some(&package), &[]);
    board = board.tolerate("hearth: warning: guest wide does not start");
    board.expect_all(
        &[
            "[low] PASS count",
            "[high] PASS count",
            "hearth: warning: guest wide does not start: its kernel: the kernel wants pages of 16 KiB",
        ],
        LIMIT,
    );
    board.power_off();
}
