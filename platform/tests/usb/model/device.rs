//! What all USB devices share: states, descriptors and standard requests (chapter 9 of USB 2.0 and 3.2).

use super::MS;
use super::bridge::Bridge;
use super::hub::Hub;

/// The endpoints, by their xHCI device context index. A disk has 0x02 and 0x83, and the others have 0x81.
pub const CONTROL: usize = 1;
pub const INTERRUPT_IN: usize = 3;
pub const BULK_OUT: usize = 4;
pub const BULK_IN: usize = 7;
pub const MAX_BURST: u8 = 7;
/// Most devices use 1, which a driver must not count on.
const CONFIGURATION: u8 = 2;

/// The values are xHCI's default speed IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Speed {
    Full = 1,
    Low = 2,
    High = 3,
    Super = 4,
}

/// Why a transaction moves no data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    Nak,
    Stall,
    /// No valid packet comes back.
    Silence,
    Babble,
    /// The driver broke a rule. That fails the test, unless a device has lied to it.
    Violation(&'static str),
}

pub type Answer<T = Vec<u8>> = Result<T, Refusal>;

pub fn require(holds: bool, rule: &'static str) -> Answer<()> {
    holds.then_some(()).ok_or(Refusal::Violation(rule))
}

#[derive(Clone, Copy, Debug)]
pub struct Setup {
    pub kind: u8,
    pub request: u8,
    pub value: u16,
    pub index: u16,
    pub length: u16,
}

pub enum Function {
    Hub(Box<Hub>),
    Disk(Box<Bridge>),
    Keyboard,
}

pub struct Device {
    pub function: Function,
    pub speed: Speed,
    pub ids: [u16; 2],
    pub serial: &'static str,
    pub control_packet: usize,
    /// How long it takes to connect once it has power.
    pub connect_us: u64,
    /// After this many control requests since a reset, `SET_ADDRESS` included, it refuses all others.
    pub breaks_after: Option<(u32, Refusal)>,
    /// It answers nothing until it has lost its power.
    pub is_latched_up: bool,
    pub address: u8,
    requests: u32,
    addressed_at: u64,
    is_configured: bool,
    /// The data toggle or sequence number of each endpoint.
    sequence: [usize; 8],
    is_halted: [bool; 8],
}

impl Device {
    pub fn new(speed: Speed, ids: [u16; 2], function: Function) -> Self {
        Self {
            function,
            speed,
            ids,
            serial: "",
            control_packet: match speed {
                Speed::Low => 8,
                Speed::Full | Speed::High => 64,
                Speed::Super => 512,
            },
            connect_us: 10 * MS,
            breaks_after: None,
            is_latched_up: false,
            address: 0,
            requests: 0,
            addressed_at: 0,
            is_configured: false,
            sequence: [0; 8],
            is_halted: [false; 8],
        }
    }

    pub fn hub(speed: Speed) -> Self {
        Self::new(
            speed,
            [0x2109, 0x3431],
            Function::Hub(Hub::new(speed == Speed::Super).into()),
        )
    }

    pub fn disk(speed: Speed, serial: &'static str) -> Self {
        Self {
            serial,
            ..Self::new(speed, [0x152d, 0x0578], Function::Disk(Box::default()))
        }
    }

    pub fn bridge(&mut self) -> &mut Bridge {
        let Function::Disk(bridge) = &mut self.function else {
            panic!("not a disk")
        };
        bridge
    }

    pub fn reset(&mut self) {
        (self.address, self.requests, self.is_configured) = (0, 0, false);
        match &mut self.function {
            Function::Hub(hub) => hub.reset(),
            Function::Disk(bridge) => bridge.reset(),
            Function::Keyboard => {}
        }
    }

    pub fn lose_power(&mut self) {
        self.is_latched_up = false;
        self.reset();
        if let Function::Disk(bridge) = &mut self.function {
            bridge.drive.restart();
        }
    }

    pub fn bulk_packet(&self) -> usize {
        match self.speed {
            Speed::Super => 1024,
            Speed::High => 512,
            Speed::Full | Speed::Low => 64,
        }
    }

    fn count_request(&mut self) -> Answer<()> {
        self.requests += 1;
        match self.breaks_after {
            _ if self.is_latched_up => Err(Refusal::Silence),
            Some((limit, refusal)) if self.requests > limit => Err(refusal),
            _ => Ok(()),
        }
    }

    pub fn set_address(&mut self, now: u64, address: u8) -> Answer<()> {
        self.count_request()?;
        (self.address, self.addressed_at) = (address, now);
        Ok(())
    }

