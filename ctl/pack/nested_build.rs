//! Runs `scripts/build` for the build scripts of this crate and of `hearth-lab`.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, exit};

/// What every part is made from.
const SOURCES: [&str; 5] = [
    ".cargo",
    "Cargo.lock",
    "Cargo.toml",
    "scripts/build",
    "scripts/lib",
];

/// Builds `parts` into `out`, and has cargo repeat that when their `sources` change. A failure ends the build script.
pub fn run(project: &Path, out: &Path, parts: &[&str], sources: impl IntoIterator<Item = PathBuf>) {
    for source in sources
        .into_iter()
        .chain(SOURCES.map(|it| project.join(it)))
    {
        println!("cargo::rerun-if-changed={}", source.display());
    }
    // The cargo that runs this is the one to go on with, whether it is in PATH or not. What wraps the compiler for this
    // package (clippy does) is not for others.
    let cargo = PathBuf::from(env::var_os("CARGO").expect("cargo sets it"));
    let own = cargo.parent().map(Path::to_path_buf);
    let path = env::var_os("PATH").unwrap_or_default();
    let path = env::join_paths(own.into_iter().chain(env::split_paths(&path)));
    let made = Command::new(project.join("scripts/build"))
        .args(parts)
        .args(["--quiet", "--to"])
        .arg(out)
        .env("CARGO_TARGET_DIR", out.join("target"))
        .env("PATH", path.expect("a PATH made of a PATH's parts"))
        .env_remove("RUSTC_WORKSPACE_WRAPPER")
        .status();
    match made {
        Ok(status) if status.success() => {}
        // It has said why.
        Ok(_) => exit(1),
        Err(error) => {
            eprintln!("cannot run scripts/build, which needs bash and perl: {error}");
            exit(1);
        }
    }
}
