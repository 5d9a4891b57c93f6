//! The load balancer behind service addresses. `docs/internals/services.md` follows a frame through it.
//!
//! A board has two roles, which share no state. As an *announcer* it answers for an address and picks back ends. As a
//! *back end's board* it translates its guests' connections and checks their health. The balancer only decides and
//! rewrites headers; the [switch](crate::switch) moves the frames.
//!
//! In reading order:
//! - `config`: a service as the kernel describes it. `packet`: the headers that are rewritten.
//! - `announcer`, with `claim` (ARP), `maglev` (the hash) and `detours` (connections that are elsewhere).
//! - `backends`, with `filter`, `translation`, `connection`, `table`, `health` and `record` (migration).
//! - `guest_checks`: the same prober for a guest's own check. Its lock comes after that of the back ends.
//!
//! Each role has a lock, taken after a NIC's transmit half and before anything that a switch port takes. No frame
//! causes an allocation.

mod announcer;
mod backends;
mod claim;
mod config;
mod connection;
mod detours;
mod filter;
mod fragments;
mod guest_checks;
mod hash;
mod health;
mod maglev;
mod memory;
mod packet;
mod record;
mod table;
#[cfg(test)]
pub(crate) mod tests;
mod translation;

use alloc::boxed::Box;
use core::net::Ipv4Addr;
use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};

pub use announcer::AnnouncerStats;
pub(crate) use announcer::{Directed, refusal};
pub use backends::{BackendNic, BackendStats};
pub use config::{
    Check, Frontend, MAC_PREFIX, MAX_BACKENDS, MAX_CHECK_PATH, MAX_SERVICE_PORTS, MAX_SERVICES,
    PortMapping, Protocol, Service, is_service_mac,
};
pub use guest_checks::{ProbeOutcome, ProbeRequest, ReturnPath};
pub use health::CheckFailure;
pub use memory::NoMemory;
pub(crate) use packet::Packet;
pub use record::{Connections, TableFull};
pub use table::MAX_CONNECTIONS;
pub(crate) use translation::{Inbound, Outbound};

use crate::frame::Vlan;
use crate::frame::build::{Arp, Built};
use crate::gate::{Gate, Ticks};
use crate::lock::Mutex;
use crate::port_id::{MAX_PORTS, PortId};
use crate::record::codec::Encoder;
use announcer::Announcer;
use backends::Backends;
use filter::PortFilter;
use guest_checks::{Answer, GuestChecks};

/// Milliseconds between two calls of [`Switch::poll_services`](crate::switch::Switch::poll_services).
pub const POLL_INTERVAL_MS: u64 = 50;
/// The large blocks that [`Balancer::enable`] takes from the heap, in bytes. Each is a power of two.
pub const HEAP_BLOCKS: [usize; 3] = [table::POOL_BYTES, table::INDEX_BYTES, detours::BYTES];

/// A board's balancer. Until it is [enabled](Self::enable) it has no tables, and only probes guests.
pub struct Balancer {
    /// Open for as long as the board has a lease. Nothing is announced or forwarded beyond that.
    pub gate: Gate,
    /// Copies of what is behind the locks, by which other frames pass without taking one.
    has_addresses: AtomicBool,
    filters: [AtomicU64; MAX_PORTS.next_power_of_two()],
    are_checks_paused: AtomicBool,
    announcer: Mutex<Option<Box<Announcer>>>,
    backends: Mutex<Option<Box<Backends>>>,
    guest_checks: Mutex<GuestChecks>,
}

/// What the kernel and a guest's record use.
impl Balancer {
    /// Allocates the tables. `seed` is a random number that keys their hashes.
    ///
    /// # Errors
    /// If the heap lacks [`HEAP_BLOCKS`].
    pub fn enable(&self, seed: u64, now_ms: u64) -> Result<(), NoMemory> {
        let backends = Box::new(Backends::new(seed, now_ms)?);
        let announcer = Box::new(Announcer::new(seed, now_ms)?);
        *self.backends.lock() = Some(backends);
        *self.announcer.lock() = Some(announcer);
        Ok(())
    }

