//! What container guests boot: Debian's cloud kernel, and an initrd of Debian's modules and tools with `hearth-init`.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::{env, fs};

use data_encoding::HEXLOWER;
use hearth_common::report::Failure;
use hearth_common::state::cache_folder;
use sha2::{Digest as _, Sha256};

use crate::formats::{bundle, debian};
use crate::progress::Observer;

/// The kernel's command line. A panic resets the guest. The crypto self-tests would only slow the start, and no device
/// needs the 64 MiB that the kernel otherwise sets aside as contiguous memory. It is pinned together with the
/// init, and so [tells that one's revision](has_older_init) to a tool.
pub const COMMAND_LINE: &str =
    "console=ttyAMA0 quiet panic=-1 cryptomgr.notests cma=0 hearth.init=2";

/// Returns true if a container with this command line has the init of 0.2.0, which lets its clock drift.
pub fn has_older_init(command_line: &str) -> bool {
    !command_line
        .split(' ')
        .any(|it| it.starts_with("hearth.init="))
}

/// Empty unless this is a release build by a toolchain that has the init's target.
const CARRIED_INIT: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/hearth-init"));
/// The name of the runtime's folder in the bundle and in the cache.
const FOLDER_NAME: &str = "container-runtime";
const KERNEL_FILE: &str = "Image";
/// The initrd without the init.
const BASE_FILE: &str = "base.cpio";
const RECIPE: &str = include_str!("../../../../scripts/lib/container-runtime");
/// What the [`RECIPE`] calls.
const LIBRARIES: &str = concat!(
    include_str!("../../../../scripts/lib/guests"),
    include_str!("../../../../scripts/lib/disks"),
    include_str!("../../../../scripts/lib/initramfs"),
);

/// The files that a container guest boots.
#[derive(Clone, Debug)]
pub struct Runtime {
    /// An arm64 `Image`.
    pub kernel: PathBuf,
    /// The same packages and the same init always give the same bytes.
    pub initrd: PathBuf,
}

/// The files `Image` and `initrd` in `$HEARTH_CONTAINER_RUNTIME`. Without that, Debian's parts come from the checkout
/// in which this program was built, from the [`bundle`], or from the tool's cache, into which they are fetched if
/// necessary.
///
/// # Errors
/// The tool was built without the init, or Debian's parts cannot be fetched.
pub fn find(observer: &dyn Observer) -> Result<Runtime, Failure> {
    locate(observer).map_err(Failure::Trouble)
}

/// Like [`find`], with an error of the form "problem: remedy".
pub(crate) fn locate(observer: &dyn Observer) -> Result<Runtime, String> {
    if let Some(folder) = env::var_os("HEARTH_CONTAINER_RUNTIME").filter(|it| !it.is_empty()) {
        return open_finished(folder.as_ref());
    }
    let init = read_init()?;
    let in_checkout = debian::in_checkout(".guests/containers/runtime").filter(|it| has_base(it));
    let (base, output) = match (in_checkout, bundle::find(FOLDER_NAME)) {
        (Some(base), _) => (base.clone(), base),
        (None, Some(base)) => (base.clone(), folder_for_bundled(&base)?),
        (None, None) => {
            let base = fetch_base(observer).map_err(|error| {
                format!(
                    "cannot fetch the kernel for containers ({error}): {}. Or name a folder with `Image` and `initrd` \
                     in HEARTH_CONTAINER_RUNTIME",
                    bundle::how_to_get()
                )
            })?;
            (base.clone(), base)
        }
    };
    finish(&base, &init, &output).map_err(|error| {
        format!(
            "cannot write the initrd for containers in {} ({error}): check that folder's permissions and free space",
            output.display()
        )
    })
}

fn has_base(folder: &Path) -> bool {
    folder.join(BASE_FILE).is_file()
}

/// Where the initrd of a bundled `base` goes. A package's folder is read-only, and an upgrade replaces its files.
fn folder_for_bundled(base: &Path) -> Result<PathBuf, String> {
    let path = base.join(BASE_FILE);
    let contents = fs::read(&path).map_err(|error| {
        format!(
            "cannot read {} ({error}): install Hearth again",
            path.display()
        )
    })?;
    let cache = cache_folder(FOLDER_NAME)
        .ok_or("there is no folder for the containers' initrd: set HOME or XDG_CACHE_HOME")?;
    Ok(cache.join(fingerprint(&contents)))
}

