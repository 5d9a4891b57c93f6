//! A board's network and a guest's memory, as the [`GroupHost`] for one poll of one group.

use core::ops::Range;
use core::sync::atomic::{AtomicU32, Ordering};

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::bulk::frame::{Body, StreamKey};
use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::replication::PEERS;
use cluster_proto::replication::owner::OwnerError;
use cluster_proto::state::types::Reason;
use el2_hyp::device::virtio::block::disk::DmaSegment;
use el2_hyp::gate::Cleared;
use el2_hyp::guest::Guest;
use storage::VolumeName;

use super::report;
use crate::disk::DiskDriver;
use crate::net::datagram::FrameBuffer;
use crate::net::{BulkHeaders, FrameBatch};
use crate::random;
use crate::replication::host::{GroupEvent, GroupHost, RequestId};
use crate::replication::parts::ReplicaParts;
use crate::replication::store::MAX_GUEST_REQUESTS;

/// The network addresses of the other replicas' boards, where they are known.
pub type Endpoints = heapless::LinearMap<BoardId, Endpoint, PEERS>;

/// Finished requests that have yet to be passed to their devices.
pub type Completions = heapless::Vec<GuestCompletion, MAX_GUEST_REQUESTS>;

pub struct GuestCompletion {
    pub request: RequestId,
    pub succeeded: bool,
}

pub struct BoardHost<'a, D: 'static, B> {
    pub id: GuestId,
    pub guest: Option<&'a Guest>,
    pub volumes: &'a [VolumeName],
    pub parts: &'a ReplicaParts<D>,
    pub endpoints: &'a Endpoints,
    pub batch: &'a B,
    /// The shortcut to the board that was last sent to.
    pub route: Option<(BoardId, BulkHeaders)>,
    pub frame: &'a mut FrameBuffer,
    pub last_stream_number: &'a AtomicU32,
    pub completions: &'a mut Completions,
    pub stop_reason: &'a mut Option<Reason>,
}

impl<D: DiskDriver, B: FrameBatch> GroupHost for BoardHost<'_, D, B> {
    fn can_reach(&self, board: BoardId) -> bool {
        self.endpoints.contains_key(&board)
    }

    #[inline]
    fn send(&mut self, to: BoardId, key: &StreamKey, body: &Body<'_>) {
        if self.route.as_ref().is_none_or(|it| it.0 != to) {
            let Some(&endpoint) = self.endpoints.get(&to) else {
                return;
            };
            let Some(route) = self.batch.direct_route(endpoint) else {
                return self.batch.send_bulk(endpoint, key, body, self.frame);
            };
            self.route = Some((to, route));
        }
        if let Some((_, route)) = &self.route {
            self.batch.send_direct(route, key, body, self.frame);
        }
    }

    fn next_stream_number(&mut self) -> u32 {
        self.last_stream_number.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn random(&mut self) -> u32 {
        u32::from_le_bytes(random::draw())
    }

    #[cold]
    fn report(&mut self, event: GroupEvent) {
        match event {
            GroupEvent::BecameOwner => {
                crate::info!("guest {}: this board owns its volumes", self.id)
            }
            GroupEvent::Resynced(stats) => report::resync(self.id, &stats),
            GroupEvent::Compared(comparison) => report::comparison(self.id, &comparison),
            GroupEvent::CopyOverruled(board) => report::overruled_copy(self.id, board),
            GroupEvent::CopyDiverged(board) => report::diverged_copy(self.id, board),
            GroupEvent::ResyncWaits(waits) => {
                report::waiting_resync(self.parts.log, self.volumes, waits)
            }
            GroupEvent::OwnerFailed(error) => {
                report::failure(self.id, error);
                *self.stop_reason = self.guest.map(|_| match error {
                    OwnerError::DiskFailed => Reason::DiskFailed,
                    OwnerError::Older | OwnerError::Lost => Reason::OldVolumes,
                });
            }
            GroupEvent::PoolFull(true) => crate::warn!(
                "guest {}: this board's pool is full, and the copy of its volumes here waits for space",
                self.id
            ),
            GroupEvent::PoolFull(false) => crate::info!(
                "guest {}: the copy of its volumes here no longer waits for space",
                self.id
            ),
            GroupEvent::OwnerFull => {
                crate::warn!(
                    "guest {}: this board's pool is full, so it fails over to another copy",
                    self.id
                );
                *self.stop_reason = self.guest.map(|_| Reason::PoolFull);
            }
            GroupEvent::FollowerFailed => self.parts.disk.note_failure(),
            GroupEvent::FrameLost(board) => {
                if let Some(endpoint) = self.endpoints.get(&board).filter(|_| self.batch.has_link())
                {
                    self.batch.report_link_loss(endpoint.address);
                }
            }
        }
    }

    fn disk_completions(&self) -> Option<u64> {
        Some(self.parts.disk.completions())
    }

    fn is_guest_gone(&self) -> bool {
        self.guest.is_none_or(Guest::is_stopping)
    }

    fn clearance_for(&self, checkpoint: u64) -> Option<Cleared> {
        self.parts
            .guests
            .gate(self.guest?.id)
            .clearance_for(checkpoint)
    }

    fn copy_from_guest(&self, buffers: &[DmaSegment], offset: usize, to: &mut [u8]) {
        for_each_fragment(buffers, offset, to.len(), |source, part| {
            let part = &mut to[part];
            // SAFETY: the memory belongs to a guest with a request in flight, so it stays allocated, and no reference
            // to it exists. A guest that writes there meanwhile corrupts only its own data.
            unsafe { core::ptr::copy_nonoverlapping(source, part.as_mut_ptr(), part.len()) };
        });
    }

    fn copy_to_guest(&mut self, buffers: &[DmaSegment], offset: usize, bytes: &[u8]) {
        for_each_fragment(buffers, offset, bytes.len(), |target, part| {
            let part = &bytes[part];
            // SAFETY: as in `copy_from_guest`. The device marks the pages dirty on completion, as it does after DMA.
            unsafe { core::ptr::copy_nonoverlapping(part.as_ptr(), target, part.len()) };
        });
    }

    fn complete(&mut self, request: RequestId, succeeded: bool) {
        // The list has space for every request.
        self.completions
            .extend([GuestCompletion { request, succeeded }]);
    }
}

/// Walks `length` bytes of a scatter-gather list from byte `from`. Calls `body` with the address of each contiguous
/// fragment, and with its range within those `length` bytes.
fn for_each_fragment(
    segments: &[DmaSegment],
    mut from: usize,
    length: usize,
    mut body: impl FnMut(*mut u8, Range<usize>),
) {
    let mut done = 0;
    for segment in segments {
        let bytes = segment.bytes as usize;
        if from >= bytes {
            from -= bytes;
            continue;
        }
        let end = length.min(done + bytes - from);
        body((segment.address.0 as usize + from) as *mut u8, done..end);
        (done, from) = (end, 0);
        if done == length {
            return;
        }
    }
}
