//! A QEMU plugin that checks the board's image against what QEMU does not model: caches, TLBs, and the instruction set
//! of a Raspberry Pi 4. `docs/internals/silicon-checker.md` has the design.
//!
//! It knows the architecture and the devices' programming interfaces, and none of Hearth's code. Read in this order:
//! - [`report`]: the rules by name, and what a run leaves behind;
//! - [`decode`]: the instructions that matter;
//! - [`lines`] and [`cache`]: which cache lines are dirty;
//! - [`rules`]: one module for each rule;
//! - [`devices`]: what each device's register accesses mean for rule 2;
//! - [`checker`]: passes instructions and accesses to the rules, as the [`options`] say. It sees the emulated board
//!   through [`machine`], and follows a guest's addresses with [`stage1`];
//! - [`plugin`]: finds the image in a running QEMU, and writes the report;
//! - `qemu`: the plugin interface, and all of the `unsafe` code.

pub mod cache;
pub mod checker;
pub mod decode;
pub mod devices;
pub mod lines;
pub mod machine;
pub mod options;
pub mod plugin;
// It links against QEMU itself, which a test program lacks.
#[cfg(not(test))]
mod qemu;
pub mod report;
pub mod rules;
pub mod stage1;
