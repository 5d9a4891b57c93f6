//! Container images for tests: a [`Layer`] is built from its members, an [`Image`] from its layers, and a [`Registry`]
//! serves images on loopback. No test names any other registry. Every failure is a panic.

mod image;
mod layer;
mod registry;

pub use image::{Encoding, Image, Layout, digest};
pub use layer::Layer;
pub use registry::Registry;

use std::process::Command;

/// Runs a program that must succeed, and returns its standard output.
pub fn run(command: &mut Command) -> Vec<u8> {
    let output = command.output();
    let output = output.unwrap_or_else(|it| panic!("{command:?}: {it}; run scripts/setup"));
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {errors}");
    output.stdout
}
