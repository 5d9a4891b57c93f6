//! What a scan says about a disk.

use core::fmt;

use heapless::String;

use super::Error;

/// The most hubs between a root port and a device.
pub(super) const MAX_HUBS_IN_A_ROW: usize = 5;
/// The highest port of a hub that a route string can name.
pub(super) const MAX_HUB_PORTS: u8 = 15;
/// The longest serial number that is kept.
pub const MAX_SERIAL_BYTES: usize = 64;

/// Where a device is plugged in: a root port, and a port of each hub on the way. It is shown as `1.3`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Port([u8; 1 + MAX_HUBS_IN_A_ROW]);

impl Port {
    /// The controller itself, whose children are the root ports.
    pub(super) const CONTROLLER: Self = Self([0; _]);

    /// The port numbers from the root on. Each counts from 1.
    pub fn numbers(&self) -> &[u8] {
        &self.0[..self.0.iter().take_while(|it| **it != 0).count()]
    }

    /// A port of the hub that is plugged in here, unless that is too deep.
    pub(super) fn child(mut self, number: u8) -> Option<Self> {
        let depth = self.numbers().len();
        *self.0.get_mut(depth)? = number;
        Some(self)
    }

    pub(super) fn root(self) -> u8 {
        self.0[0]
    }

    /// The hubs' ports, four bits each (USB 3.2, section 8.9).
    pub(super) fn route_string(self) -> u32 {
        self.0[1..]
            .iter()
            .rfold(0, |route, port| route << 4 | u32::from(*port))
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.root())?;
        self.numbers()
            .iter()
            .skip(1)
            .try_for_each(|it| write!(f, ".{it}"))
    }
}

/// The speed of a device's link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Speed {
    /// 1.5 Mbit/s.
    Low,
    /// 12 Mbit/s.
    Full,
    /// 480 Mbit/s.
    High,
    /// 5 Gbit/s.
    Super,
    /// 10 Gbit/s or more.
    SuperPlus,
}

impl Speed {
    /// Whole megabits a second.
    pub fn megabits(self) -> u32 {
        match self {
            Self::Low => 1,
            Self::Full => 12,
            Self::High => 480,
            Self::Super => 5_000,
            Self::SuperPlus => 10_000,
        }
    }
}

/// Identifies a disk wherever it is plugged in. It is shown as `152d:0578:SERIAL`.
///
/// With an adapter this is often the adapter's identity, so check what is on the disk before writing to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskId {
    /// The USB vendor ID.
    pub vendor: u16,
    /// The USB product ID.
    pub product: u16,
    /// The graphic ASCII characters of the USB serial number. It may be empty.
    pub serial: String<MAX_SERIAL_BYTES>,
}

impl DiskId {
    /// Reads an ID as it is shown.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(3, ':');
        let mut number = || {
            let digits = parts
                .next()
                .filter(|it| it.len() == 4 && !it.starts_with('+'))?;
            u16::from_str_radix(digits, 16).ok()
        };
        let (vendor, product) = (number()?, number()?);
        let serial = parts
            .next()
            .filter(|it| it.bytes().all(|it| it.is_ascii_graphic()))?;
        Some(Self {
            vendor,
            product,
            serial: serial.try_into().ok()?,
        })
    }
}

impl fmt::Display for DiskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:04x}:{:04x}:{}",
            self.vendor, self.product, self.serial
        )
    }
}

/// An attached disk, or a device that failed before it could say what it is. Whatever is unknown is zero or empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskInfo {
    /// Where it is plugged in.
    pub port: Port,
    /// What selects it.
    pub id: DiskId,
    /// Its maker, in printable ASCII.
    pub vendor: String<8>,
    /// Its model, in printable ASCII.
    pub model: String<16>,
    /// The speed of its link.
    pub speed: Speed,
    /// Its capacity in its own sectors.
    pub sectors: u64,
    /// The size of those.
    pub sector_bytes: u32,
    /// Whether it is write-protected.
    pub is_read_only: bool,
    /// Whether it is open.
    pub is_in_use: bool,
    /// Why it cannot be opened.
    pub unusable: Option<Error>,
}

impl DiskInfo {
    pub(super) fn unknown(port: Port) -> Self {
        Self {
            port,
            id: DiskId::default(),
            vendor: String::new(),
            model: String::new(),
            speed: Speed::Full,
            sectors: 0,
            sector_bytes: 0,
            is_read_only: false,
            is_in_use: false,
            unusable: None,
        }
    }

    /// Its capacity in bytes.
    pub fn bytes(&self) -> u64 {
        self.sectors.saturating_mul(self.sector_bytes.into())
    }
}
