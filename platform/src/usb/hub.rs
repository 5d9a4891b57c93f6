//! The ports of the controller and of external hubs, behind one interface.
//!
//! A hub is asked for its ports' status when they are scanned, so its interrupt endpoint is never read.
//!
//! Sources: xHCI, section 4.19; USB 2.0, section 11.24; USB 3.2, section 10.16.

use alloc::sync::Arc;

use super::descriptor::{self, Endpoint, HubDescriptor};
use super::info::MAX_HUBS_IN_A_ROW;
use super::xhci::{Controller, Device, Request, Route, Translator, port};
use super::{Error, Port, Speed};
use crate::device::Host;
use crate::pci::sleep;

const GET_HUB_DESCRIPTOR: Request = Request(0xa0, 6);
const SET_HUB_DEPTH: Request = Request(0x20, 12);
const GET_PORT_STATUS: Request = Request(0xa3, 0);
const CLEAR_PORT_FEATURE: Request = Request(0x23, 1);
const SET_PORT_FEATURE: Request = Request(0x23, 3);

mod feature {
    pub const ENABLE: u16 = 1;
    pub const RESET: u16 = 4;
    pub const POWER: u16 = 8;
    pub const WARM_RESET: u16 = 28;
    /// The bits of `wPortChange`, each with the feature that clears it.
    pub const USB_2_CHANGES: &[(u8, u16)] = &[(0, 16), (1, 17), (2, 18), (3, 19), (4, 20)];
    pub const USB_3_CHANGES: &[(u8, u16)] = &[(0, 16), (3, 19), (4, 20), (5, 29), (6, 25), (7, 26)];
}

const USB_2_POWER: u32 = 1 << 8;
const USB_2_LOW_SPEED: u32 = 1 << 9;
const USB_2_HIGH_SPEED: u32 = 1 << 10;
const LINK_STATE_SHIFT: u32 = 5;
const LINK_INACTIVE: u32 = 6;
const LINK_COMPLIANCE: u32 = 10;

const ROOT_POWER_ON_US: u64 = 20_000;
/// A device signals its presence within this time of getting power (USB 2.0, section 7.1.7.3).
const ATTACH_US: u64 = 100_000;
/// How long a port stays without power, so that its device's capacitors drain.
const POWER_OFF_US: u64 = 500_000;
/// How often a port is asked for its device after that, every [`ATTACH_US`].
const ATTACH_POLLS: usize = 20;
const DEBOUNCE_US: u64 = 100_000;
const RESET_POLL_US: u64 = 10_000;
const RESET_POLLS: usize = 80;
/// The standard asks for 10 ms, which is too little for some devices.
const RESET_RECOVERY_US: u64 = 50_000;

/// A port's status.
#[derive(Clone, Copy, Debug)]
pub struct Status {
    /// The bits up to the link state are the same for root ports and hubs.
    bits: u32,
    is_superspeed: bool,
    speed: Speed,
    pub is_powered: bool,
    /// A device has come or gone since the status was last taken.
    has_changed: bool,
}

impl Status {
    fn is_enabled(self) -> bool {
        self.bits & (port::CONNECTED | port::ENABLED | port::RESET)
            == port::CONNECTED | port::ENABLED
    }

    /// Only a warm reset revives such a link.
    fn is_link_stuck(self) -> bool {
        self.is_superspeed
            && matches!(
                self.bits >> LINK_STATE_SHIFT & 0xf,
                LINK_INACTIVE | LINK_COMPLIANCE
            )
    }

    pub fn is_occupied(self) -> bool {
        self.bits & port::CONNECTED != 0 || self.is_link_stuck()
    }

    pub fn has_same_device(self) -> bool {
        self.is_enabled() && !self.has_changed && !self.is_link_stuck()
    }

    pub fn has_over_current(self) -> bool {
        self.bits & port::OVER_CURRENT != 0
    }
}

/// The controller's root hub, or an external one.
#[derive(Clone)]
pub struct Hub<H> {
    pub controller: Arc<Controller<H>>,
    external: Option<(Device<H>, Route)>,
    pub ports: u8,
}

impl<H: Host> Hub<H> {
    /// Powers the root ports.
    pub async fn start_root(controller: Arc<Controller<H>>) -> Result<Self, Error> {
        let ports = controller.with_registers(|it| it.ports)?;
        Self {
            controller,
            external: None,
            ports,
        }
        .power_all(ROOT_POWER_ON_US)
        .await
    }

    /// Sets up a hub whose configuration has been selected, and powers its ports. It uses one transaction translator.
    pub async fn start(device: Device<H>, route: Route, status: Endpoint) -> Result<Self, Error> {
        let (is_superspeed, depth) = (route.speed >= Speed::Super, route.port.numbers().len() - 1);
        if depth == MAX_HUBS_IN_A_ROW {
            return Err(Error::TooManyDevices);
        }
        let kind = if is_superspeed {
            descriptor::SUPERSPEED_HUB
        } else {
            descriptor::HUB
        };
        let mut buffer = [0; 12];
        let bytes = device
            .ask(GET_HUB_DESCRIPTOR, u16::from(kind) << 8, 0, &mut buffer)
            .await?;
        let descriptor = HubDescriptor::parse(bytes).ok_or(Error::Descriptor)?;
        device.configure_hub(descriptor, status).await?;
        if is_superspeed {
            device.order(SET_HUB_DEPTH, depth as u16, 0).await?;
        }
        let hub = Self {
            controller: device.controller.clone(),
            external: Some((device, route)),
            ports: descriptor.ports,
        };
        hub.power_all(u64::from(descriptor.power_on_ms) * 1_000)
            .await
    }