fn open_finished(folder: &Path) -> Result<Runtime, String> {
    let file = |name| {
        let path = folder.join(name);
        fs::canonicalize(&path).map_err(|error| {
            format!(
                "cannot read {} ({error}): correct or unset HEARTH_CONTAINER_RUNTIME",
                path.display()
            )
        })
    };
    Ok(Runtime {
        kernel: file(KERNEL_FILE)?,
        initrd: file("initrd")?,
    })
}

fn read_init() -> Result<Vec<u8>, &'static str> {
    if !CARRIED_INIT.is_empty() {
        return Ok(CARRIED_INIT.to_vec());
    }
    let built = debian::in_checkout("target/hearth-init").ok_or(
        "this tool was built without the init for containers: run `rustup target add aarch64-unknown-linux-musl`, and \
         install the tool again",
    )?;
    fs::read(built)
        .map_err(|_| "the init for containers has not been built: run `scripts/build init`")
}

/// The cache's folder with the kernel and the [`BASE_FILE`], which are fetched if they are not there.
fn fetch_base(observer: &dyn Observer) -> io::Result<PathBuf> {
    // An init may need what an older tool has not fetched.
    let cache = cache_folder(FOLDER_NAME).map(|it| it.join(fingerprint(RECIPE.as_bytes())));
    let cached = cache.as_ref().map(|it| it.join("runtime"));
    if let Some(found) = cached.filter(|it| has_base(it)) {
        return Ok(found);
    }
    let script = [LIBRARIES, RECIPE, r#"container_runtime_fetch "$1/runtime""#].concat();
    Ok(debian::fetch(
        "the kernel for containers",
        &script,
        cache.as_deref(),
        observer,
    )?
    .join("runtime"))
}

/// Writes the initrd for `init` into `output`, unless it is there. Linux unpacks what follows an archive's end too.
fn finish(base: &Path, init: &[u8], output: &Path) -> io::Result<Runtime> {
    let initrd = output.join(format!("initrd-{}", fingerprint(init)));
    if !initrd.is_file() {
        fs::create_dir_all(output)?;
        let mut file = tempfile::NamedTempFile::new_in(output)?;
        io::copy(&mut fs::File::open(base.join(BASE_FILE))?, &mut file)?;
        let header = cpio::newc::Builder::new("init")
            .ino(1)
            .mode(0o100_755)
            .nlink(1);
        let mut entry = header.write(&mut file, init.len().try_into().map_err(io::Error::other)?);
        entry.write_all(init)?;
        entry.finish()?;
        file.as_file().sync_all()?;
        file.persist(&initrd)?;
    }
    Ok(Runtime {
        kernel: base.join(KERNEL_FILE),
        initrd,
    })
}

fn fingerprint(bytes: &[u8]) -> String {
    HEXLOWER.encode(&Sha256::digest(bytes)[..8])
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn tool_and_script_make_the_same_initrd() {
        let scratch = tempfile::tempdir().unwrap();
        let folder = scratch.path();
        for (name, contents) in [
            (KERNEL_FILE, "kernel"),
            (BASE_FILE, "base"),
            ("init", "a program"),
        ] {
            fs::write(folder.join(name), contents).unwrap();
        }
        let older = finish(folder, b"an older program", folder).unwrap();
        let by_tool = finish(folder, b"a program", folder).unwrap();
        assert_ne!(older.initrd, by_tool.initrd);

        let script = [LIBRARIES, RECIPE, "container_runtime_finish . init out"].concat();
        let status = Command::new("bash")
            .args(["-euc", &script])
            .current_dir(folder)
            .status();
        assert!(status.unwrap().success());
        let by_script = open_finished(&folder.join("out")).unwrap();
        assert_eq!(
            fs::read(by_tool.initrd).unwrap(),
            fs::read(by_script.initrd).unwrap()
        );
    }

    #[test]
    fn missing_file_of_a_named_runtime_is_reported() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join(KERNEL_FILE), "kernel").unwrap();
        let error = open_finished(folder.path()).unwrap_err();
        assert!(
            error.contains("/initrd") && error.contains("HEARTH_CONTAINER_RUNTIME"),
            "{error}"
        );
    }
}
