//! Finds a function by its class, depth first. Bridges get their bus numbers on the way; other functions are only read.

use heapless::Vec;

use super::root::{Address, Root, header};
use crate::device::Host;

/// The most bridges above a function: a root port and two switches.
const MAX_BRIDGES: usize = 5;
const DEVICES: u8 = 32;
const FUNCTIONS: u8 = 8;
/// As many as fit in configuration space. This ends a list that loops.
const MAX_CAPABILITIES: usize = 48;

const MULTI_FUNCTION: u32 = 1 << 23;
const LAYOUT: u32 = 0x7f << 16;
const BRIDGE_LAYOUT: u32 = 1 << 16;
const HAS_CAPABILITIES: u32 = 1 << 20;
const EXPRESS_CAPABILITY: u8 = 0x10;
const ROOT_PORT: u8 = 4;
const DOWNSTREAM_PORT: u8 = 6;

/// The bridges above a function, from the root down.
pub type Bridges = Vec<Address, MAX_BRIDGES>;

/// The first function with this class, subclass and programming interface.
pub fn find(root: &Root<impl Host>, class: u32) -> Option<(Address, Bridges)> {
    let mut search = Search {
        root,
        class,
        highest_bus: root.first_bus,
        bridges: Vec::new(),
    };
    let address = search.on_bus(root.first_bus, DEVICES)?;
    Some((address, search.bridges))
}

struct Search<'a, H> {
    root: &'a Root<H>,
    class: u32,
    highest_bus: u8,
    bridges: Bridges,
}

impl<H: Host> Search<'_, H> {
    fn on_bus(&mut self, bus: u8, devices: u8) -> Option<Address> {
        for device in 0..devices {
            for function in 0..FUNCTIONS {
                let address = Address {
                    bus,
                    device,
                    function,
                };
                // Vendor 1 stands for a function that is not ready.
                let kind = match self.root.read(address, header::ID) as u16 {
                    0 | 1 | u16::MAX if function == 0 => break,
                    0 | 1 | u16::MAX => continue,
                    _ => self.root.read(address, header::KIND),
                };
                let found = match kind & LAYOUT {
                    BRIDGE_LAYOUT => self.behind(address),
                    _ => (self.root.read(address, header::CLASS) >> 8 == self.class)
                        .then_some(address),
                };
                if found.is_some() {
                    return found;
                }
                if function == 0 && kind & MULTI_FUNCTION == 0 {
                    break;
                }
            }
        }
        None
    }

    fn behind(&mut self, bridge: Address) -> Option<Address> {
        if self.highest_bus == self.root.last_bus {
            return None;
        }
        self.bridges.push(bridge).ok()?;
        self.highest_bus += 1;
        let (root, secondary) = (self.root, self.highest_bus);
        let forward_up_to = |last| {
            let buses = u32::from_le_bytes([bridge.bus, secondary, last, 0]);
            root.write(bridge, header::BRIDGE_BUSES, buses);
        };
        forward_up_to(root.last_bus);
        let devices = if self.leads_to_link(bridge) {
            1
        } else {
            DEVICES
        };
        let found = self.on_bus(secondary, devices);
        forward_up_to(self.highest_bus);
        if found.is_none() {
            self.bridges.pop();
        }
        found
    }

    /// A link has one device, which may answer to every number.
    fn leads_to_link(&self, bridge: Address) -> bool {
        if self.root.read(bridge, header::COMMAND) & HAS_CAPABILITIES == 0 {
            return false;
        }
        let read =
            |at: u8| (at != 0).then(|| self.root.read(bridge, usize::from(at & !3)).to_le_bytes());
        let first = self.root.read(bridge, header::CAPABILITIES) as u8;
        core::iter::successors(read(first), |[_, next, ..]| read(*next))
            .take(MAX_CAPABILITIES)
            .any(|[id, _, kind, _]| {
                id == EXPRESS_CAPABILITY && matches!(kind >> 4, ROOT_PORT | DOWNSTREAM_PORT)
            })
    }
}
