//! The kernels, initrds and disk images that this board holds in RAM, addressed by digest.
//!
//! An image is part of the boot package, or was fetched from another board, a tool or the pool. A fetched image is
//! reference counted, so a guest keeps the images that it was started from even after the store has dropped them.

use alloc::sync::Arc;
use alloc::vec::Vec;

use cluster_proto::manifest::{self, Guest, Image, MAX_GUEST_DISKS};
use cluster_proto::package::{EntryName, Fault, GuestView, ImageView, Package, crc32c};
use cluster_proto::service::fetch::Store;
use cluster_proto::state::types::Digest;
use el2_hyp::addr::{BLOCK_2M, Pa};
use el2_hyp::record::checksum;
use el2_hyp::volume::pieces::{ImageBuffer, ImageBytes};

use crate::memory;

/// A complete image. Clones share its bytes.
#[derive(Clone)]
pub struct StoredImage {
    /// Its digest, length and checksum.
    pub image: Image,
    bytes: ImageBytes<'static>,
    /// The memory behind `bytes`, unless that is the boot package.
    blocks: Option<Arc<Blocks>>,
}

impl StoredImage {
    /// The contents. They must not be used after the last clone of this image is dropped.
    pub(crate) fn bytes(&self) -> &ImageBytes<'static> {
        &self.bytes
    }

    /// Compares the CRC-32C that a reader computed with the expected one.
    pub(crate) fn check(&self, found: u32) -> Result<(), Fault> {
        let said = self.image.crc32c;
        (found == said)
            .then_some(())
            .ok_or(Fault::Checksum { said, found })
    }

    /// The image's name in messages.
    pub(crate) fn entry(&self) -> EntryName {
        EntryName::Image(self.image.digest)
    }
}

impl From<ImageView<'static>> for StoredImage {
    fn from(view: ImageView<'static>) -> Self {
        Self {
            image: view.image,
            bytes: ImageBytes::of(view.bytes),
            blocks: None,
        }
    }
}

/// Everything that is needed to create and boot a guest.
#[derive(Clone)]
pub struct GuestSource {
    /// The guest's configuration.
    pub guest: Guest,
    /// Its kernel.
    pub kernel: StoredImage,
    /// Its initrd.
    pub initrd: Option<StoredImage>,
    /// The image of each disk; `None` for a volume, and for a disk that starts empty.
    pub disks: heapless::Vec<Option<StoredImage>, MAX_GUEST_DISKS, u8>,
}

impl From<GuestView<'static>> for GuestSource {
    fn from(view: GuestView<'static>) -> Self {
        Self {
            guest: view.guest,
            kernel: view.kernel.into(),
            initrd: view.initrd.map(Into::into),
            disks: view
                .disks
                .into_iter()
                .map(|disk| disk.map(Into::into))
                .collect(),
        }
    }
}

/// The blocks of 2 MiB that hold a fetched image.
struct Blocks(Vec<Pa>);

impl Drop for Blocks {
    fn drop(&mut self) {
        memory::free_blocks(&self.0);
    }
}

/// An image that is being fetched.
struct PartialImage {
    digest: Digest,
    length: u32,
    /// The running CRC-32C of the bytes given to [`ImageStore::update_checksum`].
    crc: u32,
    buffer: ImageBuffer<'static>,
    /// The memory behind `buffer`.
    blocks: Blocks,
}

/// The board's images.
#[derive(Default)]
pub struct ImageStore {
    complete: Vec<StoredImage>,
    partial: Vec<PartialImage>,
    /// The checksums of the names of the package's guests.
    packaged_guests: Vec<u32>,
}

impl ImageStore {
    /// An empty store.
    pub const fn new() -> Self {
        Self {
            complete: Vec::new(),
            partial: Vec::new(),
            packaged_guests: Vec::new(),
        }
    }

    /// Adds the images of the package's undamaged guests.
    pub fn add_package(&mut self, package: &Package<'static>) {
        let names = package
            .manifest()
            .guests()
            .map(|it| crc32c(it.name.as_str().as_bytes()));
        self.packaged_guests.extend(names);
        for view in package.guests().filter_map(Result::ok) {
            for image in view.images() {
                if self.find(&image.image.digest.0).is_none() {
                    self.complete.push((*image).into());
                }
            }
        }
    }

    /// True if the package has a guest of this name.
    pub(crate) fn has_packaged_guest(&self, name: &str) -> bool {
        self.packaged_guests.contains(&crc32c(name.as_bytes()))
    }

    /// Looks up a complete image.
    pub fn find(&self, digest: &Digest) -> Option<&StoredImage> {
        self.complete
            .iter()
            .find(|stored| stored.image.digest.0 == *digest)
    }

    /// Whether an image is complete and was fetched, so that dropping it would free memory.
    pub fn is_fetched(&self, digest: &Digest) -> bool {
        self.find(digest)
            .is_some_and(|stored| stored.blocks.is_some())
    }

    fn partial(&mut self, digest: &Digest) -> Option<&mut PartialImage> {
        self.partial
            .iter_mut()
            .find(|partial| partial.digest == *digest)
    }

