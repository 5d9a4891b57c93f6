//! Frames that are not plain: with a tag, of a card that is in a VLAN, or from a station behind a card.
//!
//! Between the ports a frame is as it is on the wire: what a card in one VLAN sends gets the tag at its port, and loses
//! it where another such card gets it. A VLAN that a card of the cluster is in by its rules is *closed*: only such
//! cards and trunks have to do with it. A frame is in the VLAN that its first tag names, but a second tag closes it,
//! too, since switches outside may take the first one off.
//!
//! An untagged frame of an ordinary card never comes here, nor does it find cards that are in a VLAN: `Switch::homes`
//! and `Switch::open` are without them.

use core::sync::atomic::{AtomicU64, Ordering};

use super::behind::Station;
use super::nic_rules::Vlans;
use super::port::{PortId, Ports};
use super::{Loss, NotForwarded, Reach, Switch, Ticks, Untagged};
use crate::frame::vlan::HeaderBuffer;
use crate::frame::{Frame, MAX_WIRE, Mac, Offload, Vlan};

/// A NIC in this VLAN neither sends nor receives, apart from its board's DHCP. IEEE 802.1Q reserves the number.
const NOWHERE: Vlan = Vlan::new(4095);

/// The closed VLANs, a bit for each number: a provider's is closed with the other of that number.
pub(super) struct Closed([AtomicU64; Self::WORDS]);

impl Closed {
    const WORDS: usize = 4096 / u64::BITS as usize;

    pub(super) const fn new() -> Self {
        Self([const { AtomicU64::new(0) }; Self::WORDS])
    }

    fn has(&self, vlan: Vlan) -> bool {
        let number = usize::from(vlan.number());
        self.0[number / 64].load(Ordering::Relaxed) >> (number % 64) & 1 != 0
    }

    /// Closes these, and opens all others. None of these is open for a moment if it was closed.
    pub(super) fn set(&self, vlans: impl Iterator<Item = Vlan>) {
        let mut words = [0; Self::WORDS];
        vlans.for_each(|vlan| words[usize::from(vlan.number()) / 64] |= 1 << (vlan.number() % 64));
        let all = self.0.iter().zip(words);
        all.for_each(|(word, new)| word.store(new, Ordering::Relaxed));
    }

    /// Closes one more.
    pub(super) fn add(&self, vlan: Vlan) {
        let number = usize::from(vlan.number());
        self.0[number / 64].fetch_or(1 << (number % 64), Ordering::Relaxed);
    }
}

/// A VLAN, and which ports are in it.
struct Within {
    vlan: Vlan,
    ports: u64,
}

impl Reach for Within {
    fn find(&self, switch: &Switch, to: Mac) -> Option<PortId> {
        let home = switch.find_home(to);
        let home = home.filter(|port| self.ports & port.bit() != 0);
        let station = Station {
            mac: to,
            vlan: self.vlan,
        };
        home.or_else(|| switch.find_behind(station, self.ports))
    }

    fn ports(&self, _: &Switch) -> u64 {
        self.ports
    }

    /// The board, and a card that is in one VLAN, get it without the tag.
    fn hand(&self, switch: &Switch, to: PortId, frame: &Frame, ports: &impl Ports) {
        match switch.vlans(to) {
            Vlans::Open | Vlans::All if to != PortId::BOARD => {
                Untagged.hand(switch, to, frame, ports)
            }
            _ => Untagged.hand(
                switch,
                to,
                &frame.retagged(None, &mut HeaderBuffer::new()),
                ports,
            ),
        }
    }
}

impl Switch {
    /// In which VLANs a port is.
    pub(super) fn vlans(&self, port: PortId) -> Vlans {
        Vlans::from_word(self.ports[port.index()].vlans.load(Ordering::Relaxed))
    }

    /// Whose home an address is, in whatever VLAN.
    #[inline(never)]
    pub fn find_home(&self, mac: Mac) -> Option<PortId> {
        self.homes.find(mac).or_else(|| self.members.find(mac))
    }

