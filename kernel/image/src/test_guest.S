// The guest of the self-test, as a flat binary. It is data to EL2, and runs at EL1 with its MMU off.

.pushsection .rodata.test_guest, "a"

// Leaves in \best the ticks of the quickest batch, so that one in which the vCPU lost its core does not count.
.macro time_exits best, exit:vararg
    mov     \best, #0xffffffff
    mov     x19, #{BATCHES}
1:  mov     x20, #{BATCH}
    isb
    mrs     x21, cntvct_el0
2:  mov     w0, #0x84000000             // PSCI_VERSION
    \exit
    subs    x20, x20, #1
    b.ne    2b
    isb
    mrs     x0, cntvct_el0
    sub     x0, x0, x21
    cbz     x0, 1b                      // A lab stops its clock while a board waits for a core.
    cmp     x0, \best
    csel    \best, x0, \best, lo
    subs    x19, x19, #1
    b.ne    1b
.endm

.balign 4
.global TEST_GUEST
.hidden TEST_GUEST
TEST_GUEST:
    // SCTLR_EL1.I: otherwise fetching the loop from RAM would take longer than its exits.
    mrs     x0, sctlr_el1
    orr     x0, x0, #(1 << 12)
    msr     sctlr_el1, x0
    mov     x22, #{UART}
    time_exits x23, hvc #0
    time_exits x24, ldr w0, [x22, #0x18] // UARTFR
    mov     x0, #{RESULTS}
    stp     w23, w24, [x0]
    dsb     sy
    mov     w0, #0x84000000
    movk    w0, #8                      // SYSTEM_OFF
    hvc     #0
.org TEST_GUEST + {BYTES}

.popsection