    /// Creates, changes or deletes the service `id`, which is below [`MAX_SERVICES`]. Its back ends on this board
    /// follow at their next [`set_nic`](Self::set_nic).
    pub fn set_service(&self, id: usize, service: Option<&Service>) {
        if let Some(announcer) = self.announcer.lock().as_mut() {
            announcer.set_service(id, service.filter(|it| it.is_announced));
            self.has_addresses
                .store(!announcer.is_idle(), Ordering::Relaxed);
        }
        if let Some(backends) = self.backends.lock().as_mut() {
            backends.set_service(id, service);
        }
    }

    /// Stops announcing an address at once, for all services that share it.
    pub fn withdraw(&self, address: Ipv4Addr, vlan: Vlan) {
        if let Some(announcer) = self.announcer.lock().as_mut() {
            announcer.withdraw(address, vlan);
        }
    }

    /// Describes a running guest's NIC. Repeat it now and then, so that a back end follows its guest's addresses.
    pub fn set_nic(&self, port: PortId, nic: &BackendNic) {
        self.change_nic(port, |backends| backends.set_nic(port, nic));
    }

    /// None unless this board announces the service.
    pub fn announcer_stats(&self, service: usize) -> Option<AnnouncerStats> {
        self.announcer.lock().as_ref()?.stats(service)
    }

    /// None unless the NIC at `port` is a back end of the service.
    pub fn backend_stats(&self, port: PortId, service: usize) -> Option<BackendStats> {
        self.backends.lock().as_ref()?.stats(port, service)
    }

    /// Begins a pass over a NIC's connections, and returns false if there is nothing to [`export`](Self::export). The
    /// first pass has all connections, and later ones those that have changed since.
    pub fn begin_export(&self, port: PortId) -> bool {
        self.backends
            .lock()
            .as_mut()
            .is_some_and(|it| it.begin_export(port))
    }

    /// Writes a section's payload from position `from` of the pass on, which begins at 0. Returns the next position,
    /// or none at the end.
    pub fn export(&self, port: PortId, from: usize, to: &mut Encoder<'_>) -> Option<usize> {
        self.backends.lock().as_mut()?.export(port, from, to)
    }

    /// Stops logging a NIC's changes. The next pass is a first one again.
    pub fn end_export(&self, port: PortId) {
        if let Some(backends) = self.backends.lock().as_mut() {
            backends.table.set_logged(port, false);
        }
    }

    /// Takes on connections of a guest that arrives. They replace older ones with the same addresses and ports. A
    /// board without services ignores them.
    ///
    /// # Errors
    /// If an established connection finds no space.
    pub fn import(&self, port: PortId, connections: &Connections<'_>) -> Result<(), TableFull> {
        self.change_nic(port, |it| it.import(port, connections))
            .unwrap_or(Ok(()))
    }

    /// Stops or resumes the services' health checks. Back ends keep their verdicts meanwhile.
    pub fn set_checks_paused(&self, are_paused: bool) {
        self.are_checks_paused.store(are_paused, Ordering::Relaxed);
    }

    /// Forgets the probes of a NIC whose guest no longer has a check.
    pub fn end_probes(&self, port: PortId) {
        self.guest_checks.lock().remove(port);
        self.change_nic(port, |_| ());
    }

    /// Makes a change if there are tables, and publishes the NIC's filter in any case.
    fn change_nic<T>(&self, port: PortId, change: impl FnOnce(&mut Backends) -> T) -> Option<T> {
        let mut backends = self.backends.lock();
        let result = backends.as_deref_mut().map(change);
        let mut filter = backends
            .as_ref()
            .map_or(PortFilter::NONE, |it| it.nics[port.index()].filter);
        if let Some(checked) = self.guest_checks.lock().guest_port(port) {
            filter.add(checked);
        }
        self.filters[port.index()].store(filter.0, Ordering::Relaxed);
        result
    }
}

/// What the switch uses.
impl Balancer {
    pub(crate) const fn new() -> Self {
        Self {
            gate: Gate::shut(),
            has_addresses: AtomicBool::new(false),
            filters: [const { AtomicU64::new(PortFilter::NONE.0) }; _],
            are_checks_paused: AtomicBool::new(false),
            announcer: Mutex::new(None),
            backends: Mutex::new(None),
            guest_checks: Mutex::new(GuestChecks::NEW),
        }
    }

