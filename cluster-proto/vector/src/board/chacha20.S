// ChaCha20 (RFC 8439, section 2.3), four blocks at a time.
//
// hearth_chacha20(x0: state, x1: from, x2: to, x3: number of batches of 256 bytes, at least 1)
//
//   v0 to v15    word n of the four blocks, one block in each lane
//   v16 to v19   scratch
//   v20 to v23   the input state, with the counter of the batch's first block
//   v24          the byte permutation that rotates each word left by 8 bits
//   v25          0, 1, 2, 3: each block's distance from the first
//   v26          4, 0, 0, 0: what a batch adds to the state's last row
//
// The only branches count rounds and batches, and all addresses are consecutive. `tbl` indexes by the constant in v24.

.pushsection .text.hearth_chacha20, "ax"
.arch_extension fp
.arch_extension simd

// Each macro takes one step of four quarter rounds, so that neighbouring instructions are independent.
.macro chacha_four op, size, to0, to1, to2, to3, x0, x1, x2, x3, y0, y1, y2, y3
    \op v\to0\().\size, v\x0\().\size, v\y0\().\size
    \op v\to1\().\size, v\x1\().\size, v\y1\().\size
    \op v\to2\().\size, v\x2\().\size, v\y2\().\size
    \op v\to3\().\size, v\x3\().\size, v\y3\().\size
.endm

// d <<<= bits, which is 16 or 8.
.macro chacha_rotate bits, d
    .if \bits == 16
    rev32 v\d\().8h, v\d\().8h
    .else
    tbl v\d\().16b, {v\d\().16b}, v24.16b
    .endif
.endm

// a += b; d ^= a; d <<<= bits.
.macro chacha_step_by_bytes bits, b0, b1, b2, b3, d0, d1, d2, d3
    chacha_four add, 4s, 0, 1, 2, 3, 0, 1, 2, 3, \b0, \b1, \b2, \b3
    chacha_four eor, 16b, \d0, \d1, \d2, \d3, \d0, \d1, \d2, \d3, 0, 1, 2, 3
    chacha_rotate \bits, \d0
    chacha_rotate \bits, \d1
    chacha_rotate \bits, \d2
    chacha_rotate \bits, \d3
.endm

// c += d; b ^= c; b <<<= bits.
.macro chacha_step_by_bits bits, b0, b1, b2, b3, c0, c1, c2, c3, d0, d1, d2, d3
    chacha_four add, 4s, \c0, \c1, \c2, \c3, \c0, \c1, \c2, \c3, \d0, \d1, \d2, \d3
    chacha_four eor, 16b, 16, 17, 18, 19, \b0, \b1, \b2, \b3, \c0, \c1, \c2, \c3
    ushr v\b0\().4s, v16.4s, #32 - \bits
    ushr v\b1\().4s, v17.4s, #32 - \bits
    ushr v\b2\().4s, v18.4s, #32 - \bits
    ushr v\b3\().4s, v19.4s, #32 - \bits
    sli v\b0\().4s, v16.4s, #\bits
    sli v\b1\().4s, v17.4s, #\bits
    sli v\b2\().4s, v18.4s, #\bits
    sli v\b3\().4s, v19.4s, #\bits
.endm

// A round: the quarter rounds on the words (n, bn, cn, dn), for n from 0 to 3.
.macro chacha_round b0, b1, b2, b3, c0, c1, c2, c3, d0, d1, d2, d3
    chacha_step_by_bytes 16, \b0, \b1, \b2, \b3, \d0, \d1, \d2, \d3
    chacha_step_by_bits 12, \b0, \b1, \b2, \b3, \c0, \c1, \c2, \c3, \d0, \d1, \d2, \d3
    chacha_step_by_bytes 8, \b0, \b1, \b2, \b3, \d0, \d1, \d2, \d3
    chacha_step_by_bits 7, \b0, \b1, \b2, \b3, \c0, \c1, \c2, \c3, \d0, \d1, \d2, \d3
.endm

// Turns four words of four blocks into one row of each block.
.macro chacha_transpose a, b, c, d
    zip1 v16.4s, v\a\().4s, v\b\().4s
    zip2 v17.4s, v\a\().4s, v\b\().4s
    zip1 v18.4s, v\c\().4s, v\d\().4s
    zip2 v19.4s, v\c\().4s, v\d\().4s
    zip1 v\a\().2d, v16.2d, v18.2d
    zip2 v\b\().2d, v16.2d, v18.2d
    zip1 v\c\().2d, v17.2d, v19.2d
    zip2 v\d\().2d, v17.2d, v19.2d
.endm

// Adds the input state to a block's rows, and applies the result to the next 64 bytes.
.macro chacha_output a, b, c, d
    ld1 {v16.16b-v19.16b}, [x1], #64
    chacha_four add, 4s, \a, \b, \c, \d, \a, \b, \c, \d, 20, 21, 22, 23
    chacha_four eor, 16b, 16, 17, 18, 19, 16, 17, 18, 19, \a, \b, \c, \d
    st1 {v16.16b-v19.16b}, [x2], #64
.endm

// Stores or loads all registers that are used here, from x4 upwards.
.macro chacha_registers op
    \op {v0.16b-v3.16b}, [x4], #64
    \op {v4.16b-v7.16b}, [x4], #64
    \op {v8.16b-v11.16b}, [x4], #64
    \op {v12.16b-v15.16b}, [x4], #64
    \op {v16.16b-v19.16b}, [x4], #64
    \op {v20.16b-v23.16b}, [x4], #64
    \op {v24.16b-v26.16b}, [x4]
.endm

.global hearth_chacha20
.type hearth_chacha20, %function
.balign 16
hearth_chacha20:
    sub sp, sp, #27 * 16
    mov x4, sp
    chacha_registers st1
    ld1 {v20.4s-v23.4s}, [x0]
    adr x4, 3f
    ld1 {v24.16b-v26.16b}, [x4]

1:  mov x4, x0
    ld4r {v0.4s-v3.4s}, [x4], #16
    ld4r {v4.4s-v7.4s}, [x4], #16
    ld4r {v8.4s-v11.4s}, [x4], #16
    ld4r {v12.4s-v15.4s}, [x4]
    dup v12.4s, v23.s[0]
    add v12.4s, v12.4s, v25.4s

    mov x5, #10
2:  chacha_round 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15
    chacha_round 5, 6, 7, 4, 10, 11, 8, 9, 15, 12, 13, 14
    subs x5, x5, #1
    b.ne 2b

    // The input state that is added below has the first block's counter.
    add v12.4s, v12.4s, v25.4s
    chacha_transpose 0, 1, 2, 3
    chacha_transpose 4, 5, 6, 7
    chacha_transpose 8, 9, 10, 11
    chacha_transpose 12, 13, 14, 15
    chacha_output 0, 4, 8, 12
    chacha_output 1, 5, 9, 13
    chacha_output 2, 6, 10, 14
    chacha_output 3, 7, 11, 15
    add v23.4s, v23.4s, v26.4s
    subs x3, x3, #1
    b.ne 1b

    mov x4, sp
    chacha_registers ld1
    add sp, sp, #27 * 16
    ret

.balign 16
3:  .byte 3, 0, 1, 2, 7, 4, 5, 6, 11, 8, 9, 10, 15, 12, 13, 14
    .word 0, 1, 2, 3
    .word 4, 0, 0, 0
.size hearth_chacha20, . - hearth_chacha20

.arch_extension nosimd
.arch_extension nofp
.popsection
