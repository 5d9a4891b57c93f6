// The NH hash of 4,096 bytes, with words of 32 bits. `block_hash.rs` has the definition.
//
// hearth_block_hash(x0: unused, x1: from, x2: key) -> x0: the hash
// hearth_copy_and_block_hash(x0: to, and the rest likewise)
//
//   v0 to v3    a line of 64 bytes, and then its terms
//   v4 to v7    its key
//   v16, v17    four partial sums
//   x3          the passes that are left

.pushsection .text.hearth_block_hash, "ax"
.arch_extension fp
.arch_extension simd

.macro block_hash_line copies
    ld1 {v0.16b-v3.16b}, [x1], #64
    ld1 {v4.16b-v7.16b}, [x2], #64
    .if \copies
    st1 {v0.16b-v3.16b}, [x0], #64
    .endif
    add v0.4s, v0.4s, v4.4s
    add v1.4s, v1.4s, v5.4s
    add v2.4s, v2.4s, v6.4s
    add v3.4s, v3.4s, v7.4s
    umlal v16.2d, v0.2s, v1.2s
    umlal2 v17.2d, v0.4s, v1.4s
    umlal v16.2d, v2.2s, v3.2s
    umlal2 v17.2d, v2.4s, v3.4s
.endm

.macro block_hash_function name, copies
.global \name
.type \name, %function
.balign 16
\name:
    stp q16, q17, [sp, #-(32 + 2 * 64)]!
    add x3, sp, #32
    st1 {v0.16b-v3.16b}, [x3], #64
    st1 {v4.16b-v7.16b}, [x3]
    movi v16.2d, #0
    movi v17.2d, #0
    mov x3, #4
1:  .rept 16
    block_hash_line \copies
    .endr
    subs x3, x3, #1
    b.ne 1b
    add v16.2d, v16.2d, v17.2d
    addp d16, v16.2d
    fmov x0, d16
    ldp q16, q17, [sp], #32
    ld1 {v0.16b-v3.16b}, [sp], #64
    ld1 {v4.16b-v7.16b}, [sp], #64
    ret
.size \name, . - \name
.endm

block_hash_function hearth_block_hash, 0
block_hash_function hearth_copy_and_block_hash, 1
.popsection
