//! The connections of all guests of a board: a pool of fixed size with a chained hash index for each direction.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;

use super::config::{MAX_SERVICES, Protocol};
use super::connection::{Connection, State};
use super::hash::Hasher;
use super::memory::{NoMemory, filled};
use super::packet::{Flow, Packet, Socket};
use crate::port_id::{MAX_PORTS, PortId};

/// Connections that a board can track.
pub const MAX_CONNECTIONS: usize = 1 << 17;
/// Bytes of the pool, and of both indexes.
pub(super) const POOL_BYTES: usize = MAX_CONNECTIONS * size_of::<Slot>();
pub(super) const INDEX_BYTES: usize = MAX_CONNECTIONS * size_of::<[u32; 2]>();
/// Slots that are searched for a victim when the pool is full.
const EVICTION_SCAN: usize = 64;
/// Slots that one call of [`Table::sweep`] looks at.
const SWEEP_STEP: usize = 256;

/// Ends a chain.
const END: u32 = u32::MAX;
/// The index of what clients send, and that of what guests answer.
const INBOUND: usize = 0;
const OUTBOUND: usize = 1;

/// Whose a connection is: the switch port, the protocol and the port's generation, compared in one step.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Owner(u16);

impl Owner {
    /// That of a free slot. The uplink has no connections.
    const NOBODY: Self = Self(0);
    const UDP: u16 = 1 << 6;
    const GENERATION: u16 = 1 << 7;

    fn port(self) -> PortId {
        PortId::from_index((self.0 % Self::UDP) as u8)
    }
}

const _: () = assert!(MAX_PORTS <= Owner::UDP as usize && size_of::<Slot>() == 32);

#[repr(C, align(8))]
struct Slot {
    connection: Connection,
    owner: Owner,
    /// In seconds modulo 2^16. The sweep comes by long before that wraps.
    expires: u16,
    /// The next slot in each index. A free slot has the next free one first.
    next: [u32; 2],
}

/// What the table knows of a switch port.
#[derive(Clone, Copy, Default)]
struct Account {
    /// A multiple of [`Owner::GENERATION`]. Raising it disowns all connections at once, and the sweep frees them.
    generation: u16,
    /// Whether changes are logged for a migration or a standby.
    is_logged: bool,
    total: u32,
    open: [u32; MAX_SERVICES],
}

/// The table. A connection is named by the index of its slot.
pub(super) struct Table {
    /// Grows within its capacity, so that scans end at the most slots that were ever used.
    slots: Vec<Slot>,
    heads: Box<[[u32; 2]; MAX_CONNECTIONS]>,
    /// A bit for each slot that has changed since it was exported.
    dirty: Box<[u64; MAX_CONNECTIONS / 64]>,
    accounts: Box<[Account; MAX_PORTS]>,
    hasher: Hasher,
    first_free: u32,
    eviction_hand: usize,
    sweep_hand: usize,
    second: u16,
}

impl Table {
    pub fn new(seed: u64, now_ms: u64) -> Result<Self, NoMemory> {
        let mut slots = Vec::new();
        slots
            .try_reserve_exact(MAX_CONNECTIONS)
            .map_err(|_| NoMemory)?;
        Ok(Self {
            slots,
            heads: filled([END; 2])?,
            dirty: filled(0)?,
            accounts: filled(Account::default())?,
            hasher: Hasher::keyed(seed),
            first_free: END,
            eviction_hand: 0,
            sweep_hand: 0,
            second: (now_ms / 1000) as u16,
        })
    }

    #[inline(always)]
    fn owner(&self, port: PortId, protocol: Protocol) -> Owner {
        let udp = if protocol == Protocol::Udp {
            Owner::UDP
        } else {
            0
        };
        Owner(self.accounts[port.index()].generation | udp | port.index() as u16)
    }

    /// True for a slot whose connection has not been freed or disowned.
    fn is_live(&self, slot: &Slot) -> bool {
        slot.owner != Owner::NOBODY
            && slot.owner == self.owner(slot.owner.port(), slot.connection.protocol())
    }

    #[inline(always)]
    fn bucket(&self, owner: Owner, remote: Socket, local_port: u16) -> usize {
        let key =
            u64::from(remote.address) | u64::from(remote.port) << 32 | u64::from(local_port) << 48;
        self.hasher.hash(key, owner.0.into()) as usize % MAX_CONNECTIONS
    }

    fn buckets(&self, owner: Owner, it: &Connection) -> [usize; 2] {
        [
            self.bucket(owner, it.client(), it.front_port),
            self.bucket(owner, it.peer(), it.guest_port),
        ]
    }

