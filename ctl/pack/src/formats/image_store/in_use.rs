//! Refuses the disk of a machine that still runs. What is read from it would be torn, and lack its latest writes.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::process::{Flock, FlockType, fcntl_getlk};

use crate::formats::content::Unusable;

/// QEMU, and so Proxmox, libvirt and Incus, hold a shared lock on this byte while they may write.
const QEMU_WRITE_BYTE: u64 = 101;

/// # Errors
/// The file cannot be opened, or is in use.
pub fn refuse_if_in_use(path: &Path) -> Result<(), Unusable> {
    let file = File::open(path)?;
    // VMware keeps a folder beside the disk.
    let has_lock_folder = path.with_added_extension("lck").is_dir();
    if has_lock_folder || is_locked_by_writer(&file) || is_busy_device(&file, path)? {
        return Err(Unusable::new(
            "is in use by another program",
            "shut down the machine that has it, or unmount it, and try again",
        ));
    }
    Ok(())
}

/// A file system without locks cannot say.
fn is_locked_by_writer(file: &File) -> bool {
    let qemu = Flock {
        start: QEMU_WRITE_BYTE,
        length: 1,
        ..FlockType::WriteLock.into()
    };
    let any_writer = FlockType::ReadLock.into();
    [qemu, any_writer]
        .iter()
        .any(|it| matches!(fcntl_getlk(file, it), Ok(Some(_))))
}

/// Linux refuses to open a block device exclusively while it is mounted.
fn is_busy_device(file: &File, path: &Path) -> io::Result<bool> {
    let is_device = file.metadata()?.file_type().is_block_device();
    let open = || {
        rustix::fs::open(
            path,
            OFlags::RDONLY | OFlags::EXCL | OFlags::CLOEXEC,
            Mode::empty(),
        )
    };
    Ok(is_device && open().is_err_and(|it| it == Errno::BUSY))
}
