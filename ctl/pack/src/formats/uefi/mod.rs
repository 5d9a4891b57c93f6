//! A guest's UEFI firmware: finds or fetches Debian's EDK2, and checks a file that the operator has named.

mod file;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs, io};

use hearth_common::report::Failure;

use crate::formats::helper::Helper;
use crate::progress::Observer;
pub use file::open;
pub(crate) use file::{VARIABLE_VOLUME_GUID, VOLUME_SIGNATURE};

/// The name under which `uefi_fetch` stores the firmware.
const FILE_NAME: &str = "QEMU_EFI-13.fd";
/// Where Debian's and Ubuntu's package `qemu-efi-aarch64` has it.
const PACKAGED: &str = "/usr/share/qemu-efi-aarch64/QEMU_EFI.fd";
/// Fetches it as `scripts/setup` does, from the mirror that this machine's apt uses. `$2` is a scratch folder.
const FETCH: [&str; 4] = [
    include_str!("../../../../../scripts/lib/say"),
    include_str!("../../../../../scripts/lib/apt"),
    include_str!("../../../../../scripts/lib/uefi"),
    r#"
set -euo pipefail
command -v apt-get >/dev/null && command -v dpkg-deb >/dev/null || die "this machine has no apt-get and dpkg-deb"
scratch=$2
trap 'rm -rf "$scratch"' EXIT
apt_open "$scratch"
uefi_fetch "$1"
"#,
];

/// The default firmware: `$HEARTH_UEFI`, or else that of the checkout in which this program was built, this machine's
/// package or the tool's cache. If none has it, it is fetched into the cache.
///
/// # Errors
/// It cannot be fetched.
pub fn find(observer: &dyn Observer) -> Result<PathBuf, Failure> {
    locate(observer).map_err(Failure::Trouble)
}

/// Like [`find`], with an error of the form "problem: remedy".
pub(crate) fn locate(observer: &dyn Observer) -> Result<PathBuf, String> {
    if let Some(named) = env::var_os("HEARTH_UEFI").filter(|it| !it.is_empty()) {
        return fs::canonicalize(&named).map_err(|error| {
            format!(
                "cannot read {} ({error}): correct or unset HEARTH_UEFI",
                named.display()
            )
        });
    }
    let cache = hearth_common::state::cache_folder("uefi");
    let in_checkout = env::current_exe().ok().and_then(|it| in_checkout(&it));
    let candidates = [
        in_checkout,
        Some(PACKAGED.into()),
        cache.as_ref().map(|it| it.join(FILE_NAME)),
    ];
    if let Some(found) = candidates.into_iter().flatten().find(|it| it.is_file()) {
        return Ok(found);
    }
    let cache = cache.ok_or_else(|| io::Error::other("HOME is not set"));
    cache.and_then(|it| fetch(&it, observer)).map_err(|error| {
        format!(
            "cannot fetch the UEFI firmware ({error}): install Debian's package qemu-efi-aarch64, or name its \
             QEMU_EFI.fd in `firmware` or HEARTH_UEFI"
        )
    })
}

/// Only the folder that holds `target` counts. One further up, such as /tmp, may be writable by others.
fn in_checkout(program: &Path) -> Option<PathBuf> {
    let target = program.ancestors().find(|it| it.ends_with("target"))?;
    Some(
        target
            .with_file_name(".guests")
            .join("uefi")
            .join(FILE_NAME),
    )
}

fn fetch(cache: &Path, observer: &dyn Observer) -> io::Result<PathBuf> {
    fs::create_dir_all(cache)?;
    let scratch = tempfile::tempdir_in(cache)?;
    let mut command = Command::new("bash");
    command
        .args(["-c", &FETCH.concat(), "hearth"])
        .args([cache, scratch.path()])
        .stdout(Stdio::null());
    let outcome = Helper::spawn(&mut command)?.wait(|| {
        observer.status(format_args!("fetching the UEFI firmware from Debian"));
        if observer.is_cancelled() {
            Err(io::Error::other("cancelled"))
        } else {
            Ok(())
        }
    })?;
    match outcome.status.success() {
        true => Ok(cache.join(FILE_NAME)),
        false => Err(io::Error::other(outcome.errors)),
    }
}