    /// Allocates memory for an image of `length` bytes. Returns false if there is not enough.
    pub fn begin(&mut self, digest: &Digest, length: u32) -> bool {
        let Some(blocks) = memory::allocate_blocks(u64::from(length).next_multiple_of(BLOCK_2M))
        else {
            return false;
        };
        let slices = blocks.iter().map(|block| {
            // SAFETY: the block was just allocated. The buffer, and later the image, are stored together with the
            // `Blocks` that frees it.
            unsafe { core::slice::from_raw_parts_mut(block.0 as *mut u8, BLOCK_2M as usize) }
        });
        self.partial.push(PartialImage {
            digest: *digest,
            length,
            crc: !0,
            buffer: ImageBuffer::new(slices.collect(), length as usize),
            blocks: Blocks(blocks),
        });
        true
    }

    /// Stores a fragment of an image that is being fetched. Fragments may come in any order.
    pub fn write(&mut self, digest: &Digest, offset: u32, bytes: &[u8]) {
        if let Some(partial) = self.partial(digest) {
            partial.buffer.write(offset as usize, bytes);
        }
    }

    /// Adds the image's next bytes, in order, to the checksum that the loader verifies at each boot.
    pub fn update_checksum(&mut self, digest: &Digest, bytes: &[u8]) {
        if let Some(partial) = self.partial(digest) {
            partial.crc = checksum::update(partial.crc, bytes);
        }
    }

    /// Reads from a complete or partial image. Returns false if there is no such image or range.
    pub fn read(&self, digest: &Digest, offset: u32, to: &mut [u8]) -> bool {
        if let Some(stored) = self.find(digest) {
            return stored.bytes.read(offset as usize, to);
        }
        self.partial
            .iter()
            .any(|partial| partial.digest == *digest && partial.buffer.read(offset as usize, to))
    }

    fn take_partial(&mut self, digest: &Digest) -> Option<PartialImage> {
        let index = self
            .partial
            .iter()
            .position(|partial| partial.digest == *digest)?;
        Some(self.partial.swap_remove(index))
    }

    /// Makes a fetched image available. The caller has verified its digest.
    pub fn commit(&mut self, digest: &Digest) {
        let fetched = self.take_partial(digest);
        self.add_fetched(fetched);
    }

    /// Like [`commit`](Self::commit), for an image that was assembled in another store.
    pub fn commit_from(&mut self, staging: &mut Self, digest: &Digest) {
        self.add_fetched(staging.take_partial(digest));
    }

    fn add_fetched(&mut self, fetched: Option<PartialImage>) {
        // The pool and another board may both have supplied it.
        if let Some(fetched) = fetched.filter(|it| self.find(&it.digest).is_none()) {
            self.complete.push(StoredImage {
                image: Image {
                    digest: manifest::Digest(fetched.digest),
                    length: fetched.length,
                    crc32c: !fetched.crc,
                },
                bytes: fetched.buffer.finish(),
                blocks: Some(Arc::new(fetched.blocks)),
            });
        }
    }

    /// Frees an image whose fetch has failed.
    pub fn abort(&mut self, digest: &Digest) {
        self.take_partial(digest);
    }

    /// Drops the fetched images that are not needed.
    pub fn retain(&mut self, is_needed: &dyn Fn(&Digest) -> bool) {
        self.complete
            .retain(|stored| stored.blocks.is_none() || is_needed(&stored.image.digest.0));
    }
}

impl Store for ImageStore {
    fn write(&mut self, digest: &Digest, from: u32, bytes: &[u8]) {
        self.write(digest, from, bytes);
    }

    fn pass(&mut self, digest: &Digest, bytes: &[u8]) {
        self.update_checksum(digest, bytes);
    }

    fn read(&self, digest: &Digest, from: u32, to: &mut [u8]) -> bool {
        self.read(digest, from, to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIGEST: Digest = [7; 32];

    #[test]
    fn a_fetched_image_lives_until_its_last_user_drops_it() {
        let mut store = ImageStore::new();
        assert!(store.begin(&DIGEST, 6));
        store.write(&DIGEST, 3, b"nel");
        store.write(&DIGEST, 0, b"ker");
        store.update_checksum(&DIGEST, b"kernel");
        assert!(store.find(&DIGEST).is_none());
        store.commit(&DIGEST);
        let image = store.find(&DIGEST).unwrap().clone();

        store.retain(&|_| false);
        assert!(store.find(&DIGEST).is_none());
        assert_eq!(image.bytes().rest(0), b"kernel");
        assert!(image.check(crc32c(b"kernel")).is_ok());
        assert!(memory::free_frames() < memory::total_frames());
        drop(image);
        assert_eq!(memory::free_frames(), memory::total_frames());
    }

    #[test]
    fn failed_fetches_leave_nothing_behind() {
        let mut store = ImageStore::new();
        assert!(!store.begin(&DIGEST, u32::MAX));
        assert!(store.begin(&DIGEST, 6));
        store.abort(&DIGEST);
        assert!(!store.read(&DIGEST, 0, &mut [0]));
        assert_eq!(memory::free_frames(), memory::total_frames());
    }
}
