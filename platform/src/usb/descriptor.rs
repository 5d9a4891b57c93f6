//! Parses a device's descriptors, which are hostile. What it returns is safe to give to the controller.
//!
//! Sources: USB 2.0, sections 9.6 and 11.23; USB 3.2, sections 9.6 and 10.15.

use heapless::String;

use super::info::MAX_HUB_PORTS;
use super::{MAX_SERIAL_BYTES, Speed};

pub(super) const DEVICE: u8 = 1;
pub(super) const CONFIGURATION: u8 = 2;
pub(super) const STRING: u8 = 3;
const INTERFACE: u8 = 4;
const ENDPOINT: u8 = 5;
pub(super) const HUB: u8 = 0x29;
pub(super) const SUPERSPEED_HUB: u8 = 0x2a;
const COMPANION: u8 = 0x30;

const STORAGE_CLASS: u8 = 8;
const HUB_CLASS: u8 = 9;
const SCSI: u8 = 6;
const BULK_ONLY: u8 = 0x50;

const BULK: u8 = 2;
const INTERRUPT: u8 = 3;
const IN: u8 = 0x80;
const MAX_BURST: u8 = 15;

/// The size of the control endpoint's packets, from the first 8 bytes of a full-speed device's descriptor.
pub fn control_packet_bytes(bytes: &[u8]) -> Option<u16> {
    match *bytes {
        [_, DEVICE, _, _, _, _, _, size @ (8 | 16 | 32 | 64), ..] => Some(size.into()),
        _ => None,
    }
}

/// A device descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeviceDescriptor {
    /// The vendor ID.
    pub vendor: u16,
    /// The product ID.
    pub product: u16,
    /// The index of the serial number's string, or zero.
    pub serial_index: u8,
}

impl DeviceDescriptor {
    /// Its length.
    pub const BYTES: usize = 18;

    /// Returns `None` if it is malformed.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let bytes = bytes.first_chunk::<{ Self::BYTES }>()?;
        (bytes[1] == DEVICE).then(|| Self {
            vendor: u16::from_le_bytes([bytes[8], bytes[9]]),
            product: u16::from_le_bytes([bytes[10], bytes[11]]),
            serial_index: bytes[16],
        })
    }
}

/// A bulk or interrupt endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Its number, from 1 to 15, with the top bit set for IN.
    pub address: u8,
    /// The size of its packets, which its speed allows.
    pub packet_bytes: u16,
    /// The packets of a burst after the first, at most 15.
    pub burst: u8,
}

/// What a device is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Function {
    /// A hub, with its status change endpoint.
    Hub(Endpoint),
    /// SCSI over the bulk-only transport.
    Storage(Storage),
    /// Mass storage of another kind.
    OtherStorage,
    /// Anything else.
    Other,
}

/// A bulk-only interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Storage {
    /// Its number.
    pub interface: u8,
    /// Its alternate setting.
    pub alternate: u8,
    /// The bulk IN endpoint.
    pub input: Endpoint,
    /// The bulk OUT endpoint.
    pub output: Endpoint,
}

/// A configuration descriptor with all that follows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Configuration {
    /// What selects it.
    pub value: u8,
    /// Its first interface that can be driven.
    pub function: Function,
}

impl Configuration {
    /// The length of the configuration descriptor alone.
    pub const HEADER_BYTES: usize = 9;

    /// The length of the whole, from its header.
    pub fn total_bytes(header: &[u8]) -> Option<usize> {
        let [_, CONFIGURATION, low, high, ..] = *header else {
            return None;
        };
        Some(u16::from_le_bytes([low, high]).into()).filter(|it| *it >= Self::HEADER_BYTES)
    }

