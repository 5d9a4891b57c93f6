//! The flash in a record. Its command state is part of the platform section. Its pages have sections of their own, and
//! are sent only when they have changed. They are inverted there, so that an erased page is as cheap as zeros.

use super::Flash;
use super::bank::{ERASED, PAGE_WORDS, PAGES};
use super::cfi::Cfi;
use super::volume::Transfer;
use crate::record::codec::{Decoder, Encoder, Malformed, require};
use crate::record::units::{Batch, Content, UNIT_BYTES, Units};

/// The most pages that one section covers, which bounds the time that either side takes for it.
const PAGES_PER_SECTION: usize = 16;

/// The device without its contents.
#[derive(Clone, Debug, Default)]
pub struct FlashState {
    pub(super) cfi: Cfi,
    pub(super) transfer: Option<Transfer>,
    /// The volume has missed a change. Later ones would reach it out of order, so they fail until the next reset.
    pub(super) has_failed: bool,
}

impl FlashState {
    /// Writes the state.
    pub fn to_record(&self, to: &mut Encoder<'_>) {
        self.cfi.to_record(to);
        match &self.transfer {
            None => to.u8(0),
            Some(Transfer::Load) => to.u8(1),
            Some(Transfer::Save(pages)) => to.bytes(&[2, pages.start, pages.end]),
        }
        to.bool(self.has_failed);
    }

    /// Reads what [`to_record`](Self::to_record) wrote.
    ///
    /// # Errors
    /// If the device cannot be in that state.
    pub fn from_record(from: &mut Decoder<'_>) -> Result<Self, Malformed> {
        const WHAT: &str = "a transfer of the flash";
        let cfi = Cfi::from_record(from)?;
        let transfer = match from.u8()? {
            0 => None,
            1 => Some(Transfer::Load),
            kind => {
                let [start, end] = from.array()?;
                require(kind == 2 && start < end && end <= PAGES, WHAT)?;
                Some(Transfer::Save(start..end))
            }
        };
        Ok(Self {
            cfi,
            transfer,
            has_failed: from.bool(WHAT)?,
        })
    }
}

impl Flash {
    /// What a record holds besides the pages.
    pub fn state(&self) -> &FlashState {
        &self.state
    }

    /// Takes over a received state. An unfinished transfer starts again.
    ///
    /// # Panics
    /// If a request is in flight.
    pub fn adopt(&mut self, state: FlashState) {
        self.state = state;
        match &mut self.volume {
            Some(volume) => volume.reset(),
            None => self.state.transfer = None,
        }
    }

    /// Starts a new copy, for which all pages are unsent.
    pub fn forget_sent(&mut self) {
        self.bank.forget_sent();
    }

    /// The first page at or after `from` that has changed since it was sent. A bank that is not loaded yet has none.
    pub fn next_unsent(&self, from: u8) -> Option<u8> {
        self.bank
            .next_unsent(from)
            .filter(|_| self.state.transfer != Some(Transfer::Load))
    }

    /// Fills a section with unsent pages, beginning at `from`. Returns the page to continue with.
    pub fn write_pages(&mut self, from: u8, to: &mut Encoder<'_>) -> Option<u8> {
        let mut batch = Batch::new(to, None);
        let mut next = self.next_unsent(from);
        for _ in 0..PAGES_PER_SECTION {
            let Some(page) = next.filter(|_| batch.has_room()) else {
                break;
            };
            let words = self.bank.page(page);
            if words.iter().all(|it| *it == ERASED) {
                batch.put_zeros(page.into(), 1);
            } else {
                batch.put(page.into(), |unit| {
                    for (bytes, word) in unit.as_chunks_mut().0.iter_mut().zip(words) {
                        *bytes = (!word).to_le_bytes();
                    }
                });
            }
            self.bank.note_sent(page);
            next = self.next_unsent(page);
        }
        batch.finish();
        next
    }

    /// Stores received pages, which were read with a limit of [`PAGES`].
    ///
    /// # Errors
    /// If a compressed page is malformed.
    ///
    /// # Panics
    /// If a request is in flight.
    #[inline(never)]
    pub fn put_pages(&mut self, units: Units<'_>) -> Result<(), Malformed> {
        assert!(!self.is_in_flight(), "the disk may be using the bank");
        let mut scratch = [0; UNIT_BYTES];
        for (page, content) in units {
            let first = page as usize * PAGE_WORDS;
            if let Content::Zeros(count) = content {
                self.bank
                    .erase(first..first + usize::from(count) * PAGE_WORDS);
                continue;
            }
            let unit = content.unpack(&mut scratch)?;
            self.bank.change(first..first + PAGE_WORDS, &|words| {
                for (word, bytes) in words.iter_mut().zip(unit.as_chunks().0) {
                    *word = !u32::from_le_bytes(*bytes);
                }
            });
        }
        Ok(())
    }
}
