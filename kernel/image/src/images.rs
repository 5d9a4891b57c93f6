//! The images that this board has: those of its boot package, and those that were fetched from other boards or given by
//! a tool.
//!
//! A fetched image lies in blocks of 2 MiB, as guests' own memory does. They are given back when the last
//! [`StoredImage`] of it is dropped: what a guest was started from stays as long as that guest.

use alloc::sync::Arc;
use alloc::vec::Vec;

use cluster_proto::manifest::{self, Guest, Image, MAX_DISKS};
use cluster_proto::package::{EntryName, Fault, GuestView, ImageView, Package};
use cluster_proto::state::types::Digest;
use el2_hyp::addr::{BLOCK_2M, Pa};
use el2_hyp::record::checksum;
use el2_hyp::volume::pieces::{ImageBuffer, ImageBytes};

use crate::memory;

/// An image that is here whole. Its clones are the same bytes.
#[derive(Clone)]
pub struct StoredImage {
    /// What is known of it.
    pub image: Image,
    bytes: ImageBytes<'static>,
    /// Keeps a fetched one where it is.
    blocks: Option<Arc<Blocks>>,
}

impl StoredImage {
    /// Its bytes, for as long as this image is held.
    pub fn bytes(&self) -> &ImageBytes<'static> {
        &self.bytes
    }

    /// Whether its bytes, of which that is the CRC-32C, are the right ones.
    ///
    /// # Errors
    /// [`Fault::Checksum`] if they are not.
    pub fn check(&self, found: u32) -> Result<(), Fault> {
        let said = self.image.crc32c;
        let is_right = found == said;
        is_right
            .then_some(())
            .ok_or(Fault::Checksum { said, found })
    }

    /// Its name, for messages.
    pub fn entry(&self) -> EntryName {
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

/// A guest's description, and the images that it is started from.
#[derive(Clone)]
pub struct GuestSource {
    /// Its description.
    pub guest: Guest,
    /// Its kernel.
    pub kernel: StoredImage,
    /// Its initrd.
    pub initrd: Option<StoredImage>,
    /// The images of its disks, in their order; none for a disk that is a volume of the board.
    pub disks: heapless::Vec<Option<StoredImage>, MAX_DISKS, u8>,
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
                .map(|it| it.map(Into::into))
                .collect(),
        }
    }
}

/// Memory that was taken for an image.
struct Blocks(Vec<Pa>);

impl Blocks {
    /// As much as `length` bytes need, if the board has it.
    fn take(length: u32) -> Option<Self> {
        let size = u64::from(length).next_multiple_of(BLOCK_2M);
        memory::allocate_blocks(size).map(Self)
    }

    /// Its bytes, block by block.
    ///
    /// # Safety
    /// This is called once, and nothing of what it gives is used when `self` is gone.
    unsafe fn bytes(&self) -> Vec<&'static mut [u8]> {
        let block = |at: &Pa| {
            // SAFETY: the block was taken for this value alone, and the identity map covers it; the rest is the
            // caller's.
            unsafe { core::slice::from_raw_parts_mut(at.0 as *mut u8, BLOCK_2M as usize) }
        };
        self.0.iter().map(block).collect()
    }
}

impl Drop for Blocks {
    fn drop(&mut self) {
        memory::free_blocks(&self.0);
    }
}

/// An image that is being fetched.
struct PartialImage {
    digest: Digest,
    length: u32,
    /// CRC-32C of what has passed.
    crc: u32,
    buffer: ImageBuffer<'static>,
    /// What the room is made of.
    blocks: Blocks,
}

/// All of them.
pub struct ImageStore {
    complete: Vec<StoredImage>,
    partial: Vec<PartialImage>,
}

impl ImageStore {
    /// None yet.
    pub const fn new() -> Self {
        Self {
            complete: Vec::new(),
            partial: Vec::new(),
        }
    }

    /// Those of the guests of a package that are sound.
    pub fn add_package(&mut self, package: &Package<'static>) {
        for view in package.guests().filter_map(Result::ok) {
            for image in view.images() {
                if self.find(&image.image.digest.0).is_none() {
                    self.complete.push((*image).into());
                }
            }
        }
    }

    /// An image that is here whole.
    pub fn find(&self, digest: &Digest) -> Option<&StoredImage> {
        self.complete
            .iter()
            .find(|one| one.image.digest.0 == *digest)
    }

    /// Whether an image is here whole in memory that was taken for it: none of the boot package is.
    pub fn is_fetched(&self, digest: &Digest) -> bool {
        self.find(digest).is_some_and(|one| one.blocks.is_some())
    }

    fn partial(&mut self, digest: &Digest) -> Option<&mut PartialImage> {
        self.partial.iter_mut().find(|one| one.digest == *digest)
    }

    /// Makes room for an image; whether there was some.
    pub fn begin(&mut self, digest: &Digest, length: u32) -> bool {
        let Some(blocks) = Blocks::take(length) else {
            return false;
        };
        // SAFETY: once; the room, and the image that is made of it, go with the blocks.
        let pieces = unsafe { blocks.bytes() };
        self.partial.push(PartialImage {
            digest: *digest,
            length,
            crc: !0,
            buffer: ImageBuffer::new(pieces, length as usize),
            blocks,
        });
        true
    }

    /// Puts bytes to their place.
    pub fn write(&mut self, digest: &Digest, from: u32, bytes: &[u8]) {
        if let Some(one) = self.partial(digest) {
            one.buffer.write(from as usize, bytes);
        }
    }

    /// The next bytes in their order.
    pub fn pass(&mut self, digest: &Digest, bytes: &[u8]) {
        if let Some(one) = self.partial(digest) {
            one.crc = checksum::update(one.crc, bytes);
        }
    }

    /// Gets bytes; false if they are not here.
    pub fn read(&self, digest: &Digest, from: u32, to: &mut [u8]) -> bool {
        if let Some(one) = self.find(digest) {
            return one.bytes.read(from as usize, to);
        }
        let mut partial = self.partial.iter().filter(|one| one.digest == *digest);
        partial.any(|one| one.buffer.read(from as usize, to))
    }

    /// The image that was begun is whole, or given up.
    pub fn end(&mut self, digest: &Digest, whole: bool) {
        let Some(at) = self.partial.iter().position(|one| one.digest == *digest) else {
            return;
        };
        let done = self.partial.swap_remove(at);
        if whole {
            self.complete.push(StoredImage {
                image: Image {
                    digest: manifest::Digest(done.digest),
                    length: done.length,
                    crc32c: !done.crc,
                },
                bytes: done.buffer.finish(),
                blocks: Some(Arc::new(done.blocks)),
            });
        }
    }

    /// Lets go of fetched images that nobody needs.
    pub fn retain(&mut self, needs: &dyn Fn(&Digest) -> bool) {
        self.complete
            .retain(|one| one.blocks.is_none() || needs(&one.image.digest.0));
    }
}
