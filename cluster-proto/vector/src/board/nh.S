// The NH hash with words of 64 bits: the sum of (a + k) * (b + l) over all pairs of words (a, b) and of the key (k, l).
//
// hearth_nh(x0: unused, x1: from, x2: key, x3: number of pairs) -> x0, x1: the sum
// hearth_copy_and_nh(x0: to, and the rest likewise)
//
// NEON has no multiplication of 64 bits. It loads, copies and adds a line of four pairs, and passes the terms through
// the stack. They are stored one line ahead, so that the multiplier, which sets the pace, does not wait for them.
//
//   v0 to v3    a line, and then its terms
//   v4 to v7    its key
//   x4 to x11   the terms that are being multiplied
//   x14, x15    the sum
//   x16         the lines that are left

.pushsection .text.hearth_nh, "ax"
.arch_extension fp
.arch_extension simd

.macro nh_add_line copies
    ld1 {v0.16b-v3.16b}, [x1], #64
    ld1 {v4.16b-v7.16b}, [x2], #64
    .if \copies
    st1 {v0.16b-v3.16b}, [x0], #64
    .endif
    add v0.2d, v0.2d, v4.2d
    add v1.2d, v1.2d, v5.2d
    add v2.2d, v2.2d, v6.2d
    add v3.2d, v3.2d, v7.2d
    st1 {v0.16b-v3.16b}, [sp]
.endm

.macro nh_load_terms
    ldp x4, x5, [sp]
    ldp x6, x7, [sp, #16]
    ldp x8, x9, [sp, #32]
    ldp x10, x11, [sp, #48]
.endm

.macro nh_multiply a, b
    mul x12, \a, \b
    umulh x13, \a, \b
    adds x14, x14, x12
    adc x15, x15, x13
.endm

.macro nh_multiply_line
    nh_multiply x4, x5
    nh_multiply x6, x7
    nh_multiply x8, x9
    nh_multiply x10, x11
.endm

// Takes that many lines at a time while as many are left.
.macro nh_lines lines, copies
    subs x16, x16, #\lines
    b.lo 2f
1:  .rept \lines
    nh_load_terms
    nh_add_line \copies
    nh_multiply_line
    .endr
    subs x16, x16, #\lines
    b.hs 1b
2:  add x16, x16, #\lines
.endm

.macro nh_function name, copies
.global \name
.type \name, %function
.balign 16
\name:
    mov x14, xzr
    mov x15, xzr
    lsr x16, x3, #2
    cbz x16, 3f
    sub sp, sp, #3 * 64
    add x12, sp, #64
    st1 {v0.16b-v3.16b}, [x12], #64
    st1 {v4.16b-v7.16b}, [x12]
    nh_add_line \copies
    sub x16, x16, #1
    // A stream's chunk has 1 + 3 * 7 lines, and one pair.
    nh_lines 7, \copies
    nh_lines 1, \copies
    nh_load_terms
    nh_multiply_line
    add sp, sp, #64
    ld1 {v0.16b-v3.16b}, [sp], #64
    ld1 {v4.16b-v7.16b}, [sp], #64
3:  ands x3, x3, #3
    b.eq 5f
4:  ldp x4, x5, [x1], #16
    ldp x6, x7, [x2], #16
    .if \copies
    stp x4, x5, [x0], #16
    .endif
    add x4, x4, x6
    add x5, x5, x7
    nh_multiply x4, x5
    subs x3, x3, #1
    b.ne 4b
5:  mov x0, x14
    mov x1, x15
    ret
.size \name, . - \name
.endm

nh_function hearth_nh, 0
nh_function hearth_copy_and_nh, 1
.popsection
