//! A multiport console (section 5.3) whose only port connects `qemu-guest-agent` to the board's [`Session`].
//!
//! That is port 1, because a driver without MULTIPORT takes port 0 for a terminal.

use super::message_queues::MessageQueues;
use super::signals::Signals;
use super::transport::Written;
use super::{DeviceId, Served};
use crate::guest_agent::{MAX_ANSWER_BYTES, Session};
use crate::memory::GuestMemory;
use crate::record::codec::{Decoder, Encoder, Malformed, require};
use crate::vgic::Width;

/// The output of port 0, which is dropped.
pub const UNUSED_TRANSMIT: usize = 1;
/// The queue of buffers for the device's control messages.
pub const CONTROL_RECEIVE: usize = 2;
/// The queue of the driver's control messages.
pub const CONTROL_TRANSMIT: usize = 3;
/// The queue of buffers for commands.
pub const RECEIVE: usize = 4;
/// The queue of the agent's answers.
pub const TRANSMIT: usize = 5;
/// The number of queues.
pub const QUEUES: usize = 6;

/// VIRTIO_CONSOLE_F_MULTIPORT.
pub const MULTIPORT: u64 = 1 << 1;
const PORT: u8 = 1;
/// `cols`, `rows` and `max_nr_ports`.
const CONFIGURATION: [u8; 8] = [0, 0, 0, 0, PORT + 1, 0, 0, 0];
/// The bytes that are copied from the guest at once.
const COPY_BYTES: usize = 128;

/// A control message is a port (u32), one of these events (u16) and a value (u16).
const CONTROL_BYTES: usize = 8;
const DEVICE_READY: u8 = 0;
const DEVICE_ADD: u8 = 1;
const PORT_READY: u8 = 3;
const PORT_OPEN: u8 = 6;

/// The device's control messages, each of which answers one of the driver's.
#[derive(Clone, Copy)]
enum Notice {
    Added,
    Named,
    /// Sent only after the guest has opened its end. EDK2 opens every port whose other end is open, and would then
    /// look like a silent agent.
    Opened,
}

impl Notice {
    const ALL: [Self; 3] = [Self::Added, Self::Named, Self::Opened];

    fn bit(self) -> u8 {
        1 << self as u8
    }

    fn message(self) -> &'static [u8] {
        match self {
            Self::Added => &[PORT, 0, 0, 0, DEVICE_ADD, 0, 1, 0],
            // Event 7 is PORT_NAME.
            Self::Named => b"\x01\0\0\0\x07\0\x01\0org.qemu.guest_agent.0",
            Self::Opened => &[PORT, 0, 0, 0, PORT_OPEN, 0, 1, 0],
        }
    }
}

/// The device.
pub struct AgentPort {
    queues: MessageQueues<QUEUES>,
    /// A bit for each [`Notice`] that waits for a buffer.
    notices: u8,
    /// The board's end. It outlives a reset of the device, as frozen file systems do.
    pub session: Session,
}

impl Default for AgentPort {
    #[inline(never)]
    fn default() -> Self {
        Self {
            queues: MessageQueues::new(DeviceId::AgentPort, MULTIPORT),
            notices: 0,
            session: Session::default(),
        }
    }
}

impl AgentPort {
    /// Reads a register.
    pub fn read(&self, offset: u64, width: Width, signals: &Signals) -> u64 {
        self.queues
            .transport
            .read(offset, width, &CONFIGURATION, signals)
    }

    /// Writes a register. Returns whether [`serve`](Self::serve) is to be called.
    pub fn write(&mut self, offset: u64, width: Width, value: u64, signals: &Signals) -> bool {
        let written = self.queues.write(offset, width, value, signals);
        if written == Written::Stop {
            self.notices = 0;
            self.session.set_connected(false);
        }
        matches!(written, Written::Notify(_) | Written::Start)
    }

    /// Serves one chain of each queue. It is also to be called when the session has output.
    pub fn serve(&mut self, memory: &GuestMemory, signals: &Signals) -> Served {
        let Self {
            queues,
            notices,
            session,
        } = self;
        let mut step = queues.step(memory, signals);
        step.receive(UNUSED_TRANSMIT, &mut |_| {});
        step.receive(TRANSMIT, &mut |message| {
            // An agent writes each answer separately, and the session keeps no more than this of one.
            for _ in 0..MAX_ANSWER_BYTES.div_ceil(COPY_BYTES) {
                match message.read(&mut [0; COPY_BYTES]) {
                    [] => break,
                    bytes => session.receive(bytes),
                }
            }
        });
        step.receive(
            CONTROL_TRANSMIT,
            &mut |message| match message.read(&mut [0; CONTROL_BYTES]) {
                [_, _, _, _, DEVICE_READY, 0, 1, 0] => *notices |= Notice::Added.bit(),
                [PORT, 0, 0, 0, PORT_READY, 0, 1, 0] => *notices |= Notice::Named.bit(),
                [PORT, 0, 0, 0, PORT_OPEN, 0, 1, 0] => {
                    *notices |= Notice::Opened.bit();
                    session.set_connected(true);
                }
                [PORT, 0, 0, 0, PORT_OPEN, 0, 0, 0] => session.set_connected(false),
                _ => {}
            },
        );
        if let Some(notice) = Notice::ALL.into_iter().find(|it| *notices & it.bit() != 0)
            && step.send(CONTROL_RECEIVE, notice.message()).is_some()
        {
            *notices &= !notice.bit();
        }
        if !session.output().is_empty()
            && let Some(length) = step.send(RECEIVE, session.output())
        {
            session.consume_output(length);
        }
        step.served
    }

    /// Writes the device's state.
    pub fn to_record(&self, to: &mut Encoder<'_>) {
        self.queues.to_record(to);
        to.u8(self.notices);
        self.session.to_record(to);
    }

    /// Reads what [`to_record`](Self::to_record) wrote. The device is then to be served once, and its session polled.
    ///
    /// # Errors
    /// If no device can be in that state.
    #[inline(never)]
    pub fn from_record(from: &mut Decoder<'_>) -> Result<Self, Malformed> {
        let mut port = Self::default();
        port.queues.restore(from)?;
        port.notices = from.u8()?;
        require(
            port.notices >> Notice::ALL.len() == 0,
            "the control messages of a port",
        )?;
        port.session = Session::from_record(from)?;
        Ok(port)
    }
}
