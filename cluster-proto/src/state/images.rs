//! The table of images: what guests need of them, and who is to hold one.

use core::cmp::Reverse;

use heapless::Vec;

use super::ClusterState;
use super::definition::Definition;
use super::records::{Board, Denied, Digest, NO_NUMBER};
use crate::ids::{BoardId, BoardSet, GuestId};
use crate::limits::{
    ARCHIVED_IMAGE_BYTES, BOARDS, BOARDS_MAX, IMAGE_COPIES, IMAGES, IMAGES_PER_GUEST,
};
use crate::placement::free_mib;
use crate::wire::codec::record;

record! {
    /// An image, and who holds it. Its digest is its name.
    Image {
        /// Its contents.
        digest: Digest,
        /// Its size in bytes.
        size: u64,
        /// Which boards have it, and under second numbers ([`fetched_marker`]) which of them took memory for it.
        held: BoardSet,
    }
}

/// How much higher a board's second number is than its first.
const FETCHED_OFFSET: u8 = 32;
const _: () =
    assert!(BOARDS <= FETCHED_OFFSET as usize && FETCHED_OFFSET as usize + BOARDS <= BOARDS_MAX);

/// The number under which a board notes, beside its own, that it took memory for an image that it has: then the image
/// is none of its package.
#[must_use]
pub fn fetched_marker(board: BoardId) -> BoardId {
    BoardId(board.0 + FETCHED_OFFSET)
}

impl Image {
    /// Which boards have it.
    #[must_use]
    pub fn holders(&self) -> BoardSet {
        BoardSet(self.held.0 & ((1 << FETCHED_OFFSET) - 1))
    }

    /// What it takes of a board's memory for guests while it is there, or would take, in MiB: nothing if the board's
    /// package has it.
    #[must_use]
    pub fn memory_mib(&self, board: BoardId) -> u32 {
        if self.held.has(board) && !self.held.has(fetched_marker(board)) {
            return 0;
        }
        // A board takes blocks of 2 MiB for it.
        let blocks = u32::try_from(self.size.div_ceil(2 << 20)).unwrap_or(u32::MAX);
        blocks.saturating_mul(2)
    }
}

/// Images, in some order that is the same on every board. There are at most so many as `G` guests can use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Images<const G: usize> {
    list: Vec<Image, IMAGES>,
}

impl<const G: usize> Images<G> {
    /// None.
    #[must_use]
    pub const fn new() -> Self {
        Self { list: Vec::new() }
    }

    /// All of them, in order.
    pub fn iter(&self) -> impl Iterator<Item = &Image> {
        self.list.iter()
    }

    /// How many.
    #[must_use]
    pub fn len(&self) -> usize {
        self.list.len()
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Whether there is no room for another.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.len() >= IMAGES.min(G * IMAGES_PER_GUEST)
    }

    /// The image in place `at`.
    #[must_use]
    pub fn get(&self, at: usize) -> Option<&Image> {
        self.list.get(at)
    }

    /// The same, to change it.
    pub fn get_mut(&mut self, at: usize) -> Option<&mut Image> {
        self.list.get_mut(at)
    }

    /// Adds one behind the last.
    ///
    /// # Errors
    /// The image, when there is no room.
    pub fn push(&mut self, image: Image) -> Result<(), Image> {
        if self.is_full() {
            return Err(image);
        }
        self.list.push(image)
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

    /// Removes all.
    pub fn clear(&mut self) {
        self.list.clear();
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// The images that a guest starts from.
    pub fn images_of(&self, guest: GuestId) -> impl Iterator<Item = &Digest> {
        self.definition(guest).images()
    }

    /// The images of a definition that boards keep even in a pool that is nearly full: the small ones, if it has
    /// firmware.
    pub fn archived_images<'a>(
        &'a self,
        definition: &'a Definition,
    ) -> impl Iterator<Item = &'a Digest> {
        let images = definition.images();
        images.filter(move |digest| {
            let record = self.images.iter().find(|it| it.digest == **digest);
            definition.machine.has_firmware()
                && record.is_some_and(|it| it.size <= u64::from(ARCHIVED_IMAGE_BYTES))
        })
    }

    /// Whether an image is needed: a present or pending definition names it, or it holds the configuration.
    #[must_use]
    pub fn names_image(&self, digest: &Digest) -> bool {
        let named = |image: &Digest| image == digest;
        self.all_definitions().any(|it| it.1.images().any(named))
            || self.configuration().is_some_and(named)
    }

