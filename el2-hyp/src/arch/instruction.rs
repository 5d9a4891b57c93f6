//! What everything in [`arch`](super) is made of, one instruction at a time. Tests run the same lines on any machine,
//! against a [core that is made up](super::model).
//!
//! Each expands to an expression that is `unsafe`: who uses it says why the register or the instruction may be touched
//! there.

/// Reads a system register.
#[cfg(target_os = "none")]
macro_rules! mrs {
    ($name:expr) => {{
        let value: u64;
        core::arch::asm!(concat!("mrs {}, ", $name), out(reg) value, options(nomem, nostack, preserves_flags));
        value
    }};
}

/// Writes a system register.
#[cfg(target_os = "none")]
macro_rules! msr {
    ($name:expr, 0) => {
        core::arch::asm!(concat!("msr ", $name, ", xzr"), options(nomem, nostack, preserves_flags))
    };
    ($name:expr, $value:expr) => {
        core::arch::asm!(concat!("msr ", $name, ", {}"), in(reg) $value, options(nomem, nostack, preserves_flags))
    };
}

/// Executes a barrier, or maintenance of caches or TLBs. The compiler moves no access to memory across it.
#[cfg(target_os = "none")]
macro_rules! instruction {
    ($text:literal $(, $operand:expr)?) => {
        core::arch::asm!($text, $(in(reg) $operand,)? options(nostack, preserves_flags))
    };
}

#[cfg(not(target_os = "none"))]
macro_rules! mrs {
    ($name:expr) => {
        $crate::arch::model::read($name)
    };
}

#[cfg(not(target_os = "none"))]
macro_rules! msr {
    ($name:expr, $value:expr) => {
        $crate::arch::model::write($name, $value)
    };
}

#[cfg(not(target_os = "none"))]
macro_rules! instruction {
    ($text:literal) => {
        $crate::arch::model::execute($text, 0)
    };
    ($text:literal, $operand:expr) => {
        $crate::arch::model::execute($text, $operand as u64)
    };
}
