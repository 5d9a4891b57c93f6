//! The first process of a container guest.

use std::process::{self, ExitCode};

fn main() -> ExitCode {
    if let Some(code) = hearth_init::run_by_name() {
        return code;
    }
    // It formats a disk and powers the machine off, so it must not run by accident.
    if process::id() == 1 {
        hearth_init::run();
    } else {
        eprintln!("hearth-init runs only as the first process of a container guest");
    }
    ExitCode::FAILURE
}
