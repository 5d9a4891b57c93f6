//! The announcer: it answers for service addresses, and picks the back end of each frame.
//!
//! It keeps nothing for a connection that is where the hash says, so a flood of SYNs finds no state to exhaust.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::net::{Ipv4Addr, SocketAddrV4};

use smoltcp::wire::TcpControl;

use super::claim::Claim;
use super::config::{MAX_BACKENDS, MAX_SERVICES, Service, members};
use super::connection::LONGEST_UDP_SECONDS;
use super::detours::{Detour, Detours};
use super::fragments::Fragments;
use super::hash::Hasher;
use super::maglev::Maglev;
use super::memory::{NoMemory, filled};
use super::packet::{End, Flow, Kind, Packet, Socket, at, flag};
use crate::frame::build::{Arp, Built, Envelope};
use crate::frame::{Mac, Vlan};

/// Searches that each service may begin between two polls. A search passes a frame to every back end, which a flood
/// of stray segments must not be able to multiply.
const SEARCHES_PER_POLL: u16 = 1024;
/// Fragmented datagrams that can be in flight at once.
const FRAGMENTED_DATAGRAMS: usize = 64;
/// Clients whose next hop is remembered. One that was displaced is refused at its next packet.
const NEXT_HOPS: usize = 1024;

/// What this board has seen of a service since it became its announcer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AnnouncerStats {
    /// Another station that uses the service's address.
    pub conflict: Option<Mac>,
    /// Clients' frames that were passed on to a back end.
    pub forwarded: u64,
    /// Clients' frames that no back end could take.
    pub refused: u64,
}

/// What is to be done with a frame for a service's MAC address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Directed {
    /// This board does not announce that address.
    NotHere,
    /// Send the frame with its rewritten headers.
    Send,
    /// Send its [`refusal`] instead.
    Refuse,
    /// Drop it, unless it is ARP.
    Ignore,
}

/// Where a packet of a service goes.
#[derive(Clone, Copy)]
enum Choice {
    /// To this back end, which may open a connection for it.
    Assign(u8),
    /// To this back end, which returns it unless it has the connection.
    Ask(u8),
    Refuse,
    Drop,
}

/// The station from which a client's last packet came. A returned frame no longer says, and a refusal must go there.
#[derive(Clone, Copy)]
struct NextHop {
    client_hash: u64,
    mac: Mac,
}

struct Announced {
    id: usize,
    service: Service,
    table: Maglev,
    /// New with each takeover, since another announcer's decisions have made the cached detours stale.
    hasher: Hasher,
    /// Until then a UDP flow may be alive at another back end than the hash names.
    unsettled_until_ms: u64,
    searches_left: u16,
    stats: AnnouncerStats,
}

/// The services that this board announces.
pub(super) struct Announcer {
    services: Vec<Announced>,
    claims: Vec<Claim>,
    detours: Detours,
    next_hops: Box<[NextHop; NEXT_HOPS]>,
    fragments: Fragments<Mac, FRAGMENTED_DATAGRAMS>,
    next_seed: u64,
    now_ms: u64,
}

impl Announcer {
    pub fn new(seed: u64, now_ms: u64) -> Result<Self, NoMemory> {
        Ok(Self {
            services: Vec::new(),
            claims: Vec::new(),
            detours: Detours::new()?,
            next_hops: filled(NextHop {
                client_hash: 0,
                mac: Mac([0; 6]),
            })?,
            fragments: Fragments::new(),
            next_seed: seed,
            now_ms,
        })
    }

    /// Begins, updates or ends the announcing of a service.
    pub fn set_service(&mut self, id: usize, service: Option<&Service>) {
        let unsettled_until_ms = self.now_ms + 1000 * u64::from(LONGEST_UDP_SECONDS);
        match (self.services.iter_mut().find(|it| it.id == id), service) {
            (Some(known), Some(service)) if known.service.frontend == service.frontend => {
                let old = &known.service;
                if (old.healthy, old.is_sticky) != (service.healthy, service.is_sticky) {
                    known.table = Maglev::new(service.healthy);
                    known.unsettled_until_ms = unsettled_until_ms;
                }
                known.service.clone_from(service);
            }
            _ => {
                self.next_seed = self.next_seed.wrapping_add(1);
                self.services.retain(|it| it.id != id);
                self.services.extend(service.map(|service| Announced {
                    id,
                    service: service.clone(),
                    table: Maglev::new(service.healthy),
                    hasher: Hasher::keyed(self.next_seed),
                    unsettled_until_ms,
                    searches_left: SEARCHES_PER_POLL,
                    stats: AnnouncerStats::default(),
                }));
                self.update_claims();
            }
        }
    }

    pub fn withdraw(&mut self, address: Ipv4Addr, vlan: Vlan) {
        self.services.retain(|it| {
            (it.service.frontend.address, it.service.frontend.vlan) != (address, vlan)
        });
        self.update_claims();
    }

