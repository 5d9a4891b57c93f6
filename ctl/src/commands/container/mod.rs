//! The commands and options for container guests.

pub mod compose;
pub mod exec;
pub mod logs;
pub mod options;
pub mod update;

use std::io::{self, ErrorKind};

use hearth_client::{Code, Result};

/// Tells a reader that has gone away, such as `head`, from a failure, such as a full disk.
fn is_still_read(written: io::Result<()>) -> Result<bool> {
    match written {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(Code::File.error(format!("cannot write the output: {error}"))),
    }
}
