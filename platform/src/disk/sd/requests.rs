//! The requests that a card has, in the order in which they came.
//!
//! Each has room for all of its pieces, which is half a kilobyte. So it is written where it stays, and never moved.

use heapless::Vec;

use super::{MOST_SEGMENTS, SLOTS};
use crate::disk::{Operation, Segment, SubmitError, Tag};

/// A request.
pub struct Request {
    pub tag: Tag,
    pub operation: Operation,
    pub first: u64,
    pub sectors: u64,
    /// Sectors that are done.
    pub done: u64,
    pub data: Vec<Segment, MOST_SEGMENTS>,
}

impl Request {
    const NONE: Self = Self {
        tag: Tag(0),
        operation: Operation::Read,
        first: 0,
        sectors: 0,
        done: 0,
        data: Vec::new(),
    };

    /// An erase is queued as a write without data.
    pub fn is_erase(&self) -> bool {
        self.data.is_empty()
    }
}

/// A ring of places for requests.
pub struct Requests {
    places: [Request; SLOTS],
    /// Where the first one is, and how many there are.
    first: usize,
    count: usize,
}

impl Requests {
    /// None.
    pub const fn new() -> Self {
        Self {
            places: [const { Request::NONE }; SLOTS],
            first: 0,
            count: 0,
        }
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.count
    }

    /// The first one.
    pub fn front(&self) -> Option<&Request> {
        (self.count > 0).then_some(&self.places[self.first])
    }

    /// The first one, to be changed.
    pub fn front_mut(&mut self) -> Option<&mut Request> {
        (self.count > 0).then_some(&mut self.places[self.first])
    }

    /// Forgets the first one, if there is one.
    pub fn pop_front(&mut self) {
        if self.count > 0 {
            self.first = (self.first + 1) % SLOTS;
            self.count -= 1;
        }
    }

    /// Forgets all of them.
    pub fn clear(&mut self) {
        self.count = 0;
    }

    /// Adds one behind the others: so many `sectors` from `first` on, whose memory is `data`.
    pub fn push_back(
        &mut self,
        tag: Tag,
        operation: Operation,
        (first, sectors): (u64, u64),
        data: &[Segment],
    ) -> Result<(), SubmitError> {
        if self.count == SLOTS {
            return Err(SubmitError::Full);
        }
        let place = &mut self.places[(self.first + self.count) % SLOTS];
        place.data.clear();
        let copied = place.data.extend_from_slice(data);
        copied.map_err(|_| SubmitError::Shape)?;
        (place.tag, place.operation) = (tag, operation);
        (place.first, place.sectors) = (first, sectors);
        place.done = 0;
        self.count += 1;
        Ok(())
    }
}