    fn update_claims(&mut self) {
        let frontends = || self.services.iter().map(|it| it.service.frontend);
        self.claims
            .retain(|claim| frontends().any(|it| it == claim.frontend));
        for frontend in frontends() {
            if self.claims.iter().all(|claim| claim.frontend != frontend) {
                self.claims.push(Claim::new(frontend));
            }
        }
    }

    pub fn is_idle(&self) -> bool {
        self.services.is_empty()
    }

    pub fn stats(&self, id: usize) -> Option<AnnouncerStats> {
        let announced = self.services.iter().find(|it| it.id == id)?;
        let claim = self
            .claims
            .iter()
            .find(|it| it.frontend == announced.service.frontend)?;
        Some(AnnouncerStats {
            conflict: claim.rival(),
            ..announced.stats
        })
    }

    /// Lets time pass, and returns the ARP packets that are to be broadcast.
    pub fn poll(
        &mut self,
        now_ms: u64,
        has_lease: bool,
    ) -> heapless::Vec<(Vlan, Arp), MAX_SERVICES> {
        self.now_ms = now_ms;
        for announced in &mut self.services {
            announced.searches_left = SEARCHES_PER_POLL;
        }
        let claims = self.claims.iter_mut().filter(|_| has_lease);
        claims
            .filter_map(|it| Some((it.frontend.vlan, it.poll(now_ms)?)))
            .collect()
    }

    /// Takes in an ARP packet, and returns the reply if it asks for an address of this board's.
    pub fn hear_arp(&mut self, vlan: Vlan, arp: &Arp) -> Option<Arp> {
        // Every claim hears it: a request for one address may come from the rival of another.
        let claims = self.claims.iter_mut().filter(|it| it.frontend.vlan == vlan);
        claims.fold(None, |reply, claim| reply.or(claim.hear(arp, self.now_ms)))
    }

    /// Decides on a frame from a client, or one that a back end's board has returned, and rewrites its headers.
    pub fn direct(&mut self, vlan: Vlan, packet: &mut Packet) -> Directed {
        let mac = packet.mac(End::Destination);
        let mut frontends = self.claims.iter().map(|it| it.frontend);
        let Some(frontend) =
            frontends.find(|it| it.mac.number() == mac.number() && it.vlan == vlan)
        else {
            return Directed::NotHere;
        };
        let client = Ipv4Addr::from_bits(packet.address(End::Source));
        let is_host = !(client.is_unspecified() || client.is_multicast() || client.is_broadcast());
        if !is_host
            || client == frontend.address
            || packet.address(End::Destination) != frontend.address.to_bits()
        {
            return Directed::Ignore;
        }
        let kind = packet.kind();
        let Some(flow) = packet.flow(kind) else {
            return self.direct_portless(kind, packet);
        };
        let Some(announced) = self.services.iter_mut().find(|it| {
            let service = &it.service;
            service
                .guest_port(flow.protocol, flow.destination.port)
                .is_some()
                && (service.frontend.address, service.frontend.vlan) == (frontend.address, vlan)
        }) else {
            return Directed::Refuse;
        };
        let is_returned = packet.is_marked();
        let client_hash = announced.hasher.hash(flow.source.address.into(), 0);
        let next_hop = &mut self.next_hops[client_hash as usize % NEXT_HOPS];
        let choice = if is_returned {
            announced.choose_again(packet, &flow, &mut self.detours)
        } else {
            *next_hop = NextHop {
                client_hash,
                mac: packet.mac(End::Source),
            };
            announced.choose(packet, &flow, &mut self.detours, self.now_ms)
        };
        let backend = match choice {
            Choice::Assign(backend) | Choice::Ask(backend) => {
                announced.service.macs[usize::from(backend)]
            }
            Choice::Refuse if next_hop.client_hash == client_hash => {
                announced.stats.refused += 1;
                packet.set_marked(false);
                packet.set_macs(next_hop.mac, mac);
                return Directed::Refuse;
            }
            Choice::Refuse | Choice::Drop => return Directed::Ignore,
        };
        announced.stats.forwarded += u64::from(!is_returned);
        if packet.has_more_fragments() && !is_returned {
            self.fragments.remember(packet, backend);
        }
        packet.set_marked(matches!(choice, Choice::Ask(_)) && packet.can_open(kind));
        packet.set_macs(mac, backend);
        Directed::Send
    }

    #[cold]
    fn direct_portless(&mut self, kind: Kind, packet: &mut Packet) -> Directed {
        match (kind, self.fragments.recall(packet)) {
            _ if packet.is_marked() => return Directed::Ignore,
            (Kind::EchoRequest, _) => packet.turn_into_echo_reply(),
            (Kind::LaterFragment, Some(backend)) => {
                packet.set_macs(packet.mac(End::Destination), backend)
            }
            _ => return Directed::Ignore,
        }
        Directed::Send
    }
}

