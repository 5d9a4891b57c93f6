//! The download of one image: how much has arrived, its running digest, and which pieces to request next.
//!
//! Bytes arrive in order from an [image stream](super::image_stream), or as a window of pieces in any order, and a
//! download can switch between the two at any time. The digest is computed along the way, so that no step is long.

use sha2::{Digest as _, Sha256};

use super::{PIECE, ServiceMessage, WINDOW, piece_range, pieces};
use crate::ids::{Micros, Span};
use crate::state::types::Digest;

/// The missing pieces of a window are requested again after this much silence.
const RETRY: Span = Span::millis(60);
/// A source that sends nothing for this long is given up.
pub const TIMEOUT: Span = Span::millis(1_500);

/// Where images are kept.
pub trait Store {
    /// Stores bytes of an image that is being downloaded, at offset `from`.
    fn write(&mut self, digest: &Digest, from: u32, bytes: &[u8]);

    /// Is called with every byte of a download once and in order, so that the store can compute its own checksum.
    fn pass(&mut self, digest: &Digest, bytes: &[u8]) {
        let _ = (digest, bytes);
    }

    /// Reads from a complete or partial image. Returns false if the store does not have that range.
    fn read(&self, digest: &Digest, from: u32, to: &mut [u8]) -> bool;
}

/// The state of a download.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Bytes are still missing.
    Going,
    /// The image is complete, and matches its digest.
    Whole,
    /// The bytes received are not the image.
    Wrong,
}

/// The download of one image.
#[derive(Clone)]
pub struct Fetch {
    digest: Digest,
    length: u32,
    /// The number of bytes that are in `sum`. The window starts with the piece that holds the next byte.
    hashed: u32,
    /// A bit for each piece of the window that has not arrived.
    missing: u16,
    asked_at: Option<Micros>,
    /// When data last arrived from the current source.
    heard_at: Micros,
    sum: Sha256,
}

impl Fetch {
    /// Starts the download of an image of `length` bytes, which must not be zero.
    #[must_use]
    pub fn new(digest: Digest, length: u32, now: Micros) -> Self {
        let mut fetch = Self {
            digest,
            length,
            hashed: 0,
            missing: 0,
            asked_at: None,
            heard_at: now,
            sum: Sha256::new(),
        };
        fetch.open_window();
        fetch
    }

    /// The image's digest.
    #[must_use]
    pub fn digest(&self) -> &Digest {
        &self.digest
    }

    /// The number of bytes that have arrived without a gap.
    #[must_use]
    pub fn received(&self) -> u32 {
        self.hashed
    }

    /// Restarts the timers for a new source.
    pub fn switch_source(&mut self, now: Micros) {
        (self.asked_at, self.heard_at) = (None, now);
    }

    /// Whether the present source has been silent for too long.
    #[must_use]
    pub fn is_stuck(&self, now: Micros) -> bool {
        now.since(self.heard_at) >= TIMEOUT
    }

    /// When to request pieces again or give up the source, if nothing arrives.
    #[must_use]
    pub fn deadline(&self) -> Micros {
        let again = self.asked_at.map_or(Micros(0), |at| at.after(RETRY));
        again.min(self.heard_at.after(TIMEOUT))
    }

    /// Whether the last request has gone unanswered, and has to be repeated.
    #[must_use]
    pub fn is_retry_due(&self, now: Micros) -> bool {
        let is_late = |at| now.since(at) >= RETRY;
        self.missing != 0 && self.asked_at.is_some_and(is_late)
    }

