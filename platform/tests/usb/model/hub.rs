//! A hub with four ports: chapter 11 of USB 2.0, and chapter 10 of USB 3.2.

use super::device::{Answer, Refusal, Setup, Speed, require};
use super::port::{self, Link, Port};

pub const PORTS: u8 = 4;
/// The transaction translator needs 32 full-speed bit times between transactions.
pub const THINK_TIME: u8 = 3;

pub struct Hub {
    pub ports: [Port; PORTS as usize],
    /// Which nibble of a route string a SuperSpeed hub looks at.
    pub depth: Option<u16>,
    /// The endpoints whose abandoned transaction blocks the translator, as `CLEAR_TT_BUFFER` names them.
    pub blocked: Vec<u16>,
}

impl Hub {
    pub fn new(is_super: bool) -> Self {
        Self {
            ports: std::array::from_fn(|_| Port::new(is_super)),
            depth: None,
            blocked: Vec::new(),
        }
    }

    pub fn reset(&mut self) {
        (self.depth, self.blocked) = Default::default();
        self.ports.iter_mut().for_each(|port| port.set_power(false));
    }

    pub fn request(&mut self, setup: Setup) -> Answer {
        let is_super = self.ports[0].is_super;
        match (setup.kind, setup.request, setup.value) {
            (0xa0, 0, 0) => return Ok(vec![0; 4]),
            (0xa0, 6, 0x2900) if !is_super => {
                return Ok(vec![9, 0x29, PORTS, THINK_TIME << 5, 0, 50, 100, 0, 0xff]);
            }
            (0xa0, 6, 0x2a00) if is_super => {
                return Ok(vec![12, 0x2a, PORTS, 9, 0, 50, 0, 4, 0, 1, 0, 0]);
            }
            (0x20, 12, depth) if is_super => self.depth = Some(depth),
            (0x23, 8, endpoint) if !is_super => {
                require(setup.index == 1, "a single translator is number 1")?;
                self.blocked.retain(|&blocked| blocked != endpoint);
            }
            (0x23 | 0xa3, ..) => {
                let port = self.ports.get_mut(usize::from(setup.index).wrapping_sub(1));
                return port_request(port.ok_or(Refusal::Violation("no such port"))?, setup);
            }
            _ => return Err(Refusal::Violation("this hub has no such request")),
        }
        Ok(Vec::new())
    }
}

fn port_request(port: &mut Port, setup: Setup) -> Answer {
    const GET_STATUS: u8 = 0;
    const CLEAR: u8 = 1;
    const SET: u8 = 3;
    match (setup.request, setup.value, port.is_super) {
        (GET_STATUS, 0, _) => return Ok((status(port) | port.changes << 16).to_le_bytes().into()),
        (SET, 4, _) => port.reset(false),
        (SET, 28, true) => port.reset(true),
        (SET | CLEAR, 8, _) => port.set_power(setup.request == SET),
        (CLEAR, 1, false) => port.disable(),
        (CLEAR, 16, _) => port.changes &= !port::CONNECTION_CHANGED,
        (CLEAR, 17, false) => port.changes &= !port::ENABLE_CHANGED,
        (CLEAR, 20, _) => port.changes &= !port::RESET_DONE,
        (CLEAR, 25, true) => port.changes &= !port::LINK_CHANGED,
        (CLEAR, 29, true) => port.changes &= !port::WARM_RESET_DONE,
        (CLEAR, 18, false) | (CLEAR, 19, _) | (CLEAR, 26, true) => {}
        _ => return Err(Refusal::Violation("this port has no such feature")),
    }
    Ok(Vec::new())
}

fn status(port: &mut Port) -> u32 {
    let is_powered = u32::from(port.link != Link::Off);
    let common = u32::from(port.is_connected())
        | u32::from(port.link == Link::Enabled) << 1
        | u32::from(port.is_resetting()) << 4;
    if port.is_super {
        return common | port.link_state() << 5 | is_powered << 9;
    }
    // High speed is negotiated during the reset, so the speed is unknown before it.
    let speed = match port.reachable().map(|device| device.speed) {
        Some(Speed::Low) => 1 << 9,
        Some(Speed::High) => 1 << 10,
        _ => 0,
    };
    common | is_powered << 8 | speed
}
