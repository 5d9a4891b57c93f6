//! The clients: their shares of the buffers, and their completions.

use alloc::boxed::Box;
use alloc::collections::VecDeque;

use super::buffers::CLIENT_PAGES;
use super::request::{MAX_OUTSTANDING, Slot};
use crate::error::Error;
use crate::ring::boxed_array;

/// The most clients of one queue.
pub const MAX_CLIENTS: usize = 192;
const _: () = assert!(MAX_CLIENTS < 1 << u8::BITS);
/// A client may hold this many times the pages that are free. Busy clients so get equal shares, and leave some over.
const SHARE_OF_FREE: usize = 2;
/// With fewer free pages than this, clients that hold none are served in the order in which they were refused.
const SCARCE_PAGES: usize = CLIENT_PAGES / 4;

/// A set of clients' indices.
#[derive(Default)]
pub struct ClientSet([u64; MAX_CLIENTS.div_ceil(Self::WORD)]);

impl ClientSet {
    const WORD: usize = u64::BITS as usize;

    pub fn insert(&mut self, client: usize) {
        self.0[client / Self::WORD] |= 1 << (client % Self::WORD);
    }

    pub fn contains(&self, client: usize) -> bool {
        self.0[client / Self::WORD] >> (client % Self::WORD) & 1 != 0
    }
}

/// A handle to an open client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Client(u8);

impl Client {
    pub(super) fn index(self) -> usize {
        self.0.into()
    }
}

/// What becomes of a client's later requests when one of its writes, discards or changes fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFailure {
    /// They are carried out.
    Continue,
    /// All but reads fail alike until [`resume`](super::Requests::resume), so the log has no gap in its stream.
    /// A stream cannot refuse a write to part of a bad block, so that succeeds, and the block stays bad.
    ///
    /// While a request at an even position is in the log only in part, its dataset has the odd position before that.
    Stop,
}

#[derive(Clone, Default)]
pub struct State {
    pub is_open: bool,
    pub stops_on_failure: bool,
    pub is_background: bool,
    pub failure: Option<Error>,
    pub outstanding: usize,
    pages: usize,
    /// The ends of its list of completions.
    oldest: Option<Slot>,
    newest: Slot,
}

pub struct Clients {
    pub states: Box<[State; MAX_CLIENTS]>,
    /// For each completed request but its client's newest, the next of the same client.
    links: Box<[Slot; MAX_OUTSTANDING]>,
    free_pages: usize,
    /// The clients that were refused while they held nothing.
    line: VecDeque<usize>,
    has_refused: bool,
    /// There is a new completion, or pages were freed after a refusal.
    wakeup: bool,
}

impl Clients {
    pub fn new() -> Self {
        Self {
            states: boxed_array(State::default),
            links: boxed_array(|| 0),
            free_pages: CLIENT_PAGES,
            line: VecDeque::with_capacity(MAX_CLIENTS),
            has_refused: false,
            wakeup: false,
        }
    }

    pub fn open(&mut self, on_failure: OnFailure) -> Option<Client> {
        let index = self
            .states
            .iter()
            .position(|it| !it.is_open && it.outstanding == 0)?;
        self.states[index] = State {
            is_open: true,
            stops_on_failure: on_failure == OnFailure::Stop,
            ..State::default()
        };
        Some(Client(index as u8))
    }

    pub fn note_failure(&mut self, client: usize, error: Error) {
        let state = &mut self.states[client];
        if state.stops_on_failure {
            state.failure.get_or_insert(error);
        }
    }

    #[inline]
    pub fn may_take(&self, client: usize, pages: usize) -> bool {
        let state = &self.states[client];
        assert!(state.is_open);
        pages <= self.free_pages
            && state.pages <= SHARE_OF_FREE * (self.free_pages - pages)
            && self
                .line
                .front()
                .is_none_or(|first| *first == client || self.free_pages >= SCARCE_PAGES + pages)
    }

    #[cold]
    pub fn note_refusal(&mut self, client: usize) {
        self.has_refused = true;
        if self.states[client].pages == 0 && !self.line.contains(&client) {
            self.line.push_back(client);
        }
    }

    #[inline]
    pub fn charge(&mut self, client: usize, pages: usize) {
        let state = &mut self.states[client];
        state.pages += pages;
        state.outstanding += 1;
        self.free_pages -= pages;
        if !self.line.is_empty() {
            self.leave_line(client);
        }
    }

    #[cold]
    pub fn leave_line(&mut self, client: usize) {
        self.line.retain(|it| *it != client);
    }

    #[inline]
    pub fn refund(&mut self, client: usize, pages: usize) {
        let state = &mut self.states[client];
        state.pages -= pages;
        state.outstanding -= 1;
        self.free_pages += pages;
        if self.has_refused {
            (self.has_refused, self.wakeup) = (false, true);
        }
    }

    /// Returns false if the client has been closed.
    #[inline]
    pub fn push_completion(&mut self, client: usize, slot: Slot) -> bool {
        let state = &mut self.states[client];
        if !state.is_open {
            return false;
        }
        match state.oldest {
            Some(_) => self.links[state.newest] = slot,
            None => state.oldest = Some(slot),
        }
        state.newest = slot;
        self.wakeup = true;
        true
    }

    #[inline]
    pub fn pop_completion(&mut self, client: usize) -> Option<Slot> {
        let state = &mut self.states[client];
        let slot = state.oldest?;
        state.oldest = (slot != state.newest).then(|| self.links[slot]);
        Some(slot)
    }

    pub fn has_completion(&self, client: usize) -> bool {
        self.states[client].oldest.is_some()
    }

    pub fn wake(&mut self) {
        self.wakeup = true;
    }

    pub fn has_wakeup(&self) -> bool {
        self.wakeup
    }

    pub fn take_wakeup(&mut self) -> bool {
        // A client that has had its chance at empty buffers no longer wants any.
        if self.free_pages == CLIENT_PAGES && !self.wakeup {
            self.line.pop_front();
        }
        core::mem::take(&mut self.wakeup)
    }
}
