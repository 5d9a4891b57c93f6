/*
 * The image's map, from address 0: it runs wherever it is loaded, on any 4 KiB boundary.
 * Text, read-only data and data start on pages of their own, for they are mapped with different permissions.
 * Symbols stand inside of sections: outside of them they would be absolute, and not move with the image.
 */
ENTRY(_head)

SECTIONS
{
    . = 0;
    /* Vectors begin at a multiple of 2 KiB. Other assembly fills the room before them. */
    .head : { _image_start = .; KEEP(*(.head)) *(.text.start .text.fp .text.enter) }
    .text : { *(.text.vectors) *(.text .text.*) . = ALIGN(4K); _text_end = .; }

    .rodata : { *(.rodata .rodata.*) }
    .dynamic : { *(.dynamic) }
    .dynsym : { *(.dynsym) }
    .dynstr : { *(.dynstr) }
    .hash : { *(.hash) }
    .gnu.hash : { *(.gnu.hash) }
    /* Only relative relocations are left, and all of those are packed. */
    .rela.dyn : { *(.rela .rela.*) }
    ASSERT(SIZEOF(.rela.dyn) == 0, "a relocation that start.S does not know")
    .relr.dyn : { _relr_start = .; *(.relr.dyn) _relr_end = .; }
    /* Data is mostly zeros. scripts/build leaves it out of the flat image, which ends with its other bytes in this room. */
    .packed_data : { _packed_data = .; BYTE(0) . += 80K; . = ALIGN(4K); _rodata_end = .; }

    .data : { _data_start = .; *(.data.rel.ro .data.rel.ro.*) *(.got .got.*) *(.data .data.*) }

    .bss (NOLOAD) : ALIGN(4K) { *(.bss .bss.*) . = ALIGN(4K); _bss_end = .; }
    /* Not cleared at boot: the early translation tables, which are cleared as they are used, the heap, the stacks. */
    .noinit (NOLOAD) : ALIGN(4K) { *(.noinit.tables) _tables_end = .; *(.noinit .noinit.*) . = ALIGN(4K); _image_end = .; }
    _image_size = SIZEOF(.noinit) + ADDR(.noinit);

    /* A backtrace follows frame pointers: nothing reads unwind tables. */
    /DISCARD/ : { *(.comment) *(.interp) *(.note .note.*) *(.eh_frame_hdr) *(.eh_frame) }
}
