//! The images that this board has: those of its boot package, and those that were fetched from other boards or given by a tool.
//!
//! A fetched image lies in blocks of 2 MiB, as guests' own memory does. They are given back when the last [`Held`] of it is dropped: what a guest was started
//! from stays as long as that guest.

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
pub struct Held {
    /// What is known of it.
    pub image: Image,
    bytes: ImageBytes<'static>,
    /// Keeps a fetched one where it is.
    blocks: Option<Arc<Blocks>>,
}

impl Held {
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

impl From<ImageView<'static>> for Held {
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
pub struct Source {
    /// Its description.
    pub guest: Guest,
    /// Its kernel.
    pub kernel: Held,
    /// Its initrd.
    pub initrd: Option<Held>,
    /// The images of its disks, in their order; none for a disk that is a volume of the board.
    pub disks: heapless::Vec<Option<Held>, MAX_DISKS, u8>,
}

impl From<GuestView<'static>> for Source {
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
            // SAFETY: the block was taken for this value alone, and the identity map covers it; the rest is the caller's.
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
struct Growing {
    digest: Digest,
    length: u32,
    /// CRC-32C of what has passed.
    crc: u32,
    room: ImageBuffer<'static>,
    /// What the room is made of.
    blocks: Blocks,
}

/// All of them.
pub struct Images {
    whole: Vec<Held>,
    growing: Vec<Growing>,
}

impl Images {
    /// None yet.
    pub const fn new() -> Self {
        Self {
            whole: Vec::new(),
            growing: Vec::new(),
        }
    }

    /// Those of the guests of a package that are sound.
    pub fn add_package(&mut self, package: &Package<'static>) {
        for view in package.guests().filter_map(Result::ok) {
            for image in view.images() {
                if self.find(&image.image.digest.0).is_none() {
                    self.whole.push((*image).into());
                }
            }
        }
    }

    /// An image that is here whole.
    pub fn find(&self, digest: &Digest) -> Option<&Held> {
        self.whole.iter().find(|one| one.image.digest.0 == *digest)
    }

    /// Whether an image is here whole in memory that was taken for it: none of the boot package is.
    pub fn is_fetched(&self, digest: &Digest) -> bool {
        self.find(digest).is_some_and(|one| one.blocks.is_some())
    }

    fn growing(&mut self, digest: &Digest) -> Option<&mut Growing> {
        self.growing.iter_mut().find(|one| one.digest == *digest)
    }

    /// Makes room for an image; whether there was some.
    pub fn begin(&mut self, digest: &Digest, length: u32) -> bool {
        let Some(blocks) = Blocks::take(length) else {
            return false;
        };
        // SAFETY: once; the room, and the image that is made of it, go with the blocks.
        let pieces = unsafe { blocks.bytes() };
        self.growing.push(Growing {
            digest: *digest,
            length,
            crc: !0,
            room: ImageBuffer::new(pieces, length as usize),
            blocks,
        });
        true
    }

    /// Puts bytes to their place.
    pub fn write(&mut self, digest: &Digest, from: u32, bytes: &[u8]) {
        if let Some(one) = self.growing(digest) {
            one.room.write(from as usize, bytes);
        }
    }

    /// The next bytes in their order.
    pub fn pass(&mut self, digest: &Digest, bytes: &[u8]) {
        if let Some(one) = self.growing(digest) {
            one.crc = checksum::update(one.crc, bytes);
        }
    }

    /// Gets bytes; false if they are not here.
    pub fn read(&self, digest: &Digest, from: u32, to: &mut [u8]) -> bool {
        if let Some(one) = self.find(digest) {
            return one.bytes.read(from as usize, to);
        }
        let mut growing = self.growing.iter().filter(|one| one.digest == *digest);
        growing.any(|one| one.room.read(from as usize, to))
    }

    /// The image that was begun is whole, or given up.
    pub fn end(&mut self, digest: &Digest, whole: bool) {
        let Some(at) = self.growing.iter().position(|one| one.digest == *digest) else {
            return;
        };
        let done = self.growing.swap_remove(at);
        if whole {
            self.whole.push(Held {
                image: Image {
                    digest: manifest::Digest(done.digest),
                    length: done.length,
                    crc32c: !done.crc,
                },
                bytes: done.room.finish(),
                blocks: Some(Arc::new(done.blocks)),
            });
        }
    }

    /// Lets go of fetched images that nobody needs.
    pub fn drop_unless(&mut self, needs: &dyn Fn(&Digest) -> bool) {
        self.whole
            .retain(|one| one.blocks.is_none() || needs(&one.image.digest.0));
    }
}
