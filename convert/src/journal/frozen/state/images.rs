//! The table of images, and what guests need of them.

use alloc::vec::Vec;

use cluster_proto::ids::{BoardId, BoardSet, GuestId};

use super::ClusterState;
use super::records::{Board, Denied, Digest, NO_IMAGE, NO_NUMBER, VolumeKind};
use crate::journal::frozen::codec::record;
use crate::journal::frozen::limits::{GUESTS, IMAGES, IMAGES_PER_GUEST};

record! {
    /// An image, and who holds it. Its digest is its name.
    Image {
        digest: Digest,
        size: u64,
        held: BoardSet,
    }
}

/// How much higher a board's second number is than its first.
const FETCHED_OFFSET: u8 = 32;

/// The number under which a board notes, beside its own, that it took memory for an image that it has: then the image
/// is none of its package. Boards of version 5 keep that note as any other board's, so all have the same cluster state.
pub fn fetched_marker(board: BoardId) -> BoardId {
    BoardId(board.0 + FETCHED_OFFSET)
}

impl Image {
    /// Which boards have it.
    pub fn holders(&self) -> BoardSet {
        BoardSet(self.held.0 & ((1 << FETCHED_OFFSET) - 1))
    }

    /// What it takes of a board's memory for guests while it is there, or would take, in MiB: nothing if the board's
    /// package has it.
    pub fn memory_mib(&self, board: BoardId) -> u32 {
        if self.held.has(board) && !self.held.has(fetched_marker(board)) {
            return 0;
        }
        // A board takes blocks of 2 MiB for it.
        let blocks = u32::try_from(self.size.div_ceil(2 << 20)).unwrap_or(u32::MAX);
        blocks.saturating_mul(2)
    }
}

/// Images, in some order that is the same on every board. There are at most so many as `GUESTS` guests can use.
pub struct Images {
    list: Vec<Image>,
}

impl Images {
    /// None.
    pub const fn new() -> Self {
        Self { list: Vec::new() }
    }

    /// All of them, in order.
    pub fn iter(&self) -> impl Iterator<Item = &Image> {
        self.list.iter()
    }

    /// How many.
    pub fn len(&self) -> usize {
        self.list.len()
    }

    /// Whether there is no room for another.
    pub fn is_full(&self) -> bool {
        self.len() >= IMAGES.min(GUESTS * IMAGES_PER_GUEST)
    }

    /// The same, to change it.
    pub fn get_mut(&mut self, at: usize) -> Option<&mut Image> {
        self.list.get_mut(at)
    }

    /// Adds one behind the last.
    pub fn push(&mut self, image: Image) -> Result<(), Image> {
        if self.is_full() {
            return Err(image);
        }
        self.list.push(image);
        Ok(())
    }

    /// Removes the one in place `at`; those behind it move up.
    pub fn remove(&mut self, at: usize) {
        if at < self.len() {
            self.list.remove(at);
        }
    }

    /// Takes note that a board has none of them any more.
    pub(super) fn remove_holder(&mut self, board: BoardId) {
        for image in &mut self.list {
            image.held.set(board, false);
        }
    }
}

impl ClusterState {
    /// The images that a guest starts from.
    pub fn images_of(&self, guest: GuestId) -> impl Iterator<Item = &Digest> {
        let spec = self.guest(guest).map(|found| &found.spec);
        let own = spec
            .into_iter()
            .flat_map(|spec| [&spec.kernel, &spec.initrd]);
        let disks = self
            .volumes_of(guest)
            .filter(|disk| disk.kind == VolumeKind::Ephemeral);
        own.chain(disks.map(|disk| &disk.image))
            .filter(|digest| **digest != NO_IMAGE)
    }

    /// Whether an image is needed: a guest or a volume names it, or it holds the configuration.
    pub fn names_image(&self, digest: &Digest) -> bool {
        let named = |image: &Digest| image == digest;
        let mut guests = self.guests().map(|(_, _, guest)| &guest.spec);
        let mut volumes = self.volumes.all();
        guests.any(|spec| named(&spec.kernel) || named(&spec.initrd))
            || volumes.any(|volume| named(&volume.image))
            || self.configuration().is_some_and(named)
    }

    /// The boards that can be counted on to hold an image: they are in, and not about to be switched off.
    fn reliable_holders(&self) -> impl Iterator<Item = (BoardId, &Board)> {
        let boards = self.boards();
        boards.filter(|(_, board)| board.tenure.0 != 0 && !board.witness && !board.drained)
    }

    /// Which of the boards that can be counted on hold an image.
    pub fn copies(&self, digest: &Digest) -> BoardSet {
        let image = self.images.iter().find(|image| image.digest == *digest);
        let held = image.map_or(BoardSet(0), |image| image.held);
        let reliable_holders = self.reliable_holders().map(|(id, _)| id.bit());
        BoardSet(held.0 & reliable_holders.fold(0, |all, board| all | board))
    }

    /// Whether a board has every image of a guest, as far as is known where anybody has it.
    pub fn has_images(&self, guest: GuestId, board: BoardId) -> bool {
        let mut missing = self.images.iter().filter(|image| !image.held.has(board));
        !missing.any(|image| self.images_of(guest).any(|its| *its == image.digest))
    }

    /// Notes that a board holds an image, or no longer. One that nobody holds is forgotten; so is, where there is no
    /// room for another, the oldest that no guest needs.
    pub(super) fn hold_image(
        &mut self,
        digest: &Digest,
        size: u64,
        board: BoardId,
        holds: bool,
    ) -> Result<u16, Denied> {
        let known = self.images.iter().position(|known| known.digest == *digest);
        if let Some(at) = known {
            if let Some(image) = self.images.get_mut(at) {
                image.held.set(board, holds);
                if image.held.is_empty() {
                    self.images.remove(at);
                }
            }
        } else if holds {
            if self.images.is_full() {
                let unnamed = |image: &Image| !self.names_image(&image.digest);
                let oldest = self.images.iter().position(unnamed);
                self.images.remove(oldest.ok_or(Denied::Capacity)?);
            }
            let image = Image {
                digest: *digest,
                size,
                held: BoardSet(board.bit()),
            };
            self.images.push(image).map_err(|_| Denied::Capacity)?;
        }
        Ok(NO_NUMBER)
    }
}