    pub fn control(&mut self, now: u64, setup: Setup) -> Answer {
        require(now >= self.addressed_at + 2 * MS, "SET_ADDRESS needs 2 ms")?;
        self.count_request()?;
        match (setup.kind, setup.request, &mut self.function) {
            (0x80, 6, _) => return self.descriptor(setup),
            (0x00, 9, _) => {
                require(setup.value == CONFIGURATION.into(), "no such configuration")?;
                (self.is_configured, self.sequence, self.is_halted) = (true, [0; 8], [false; 8]);
            }
            _ if !self.is_configured => return Err(Refusal::Violation("not configured")),
            (0x01, 11, _) => require(setup.value == 0, "the alternate setting is UAS")?,
            (0x02, 1, _) => {
                require(
                    matches!((setup.value, setup.index), (0, 0x02 | 0x83)),
                    "no such endpoint",
                )?;
                let endpoint = if setup.index == 0x02 {
                    BULK_OUT
                } else {
                    BULK_IN
                };
                (self.sequence[endpoint], self.is_halted[endpoint]) = (0, false);
            }
            (_, _, Function::Hub(hub)) => return hub.request(setup),
            (_, _, Function::Disk(bridge)) => return bridge.request(setup),
            _ => return Err(Refusal::Stall),
        }
        Ok(Vec::new())
    }

    /// Takes `data`, or returns up to as many bytes. `sequence` is the host's data toggle or sequence number.
    pub fn bulk(&mut self, now: u64, endpoint: usize, sequence: &mut usize, data: &[u8]) -> Answer {
        if self.is_latched_up {
            return Err(Refusal::Silence);
        }
        let packet = self.bulk_packet();
        let Function::Disk(bridge) = &mut self.function else {
            return Err(Refusal::Nak);
        };
        require(
            self.is_configured && matches!(endpoint, BULK_IN | BULK_OUT),
            "no such endpoint",
        )?;
        if self.is_halted[endpoint] {
            return Err(Refusal::Stall);
        }
        let answer = match endpoint {
            BULK_IN => bridge.send(now, data.len(), packet),
            _ => bridge.receive(now, data, packet).map(|()| data.to_vec()),
        };
        self.is_halted[endpoint] = answer == Err(Refusal::Stall);
        let moved = answer?;
        require(
            *sequence == self.sequence[endpoint],
            "the data toggles differ",
        )?;
        let period = if self.speed == Speed::Super { 32 } else { 2 };
        *sequence = (*sequence + moved.len().div_ceil(packet).max(1)) % period;
        self.sequence[endpoint] = *sequence;
        Ok(moved)
    }

    fn descriptor(&self, setup: Setup) -> Answer {
        let [index, kind] = setup.value.to_le_bytes();
        let body = match (kind, index, setup.index) {
            (1, 0, 0) => {
                let class = match (&self.function, self.speed) {
                    (Function::Hub(_), Speed::Super) => [9, 0, 3],
                    (Function::Hub(_), speed) => [9, 0, (speed == Speed::High).into()],
                    _ => [0; 3],
                };
                let (major, packet) = match self.speed {
                    Speed::Super => (3, 9),
                    _ => (2, self.control_packet as u8),
                };
                let ids = self.ids.map(u16::to_le_bytes).concat();
                let serial = if self.serial.is_empty() { 0 } else { 3 };
                [
                    &[0x10, major][..],
                    &class,
                    &[packet],
                    &ids,
                    &[0, 1, 0, 0, serial, 1],
                ]
                .concat()
            }
            (2, 0, 0) => return Ok(self.configuration()),
            (3, 0, 0) if !self.serial.is_empty() => vec![0x09, 0x04],
            (3, 3, 0x0409) => self
                .serial
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect(),
            _ => return Err(Refusal::Stall),
        };
        Ok([vec![body.len() as u8 + 2, kind], body].concat())
    }

    fn configuration(&self) -> Vec<u8> {
        let endpoint = |descriptor: [u8; 7], companion: [u8; 6]| match self.speed {
            Speed::Super => [&descriptor[..], &companion].concat(),
            _ => descriptor.to_vec(),
        };
        let [low, high] = (self.bulk_packet() as u16).to_le_bytes();
        let bulk = |address| {
            endpoint(
                [7, 5, address, 2, low, high, 0],
                [6, 48, MAX_BURST, 0, 0, 0],
            )
        };
        let mut bytes = vec![9, 2, 0, 0, 1, CONFIGURATION, 0, 0x80, 112];
        if let Function::Disk(_) = self.function {
            bytes.extend([9, 4, 0, 0, 2, 8, 6, 0x50, 0]);
            bytes.extend([bulk(0x83), bulk(0x02)].concat());
            // The alternate setting is UAS, whose endpoints each have a pipe usage descriptor.
            bytes.extend([9, 4, 0, 1, 4, 8, 6, 0x62, 0]);
            for (address, pipe) in [(0x01, 1), (0x82, 2), (0x85, 3), (0x04, 4)] {
                bytes.extend([bulk(address), vec![4, 0x24, pipe, 0]].concat());
            }
        } else {
            let class = if let Function::Hub(_) = self.function {
                9
            } else {
                3
            };
            let interval = if self.speed == Speed::Full { 255 } else { 12 };
            bytes.extend([9, 4, 0, 0, 1, class, 0, 0, 0]);
            bytes.extend(endpoint(
                [7, 5, 0x81, 3, 2, 0, interval],
                [6, 48, 0, 0, 2, 0],
            ));
        }
        bytes[2] = bytes.len() as u8;
        bytes
    }
}
