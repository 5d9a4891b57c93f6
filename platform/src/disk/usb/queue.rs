//! What a disk shares with its worker. It allocates only when it is created.

use alloc::collections::VecDeque;

use super::data::Segments;
use super::{MOST_SEGMENTS, SLOTS};
use crate::disk::{Failure, Segment, Tag};
use crate::usb::Error;

/// It fills a word, since padding in a [`Request`] would be copied byte by byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u64)]
pub enum Action {
    Read,
    Write,
    Flush,
    Discard,
    Park,
}

#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub tag: Tag,
    pub action: Action,
    pub first: u64,
    pub sectors: u64,
}

pub struct Queue {
    /// The requests that the worker has not begun, each with the number of its segments.
    requests: VecDeque<(Request, usize)>,
    segments: VecDeque<Segment>,
    pub completions: VecDeque<(Tag, Result<(), Failure>)>,
    /// The worker has no command in flight, and waits for a request.
    pub is_idle: bool,
    /// No discard has failed.
    pub can_discard: bool,
    /// The disk has rejected SYNCHRONIZE CACHE as unknown.
    pub rejects_flushes: bool,
    /// The transport has failed once, so its stages are no longer queued early.
    pub is_fragile: bool,
    /// The last error, until it is taken.
    pub error: Option<Error>,
}

impl Queue {
    pub fn new() -> Self {
        Self {
            requests: VecDeque::with_capacity(SLOTS),
            segments: VecDeque::with_capacity(SLOTS * MOST_SEGMENTS),
            completions: VecDeque::with_capacity(SLOTS),
            is_idle: false,
            can_discard: true,
            rejects_flushes: false,
            is_fragile: false,
            error: None,
        }
    }

    #[inline(always)]
    pub fn push(&mut self, request: Request, data: &[Segment]) {
        self.requests.push_back((request, data.len()));
        data.iter().for_each(|it| self.segments.push_back(*it));
    }

    /// Takes the oldest request, and puts its segments in `data`.
    #[inline(always)]
    pub fn pop(&mut self, data: &mut Segments) -> Option<Request> {
        self.is_idle = self.requests.is_empty();
        let (request, count) = self.requests.pop_front()?;
        data.clear();
        data.extend((0..count).map_while(|_| self.segments.pop_front()));
        Some(request)
    }

    /// Forgets all requests.
    pub fn clear(&mut self) {
        self.requests.clear();
        self.segments.clear();
        self.completions.clear();
    }
}
