//! Checks the lock-free hand-overs between cores with loom, which runs a small program in every order that the memory
//! model allows. An emulator on an x86 host shows few of those orders.
//!
//! The source files that ship are compiled into this program unchanged. It stands in for the crates that they name, so
//! their `core::sync::atomic` is [`atomic`]. [`shipped`] lists the files, and [`models`] has the programs.
//!
//! Each model must pass. Then, as a control, each ordering that it met in those files is weakened in turn, and the
//! model must fail for as many of them as it says.

// Some lints that the shipped files expect apply only to a library.
#![allow(unfulfilled_lint_expectations)]

extern crate alloc;
extern crate self as core;
extern crate self as el2_hyp;
extern crate self as spin;

mod atomic;
#[allow(dead_code)]
mod shipped;
#[allow(dead_code)]
mod stand_ins;

use std::panic;
use std::process::ExitCode;
use std::{array, fmt, marker, ops, ptr};

use models::{MODELS, Model};
use shipped::*;

mod sync {
    pub(crate) use crate::atomic;
}

fn passes(model: &Model) -> bool {
    panic::catch_unwind(|| loom::model(model.run)).is_ok()
}

/// Returns true if the model passes and its control fails.
fn check(model: &Model) -> bool {
    atomic::weaken(None);
    if !passes(model) {
        println!("FAILED {}", model.name);
        return false;
    }
    let sites = atomic::take_sites();
    // These failures are expected.
    let hook = panic::take_hook();
    panic::set_hook(Box::new(|_| {}));
    let is_needed = |site: &atomic::Site| {
        atomic::weaken(Some(site));
        !passes(model)
    };
    let needed: Vec<_> = sites.iter().copied().filter(is_needed).collect();
    panic::set_hook(hook);
    atomic::take_sites();
    let is_sound = needed.len() >= model.needed;
    let (verdict, count) = (if is_sound { "ok" } else { "FAILED" }, needed.len());
    println!(
        "{verdict} {}: {count} of {} weakened orderings are found, and {} must be",
        model.name,
        sites.len(),
        model.needed
    );
    for site in needed {
        let file = site.file().rsplit("../").next().unwrap_or_default();
        println!("    {file}:{}", site.line());
    }
    is_sound
}

fn main() -> ExitCode {
    match MODELS.iter().filter(|model| !check(model)).count() {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}
