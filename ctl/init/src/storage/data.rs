//! The data volume's file system: formatting, repair, growth, trimming and freezing.

use std::fs::File;
use std::io::{self, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::process::Command;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use rustix::mount::{MountFlags, UnmountFlags, mount_remount, unmount};

use super::{DATA, DATA_DISK};
use crate::machine::{self, DeviceEvents};
use crate::support::{Context as _, background, lock, say, warn_on_error};
use crate::sys;

/// The start of a disk, with the superblock and any partition table. `mke2fs` writes the superblock last.
const HEAD_BYTES: usize = 4096;
/// Btrfs and Linux's RAID leave that start empty. These are their magic numbers, each with its offset.
const LATER_SIGNATURES: [(u64, &[u8; 4]); 2] = [(0x1_0040, b"_BHR"), (0x1000, b"\xfc\x4e\x2b\xa9")];
const SUPERBLOCK_OFFSET: usize = 1024;
const EXT4_MAGIC: u32 = 0xef53;
const STATE_HAS_ERRORS: u32 = 2;

/// A new volume is all zeros, so neither journal nor inode tables are written. With `meta_bg`, growing needs no free
/// block and has no limit. The sizes are those of a large file system, which this one may become.
const FORMAT_OPTIONS: &str = "-q -t ext4 -b 4096 -I 256 -i 16384 -m 1 -O meta_bg,^resize_inode -E nodiscard,assume_storage_prezeroed=1";
const MOUNT_FLAGS: MountFlags = MountFlags::NOATIME.union(MountFlags::NODEV);
/// The reserved blocks belong to no real user, so that only the init can use them. After an error the guest restarts,
/// and is repaired.
const MOUNT_OPTIONS: &str =
    "noinit_itable,no_prefetch_block_bitmaps,resuid=4294967294,errors=panic";
/// The exit codes of `e2fsck` from here on mean that errors remain.
const FSCK_UNCORRECTED: i32 = 4;

const TRIM_INTERVAL: Duration = Duration::from_hours(1);
const MIN_TRIM_BYTES: u64 = 1 << 20;
/// The volume counts as full with less than a hundredth free, but within these bounds. A database fails well before the
/// last block is gone, since it allocates whole segments.
const FULL_BELOW_BYTES: (u64, u64) = (1 << 20, 64 << 20);

/// What the start of a disk says about it.
#[derive(Debug, PartialEq)]
pub enum Contents {
    Blank,
    Ext4 { blocks: u64, has_errors: bool },
    Unknown,
}

impl Contents {
    pub fn of(disk: &File) -> io::Result<Self> {
        let mut head = [0; HEAD_BYTES];
        disk.read_exact_at(&mut head, 0)?;
        let word = |offset: usize| {
            u32::from_le_bytes(head.as_chunks().0[(SUPERBLOCK_OFFSET + offset) / 4])
        };
        let (magic, state) = (word(0x38) & 0xffff, word(0x38) >> 16);
        Ok(if magic == EXT4_MAGIC {
            let blocks = u64::from(word(0x150)) << 32 | u64::from(word(0x04));
            Self::Ext4 {
                blocks,
                has_errors: state & STATE_HAS_ERRORS != 0,
            }
        } else if head.iter().all(|it| *it == 0) && !has_later_signature(disk)? {
            Self::Blank
        } else {
            Self::Unknown
        })
    }

    fn read() -> io::Result<Self> {
        File::open(DATA_DISK)
            .and_then(|it| Self::of(&it))
            .context("read the data volume")
    }
}

fn has_later_signature(disk: &File) -> io::Result<bool> {
    for (offset, signature) in LATER_SIGNATURES {
        let mut bytes = [0; 4];
        disk.read_exact_at(&mut bytes, offset)?;
        if bytes == *signature {
            return Ok(true);
        }
    }
    Ok(false)
}

#[derive(PartialEq)]
enum State {
    Writable,
    Frozen,
    Unmounted,
}

/// The mounted file system.
pub struct DataVolume {
    folder: File,
    state: Mutex<State>,
    has_thawed: Condvar,
}

impl DataVolume {
    /// Formats or repairs the file system if necessary, mounts it, and grows it to the volume's size.
    pub fn mount() -> io::Result<Self> {
        let mount = || machine::mount(DATA_DISK, DATA, "ext4", MOUNT_FLAGS, MOUNT_OPTIONS);
        match Contents::read()? {
            Contents::Blank => format().and_then(|()| mount())?,
            Contents::Ext4 {
                has_errors: false, ..
            } if mount().is_ok() => {}
            Contents::Ext4 { .. } => repair().and_then(|()| mount())?,
            Contents::Unknown => {
                return Err(io::Error::other(
                    "the data volume is neither empty nor ext4, and was left as it is. Restore a snapshot or a backup",
                ));
            }
        }
        // Errors that only the journal had recorded show once it has been replayed.
        if let Contents::Ext4 {
            has_errors: true, ..
        } = Contents::read()?
        {
            unmount(DATA, UnmountFlags::empty())?;
            repair().and_then(|()| mount())?;
        }
        let volume = Self {
            folder: File::open(DATA)?,
            state: Mutex::new(State::Writable),
            has_thawed: Condvar::new(),
        };
        warn_on_error(volume.grow());
        Ok(volume)
    }

    /// From now on, follows the volume's size and returns free space to the pool.
    pub fn start_maintenance(self: &Arc<Self>) -> io::Result<()> {
        let (volume, events) = (self.clone(), DeviceEvents::subscribe()?);
        background(move || {
            loop {
                warn_on_error(volume.grow());
                events.wait()?;
            }
        })?;
        let volume = self.clone();
        background(move || {
            loop {
                thread::sleep(TRIM_INTERVAL);
                volume.wait_until_thawed();
                match sys::trim(&volume.folder, MIN_TRIM_BYTES) {
                    Err(error) if error.kind() == io::ErrorKind::Unsupported => return Ok(()),
                    result => warn_on_error(result.context("trim the data volume")),
                }
            }
        })?;
        Ok(())
    }

    fn grow(&self) -> io::Result<()> {
        let state = self.lock_thawed();
        let wanted = File::open(DATA_DISK)?.seek(SeekFrom::End(0))?
            / rustix::fs::fstatvfs(&self.folder)?.f_bsize;
        let is_smaller =
            matches!(Contents::read()?, Contents::Ext4 { blocks, .. } if blocks < wanted);
        if !is_smaller || *state == State::Unmounted {
            return Ok(());
        }
        // With `noinit_itable` the kernel would zero the new inode tables at once: 16 MiB for each GiB.
        mount_remount(DATA, MOUNT_FLAGS, "init_itable")?;
        let result = rustix::fs::ext4_ioc_resize_fs(&self.folder, wanted);
        mount_remount(DATA, MOUNT_FLAGS, "noinit_itable")?;
        result.context("grow the data volume's file system")
    }

    pub fn is_full(&self) -> bool {
        rustix::fs::fstatvfs(&self.folder).is_ok_and(|it| {
            let needed =
                (it.f_blocks * it.f_bsize / 100).clamp(FULL_BELOW_BYTES.0, FULL_BELOW_BYTES.1);
            it.f_bavail * it.f_bsize < needed || it.f_favail == 0
        })
    }

    pub fn used_percent(&self) -> u8 {
        rustix::fs::fstatvfs(&self.folder).map_or(0, |it| {
            let used = it.f_blocks.saturating_sub(it.f_bfree);
            (100 * used / (used + it.f_bavail).max(1)) as u8
        })
    }

    /// Flushes the file system, and blocks its writers until the thaw. Both can be repeated.
    pub fn freeze(&self) -> io::Result<()> {
        let mut state = lock(&self.state);
        if *state == State::Writable {
            sys::freeze(&self.folder)?;
            *state = State::Frozen;
        }
        Ok(())
    }

    pub fn thaw(&self) -> io::Result<()> {
        let mut state = lock(&self.state);
        if *state == State::Frozen {
            sys::thaw(&self.folder)?;
            *state = State::Writable;
            self.has_thawed.notify_all();
        }
        Ok(())
    }

    pub fn is_frozen(&self) -> bool {
        *lock(&self.state) == State::Frozen
    }

    /// This needs no timeout, since the board ends every freeze.
    pub fn wait_until_thawed(&self) {
        drop(self.lock_thawed());
    }

    fn lock_thawed(&self) -> MutexGuard<'_, State> {
        let state = self
            .has_thawed
            .wait_while(lock(&self.state), |it| *it == State::Frozen);
        state.unwrap_or_else(PoisonError::into_inner)
    }

    /// Leaves the file system clean. Making it read-only does that for all its mounts in all namespaces.
    pub fn unmount(&self) -> io::Result<()> {
        *self.lock_thawed() = State::Unmounted;
        rustix::fs::syncfs(&self.folder).context("flush the data volume")?;
        mount_remount(DATA, MOUNT_FLAGS | MountFlags::RDONLY, "").context("unmount the data volume")
    }
}

fn format() -> io::Result<()> {
    let output = Command::new("/usr/sbin/mke2fs")
        .args(FORMAT_OPTIONS.split(' '))
        .arg(DATA_DISK)
        .output()?;
    match output.status.success() {
        true => Ok(()),
        false => Err(io::Error::other(String::from_utf8_lossy(&output.stderr)))
            .context("format the data volume"),
    }
}

fn repair() -> io::Result<()> {
    say("checking the data volume, whose file system has errors");
    match Command::new("/usr/sbin/e2fsck")
        .args(["-p", "-f", DATA_DISK])
        .status()?
        .code()
    {
        Some(..FSCK_UNCORRECTED) => Ok(()),
        _ => Err(io::Error::other(
            "the data volume has errors that cannot be repaired safely. Restore a snapshot or a backup, or export the \
             volume and run e2fsck on it",
        )),
    }
}
