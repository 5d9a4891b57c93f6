//! What the tool and the init of a container guest tell each other (`docs/internals/containers.md`).
//!
//! [`image`] is what the image's volume says about itself, [`settings`] what the operator has added, and [`stream`]
//! carries `exec` and `logs`. A guest keeps its init when the tool is upgraded, so these formats only ever grow.
//!
//! The settings name each [`share`]. The init describes its guest in a [`report`], and a Compose [`project`] travels as
//! a bundle of files.

pub mod clock;
pub mod image;
pub mod project;
pub mod report;
pub mod settings;
pub mod share;
pub mod stream;

/// Begins each of the container's last lines, which the init repeats on the console when the container has ended.
pub const OUTPUT_PREFIX: &str = "hearth-init: | ";
/// Begins the console line that follows them. The exit code comes next: 128 plus its number for a signal.
pub const EXIT_PREFIX: &str = "hearth-init: the container exited with code ";
/// Begins the console line that says why the container could not start.
pub const FAILURE_PREFIX: &str = "hearth-init: the container cannot start: ";
