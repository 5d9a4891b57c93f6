//! A downstream port, of the root hub or of another hub.

use super::MS;
use super::device::{Device, Function};

/// Change bits, at their positions in a hub's `wPortChange`.
pub const CONNECTION_CHANGED: u32 = 1;
pub const ENABLE_CHANGED: u32 = 1 << 1;
pub const RESET_DONE: u32 = 1 << 4;
pub const WARM_RESET_DONE: u32 = 1 << 5;
pub const LINK_CHANGED: u32 = 1 << 6;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Link {
    #[default]
    Off,
    Disconnected,
    /// A USB 2 device is connected, and needs a reset.
    Disabled,
    Resetting {
        is_warm: bool,
    },
    Enabled,
    /// A SuperSpeed link has failed, and needs a warm reset.
    Inactive,
}

#[derive(Default)]
pub struct Port {
    pub is_super: bool,
    pub device: Option<Box<Device>>,
    pub link: Link,
    pub changes: u32,
    /// When the link entered its state.
    pub since: u64,
    now: u64,
}

impl Port {
    pub fn new(is_super: bool) -> Self {
        Self {
            is_super,
            ..Self::default()
        }
    }

    fn enter(&mut self, link: Link, changes: u32) {
        (self.link, self.since) = (link, self.now);
        self.changes |= changes;
    }

    pub fn is_connected(&self) -> bool {
        !matches!(self.link, Link::Off | Link::Disconnected | Link::Inactive)
    }

    pub fn is_resetting(&self) -> bool {
        matches!(self.link, Link::Resetting { .. })
    }

    /// The link state as both `PORTSC` and a SuperSpeed hub encode it.
    pub fn link_state(&self) -> u32 {
        match self.link {
            Link::Enabled => 0,
            Link::Off => 4,
            Link::Disconnected => 5,
            Link::Inactive => 6,
            Link::Disabled | Link::Resetting { .. } => 7,
        }
    }

    pub fn plug(&mut self, device: Device) {
        assert!(self.device.replace(Box::new(device)).is_none());
        self.since = self.now;
    }

    pub fn unplug(&mut self) -> Device {
        if self.link != Link::Off {
            self.enter(Link::Disconnected, CONNECTION_CHANGED);
        }
        let mut device = *self.device.take().unwrap();
        device.lose_power();
        device
    }

    /// Takes the link down as interference does.
    pub fn fail(&mut self) {
        match self.link {
            Link::Enabled if self.is_super => {
                self.enter(Link::Inactive, LINK_CHANGED | CONNECTION_CHANGED)
            }
            Link::Enabled => self.enter(Link::Disabled, ENABLE_CHANGED),
            _ => {}
        }
    }

    pub fn disable(&mut self) {
        assert!(
            !self.is_super || self.link != Link::Enabled,
            "a SuperSpeed port was disabled"
        );
        if self.link == Link::Enabled {
            self.link = Link::Disabled;
        }
    }

    pub fn set_power(&mut self, is_on: bool) {
        if !is_on {
            (self.link, self.changes) = (Link::Off, 0);
            self.device
                .iter_mut()
                .for_each(|device| device.lose_power());
        } else if self.link == Link::Off {
            self.enter(Link::Disconnected, 0);
        }
    }

    pub fn reset(&mut self, is_warm: bool) {
        if self.is_connected() || (is_warm && self.link == Link::Inactive) {
            self.enter(Link::Resetting { is_warm }, 0);
            self.device.as_mut().unwrap().reset();
        }
    }

    pub fn advance(&mut self, now: u64) {
        self.now = now;
        let Some(device) = &mut self.device else {
            return;
        };
        if let Function::Hub(hub) = &mut device.function {
            hub.ports.iter_mut().for_each(|port| port.advance(now));
        }
        let elapsed = now - self.since;
        match self.link {
            Link::Disconnected if elapsed >= device.connect_us => {
                let link = if self.is_super {
                    Link::Enabled
                } else {
                    Link::Disabled
                };
                self.enter(link, CONNECTION_CHANGED);
            }
            Link::Resetting { is_warm: false } if elapsed >= 20 * MS => {
                self.enter(Link::Enabled, RESET_DONE)
            }
            Link::Resetting { is_warm: true } if elapsed >= 120 * MS => {
                self.enter(Link::Enabled, RESET_DONE | WARM_RESET_DONE);
            }
            _ => {}
        }
    }

    /// The device, if packets get through to it.
    pub fn reachable(&mut self) -> Option<&mut Device> {
        self.device
            .as_deref_mut()
            .filter(|_| self.link == Link::Enabled)
    }

    /// Counts the devices below this port that listen to address 0.
    pub fn unaddressed(&mut self) -> usize {
        match self.reachable() {
            Some(device) if device.address == 0 => 1,
            Some(Device {
                function: Function::Hub(hub),
                ..
            }) => hub.ports.iter_mut().map(Self::unaddressed).sum(),
            _ => 0,
        }
    }
}
