//! The tags by which frames say to which VLAN they belong (IEEE 802.1Q, clause 9): read, put in and taken out.
//!
//! Nothing is changed where a frame lies: a frame with another tag is another view, whose first bytes are a copy in a
//! [`HeaderBuffer`].

use heapless::Vec;

use super::layers::{MAX_TAGS, TAG};
use super::{Frame, Layers, MAX_WIRE, Offload};

/// Where the first tag is: behind both addresses.
const AT: usize = 12;
/// EtherTypes of the tags: a VLAN's, and a provider's, which may stand around one.
const CUSTOMER: [u8; 2] = [0x81, 0x00];
const PROVIDER: [u8; 2] = [0x88, 0xa8];
/// The bits of a tag that name the VLAN. Those above are its priority.
const NUMBER: u16 = 0xfff;

/// Room for the first bytes of a frame with another tag; all bytes of a finished one.
pub type HeaderBuffer = Vec<u8, { MAX_WIRE + TAG }>;

/// The VLAN that a tag names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vlan(u16);

impl Vlan {
    /// That of untagged frames, and of tags that only have a priority.
    pub const NONE: Self = Self(0);

    /// The VLAN `number`, 1 to 4094.
    pub const fn new(number: u16) -> Self {
        Self(number & NUMBER)
    }

    /// Its number, which a provider's may share with another.
    pub const fn number(self) -> u16 {
        self.0 & NUMBER
    }

    /// A number of 13 bits that no other has.
    pub const fn key(self) -> u16 {
        self.0
    }

    /// The one with that [`key`](Self::key).
    pub const fn from_key(key: u16) -> Self {
        Self(key & (NUMBER << 1 | 1))
    }

    /// The tag that names it, with that priority in the upper bits.
    fn tag(self, priority: u16) -> [u8; TAG] {
        let [a, b] = if self.0 > NUMBER { PROVIDER } else { CUSTOMER };
        let [c, d] = (priority | self.number()).to_be_bytes();
        [a, b, c, d]
    }

    const fn of(kind: [u8; 2], tag: [u8; 2]) -> Option<Self> {
        let number = u16::from_be_bytes(tag) & NUMBER;
        match kind {
            CUSTOMER => Some(Self(number)),
            PROVIDER => Some(Self(number | (NUMBER + 1))),
            _ => None,
        }
    }
}

impl<'a> Frame<'a> {
    /// Whether it has a tag, whoever sent it.
    #[inline]
    pub fn is_tagged(&self) -> bool {
        let kind = self.head[AT..].first_chunk().expect("an Ethernet header");
        [CUSTOMER, PROVIDER].contains(kind)
    }

    /// The VLANs that its tags name, from the outside in: the first two, as far as the frame has them whole.
    pub fn vlans(&self) -> Vec<Vlan, MAX_TAGS> {
        let (tags, _) = self.head[AT..].as_chunks::<TAG>();
        let vlans = tags
            .iter()
            .map_while(|&[a, b, c, d]| Vlan::of([a, b], [c, d]));
        vlans.take(MAX_TAGS).collect()
    }

    /// The same frame with a tag of `vlan` in place of its first one, whose priority that keeps; or with none. Its
    /// first bytes are put into `room`.
    pub fn retagged<'r>(&self, vlan: Option<Vlan>, room: &'r mut HeaderBuffer) -> Frame<'r>
    where
        'a: 'r,
    {
        let (addresses, behind) = self.head.split_at(AT);
        let (old, behind) = match behind.split_first_chunk::<TAG>() {
            Some((tag, behind)) if self.is_tagged() => (Some(*tag), behind),
            _ => (None, behind),
        };
        let priority = old.map_or(0, |[.., high, low]| {
            u16::from_be_bytes([high, low]) & !NUMBER
        });
        let new = vlan.map(|vlan| vlan.tag(priority));
        room.clear();
        for part in [addresses, new.as_ref().map_or(&[], |tag| &tag[..]), behind] {
            // A finished frame is no longer than the longest, and of others the head is here.
            let fits = room.extend_from_slice(part).is_ok();
            debug_assert!(fits, "a frame that was looked at");
        }
        // All that follows is moved by a tag's length, or not at all.
        let by = room.len() as isize - self.head.len() as isize;
        let moved = |at: u8| at.saturating_add_signed(by as i8);
        let layers = Layers {
            network_at: moved(self.layers.network_at),
            transport_at: moved(self.layers.transport_at),
            ..self.layers
        };
        let offload = match self.offload {
            Offload::None => Offload::None,
            Offload::Checksum { start, offset } => Offload::Checksum {
                start: start.saturating_add_signed(by as i16),
                offset,
            },
            Offload::Segments {
                network,
                size,
                headers,
            } => Offload::Segments {
                network,
                size,
                headers: moved(headers),
            },
        };
        Frame {
            head: room,
            rest: self.rest.clone(),
            length: self.length.saturating_add_signed(by),
            layers,
            offload,
        }
    }
}