impl Announced {
    #[inline]
    fn hash(&self, flow: &Flow) -> u64 {
        let client = u64::from(flow.source.address) << 16 | u64::from(flow.source.port);
        self.hasher.hash(
            client,
            u64::from(flow.destination.port) << 8 | flow.protocol as u64,
        )
    }

    /// The healthy back end that the hash names.
    #[inline]
    fn preferred(&self, flow: &Flow) -> Option<u8> {
        let port = if self.service.is_sticky {
            0
        } else {
            flow.source.port
        };
        self.table.pick(flow.source.address, port)
    }

    /// Chooses for a packet that comes from its client.
    #[inline]
    fn choose(&self, packet: &Packet, flow: &Flow, detours: &mut Detours, now_ms: u64) -> Choice {
        let (hash, candidates) = (self.hash(flow), self.service.candidates);
        match detours.get(hash) {
            Some(Detour { backend, .. }) if has(candidates, backend) => {
                return Choice::Ask(backend);
            }
            Some(_) => detours.remove(hash),
            None => {}
        }
        let kind = packet.kind();
        let may_be_elsewhere = now_ms < self.unsettled_until_ms && !candidates.is_power_of_two();
        match self.preferred(flow) {
            Some(backend) if kind == Kind::Udp && may_be_elsewhere => Choice::Ask(backend),
            Some(backend) => Choice::Assign(backend),
            None if candidates == 0 || kind == Kind::Tcp && packet.can_open(kind) => Choice::Refuse,
            None => Choice::Ask(candidates.trailing_zeros() as u8),
        }
    }

    /// Chooses for a packet that a back end's board has returned because it does not have the connection.
    #[cold]
    fn choose_again(&mut self, packet: &Packet, flow: &Flow, detours: &mut Detours) -> Choice {
        let (hash, kind, candidates) = (self.hash(flow), packet.kind(), self.service.candidates);
        let mac = packet.mac(End::Source);
        let Some(asked) = members(candidates).find(|it| self.service.macs[*it] == mac) else {
            return Choice::Drop;
        };
        let asked = asked as u8;
        let assigned = self.preferred(flow).filter(|_| packet.can_open(kind));
        let assigned = assigned.map(Choice::Assign);
        let next = match detours.get(hash) {
            _ if kind == Kind::Tcp && packet.can_open(kind) => None,
            // An earlier packet of the connection has taken the search further.
            Some(Detour { backend, .. }) if backend != asked => {
                return if has(candidates, backend) {
                    Choice::Ask(backend)
                } else {
                    Choice::Drop
                };
            }
            Some(detour) if detour.first == asked => None,
            Some(detour) => advance(detour, candidates),
            None if self.searches_left == 0 => return assigned.unwrap_or(Choice::Drop),
            None => {
                self.searches_left -= 1;
                advance(
                    Detour {
                        backend: asked,
                        first: asked,
                    },
                    candidates,
                )
            }
        };
        let Some(detour) = next else {
            detours.remove(hash);
            return assigned.unwrap_or(Choice::Refuse);
        };
        detours.insert(hash, detour);
        Choice::Ask(detour.backend)
    }
}

#[inline]
fn has(set: u64, backend: u8) -> bool {
    set.unbounded_shr(backend.into()) & 1 != 0
}

/// The next candidate in a circle that ends with the first one again; none if the circle is complete.
fn advance(detour: Detour, candidates: u64) -> Option<Detour> {
    let mut backend = detour.backend;
    loop {
        backend = (backend + 1) % MAX_BACKENDS as u8;
        if has(candidates, backend) {
            return Some(Detour { backend, ..detour });
        }
        if backend == detour.first {
            return None;
        }
    }
}

/// What tells the sender of a packet that nobody takes it (RFC 9293, section 3.10.7.1); none for a reset or an error.
#[cold]
pub(crate) fn refusal(packet: &Packet) -> Option<Built> {
    let kind = packet.kind();
    let flow = packet.flow(kind).filter(|_| !packet.is_marked())?;
    let socket = |it: Socket| SocketAddrV4::new(it.address.into(), it.port);
    let back = Envelope {
        source_mac: packet.mac(End::Destination),
        destination_mac: packet.mac(End::Source),
        source: socket(flow.destination),
        destination: socket(flow.source),
    };
    let flags = packet.tcp_flags();
    match kind {
        Kind::Udp => Some(back.port_unreachable(&packet.head()[at::IP..at::TRANSPORT + 8])),
        Kind::Tcp if flags & flag::RST != 0 => None,
        Kind::Tcp if flags & flag::ACK != 0 => {
            Some(back.tcp(TcpControl::Rst, packet.tcp_acknowledgement(), None, &[]))
        }
        Kind::Tcp => Some(back.tcp(TcpControl::Rst, 0, Some(packet.tcp_next_sequence()), &[])),
        _ => None,
    }
}
