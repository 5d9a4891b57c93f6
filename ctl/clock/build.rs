//! Compiles the library that boards under QEMU are started with.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

fn main() {
    let folder = env::var("OUT_DIR").expect("cargo names a folder");
    preload(Path::new(&folder));
}

/// The library that boards under QEMU are started with: a crate of its own, of one file, which needs nothing but the C
/// library.
fn preload(folder: &Path) {
    for part in ["preload.rs", "page.rs"] {
        println!("cargo::rerun-if-changed=src/{part}");
    }
    let variable = |name| env::var(name).expect("cargo tells it");
    let output = folder.join("preload.so");
    let status = Command::new(variable("RUSTC"))
        .args([
            "src/preload.rs",
            "--edition=2024",
            "--crate-type=cdylib",
            "--crate-name=hearth_preload",
        ])
        .args([
            "--target",
            &variable("TARGET"),
            "-Copt-level=3",
            "-Cpanic=abort",
            "-Cstrip=symbols",
        ])
        // Cargo names a linker only if one is configured, as for a cross build.
        .args(env::var("RUSTC_LINKER").map(|it| format!("-Clinker={it}")))
        .arg("-o")
        .arg(&output)
        .status()
        .expect("the compiler started");
    assert!(
        status.success() && fs::exists(output).unwrap_or(false),
        "src/preload.rs was not compiled"
    );
}
