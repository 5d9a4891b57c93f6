//! What the tool brings along for boards, so that an installed one starts a cluster with QEMU alone.
//!
//! `build.rs` puts these files into the program when it is built for a release. One built in a checkout has none inside
//! and takes those that `scripts/build` leaves beside it: so the tool is not compiled again whenever the image changes.

use std::env;
use std::fs;

/// The board's image.
pub fn image() -> Option<&'static [u8]> {
    const INSIDE: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/hearth.img"));
    find(INSIDE, "hearth.img")
}

/// A guest that serves a page by HTTP and needs neither disk nor initial file system.
pub fn web_guest() -> Option<&'static [u8]> {
    const INSIDE: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/guests/web.bin"));
    find(INSIDE, "guests/web.bin")
}

/// The file that is `inside`, or else the one called `name` beside this program.
fn find(inside: &'static [u8], name: &str) -> Option<&'static [u8]> {
    if !inside.is_empty() {
        return Some(inside);
    }
    let beside = env::current_exe().ok()?.with_file_name(name);
    // It is read once or twice in the program's life.
    fs::read(beside).ok().map(|bytes| &*bytes.leak())
}