    /// The request for pieces that is due, if any.
    pub fn ask(&mut self, now: Micros) -> Option<ServiceMessage<'static>> {
        let due = self.asked_at.is_none_or(|at| now.since(at) >= RETRY);
        if !due || self.missing == 0 {
            return None;
        }
        self.asked_at = Some(now);
        Some(ServiceMessage::Ask {
            digest: self.digest,
            first: self.first_piece(),
            wanted: self.missing,
        })
    }

    /// Stores a piece. One that is not missing from the window, or has the wrong length, is ignored.
    pub fn take(
        &mut self,
        number: u32,
        bytes: &[u8],
        now: Micros,
        store: &mut impl Store,
    ) -> State {
        let index = number.wrapping_sub(self.first_piece());
        let range = piece_range(number, self.length);
        let Some((from, length)) = range.filter(|_| index < WINDOW) else {
            return State::Going;
        };
        if length != bytes.len() || self.missing >> index & 1 == 0 {
            return State::Going;
        }
        store.write(
            &self.digest,
            from.max(self.hashed),
            self.unhashed(from, bytes),
        );
        self.missing &= !(1 << index);
        self.heard_at = now;
        if self.missing != 0 {
            // While pieces come, nothing is asked for twice.
            self.asked_at = Some(now);
            return State::Going;
        }
        self.finish_window(store)
    }

    /// Stores a stream's bytes from `offset` on, skipping those that pieces have already brought.
    pub fn append(
        &mut self,
        offset: u32,
        bytes: &[u8],
        now: Micros,
        store: &mut impl Store,
    ) -> State {
        if offset > self.hashed || bytes.len() > (self.length - offset) as usize {
            return State::Wrong;
        }
        self.heard_at = now;
        let new = self.unhashed(offset, bytes);
        if new.is_empty() {
            return State::Going;
        }
        store.write(&self.digest, self.hashed, new);
        self.hash(new, store);
        self.open_window()
    }

    /// The part of `bytes`, which start at `offset`, that may be stored. What the digest covers must never change.
    fn unhashed<'a>(&self, offset: u32, bytes: &'a [u8]) -> &'a [u8] {
        bytes
            .get(self.hashed.saturating_sub(offset) as usize..)
            .unwrap_or_default()
    }

    fn hash(&mut self, bytes: &[u8], store: &mut impl Store) {
        self.sum.update(bytes);
        store.pass(&self.digest, bytes);
        self.hashed += bytes.len() as u32;
    }

    fn first_piece(&self) -> u32 {
        self.hashed / PIECE as u32
    }

    /// Adds a complete window to the digest, and opens the next.
    fn finish_window(&mut self, store: &mut impl Store) -> State {
        let end = (self.first_piece() + WINDOW)
            .saturating_mul(PIECE as u32)
            .min(self.length);
        let mut buffer = [0; PIECE];
        while self.hashed < end {
            let bytes = &mut buffer[..PIECE.min((end - self.hashed) as usize)];
            if !store.read(&self.digest, self.hashed, bytes) {
                return State::Wrong;
            }
            self.hash(bytes, store);
        }
        self.asked_at = None;
        self.open_window()
    }

    /// Marks the pieces that follow the hashed bytes as missing, or checks the digest if there are none.
    fn open_window(&mut self) -> State {
        if self.hashed < self.length {
            let count = (pieces(self.length) - self.first_piece()).min(WINDOW);
            self.missing = ((1u32 << count) - 1) as u16;
            return State::Going;
        }
        self.missing = 0;
        let found: Digest = self.sum.clone().finalize().into();
        if found == self.digest {
            State::Whole
        } else {
            State::Wrong
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::vec::Vec;

    const RETRY_AT: Micros = Micros(RETRY.0);

    struct Bytes(Vec<u8>);

    impl Store for Bytes {
        fn write(&mut self, _: &Digest, from: u32, bytes: &[u8]) {
            self.0[from as usize..][..bytes.len()].copy_from_slice(bytes);
        }
        fn read(&self, _: &Digest, from: u32, to: &mut [u8]) -> bool {
            let here = self.0.get(from as usize..from as usize + to.len());
            here.map(|bytes| to.copy_from_slice(bytes)).is_some()
        }
    }

    fn image(length: usize) -> (Vec<u8>, Digest) {
        let bytes: Vec<u8> = (0..length).map(|at| (at * 7 + at / 251) as u8).collect();
        let digest = Sha256::digest(&bytes).into();
        (bytes, digest)
    }

    #[test]
    fn it_is_known_when_something_was_asked_for_in_vain() {
        let (source, digest) = image(3 * PIECE);
        let mut fetch = Fetch::new(digest, source.len() as u32, Micros(0));
        assert!(!fetch.is_retry_due(RETRY_AT), "it has not asked yet");
        assert!(fetch.ask(Micros(0)).is_some());
        assert!(!fetch.is_retry_due(Micros(1)) && fetch.is_retry_due(RETRY_AT));
        fetch.switch_source(RETRY_AT);
        assert!(!fetch.is_retry_due(RETRY_AT), "it has another source");
    }

    /// Pulls `source` through a network that loses what `lost` says, delivers backwards, and doubles everything.
    fn pull(source: &[u8], digest: Digest, mut lost: impl FnMut() -> bool) -> (State, Vec<u8>) {
        let mut now = Micros(1);
        let mut fetch = Fetch::new(digest, source.len() as u32, now);
        let mut here = Bytes(std::vec![0; source.len()]);
        for _ in 0..100_000 {
            if let Some(ServiceMessage::Ask { first, wanted, .. }) = fetch.ask(now)
                && !lost()
            {
                let numbers = (0..WINDOW).rev().filter(|bit| wanted >> bit & 1 != 0);
                for number in numbers.map(|bit| first + bit) {
                    let (from, length) =
                        piece_range(number, source.len() as u32).expect("asked for what is there");
                    let piece = &source[from as usize..][..length];
                    for _ in 0..2 {
                        if lost() {
                            continue;
                        }
                        match fetch.take(number, piece, now, &mut here) {
                            State::Going => {}
                            end => return (end, here.0),
                        }
                    }
                }
            }
            now = fetch.deadline().max(now.after(Span(1)));
        }
        panic!("it does not end");
    }

    #[test]
    fn an_image_comes_whole() {
        for length in [
            1,
            PIECE - 1,
            PIECE,
            PIECE + 1,
            PIECE * 16,
            PIECE * 16 + 1,
            100_000,
        ] {
            let (source, digest) = image(length);
            let (state, here) = pull(&source, digest, || false);
            assert_eq!((state, here), (State::Whole, source));
        }
    }

    #[test]
    fn what_is_lost_is_asked_for_again() {
        let (source, digest) = image(200_000);
        let mut dice = 1u32;
        let lost = || {
            dice = dice.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            dice >> 30 == 0
        };
        let (state, here) = pull(&source, digest, lost);
        assert_eq!((state, here), (State::Whole, source));
    }

    #[test]
    fn another_image_than_was_named_is_found_out() {
        let (source, _) = image(30_000);
        let (_, digest) = image(30_001);
        assert_eq!(pull(&source, digest, || false).0, State::Wrong);
    }

    #[test]
    fn pieces_that_do_not_fit_are_dropped() {
        let (source, digest) = image(5 * PIECE);
        let mut here = Bytes(std::vec![0; source.len()]);
        let mut fetch = Fetch::new(digest, source.len() as u32, Micros(0));
        for (number, bytes) in [
            (5, &source[..PIECE]),
            (u32::MAX, &source[..PIECE]),
            (0, &source[..PIECE - 1]),
            (0, &[][..]),
        ] {
            assert_eq!(
                fetch.take(number, bytes, Micros(0), &mut here),
                State::Going
            );
        }
        assert_eq!(fetch.missing, 0b1_1111, "all are still to come");
    }

    #[test]
    fn neither_a_piece_nor_a_stream_changes_bytes_that_are_hashed() {
        let (source, digest) = image(PIECE);
        let (now, mut here) = (Micros(0), Bytes(std::vec![0; PIECE]));
        let mut fetch = Fetch::new(digest, PIECE as u32, now);
        let mut changed = source.clone();
        changed[..100].fill(0xee);
        assert_eq!(
            fetch.append(0, &source[..100], now, &mut here),
            State::Going
        );
        assert_eq!(
            fetch.append(0, &changed[..200], now, &mut here),
            State::Going
        );
        assert_eq!(fetch.take(0, &changed, now, &mut here), State::Whole);
        assert_eq!(here.0, source);
    }

    #[test]
    fn a_stream_that_is_longer_than_the_image_is_rejected() {
        let mut fetch = Fetch::new(image(10).1, 10, Micros(0));
        assert_eq!(
            fetch.append(0, &[0; 11], Micros(0), &mut Bytes(std::vec![0; 10])),
            State::Wrong
        );
    }

    #[test]
    fn a_silent_source_is_noticed() {
        let (_, digest) = image(10);
        let mut fetch = Fetch::new(digest, 10, Micros(0));
        assert!(fetch.ask(Micros(0)).is_some());
        assert!(fetch.ask(Micros(1)).is_none(), "not at once again");
        assert!(fetch.ask(Micros(RETRY.0)).is_some());
        assert!(!fetch.is_stuck(Micros(TIMEOUT.0 - 1)));
        assert!(fetch.is_stuck(Micros(TIMEOUT.0)));
        fetch.switch_source(Micros(TIMEOUT.0));
        assert!(!fetch.is_stuck(Micros(TIMEOUT.0)));
        assert!(
            fetch.ask(Micros(TIMEOUT.0)).is_some(),
            "the next source is asked at once"
        );
    }
}
