//! The clients' calls. `id` is the client's own name for a request, and `position` its place in the client's stream.

use super::Requests;
use super::clients::{Client, OnFailure};
use super::request::{Action, Change, EDGES, MAX_TRANSFER_BYTES, Sectors, Slot, Span, mask};
use super::scheduler::{BACKGROUND, Lane};
use crate::error::{Error, Result};
use crate::layout::BLOCK_BYTES;

/// There is no buffer for the request now, and nothing has happened. Try again after [`Requests::poll`] returns true.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Busy;

type Submitted = core::result::Result<(), Busy>;

/// A finished request. Bit 0 of a mask stands for the block with its first sector; for a discard, bit 1 for its last.
#[derive(Clone, Copy, Debug)]
pub struct Completion<'a> {
    /// What the client called it.
    pub id: u64,
    /// Never `Busy`. It is `Damaged` if a block is bad, but see [`OnFailure::Stop`]. A write that fails otherwise may
    /// have been done in part.
    pub result: Result<()>,
    /// The blocks that are unreadable or fail their checksums. A write or discard reads only its partial blocks.
    pub bad: u32,
    /// The blocks of a read that occupy no space.
    pub holes: u32,
    /// The sectors of a read that succeeded or is `Damaged`, with zeros for bad blocks. Otherwise it is empty.
    pub data: &'a [u8],
}

impl Requests {
    /// Returns `None` if there are [`MAX_CLIENTS`](super::MAX_CLIENTS).
    pub fn open_client(&mut self, on_failure: OnFailure) -> Option<Client> {
        self.clients.open(on_failure)
    }

    /// Lets the reads and writes that a client submits from now on yield to guests, or ends that.
    #[inline]
    pub fn set_background(&mut self, client: Client, is_background: bool) {
        self.clients.states[client.index()].is_background = is_background;
    }

    /// Keeps a client's background writes from holding up the request that follows them.
    #[cold]
    fn promote_waiting(&mut self, client: usize) {
        for &slot in &self.waiting {
            let request = &mut self.requests[slot];
            request.is_urgent |= request.client == client && request.lane == BACKGROUND;
        }
    }

    /// Drops what has not entered the log, and all completions. The handle must not be used again.
    #[cold]
    pub fn close_client(&mut self, client: Client) {
        self.fail_waiting(client, Error::NotFound);
        while self.take_completion(client).is_some() {}
        self.clients.leave_line(client.index());
        self.clients.states[client.index()].is_open = false;
    }

    /// Lets a client that has [stopped](OnFailure::Stop) continue with the requests that it submits from now on.
    pub fn resume(&mut self, client: Client) {
        if let Some(error) = self.clients.states[client.index()].failure.take() {
            self.fail_waiting(client, error);
        }
    }

    fn fail_waiting(&mut self, client: Client, error: Error) {
        self.needs_poll = true;
        for &slot in &self.waiting {
            if self.requests[slot].client == client.index() {
                self.requests[slot].fail(error);
            }
        }
    }

    /// The number of a client's requests whose completions it has not taken.
    #[must_use]
    pub fn outstanding(&self, client: Client) -> usize {
        self.clients.states[client.index()].outstanding
    }

    /// Reads and verifies up to [`MAX_TRANSFER_BYTES`].
    #[inline(always)]
    pub fn read(&mut self, client: Client, id: u64, at: Sectors) -> Submitted {
        let Some(span) = Span::of(at).filter(|_| at.bytes() <= MAX_TRANSFER_BYTES) else {
            return self.reject(client, id);
        };
        let blocks = span.blocks.len();
        let slot = self.add(client, id, Action::Read, span, blocks)?;
        self.requests[slot].unread = mask(0, blocks);
        Ok(())
    }

    /// Writes a copy of `data`: as many bytes as `at` has, and up to [`MAX_TRANSFER_BYTES`].
    pub fn write(
        &mut self,
        client: Client,
        id: u64,
        at: Sectors,
        position: u64,
        mut data: &[u8],
    ) -> Submitted {
        if data.len() != at.bytes() {
            return self.reject(client, id);
        }
        let (checksum, copy_and_sum) = (self.pool.checksums().data, self.copy_and_sum);
        self.write_from(client, id, at, position, &mut |to| {
            let from;
            (from, data) = data.split_at(to.len());
            match copy_and_sum {
                Some(copy_and_sum) => copy_and_sum(to, from),
                None => {
                    to.copy_from_slice(from);
                    checksum(to)
                }
            }
        })
    }

    /// Like [`Self::write`], for scattered data. `source` fills its argument with the next bytes, at most a block, and
    /// returns the [checksum](crate::Checksums::data) of what it has stored there.
    #[inline(always)]
    pub fn write_from(
        &mut self,
        client: Client,
        id: u64,
        at: Sectors,
        position: u64,
        source: &mut impl FnMut(&mut [u8]) -> u32,
    ) -> Submitted {
        let Some(span) = Span::of(at).filter(|_| at.bytes() <= MAX_TRANSFER_BYTES) else {
            return self.reject(client, id);
        };
        let (blocks, is_partial) = (span.blocks.len(), span.is_partial());
        let slot = self.add(
            client,
            id,
            Action::Write,
            span,
            blocks + EDGES * usize::from(is_partial),
        )?;
        let request = &mut self.requests[slot];
        request.position = position;
        if is_partial {
            request.unmerged = request.edges();
            request.unread = request.unmerged;
        }
        let pages = self.io.buffers.bytes(request.pages.part(0, blocks));
        for (index, page) in pages
            .as_chunks_mut::<BLOCK_BYTES>()
            .0
            .iter_mut()
            .enumerate()
        {
            request.checksums[index] = source(if is_partial {
                &mut page[request.covered(index)]
            } else {
                page
            });
        }
        if self.pool.has_earlier_version() {
            self.sum_for_earlier_version(slot);
        }
        Ok(())
    }

