//! Makes the files that the tool takes along (`src/carried.rs`), and leaves them in `OUT_DIR`.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, exit};

/// What `scripts/build` makes image and guest from, beside the [`board_crates`].
const SOURCES: [&str; 6] = [
    ".cargo",
    "Cargo.lock",
    "Cargo.toml",
    "scripts/build",
    "scripts/lib",
    "tests/guests",
];

fn main() {
    let variable = |name| PathBuf::from(env::var_os(name).expect("cargo sets it"));
    let project = variable("CARGO_MANIFEST_DIR").join("../..");
    let out = variable("OUT_DIR");
    println!("cargo::rerun-if-changed=build.rs");
    board_files(&project, &out);
}

/// Every crate at the top of the project but the tool. They are found, not listed, so that a new one is not forgotten.
fn board_crates(project: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(project)
        .expect("the project's folder")
        .map(|entry| entry.expect("an entry of it").path())
        .filter(|it| it.join("Cargo.toml").is_file() && !it.ends_with("ctl"))
}

/// The board's image and the web guest: made for a release; empty otherwise, since a checkout has them beside the tool.
fn board_files(project: &Path, out: &Path) {
    if env::var("PROFILE").as_deref() != Ok("release") {
        fs::create_dir_all(out.join("guests")).expect("a folder in OUT_DIR");
        for name in ["hearth.img", "guests/web.bin"] {
            fs::write(out.join(name), []).expect("a file in OUT_DIR");
        }
        return;
    }
    for source in board_crates(project).chain(SOURCES.map(|it| project.join(it))) {
        println!("cargo::rerun-if-changed={}", source.display());
    }
    // The cargo that runs this is the one to go on with, whether it is in PATH or not. What wraps the compiler for this
    // package (clippy does) is not for others.
    let cargo = PathBuf::from(env::var_os("CARGO").expect("cargo sets it"));
    let own = cargo.parent().map(Path::to_path_buf);
    let path = env::var_os("PATH").unwrap_or_default();
    let path = env::join_paths(own.into_iter().chain(env::split_paths(&path)));
    let made = Command::new(project.join("scripts/build"))
        .args(["--quiet", "image", "web", "--to"])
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