    /// Returns `None` if it is malformed. Whatever follows a truncated descriptor is ignored.
    pub fn parse(bytes: &[u8], speed: Speed) -> Option<Self> {
        let mut list = Descriptors(bytes);
        let [_, CONFIGURATION, _, _, _, value, ..] = *list.next()? else {
            return None;
        };
        let mut function = None;
        while let Some(descriptor) = list.next() {
            let [
                _,
                INTERFACE,
                interface,
                alternate,
                _,
                class,
                subclass,
                protocol,
                ..,
            ] = *descriptor
            else {
                continue;
            };
            let endpoint = |kind, direction| list.clone().endpoint(kind, direction, speed);
            match (class, subclass, protocol) {
                (HUB_CLASS, ..) => {
                    function = Some(Function::Hub(endpoint(INTERRUPT, IN)?));
                    break;
                }
                (STORAGE_CLASS, SCSI, BULK_ONLY) => {
                    let (input, output) = (endpoint(BULK, IN)?, endpoint(BULK, 0)?);
                    function = Some(Function::Storage(Storage {
                        interface,
                        alternate,
                        input,
                        output,
                    }));
                    break;
                }
                (STORAGE_CLASS, ..) => function = Some(Function::OtherStorage),
                _ => function = function.or(Some(Function::Other)),
            }
        }
        Some(Self {
            value,
            function: function?,
        })
    }
}

/// Descriptors in a row. Each has at least its length and its type.
#[derive(Clone)]
struct Descriptors<'a>(&'a [u8]);

impl<'a> Iterator for Descriptors<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let length = self.0.first().filter(|it| **it >= 2)?;
        self.0.split_off(..usize::from(*length))
    }
}

impl Descriptors<'_> {
    /// The first such endpoint before the next interface, if it is valid.
    fn endpoint(mut self, kind: u8, direction: u8, speed: Speed) -> Option<Endpoint> {
        let (address, packet_bytes) = loop {
            match *self.next()? {
                [_, INTERFACE, ..] => return None,
                [_, ENDPOINT, address, attributes, low, high, ..]
                    if attributes & 3 == kind && address & IN == direction =>
                {
                    break (address, u16::from_le_bytes([low, high]));
                }
                _ => {}
            }
        };
        let burst = match self.next() {
            Some([_, COMPANION, burst, ..]) if kind == BULK && speed >= Speed::Super => {
                MAX_BURST.min(*burst)
            }
            _ => 0,
        };
        let is_size_valid = match speed {
            Speed::Low => false,
            _ if kind == INTERRUPT => matches!(packet_bytes, 1..=64),
            Speed::Full => matches!(packet_bytes, 8 | 16 | 32 | 64),
            Speed::High => packet_bytes == 512,
            Speed::Super | Speed::SuperPlus => packet_bytes == 1024,
        };
        (is_size_valid && matches!(address & !IN, 1..=15)).then_some(Endpoint {
            address,
            packet_bytes,
            burst,
        })
    }
}

/// A hub descriptor of USB 2 or 3.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HubDescriptor {
    /// The ports that are used, from 1 to 15.
    pub ports: u8,
    /// The gap that its transaction translator needs, from 0 to 3.
    pub think_time: u8,
    /// How long a port's power takes to become good.
    pub power_on_ms: u16,
}

impl HubDescriptor {
    /// Returns `None` if it is malformed.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let [
            _,
            HUB | SUPERSPEED_HUB,
            ports @ 1..=u8::MAX,
            traits,
            _,
            power_on,
            ..,
        ] = *bytes
        else {
            return None;
        };
        Some(Self {
            ports: ports.min(MAX_HUB_PORTS),
            think_time: traits >> 5 & 3,
            power_on_ms: 2 * u16::from(power_on),
        })
    }
}

/// The UTF-16 units of a string descriptor, or the languages of string 0. There are none if it is malformed.
pub fn string_units(bytes: &[u8]) -> impl Iterator<Item = u16> {
    let (length, rest) = match bytes {
        [length @ 2..=u8::MAX, STRING, rest @ ..] => (length - 2, rest),
        _ => (0, bytes),
    };
    let units = rest.as_chunks().0.iter().take(usize::from(length / 2));
    units.map(|it| u16::from_le_bytes(*it))
}

/// The graphic ASCII characters of a string descriptor, as many as fit.
pub fn serial(bytes: &[u8]) -> String<MAX_SERIAL_BYTES> {
    let ascii =
        string_units(bytes).filter_map(|it| u8::try_from(it).ok().filter(u8::is_ascii_graphic));
    ascii.take(MAX_SERIAL_BYTES).map(char::from).collect()
}