    async fn power_all(self, power_on_us: u64) -> Result<Self, Error> {
        for number in 1..=self.ports {
            self.power(number).await?;
        }
        sleep(self.controller.host(), power_on_us + ATTACH_US).await;
        Ok(self)
    }

    /// Where the hub itself is plugged in.
    pub fn port(&self) -> Port {
        self.external
            .as_ref()
            .map_or(Port::CONTROLLER, |(_, route)| route.port)
    }

    /// Writes `bit` to a root port, or makes the request of a hub.
    async fn change(
        &self,
        number: u8,
        bit: u32,
        request: Request,
        feature: u16,
    ) -> Result<(), Error> {
        match &self.external {
            None => self
                .controller
                .with_registers(|it| it.write_port(number, bit)),
            Some((device, _)) => device.order(request, feature, number.into()).await,
        }
    }

    pub async fn power(&self, number: u8) -> Result<(), Error> {
        self.change(number, port::POWER, SET_PORT_FEATURE, feature::POWER)
            .await
    }

    /// Switches a port off and on, and waits for its device. A hub whose ports share one switch ignores that.
    pub async fn cycle_power(&self, number: u8) -> Result<(), Error> {
        match &self.external {
            None => self
                .controller
                .with_registers(|it| it.switch_port_off(number))?,
            Some((device, _)) => {
                device
                    .order(CLEAR_PORT_FEATURE, feature::POWER, number.into())
                    .await?
            }
        }
        sleep(self.controller.host(), POWER_OFF_US).await;
        self.power(number).await?;
        for _ in 0..ATTACH_POLLS {
            sleep(self.controller.host(), ATTACH_US).await;
            if self.take_status(number).await?.is_occupied() {
                break;
            }
        }
        Ok(())
    }

    /// Keeps a device without a slot from answering in another's place. USB 3 routes its packets, and has no such need.
    pub async fn disable(&self, number: u8, status: Status) -> Result<(), Error> {
        match status.is_superspeed {
            true => Ok(()),
            false => {
                self.change(number, port::ENABLED, CLEAR_PORT_FEATURE, feature::ENABLE)
                    .await
            }
        }
    }

    /// Reads a port's status, and clears its changes.
    pub async fn take_status(&self, number: u8) -> Result<Status, Error> {
        let Some((device, route)) = &self.external else {
            return self.take_root_status(number);
        };
        let mut buffer = [0; 4];
        let [low, high, changes, _] = *device
            .ask(GET_PORT_STATUS, 0, number.into(), &mut buffer)
            .await?
        else {
            return Err(Error::Protocol);
        };
        let (bits, is_superspeed) = (
            u32::from_le_bytes([low, high, 0, 0]),
            route.speed >= Speed::Super,
        );
        let (power, features) = match is_superspeed {
            true => (port::POWER, feature::USB_3_CHANGES),
            false => (USB_2_POWER, feature::USB_2_CHANGES),
        };
        for &(bit, feature) in features {
            if changes & 1 << bit != 0 {
                device
                    .order(CLEAR_PORT_FEATURE, feature, number.into())
                    .await?;
            }
        }
        let speed = match bits & (USB_2_LOW_SPEED | USB_2_HIGH_SPEED) {
            _ if is_superspeed => Speed::Super,
            0 => Speed::Full,
            USB_2_HIGH_SPEED => route.speed,
            _ => Speed::Low,
        };
        Ok(Status {
            bits,
            is_superspeed,
            speed,
            is_powered: bits & power != 0,
            has_changed: changes & 1 != 0,
        })
    }

    fn take_root_status(&self, number: u8) -> Result<Status, Error> {
        self.controller.check()?;
        self.controller.with_registers(|registers| {
            let bits = registers.read_port(number);
            if bits & port::CHANGES != 0 {
                registers.write_port(number, bits & port::CHANGES);
            }
            Status {
                bits,
                is_superspeed: registers.is_superspeed(number),
                speed: match bits >> port::SPEED_SHIFT & 0xf {
                    0 | 1 => Speed::Full,
                    2 => Speed::Low,
                    3 => Speed::High,
                    4 => Speed::Super,
                    _ => Speed::SuperPlus,
                },
                is_powered: bits & port::POWER != 0,
                has_changed: bits & port::CONNECTION_CHANGED != 0,
            }
        })
    }

    /// Resets the device at `port`, which is this hub's port `number`. It then answers at address 0.
    pub async fn reset(&self, number: u8, port: Port, is_retry: bool) -> Result<Route, Error> {
        let host = self.controller.host();
        sleep(host, DEBOUNCE_US).await;
        let status = self.take_status(number).await?;
        let (bit, feature) = match status.is_link_stuck()
            || status.is_superspeed && (is_retry || !status.is_enabled())
        {
            true => (port::WARM_RESET, feature::WARM_RESET),
            false => (port::RESET, feature::RESET),
        };
        self.change(number, bit, SET_PORT_FEATURE, feature).await?;
        for _ in 0..RESET_POLLS {
            sleep(host, RESET_POLL_US).await;
            if self.take_status(number).await?.is_enabled() {
                break;
            }
        }
        sleep(host, RESET_RECOVERY_US).await;
        let status = self.take_status(number).await?;
        let translator = self.external.as_ref().and_then(|(hub, route)| {
            let translates = route.speed == Speed::High && status.speed < Speed::High;
            translates
                .then_some(Translator {
                    hub: hub.id,
                    port: number,
                })
                .or(route.translator)
        });
        match status.is_enabled() {
            true => Ok(Route {
                port,
                speed: status.speed,
                translator,
            }),
            false => Err(Error::PortReset),
        }
    }
}
