//! A lab's page of time as memory of this process: made by the lab, opened by whoever is to follow it.

use std::ffi::c_void;
use std::fs::{File, OpenOptions};
use std::io;
use std::num::NonZero;
use std::ops::Deref;
use std::os::fd::AsFd;
use std::path::Path;
use std::ptr::NonNull;

use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::mman::{MapFlags, ProtFlags, mmap, munmap};

use super::page::Page;

/// The file's name, which the system shows of it.
const NAME: &str = "hearth-clock";
const LENGTH: NonZero<usize> = NonZero::new(size_of::<Page>()).expect("a page holds something");

/// A page that is mapped for as long as this lives.
#[derive(Debug)]
pub struct Shared(NonNull<Page>);

// SAFETY: a page is made of atomics alone, which any thread may use, and the mapping belongs to no thread.
unsafe impl Send for Shared {}
// SAFETY: as above.
unsafe impl Sync for Shared {}

impl Shared {
    /// A new page of zeros, with its file, which has no name and is gone with the last that has it open.
    ///
    /// # Errors
    /// What the system says.
    pub fn create() -> io::Result<(File, Self)> {
        let file = File::from(memfd_create(NAME, MFdFlags::MFD_CLOEXEC)?);
        file.set_len(LENGTH.get() as u64)?;
        let page = Self::map(&file, ProtFlags::PROT_READ | ProtFlags::PROT_WRITE)?;
        Ok((file, page))
    }

    /// The page in a file, to be read.
    ///
    /// # Errors
    /// What the system says, or that it is no lab's clock of this version.
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).open(path)?;
        if file.metadata()?.len() < LENGTH.get() as u64 {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let page = Self::map(&file, ProtFlags::PROT_READ)?;
        match page.is_clock() {
            true => Ok(page),
            false => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    fn map(file: impl AsFd, access: ProtFlags) -> io::Result<Self> {
        // SAFETY: the system chooses the place, so that nothing else is replaced. The file is as long as the mapping.
        let at = unsafe { mmap(None, LENGTH, access, MapFlags::MAP_SHARED, file, 0) }?;
        Ok(Self(at.cast()))
    }
}

impl Deref for Shared {
    type Target = Page;

    fn deref(&self) -> &Page {
        // SAFETY: it is mapped until `self` is dropped, aligned to the system's pages, and made of atomics, so that
        // others may write it meanwhile.
        unsafe { self.0.as_ref() }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        // SAFETY: it was mapped with this length, and nobody has a reference any more. It fails for no mapping of ours.
        let _ = unsafe { munmap(self.0.cast::<c_void>(), LENGTH.get()) };
    }
}