    pub(crate) fn release(&self, port: PortId) {
        self.guest_checks.lock().remove(port);
        self.change_nic(port, |backends| backends.release(port));
    }

    pub(crate) fn begin_probe(
        &self,
        port: PortId,
        request: ProbeRequest,
        now_ms: u64,
        send: &mut dyn FnMut(&Built),
    ) {
        // The filter must match before the guest can answer.
        let mut filter = PortFilter::NONE;
        request
            .check
            .port()
            .into_iter()
            .for_each(|it| filter.add(it));
        self.filters[port.index()].fetch_or(filter.0, Ordering::Relaxed);
        self.guest_checks.lock().begin(port, request, now_ms, send);
    }

    pub(crate) fn poll_probe(
        &self,
        port: PortId,
        now_ms: u64,
        send: &mut dyn FnMut(&Built),
    ) -> Option<ProbeOutcome> {
        self.guest_checks.lock().poll(port, now_ms, send)
    }

    /// Notes that a guest looks for a DHCP server outside this board.
    pub(crate) fn hear_dhcp(&self, port: PortId) {
        self.guest_checks.lock().hear_dhcp(port);
    }

    /// Shows a guest's frame to its probe. Returns true if that has consumed it.
    #[inline(never)]
    pub(crate) fn answer_probe(
        &self,
        port: PortId,
        packet: &Packet,
        send: &mut dyn FnMut(&Built),
    ) -> bool {
        Answer::of(packet).is_some_and(|it| self.guest_checks.lock().hear(port, &it, packet, send))
    }

    /// True if this board announces some address, and has a lease.
    #[inline(always)]
    pub(crate) fn announces(&self, now: Ticks) -> bool {
        self.has_addresses.load(Ordering::Relaxed) && self.gate.permit().covers(now)
    }

    #[inline(always)]
    pub(crate) fn filter(&self, port: PortId) -> PortFilter {
        PortFilter(self.filters[port.index() % self.filters.len()].load(Ordering::Relaxed))
    }

    pub(crate) fn direct(&self, vlan: Vlan, packet: &mut Packet) -> Directed {
        self.announcer
            .lock()
            .as_mut()
            .map_or(Directed::NotHere, |it| it.direct(vlan, packet))
    }

    pub(crate) fn hear_arp(&self, vlan: Vlan, arp: &Arp) -> Option<Arp> {
        self.announcer.lock().as_mut()?.hear_arp(vlan, arp)
    }

    #[inline(always)]
    pub(crate) fn inbound(&self, port: PortId, packet: &mut Packet) -> Inbound {
        match self.backends.lock().as_mut() {
            Some(backends) => backends.inbound(port, packet),
            None => Inbound::Deliver,
        }
    }

    pub(crate) fn outbound(&self, port: PortId, packet: &mut Packet) -> Outbound {
        match self.backends.lock().as_mut() {
            Some(backends) => backends.outbound(port, packet),
            None => Outbound::Pass,
        }
    }

    pub(crate) fn answer_check(&self, port: PortId, segment: &Packet) -> Option<Built> {
        self.backends.lock().as_mut()?.answer_check(port, segment)
    }

    /// Lets time pass. `to_guest` gets health checks, under the lock. Returns ARP packets that are to be broadcast.
    pub(crate) fn poll(
        &self,
        now: Ticks,
        now_ms: u64,
        to_guest: &mut dyn FnMut(PortId, &Built),
    ) -> heapless::Vec<(Vlan, Arp), MAX_SERVICES> {
        let has_lease = self.gate.permit().covers(now);
        if let Some(backends) = self.backends.lock().as_mut() {
            backends.expire(now_ms);
            // Without a lease the guests are frozen, which says nothing of their health.
            if has_lease && !self.are_checks_paused.load(Ordering::Relaxed) {
                backends.check(to_guest);
            } else {
                backends.abandon_checks();
            }
        }
        let mut announcer = self.announcer.lock();
        announcer
            .as_mut()
            .map(|it| it.poll(now_ms, has_lease))
            .unwrap_or_default()
    }
}
