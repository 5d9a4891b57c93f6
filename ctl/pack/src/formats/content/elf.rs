//! ELF files as kernels: what their program headers load, made an arm64 `Image`, so that every board starts it.
//!
//! A Linux kernel's ELF file (`vmlinux`) holds an `Image`; its loaded bytes are that, wherever they are to lie. Any
//! other program wants to lie where it was linked, and to be entered anywhere in it, while a board enters an `Image` at
//! its first byte, where its header stands. So the header lies over the program's first bytes, and leads to a few
//! instructions behind the program, which put those bytes back and go to its entry:
//!
//! ```text
//! text offset                                                       image size
//!  | header | the program, with its uninitialised data as zeros | stub | the program's first 64 bytes |
//!       └──────────────────────────────────────────────────────────▲
//! ```

use el2_hyp::image::{HEAD_BYTES, MAX_MEMORY};
use el2_hyp::machine::RAM_BASE;
use object::elf::{EM_AARCH64, ET_DYN, ET_EXEC, FileHeader64, PT_INTERP, PT_LOAD, ProgramHeader64};
use object::read::elf::{FileHeader as _, ProgramHeader as _};
use object::{LittleEndian, elf};

use super::{Content, MAX_KERNEL_BYTES, Unusable, too_long};

/// How much of a file is looked at for its program headers, which linkers put behind the first 64 bytes.
const HEADERS_BYTES: u64 = 64 << 10;
/// A program's first page begins on a multiple of this.
const PAGE: u64 = 4 << 10;
/// What an `Image` has at [`MAGIC_AT`].
const MAGIC: &[u8; 4] = b"ARM\x64";
const MAGIC_AT: usize = 56;

/// The header's instructions: at its start `b 1f`, and 32 bytes behind that `1: ldr x16, 2f; br x16; 2:` the stub's
/// address.
const JUMP: u32 = 0x1400_0008;
const JUMP_ON: [u32; 2] = [0x5800_0050, 0xd61f_0200];
const JUMP_ON_AT: usize = 32;

/// Entered with caches off. What a cache still holds of the header is dropped, as Linux does with what it writes then.
/// x0, the device tree's address, stays; x16 is left with the entry's.
const STUB: [u32; 18] = [
    0x1000_02d0, // adr  x16, saved
    0x5800_0231, // ldr  x17, start
    0xa8c1_0a01, // 1: ldp x1, x2, [x16], #16
    0xa900_0a21, // stp  x1, x2, [x17]
    0xd503_3fbf, // dmb  sy
    0xd508_7631, // dc   ivac, x17
    0x9100_4231, // add  x17, x17, #16
    0xf240_163f, // tst  x17, #63
    0x54ff_ff41, // b.ne 1b
    0xd503_3f9f, // dsb  sy
    0xd508_751f, // ic   iallu
    0xd503_3f9f, // dsb  sy
    0xd503_3fdf, // isb
    0x5800_00f0, // ldr  x16, entry
    0xaa1f_03e1, // mov  x1, xzr
    0xaa1f_03e2, // mov  x2, xzr
    0xaa1f_03f1, // mov  x17, xzr
    0xd61f_0200, // br   x16; behind it: start, entry, saved
];
const STUB_ALIGN: u64 = 8;

type Header = FileHeader64<LittleEndian>;
type Segment = ProgramHeader64<LittleEndian>;

/// What is loaded, at ascending addresses or not.
struct Program {
    segments: Vec<Segment>,
    /// The first address, on a page.
    start: u64,
    /// The address behind the last byte.
    end: u64,
    /// The same of what the file holds.
    file_end: u64,
    entry: u64,
    is_dynamic: bool,
}

/// The kernel in the ELF file `content`, as an `Image`.
///
/// # Errors
/// It is for another machine, dynamic or damaged, or lies where a guest has no memory.
pub fn flatten(mut content: Content) -> Result<Content, Unusable> {
    let program = Program::read(&mut content)?;
    let length = program.end - program.start;
    let parts = program.segments.iter().map(|it| it.p_filesz(LittleEndian));
    // Parts may lie over one another.
    let copied = parts.fold(0, u64::saturating_add);
    if length.max(copied) > MAX_KERNEL_BYTES {
        return Err(too_long());
    }
    let mut bytes = vec![0; length as usize];
    for segment in &program.segments {
        let at = (segment.p_paddr(LittleEndian) - program.start) as usize;
        let part = &mut bytes[at..][..segment.p_filesz(LittleEndian) as usize];
        let read = content.read_at(part, segment.p_offset(LittleEndian));
        read.map_err(|_| damaged("a part of it is missing"))?;
    }
    let holds_image = bytes
        .get(MAGIC_AT..)
        .is_some_and(|it| it.starts_with(MAGIC));
    match holds_image {
        // It says itself how much is zero behind it.
        true => bytes.truncate((program.file_end - program.start) as usize),
        false => program.lead_in(&mut bytes)?,
    }
    content.wrapping.push("ELF");
    Ok(Content::made(bytes).taken_out_of(&content.wrapping))
}

