//! The rings that hold the data of replicas' requests in flight.
//!
//! A group keeps its ring while its guest is on this board. A follower borrows one only while it has requests, so many
//! replicas share a few rings. One that gets none drops the frame, and its owner sends that again.

use cluster_proto::replication::RING;
use el2_hyp::lock::Mutex;

use super::parts::MAX_GROUPS;
use crate::disk::DmaBuffer;

/// The rings that are set aside for followers, so that guests cannot take their memory. More are allocated on demand.
const RESERVED_FOLLOWER_RINGS: usize = 8;

struct Stock {
    spare: heapless::Vec<DmaBuffer, MAX_GROUPS>,
    /// The spare rings and those in use.
    allocated: usize,
    /// How many stay allocated even if nobody uses them.
    reserved: usize,
}

/// The board's rings. Their lock is taken under a group's.
pub struct Rings(Mutex<Stock>);

impl Stock {
    #[cold]
    fn allocate(&mut self) -> Option<DmaBuffer> {
        let ring = DmaBuffer::new(RING as u32)?;
        self.allocated += 1;
        Some(ring)
    }

    fn free_surplus(&mut self) {
        while self.allocated > self.reserved
            && let Some(ring) = self.spare.pop()
        {
            self.allocated -= 1;
            ring.free();
        }
    }
}

impl Rings {
    pub const fn new() -> Self {
        Self(Mutex::new(Stock {
            spare: heapless::Vec::new(),
            allocated: 0,
            reserved: 0,
        }))
    }

    /// Sets rings aside for so many `groups`, of which `attached` have their guest here. `None` if memory is short.
    #[cold]
    pub fn reserve(&self, groups: usize, attached: usize) -> Option<()> {
        let stock = &mut *self.0.lock();
        stock.reserved = groups.min(attached + RESERVED_FOLLOWER_RINGS);
        stock.free_surplus();
        while stock.allocated < stock.reserved {
            let ring = stock.allocate()?;
            stock.spare.extend([ring]);
        }
        Some(())
    }
}

/// One store's access to the rings.
pub struct RingLoan {
    rings: &'static Rings,
    ring: Option<DmaBuffer>,
}

impl RingLoan {
    pub fn new(rings: &'static Rings) -> Self {
        Self { rings, ring: None }
    }

    /// Borrows a ring, unless that has been done. Returns false if there is none.
    #[inline]
    pub fn acquire(&mut self) -> bool {
        if self.ring.is_none() {
            let stock = &mut *self.rings.0.lock();
            self.ring = stock.spare.pop().or_else(|| stock.allocate());
        }
        self.ring.is_some()
    }

    /// Returns the ring, which no request may be using.
    pub fn release(&mut self) {
        if let Some(ring) = self.ring.take() {
            let stock = &mut *self.rings.0.lock();
            stock.spare.extend([ring]);
            stock.free_surplus();
        }
    }

    /// Its bytes; empty if there is no ring.
    #[inline]
    pub fn bytes(&mut self) -> &mut [u8] {
        self.ring.as_mut().map_or(&mut [], |ring| ring.bytes(RING))
    }
}