    /// Gives a write the checksums that an earlier release expects, since that may still open the pool.
    #[cold]
    #[inline(never)]
    fn sum_for_earlier_version(&mut self, slot: Slot) {
        let request = &mut self.requests[slot];
        let pages = (self.io.buffers).bytes(request.pages.part(0, request.span.blocks.len()));
        for (sum, page) in request.checksums.iter_mut().zip(pages.chunks(BLOCK_BYTES)) {
            *sum = self.pool.data_checksum()(page);
        }
    }

    /// Lets any number of sectors read as zeros, and frees the whole chunks among them.
    pub fn discard(&mut self, client: Client, id: u64, at: Sectors, position: u64) -> Submitted {
        let Some(span) = Span::of(at) else {
            return self.reject(client, id);
        };
        let pages = if span.is_partial() { 2 * EDGES } else { 0 };
        let slot = self.add(client, id, Action::Discard, span, pages)?;
        let request = &mut self.requests[slot];
        request.position = position;
        request.unmerged = request.edges();
        request.unread = request.unmerged;
        self.io.buffers.bytes(request.pages.bytes()).fill(0);
        Ok(())
    }

    /// Lets the blocks that `at` touches read as bad until they are overwritten: for a copy whose source has lost them.
    pub fn mark_lost(&mut self, client: Client, id: u64, at: Sectors, position: u64) -> Submitted {
        let Some(span) = Span::of(at) else {
            return self.reject(client, id);
        };
        let slot = self.add(client, id, Action::MarkLost, span, 0)?;
        self.requests[slot].position = position;
        Ok(())
    }

    /// Makes durable all that this client has submitted, and all that has completed for any other.
    #[inline]
    pub fn flush(&mut self, client: Client, id: u64) -> Submitted {
        self.add(client, id, Action::Flush, Span::NONE, 0).map(drop)
    }

    /// Changes the catalog. The request completes when the change is visible; a flush makes it durable.
    pub fn change(&mut self, client: Client, id: u64, change: Change) -> Submitted {
        let slot = self.add(client, id, Action::Change, Span::NONE, 0)?;
        self.requests[slot].change = Some(change);
        Ok(())
    }

    /// Returns true if [`Self::take_completion`] has something.
    #[must_use]
    pub fn has_completion(&self, client: Client) -> bool {
        self.clients.has_completion(client.index())
    }

    /// Takes a client's oldest completion. Until then the request keeps its buffer.
    #[inline(always)]
    pub fn take_completion(&mut self, client: Client) -> Option<Completion<'_>> {
        let slot = self.clients.pop_completion(client.index())?;
        self.release(slot);
        let request = &self.requests[slot];
        let mut data = &[][..];
        if request.action == Action::Read && matches!(request.result, Ok(()) | Err(Error::Damaged))
        {
            let pages = request.pages.bytes();
            data = self
                .io
                .buffers
                .bytes(pages.start + request.span.head..pages.end - request.span.tail);
        }
        Some(Completion {
            id: request.id,
            result: request.result,
            bad: request.bad,
            holes: request.holes,
            data,
        })
    }

    /// Fails a malformed request at its turn, as a change that has nothing to call.
    #[cold]
    fn reject(&mut self, client: Client, id: u64) -> Submitted {
        self.add(client, id, Action::Change, Span::NONE, 0)
            .map(drop)
    }

    #[inline(always)]
    fn add(
        &mut self,
        client: Client,
        id: u64,
        action: Action,
        span: Span,
        pages: usize,
    ) -> core::result::Result<Slot, Busy> {
        let client = client.index();
        let may_take = self.clients.may_take(client, pages.max(1));
        let Some(pages) = may_take.then(|| self.pages.allocate(pages)).flatten() else {
            self.clients.note_refusal(client);
            return Err(Busy);
        };
        self.clients.charge(client, pages.cost());
        let slot = self.free.pop().expect("there is a slot for each page");
        let mut lane = client as Lane;
        if self.clients.states[client].is_background {
            self.background_requests += 1;
            lane = BACKGROUND;
        } else if self.background_requests > 0 && action != Action::Read {
            self.promote_waiting(client);
        }
        let request = &mut self.requests[slot];
        (request.lane, request.is_urgent) = (lane, false);
        (request.client, request.id, request.action) = (client, id, action);
        (request.next, request.span, request.pages) = (span.blocks.start, span, pages);
        (request.unread, request.unmerged, request.bad, request.holes) = (0, 0, 0, 0);
        (request.reads_singly, request.result) = (false, Ok(()));
        match action {
            Action::Read => self.reads.push(slot),
            _ => self.waiting.push(slot),
        }
        self.needs_poll = true;
        self.submitted += 1;
        Ok(slot)
    }
}