    /// The boards that can be counted on to hold an image: they are in, and not about to be switched off.
    fn reliable_holders(&self) -> impl Iterator<Item = (BoardId, &Board)> {
        let boards = self.boards();
        boards.filter(|(_, board)| board.tenure.0 != 0 && !board.witness && !board.drained)
    }

    /// Which of the boards that can be counted on hold an image.
    #[must_use]
    pub fn copies(&self, digest: &Digest) -> BoardSet {
        let image = self.images.iter().find(|image| image.digest == *digest);
        let held = image.map_or(BoardSet(0), |image| image.held);
        let reliable_holders = self.reliable_holders().map(|(id, _)| id.bit());
        BoardSet(held.0 & reliable_holders.fold(0, |all, board| all | board))
    }

    /// Whether a board has every image of a guest, as far as is known where anybody has it.
    #[must_use]
    pub fn has_images(&self, guest: GuestId, board: BoardId) -> bool {
        let mut missing = self.images.iter().filter(|image| !image.held.has(board));
        !missing.any(|image| self.images_of(guest).any(|its| *its == image.digest))
    }

    /// Whether every image of a guest is held by another board than `board`, too.
    #[must_use]
    pub fn is_copied(&self, guest: GuestId, board: BoardId) -> bool {
        self.images_of(guest).all(|digest| {
            let mut others = self.copies(digest);
            others.set(board, false);
            !others.is_empty()
        })
    }

    /// Whether a board holds an image only so that there is another copy: no guest that needs it is there, or comes
    /// there.
    #[must_use]
    pub fn is_spare(&self, digest: &Digest, board: BoardId) -> bool {
        let mut others = self.copies(digest);
        others.set(board, false);
        let needs = |guest| self.images_of(guest).any(|image| image == digest);
        !others.is_empty() && !self.bound_to(board).any(|(guest, _, _)| needs(guest))
    }

    /// The board that is to fetch an image, so that the guests that need it survive the loss of any board: of those
    /// that do not hold it, the one with the most memory left, the lowest number among equals. None if no guest needs
    /// it, there are [`IMAGE_COPIES`], or nobody has room for another.
    #[must_use]
    pub fn next_holder(&self, digest: &Digest) -> Option<BoardId> {
        let copies = self.copies(digest);
        if copies.len() >= IMAGE_COPIES || !self.names_image(digest) {
            return None;
        }
        let image = self.images.iter().find(|image| image.digest == *digest)?;
        let has_room = |board| free_mib(self, board) >= image.memory_mib(board);
        let others = self
            .reliable_holders()
            .filter(|(id, _)| !copies.has(*id) && has_room(*id));
        let best = others.max_by_key(|(id, _)| (free_mib(self, *id), Reverse(*id)));
        best.map(|(id, _)| id)
    }

    /// Notes that a board holds an image, or no longer. One that nobody holds is forgotten; so is, where there is no
    /// room for another, the oldest that no guest needs.
    ///
    /// # Errors
    /// `Capacity` when guests need all that there are.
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

#[cfg(test)]
mod tests {
    use super::*;

    fn image(number: u8) -> Image {
        Image {
            digest: [number; 32],
            size: 1,
            held: BoardSet(1),
        }
    }

    fn numbers(images: &Images<2>) -> std::vec::Vec<u8> {
        images.iter().map(|image| image.digest[0]).collect()
    }

    #[test]
    fn parts_are_one_table() {
        let mut images = Images::<2>::new();
        let room = (2 * IMAGES_PER_GUEST) as u8;
        for number in 0..room {
            assert!(images.push(image(number)).is_ok());
        }
        assert!(images.push(image(99)).is_err(), "it is full");
        assert_eq!(images.get(3), Some(&image(3)));
        assert_eq!(images.get(usize::from(room)), None);
        assert!(images.is_full());
        images.remove(1);
        assert_eq!(numbers(&images)[..3], [0, 2, 3]);
        assert_eq!(numbers(&images).last(), Some(&(room - 1)));
        assert_eq!(images.len(), usize::from(room) - 1);
        images.remove(usize::from(room) - 2);
        assert_eq!(
            images.get(usize::from(room) - 2),
            None,
            "the last can be removed"
        );
        assert!(images.push(image(7)).is_ok());
        assert_eq!(numbers(&images).last(), Some(&7), "a new one is the last");
        images.clear();
        assert!(images.is_empty());
    }
}
