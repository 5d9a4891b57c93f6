//! QEMU's table loader script. Only the firmware knows where the tables will lie, so pointers between them start as
//! offsets, and the script tells the firmware which to relocate and which checksums to compute afterwards.

use alloc::vec::Vec;
use core::ops::Range;

use acpi_tables::Aml;

use crate::device::fw_cfg::{append, padded_name};

pub const POINTER_BYTES: usize = 8;

const COMMAND_BYTES: usize = 128;
const ALLOCATE: u32 = 1;
const ADD_POINTER: u32 = 2;
const ADD_CHECKSUM: u32 = 3;

const BLOB_ALIGNMENT: u32 = 64;
const HIGH_MEMORY_ZONE: u8 = 1;

/// An fw_cfg file that the firmware copies into RAM.
pub struct Blob {
    pub name: &'static str,
    pub bytes: Vec<u8>,
}

impl Blob {
    /// Appends a table, and returns where it lies.
    #[inline(never)]
    pub fn place(&mut self, table: &dyn Aml) -> Range<usize> {
        let start = self.bytes.len();
        table.to_aml_bytes(&mut self.bytes);
        start..self.bytes.len()
    }
}

#[derive(Default)]
pub struct Script {
    pub commands: Vec<u8>,
}

impl Script {
    /// Has the firmware load a file, and returns that file, still empty.
    pub fn allocate(&mut self, name: &'static str) -> Blob {
        self.command(
            ALLOCATE,
            name,
            &[&BLOB_ALIGNMENT.to_le_bytes(), &[HIGH_MEMORY_ZONE]],
        );
        Blob {
            name,
            bytes: Vec::new(),
        }
    }

    /// Has it add the address of `target` to the pointer at `offset` in `blob`.
    #[inline(never)]
    pub fn relocate(&mut self, blob: &Blob, offset: usize, target: &Blob) {
        self.command(
            ADD_POINTER,
            blob.name,
            &[
                &padded_name(target.name),
                &word(offset),
                &[POINTER_BYTES as u8],
            ],
        );
    }

    /// Has it compute the checksum of `table`, which is stored `field` bytes into the table.
    #[inline(never)]
    pub fn checksum(&mut self, blob: &mut Blob, table: Range<usize>, field: usize) {
        let offset = table.start + field;
        // EDK2 includes the old value in the sum.
        blob.bytes[offset] = 0;
        self.command(
            ADD_CHECKSUM,
            blob.name,
            &[&word(offset), &word(table.start), &word(table.len())],
        );
    }

    #[inline(never)]
    fn command(&mut self, kind: u32, file: &str, arguments: &[&[u8]]) {
        let end = self.commands.len() + COMMAND_BYTES;
        append(
            &mut self.commands,
            &[&kind.to_le_bytes(), &padded_name(file)],
        );
        append(&mut self.commands, arguments);
        self.commands.resize(end, 0);
    }
}

fn word(value: usize) -> [u8; 4] {
    (value as u32).to_le_bytes()
}