    #[inline(always)]
    fn find(&self, side: usize, bucket: usize, is_it: impl Fn(&Slot) -> bool) -> Option<usize> {
        let mut index = self.heads[bucket][side] as usize;
        loop {
            let slot = self.slots.get(index)?;
            if is_it(slot) {
                return Some(index);
            }
            index = slot.next[side] as usize;
        }
    }

    /// The connection of a packet from a client.
    #[inline(always)]
    pub fn find_inbound(&self, port: PortId, flow: &Flow) -> Option<usize> {
        let owner = self.owner(port, flow.protocol);
        self.find(
            INBOUND,
            self.bucket(owner, flow.source, flow.destination.port),
            |slot| {
                slot.connection.client() == flow.source
                    && slot.connection.front() == flow.destination
                    && slot.owner == owner
            },
        )
    }

    /// The connection that the guest has with `peer` on `guest_port`.
    #[inline(always)]
    pub fn find_outbound(
        &self,
        port: PortId,
        protocol: Protocol,
        guest_port: u16,
        peer: Socket,
    ) -> Option<usize> {
        let owner = self.owner(port, protocol);
        self.find(OUTBOUND, self.bucket(owner, peer, guest_port), |slot| {
            slot.connection.peer() == peer
                && slot.connection.guest_port == guest_port
                && slot.owner == owner
        })
    }

    #[inline(always)]
    pub fn get(&self, index: usize) -> &Connection {
        &self.slots[index].connection
    }

    /// Seconds until a connection expires; negative once it has.
    #[inline(always)]
    pub fn seconds_left(&self, index: usize) -> i16 {
        self.slots[index]
            .expires
            .wrapping_sub(self.second)
            .cast_signed()
    }

    /// Notes that a packet of a connection has passed.
    #[inline(always)]
    pub fn touch(&mut self, index: usize) {
        if self.seconds_left(index) <= self.get(index).state.timeout().cast_signed() {
            self.renew(index, self.get(index).state.lifetime());
        }
    }

    /// The same for a guest's segment on an established connection. A standby need not know of its window: with a
    /// stale one it ignores a reset at worst.
    #[inline(always)]
    pub fn touch_by_answer(&mut self, index: usize, segment: &Packet) {
        self.slots[index].connection.follow_window(segment);
        self.touch(index);
    }

    #[cold]
    fn renew(&mut self, index: usize, seconds: u16) {
        let slot = &mut self.slots[index];
        slot.expires = self.second.wrapping_add(seconds);
        if self.accounts[slot.owner.port().index()].is_logged {
            self.dirty[index / 64] |= 1 << (index % 64);
        }
    }

    /// Notes a packet by which `track` may change the connection's state. It must not change addresses or ports.
    pub fn update(&mut self, index: usize, track: impl FnOnce(&mut Connection)) {
        let mut connection = *self.get(index);
        track(&mut connection);
        if connection == *self.get(index) {
            return self.touch(index);
        }
        self.count(index, -1);
        self.slots[index].connection = connection;
        self.count(index, 1);
        self.renew(index, connection.state.lifetime());
    }

    fn count(&mut self, index: usize, change: i32) {
        let Slot {
            connection, owner, ..
        } = &self.slots[index];
        let account = &mut self.accounts[owner.port().index()];
        account.total = account.total.strict_add_signed(change);
        if let Some(service) = connection
            .via
            .service_id()
            .filter(|_| connection.state.is_open())
        {
            account.open[service] = account.open[service].strict_add_signed(change);
        }
    }

    /// Adds a connection that neither index has, for so many seconds. Returns none if no slot can be freed.
    pub fn insert(&mut self, port: PortId, connection: Connection, seconds: u16) -> Option<usize> {
        self.make_space(EVICTION_SCAN)?;
        let owner = self.owner(port, connection.protocol());
        let buckets = self.buckets(owner, &connection);
        let index = self.slots.len().min(self.first_free as usize);
        let next = [INBOUND, OUTBOUND]
            .map(|side| core::mem::replace(&mut self.heads[buckets[side]][side], index as u32));
        let slot = Slot {
            connection,
            owner,
            expires: 0,
            next,
        };
        match self.slots.get_mut(index) {
            Some(free) => self.first_free = core::mem::replace(free, slot).next[0],
            None => self.slots.push(slot),
        }
        self.count(index, 1);
        self.renew(index, seconds);
        Some(index)
    }

