//! Lists the files below `page/` for `src/http/page.rs`, so that a new one cannot be forgotten.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

const PAGE: &str = "page";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={PAGE}");
    let mut files = Vec::new();
    collect(Path::new(PAGE), &mut files)?;
    files.sort();
    let entries = files.iter().map(|path| {
        let name = path.strip_prefix(PAGE).expect("a file of the page");
        format!(
            "({name:?}, include_str!(concat!(env!(\"CARGO_MANIFEST_DIR\"), \"/\", {path:?}))),\n"
        )
    });
    let output = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets it"));
    fs::write(
        output.join("page.rs"),
        format!("&[\n{}]", entries.collect::<String>()),
    )
}

fn collect(folder: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        // Editors' swap files and the type checker's declarations are not for browsers.
        let name = entry.file_name().into_encoded_bytes();
        if name.starts_with(b".") || name.ends_with(b".d.ts") {
            continue;
        }
        match entry.file_type()?.is_dir() {
            true => collect(&entry.path(), files)?,
            false => files.push(entry.path()),
        }
    }
    Ok(())
}