impl Program {
    fn read(content: &mut Content) -> Result<Self, Unusable> {
        let mut start = vec![0; content.length().min(HEADERS_BYTES) as usize];
        content.read_at(&mut start, 0)?;
        let ident = |at: usize| start.get(at).copied().unwrap_or(0);
        if ident(4) == elf::ELFCLASS32.0 {
            return Err(refused("is a 32-bit ELF file"));
        }
        if ident(5) == elf::ELFDATA2MSB.0 {
            return Err(refused("is a big-endian ELF file"));
        }
        let data = start.as_slice();
        let header = Header::parse(data).map_err(|_| damaged("its header makes no sense"))?;
        let machine = header.e_machine(LittleEndian);
        if machine != EM_AARCH64 {
            return Err(refused(format!(
                "is an ELF file for another machine ({})",
                machine_name(machine)
            )));
        }
        let kind = header.e_type(LittleEndian);
        if kind != ET_EXEC && kind != ET_DYN {
            return Err(refused("is an ELF file that is no program"));
        }
        let segments = header.program_headers(LittleEndian, data);
        let segments = segments.map_err(|_| damaged("its program headers make no sense"))?;
        let is = |kind| move |it: &&Segment| it.p_type(LittleEndian) == kind;
        if segments.iter().any(|it| is(PT_INTERP)(&it)) {
            return Err(refused("is a dynamic program of an operating system"));
        }
        let loaded = segments.iter().filter(is(PT_LOAD));
        let loaded = loaded.filter(|it| it.p_memsz(LittleEndian) > 0);
        let segments: Vec<_> = loaded.copied().collect();
        let first = segments.iter().map(|it| it.p_paddr(LittleEndian)).min();
        let first = first.ok_or_else(|| refused("is an ELF file that loads nothing"))?;
        let (mut end, mut file_end) = (first, first);
        for it in &segments {
            let (file, memory) = (it.p_filesz(LittleEndian), it.p_memsz(LittleEndian));
            let at = it.p_paddr(LittleEndian);
            let behind = at.checked_add(memory).filter(|_| file <= memory);
            end = end.max(behind.ok_or_else(|| damaged("a part of it has no sensible size"))?);
            file_end = file_end.max(at + file);
        }
        Ok(Self {
            entry: physical(&segments, header.e_entry(LittleEndian)),
            segments,
            start: first / PAGE * PAGE,
            end,
            file_end,
            is_dynamic: kind == ET_DYN,
        })
    }

    /// Makes a program an `Image` that leads to its entry.
    fn lead_in(&self, bytes: &mut Vec<u8>) -> Result<(), Unusable> {
        if self.is_dynamic {
            return Err(Unusable::new(
                "is an ELF file that was not linked to a fixed address",
                format!(
                    "link it to {RAM_BASE:#x} or above; one that relocates itself can be made flat: objcopy -O binary"
                ),
            ));
        }
        let offset = self.start.checked_sub(RAM_BASE);
        let offset = offset
            .filter(|offset| *offset < MAX_MEMORY)
            .ok_or_else(|| {
                Unusable::new(
                    format!(
                        "is an ELF file for address {:#x}, where a guest has no memory",
                        self.start
                    ),
                    format!("link it to {RAM_BASE:#x} or above"),
                )
            })?;
        if !(self.start..self.end).contains(&self.entry) {
            return Err(damaged("it begins outside of itself"));
        }
        // The header may reach further than a tiny program.
        let length = bytes.len().max(HEAD_BYTES) as u64;
        let stub = length.next_multiple_of(STUB_ALIGN);
        bytes.resize(stub as usize, 0);
        let (first, _) = bytes.split_at(HEAD_BYTES);
        let first = first.to_vec();
        bytes.extend(STUB.iter().flat_map(|word| word.to_le_bytes()));
        bytes.extend(self.start.to_le_bytes());
        bytes.extend(self.entry.to_le_bytes());
        bytes.extend(first);

        let mut header = [0; HEAD_BYTES];
        let mut put = |at: usize, field: &[u8]| header[at..][..field.len()].copy_from_slice(field);
        put(0, &JUMP.to_le_bytes());
        put(8, &offset.to_le_bytes());
        put(16, &(bytes.len() as u64).to_le_bytes());
        put(JUMP_ON_AT, &JUMP_ON[0].to_le_bytes());
        put(JUMP_ON_AT + 4, &JUMP_ON[1].to_le_bytes());
        put(JUMP_ON_AT + 8, &(self.start + stub).to_le_bytes());
        put(MAGIC_AT, MAGIC);
        bytes[..HEAD_BYTES].copy_from_slice(&header);
        Ok(())
    }
}

/// The entry is given as the program will see it once it translates addresses; it is entered before that.
fn physical(segments: &[Segment], entry: u64) -> u64 {
    let found = segments.iter().find_map(|it| {
        let within = entry.checked_sub(it.p_vaddr(LittleEndian))?;
        (within < it.p_memsz(LittleEndian)).then(|| it.p_paddr(LittleEndian).wrapping_add(within))
    });
    found.unwrap_or(entry)
}

fn machine_name(machine: elf::Machine) -> String {
    match machine {
        elf::EM_X86_64 => "x86-64".into(),
        elf::EM_386 => "x86".into(),
        elf::EM_ARM => "32-bit Arm".into(),
        elf::EM_RISCV => "RISC-V".into(),
        other => format!("number {}", other.0),
    }
}

fn refused(what: impl Into<String>) -> Unusable {
    let help = "give a kernel for 64-bit Arm: an Image, or a program that runs without an operating system";
    Unusable::new(what, help)
}

fn damaged(how: &str) -> Unusable {
    Unusable::new(
        format!("is a damaged ELF file: {how}"),
        "copy it again, whole",
    )
}
