// Finding zeros and changed words. A line is 64 bytes, which one instruction loads into four registers.

.pushsection .text.hearth_is_zero, "ax"
.arch_extension fp
.arch_extension simd

// hearth_is_zero(x0: from, x1: number of lines) -> w0: 1 if all bytes are zero, else 0
//
//   v0 to v3   a line
//   v4, v5     the OR of all lines so far, in two registers so that two chains run side by side

.macro zero_gather lines
    .rept \lines
    ld1 {v0.16b-v3.16b}, [x0], #64
    orr v0.16b, v0.16b, v1.16b
    orr v2.16b, v2.16b, v3.16b
    orr v4.16b, v4.16b, v0.16b
    orr v5.16b, v5.16b, v2.16b
    .endr
    orr v0.16b, v4.16b, v5.16b
    umaxp v0.4s, v0.4s, v0.4s
    fmov x2, d0
    cbnz x2, 4f
.endm

.global hearth_is_zero
.type hearth_is_zero, %function
.balign 16
hearth_is_zero:
    mov x2, xzr
    cbz x1, 5f
    // Most pages of data show in their first words, before any register is saved.
    ldp x2, x3, [x0]
    orr x2, x2, x3
    cbnz x2, 5f
    stp q4, q5, [sp, #-32]!
    sub sp, sp, #64
    st1 {v0.16b-v3.16b}, [sp]
    movi v4.16b, #0
    movi v5.16b, #0
    subs x1, x1, #8
    b.lo 2f
1:  zero_gather 8
    subs x1, x1, #8
    b.hs 1b
2:  adds x1, x1, #8
    b.eq 4f
3:  zero_gather 1
    subs x1, x1, #1
    b.ne 3b
4:  ld1 {v0.16b-v3.16b}, [sp], #64
    ldp q4, q5, [sp], #32
5:  cmp x2, #0
    cset w0, eq
    ret
.size hearth_is_zero, . - hearth_is_zero
.purgem zero_gather
.popsection

// hearth_copy_changes(x0: the page as it was, x1: 64 bytes for a bit of each word, x2: the page as it is)
//
// It takes two lines at a time, and stores them only if they differ, so that unchanged lines stay clean in the cache.
//
//   v0 to v7     the lines as they are
//   v16 to v23   the lines as they were, and then the comparison
//   v24          1, 2, 4 ... 128, twice: each word's bit in its line's byte
//   x3           the end of the page at x0
//   x4           x1 - (x0 >> 6), to which the address of a line at x0, shifted likewise, adds the place of its byte

.pushsection .text.hearth_copy_changes, "ax"
.global hearth_copy_changes
.type hearth_copy_changes, %function
.balign 16
hearth_copy_changes:
    sub sp, sp, #4 * 64
    mov x3, sp
    st1 {v0.16b-v3.16b}, [x3], #64
    st1 {v4.16b-v7.16b}, [x3], #64
    st1 {v16.16b-v19.16b}, [x3], #64
    st1 {v20.16b-v23.16b}, [x3]
    str q24, [sp, #-16]!
    ldr d24, 3f
    dup v24.2d, v24.d[0]
    .irp offset, 0, 16, 32, 48
    stp xzr, xzr, [x1, #\offset]
    .endr
    add x3, x0, #4096
    sub x4, x1, x0, lsr #6
1:  .rept 4
    ld1 {v0.16b-v3.16b}, [x2], #64
    ld1 {v16.16b-v19.16b}, [x0], #64
    ld1 {v4.16b-v7.16b}, [x2], #64
    ld1 {v20.16b-v23.16b}, [x0], #64
    cmeq v16.2d, v16.2d, v0.2d
    cmeq v17.2d, v17.2d, v1.2d
    cmeq v18.2d, v18.2d, v2.2d
    cmeq v19.2d, v19.2d, v3.2d
    cmeq v20.2d, v20.2d, v4.2d
    cmeq v21.2d, v21.2d, v5.2d
    cmeq v22.2d, v22.2d, v6.2d
    cmeq v23.2d, v23.2d, v7.2d
    // Narrow each word's result to a byte, and that to its bit. Then each byte of x5 has the bits of two words.
    uzp1 v16.4s, v16.4s, v17.4s
    uzp1 v18.4s, v18.4s, v19.4s
    uzp1 v20.4s, v20.4s, v21.4s
    uzp1 v22.4s, v22.4s, v23.4s
    uzp1 v16.8h, v16.8h, v18.8h
    uzp1 v20.8h, v20.8h, v22.8h
    uzp1 v16.16b, v16.16b, v20.16b
    bic v16.16b, v24.16b, v16.16b
    addp v16.16b, v16.16b, v16.16b
    fmov x5, d16
    cbz x5, 2f
    sub x0, x0, #128
    add x6, x4, x0, lsr #6
    st1 {v0.16b-v3.16b}, [x0], #64
    st1 {v4.16b-v7.16b}, [x0], #64
    orr x5, x5, x5, lsr #16
    orr x5, x5, x5, lsr #8
    strb w5, [x6]
    lsr x5, x5, #32
    strb w5, [x6, #1]
2:
    .endr
    cmp x0, x3
    b.ne 1b
    ldr q24, [sp], #16
    ld1 {v0.16b-v3.16b}, [sp], #64
    ld1 {v4.16b-v7.16b}, [sp], #64
    ld1 {v16.16b-v19.16b}, [sp], #64
    ld1 {v20.16b-v23.16b}, [sp], #64
    ret
.balign 8
3:  .byte 1, 2, 4, 8, 16, 32, 64, 128
.size hearth_copy_changes, . - hearth_copy_changes
.popsection