    /// Sees to it that a slot is free, evicting one of the next `scan` if need be. The hand goes round the pool, so a
    /// half-open connection outlasts all that were there before it.
    pub fn make_space(&mut self, scan: usize) -> Option<()> {
        if self.first_free != END || self.slots.len() < MAX_CONNECTIONS {
            return Some(());
        }
        for _ in 0..scan {
            let index = self.eviction_hand;
            self.eviction_hand = (index + 1) % MAX_CONNECTIONS;
            let is_needed = self.get(index).state.is_established() || self.has_unsent_close(index);
            if !is_needed || !self.is_live(&self.slots[index]) {
                self.remove(index);
                return Some(());
            }
        }
        None
    }

    /// Removals are not exported, so a receiver that never heard of the close would keep the connection for hours.
    fn has_unsent_close(&self, index: usize) -> bool {
        let slot = &self.slots[index];
        slot.connection.state == State::Closed
            && self.accounts[slot.owner.port().index()].is_logged
            && self.dirty[index / 64] >> (index % 64) & 1 != 0
    }

    pub fn remove(&mut self, index: usize) {
        if self.is_live(&self.slots[index]) {
            self.count(index, -1);
        }
        let Slot {
            connection,
            owner,
            next,
            ..
        } = self.slots[index];
        for (side, bucket) in self.buckets(owner, &connection).into_iter().enumerate() {
            match self.find(side, bucket, |slot| slot.next[side] as usize == index) {
                Some(previous) => self.slots[previous].next[side] = next[side],
                None => self.heads[bucket][side] = next[side],
            }
        }
        let slot = &mut self.slots[index];
        (slot.owner, slot.next[0]) = (Owner::NOBODY, self.first_free);
        self.first_free = index as u32;
    }

    /// Forgets all connections of a port.
    pub fn clear(&mut self, port: PortId) {
        let account = &mut self.accounts[port.index()];
        if account.total != 0 {
            account.generation = account.generation.wrapping_add(Owner::GENERATION);
            (account.total, account.open) = (0, [0; MAX_SERVICES]);
        }
    }

    /// Sets the clock, and frees those of the next few slots that have expired or that `is_wanted` rejects.
    pub fn sweep(&mut self, now_ms: u64, is_wanted: impl Fn(PortId, &Connection) -> bool) {
        self.second = (now_ms / 1000) as u16;
        let end = self.slots.len().min(self.sweep_hand + SWEEP_STEP);
        for index in self.sweep_hand..end {
            let slot = &self.slots[index];
            let stays = slot.owner == Owner::NOBODY
                || self.is_live(slot)
                    && (self.seconds_left(index) > 0 || self.has_unsent_close(index))
                    && is_wanted(slot.owner.port(), &slot.connection);
            if !stays {
                self.remove(index);
            }
        }
        self.sweep_hand = if end == self.slots.len() { 0 } else { end };
    }

    pub fn is_empty(&self, port: PortId) -> bool {
        self.accounts[port.index()].total == 0
    }

    /// The open connections that a port has by way of a service.
    pub fn open(&self, port: PortId, service: usize) -> u32 {
        self.accounts[port.index()].open[service]
    }

    /// One more than the highest index that was ever used.
    pub fn extent(&self) -> usize {
        self.slots.len()
    }

    /// Turns the log of a port's changes on or off, and returns whether it was on.
    pub fn set_logged(&mut self, port: PortId, is_logged: bool) -> bool {
        core::mem::replace(&mut self.accounts[port.index()].is_logged, is_logged)
    }

    /// Logs a port's connections among these slots as changed.
    pub fn log_all(&mut self, port: PortId, slots: Range<usize>) {
        for index in slots.filter(|it| self.slots[*it].owner.port() == port) {
            self.dirty[index / 64] |= 1 << (index % 64);
        }
    }

    /// The first slot from `from` on that is logged as changed, whoever owns it.
    pub fn next_changed(&self, from: usize) -> Option<usize> {
        (from / 64..self.slots.len().div_ceil(64)).find_map(|word| {
            let bits = self.dirty[word] & u64::MAX << from.saturating_sub(word * 64);
            (bits != 0).then(|| word * 64 + bits.trailing_zeros() as usize)
        })
    }

    /// Takes a slot out of the log unless another port still needs it there. True if it is a connection of `port`.
    pub fn take_change(&mut self, port: PortId, index: usize) -> bool {
        let slot = &self.slots[index];
        let owner = slot.owner.port();
        if owner == port || !self.accounts[owner.index()].is_logged {
            self.dirty[index / 64] &= !(1 << (index % 64));
        }
        owner == port && self.is_live(slot)
    }
}