    /// Forwards a frame that is not plain.
    #[cold]
    pub(super) fn route_special(
        &self,
        from: PortId,
        frame: &Frame,
        now: Ticks,
        ports: &impl Ports,
    ) -> Result<(), NotForwarded> {
        let tags = frame.vlans();
        let is_closed = tags.iter().any(|vlan| self.closed.has(*vlan));
        let nic = match from {
            PortId::UPLINK => Vlans::All,
            from => self.vlans(from),
        };
        let vlan = match (nic, &tags[..]) {
            (Vlans::One(NOWHERE), _) => return Err(NotForwarded::Lost(Loss::Tag)),
            (Vlans::One(vlan), [] | [Vlan::NONE]) => vlan,
            (Vlans::One(_), _) => return Err(NotForwarded::Lost(Loss::Tag)),
            (Vlans::Open, _) if is_closed => return Err(NotForwarded::Lost(Loss::Tag)),
            (_, tags) => tags.first().copied().unwrap_or(Vlan::NONE),
        };
        let station = Station {
            mac: frame.source(),
            vlan,
        };
        let second = self.second(now);
        if from == PortId::UPLINK {
            if self.members.find(station.mac).is_some() {
                return Err(NotForwarded::Lost(Loss::Echo));
            }
            self.check_uplink(station, second)?;
        } else {
            self.check_guest(from, station, second)?;
            self.rules.check(frame).map_err(NotForwarded::Lost)?;
        }
        let Vlans::One(_) = nic else {
            if tags.is_empty() {
                return self.carry(&Untagged, from, frame, now, ports);
            }
            let within = self.within(vlan, is_closed);
            return self.carry(&within, from, frame, now, ports);
        };
        with_tag(frame, vlan, |tagged| {
            self.carry(&self.within(vlan, true), from, tagged, now, ports)
        })
    }

    /// The ports to which a frame goes whose only tag names `vlan`.
    pub(super) fn whole_vlan(&self, vlan: Vlan) -> impl Reach {
        self.within(vlan, self.closed.has(vlan))
    }

    /// The ports to which frames of a VLAN go.
    fn within(&self, vlan: Vlan, is_closed: bool) -> Within {
        let mut ports = 0;
        let mut left = self.attached.load(Ordering::Acquire);
        while left != 0 {
            let port = PortId(left.trailing_zeros() as u8);
            left &= left - 1;
            let is_in = match self.vlans(port) {
                Vlans::Open => !is_closed,
                Vlans::One(its) => its == vlan && its != NOWHERE,
                Vlans::All => true,
            };
            ports |= u64::from(is_in) << port.0;
        }
        if vlan == Vlan::NONE && !is_closed {
            ports |= PortId::BOARD.bit();
        }
        Within { vlan, ports }
    }
}

/// Calls `body` with a frame's VLAN and the frame without its first tag. Only the headers are copied.
#[inline(never)]
pub(super) fn without_tag<T>(frame: &Frame, body: impl FnOnce(Vlan, &Frame) -> T) -> T {
    let vlan = frame.vlans().first().copied().unwrap_or(Vlan::NONE);
    let split = frame.whole().map(|_| frame.with_head(frame.head()));
    body(
        vlan,
        &split
            .as_ref()
            .unwrap_or(frame)
            .retagged(None, &mut HeaderBuffer::new()),
    )
}

/// Calls `body` with the frame tagged for `vlan`, unless that makes it too long.
#[inline(never)]
pub(super) fn with_tag(
    frame: &Frame,
    vlan: Vlan,
    body: impl FnOnce(&Frame) -> Result<(), NotForwarded>,
) -> Result<(), NotForwarded> {
    let mut room = HeaderBuffer::new();
    let tagged = frame.retagged(Some(vlan), &mut room);
    if tagged.length() > MAX_WIRE && !matches!(tagged.offload(), Offload::Segments { .. }) {
        return Err(NotForwarded::Lost(Loss::Long));
    }
    body(&tagged)
}
