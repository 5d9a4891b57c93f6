//! A NIC's connections as sections of its guest's record (`docs/reference/record.md`).

use super::backends::Backends;
use super::connection::{Connection, State, Via};
use super::packet::Flow;
use super::table::MAX_CONNECTIONS;
use crate::port_id::PortId;
use crate::record::codec::{Decoder, Encoder, Malformed, require};

/// Slots of the table that one step of an export looks at. This bounds a section, and the time under the lock.
const EXPORT_STEP: usize = 512;
const ENTRY_BYTES: usize = 22;

/// The checked payload of a section of connections.
#[derive(Clone, Copy, Debug)]
pub struct Connections<'a> {
    guest_address: u32,
    entries: &'a [[u8; ENTRY_BYTES]],
}

impl<'a> Connections<'a> {
    /// Checks a payload.
    ///
    /// # Errors
    /// If it has too many entries, or one that is cut short or out of range.
    pub fn read(payload: &'a [u8]) -> Result<Self, Malformed> {
        let guest_address = u32::from_be_bytes(Decoder::new(payload).array()?);
        let (entries, rest) = payload[size_of::<u32>()..].as_chunks();
        require(
            rest.is_empty() && entries.len() <= EXPORT_STEP,
            "the length of a list of connections",
        )?;
        entries.iter().try_for_each(|it| decode(it).map(drop))?;
        Ok(Self {
            guest_address,
            entries,
        })
    }
}

fn encode(connection: &Connection, seconds_left: u16, to: &mut Encoder<'_>) {
    to.bytes(&connection.client_address.to_be_bytes());
    to.u16(connection.client_port);
    to.bytes(&connection.front_address.to_be_bytes());
    to.u16(connection.front_port);
    to.u16(connection.peer_port);
    to.u16(connection.guest_port);
    to.u16(connection.expected);
    to.u8(connection.state as u8);
    to.u8(connection.via.0);
    to.u16(seconds_left);
}

/// A connection and the seconds that it has left.
fn decode(entry: &[u8; ENTRY_BYTES]) -> Result<(Connection, u16), Malformed> {
    let from = &mut Decoder::new(entry);
    let connection = Connection {
        client_address: u32::from_be_bytes(from.array()?),
        client_port: from.u16()?,
        front_address: u32::from_be_bytes(from.array()?),
        front_port: from.u16()?,
        peer_port: from.u16()?,
        guest_port: from.u16()?,
        expected: from.u16()?,
        state: *State::ALL
            .get(usize::from(from.u8()?))
            .ok_or(Malformed::Value("a connection's state"))?,
        via: Via(from.u8()?),
    };
    let seconds_left = from.u16()?;
    require(
        connection.via == Via::DIRECT || connection.via.service_id().is_some(),
        "a connection's service",
    )?;
    require(
        seconds_left <= connection.state.lifetime(),
        "a connection's lifetime",
    )?;
    Ok((connection, seconds_left))
}

/// The board's table has no space for a guest's established connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableFull;

impl Backends {
    /// See [`Balancer::begin_export`](super::Balancer::begin_export).
    pub fn begin_export(&mut self, port: PortId) -> bool {
        let exports_all = !self.table.set_logged(port, true);
        self.nics[port.index()].exports_all = exports_all;
        !self.table.is_empty(port) && (exports_all || self.table.next_changed(0).is_some())
    }

    /// See [`Balancer::export`](super::Balancer::export).
    pub fn export(&mut self, port: PortId, mut from: usize, to: &mut Encoder<'_>) -> Option<usize> {
        let (nic, table) = (&self.nics[port.index()], &mut self.table);
        to.bytes(&nic.address.to_be_bytes());
        let mut end = table.extent();
        if nic.exports_all {
            end = end.min(from + EXPORT_STEP);
            table.log_all(port, from..end);
        }
        for _ in 0..EXPORT_STEP {
            let Some(index) = table.next_changed(from).filter(|it| *it < end) else {
                from = end;
                break;
            };
            if table.take_change(port, index) {
                encode(
                    table.get(index),
                    table.seconds_left(index).max(0).cast_unsigned(),
                    to,
                );
            }
            from = index + 1;
        }
        (from < table.extent()).then_some(from)
    }

    /// See [`Balancer::import`](super::Balancer::import).
    pub fn import(&mut self, port: PortId, connections: &Connections<'_>) -> Result<(), TableFull> {
        self.set_address(port, connections.guest_address);
        for (mut connection, seconds_left) in connections.entries.iter().flat_map(decode) {
            let protocol = connection.protocol();
            let flow = Flow {
                protocol,
                source: connection.client(),
                destination: connection.front(),
            };
            if let Some(older) = self.table.find_inbound(port, &flow) {
                self.table.remove(older);
            }
            if let Some(older) =
                self.table
                    .find_outbound(port, protocol, connection.guest_port, connection.peer())
            {
                self.table.remove(older);
            }
            // A protected guest's SYN-ACK passes its board only after the checkpoint that led to it.
            if connection.state == State::Opening {
                connection.state = State::Adopted;
            }
            self.nics[port.index()].filter.add(connection.guest_port);
            if connection.state.is_established() {
                self.table.make_space(MAX_CONNECTIONS).ok_or(TableFull)?;
            }
            self.table.insert(port, connection, seconds_left);
        }
        Ok(())
    }
}
