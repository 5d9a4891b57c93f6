//! A network card as bytes. No frame is under way while nobody serves it: what it could not send yet is still first in
//! its queue.

use super::{
    CONTROL, Control, RECEIVE, Receive, TRANSMIT, Transmit, control, feature, taken_by_device,
};
use crate::device::virtio::queue::Queue;
use crate::device::virtio::transport::Transport;
use crate::frame::wake::Addresses;
use crate::frame::{Mac, Vlan};
use crate::machine;
use crate::record::codec::{Decoder, Encoder, Malformed, require};
use crate::switch::{Station, Stations};

/// The three values of a card, and what is behind it.
pub struct Parts {
    /// Registers, configuration and the control queue.
    pub control: Control,
    /// What the guest sends.
    pub transmit: Transmit,
    /// What it gets.
    pub receive: Receive,
    /// The IP addresses that the guest has told of. In a guest machine of version 2 none are known.
    pub addresses: Addresses,
    /// The stations that the switch knew behind it.
    pub behind: Stations,
}

/// Writes a card.
pub fn to_record(control: &Control, transmit: &Transmit, receive: &Receive, to: &mut Encoder<'_>) {
    to.bytes(&control.mac().0);
    to.bool(control.is_announcing());
    control.transport.to_record(to);
    control.queue.to_record(0, to);
    transmit.queue.to_record(0, to);
    receive.queue.to_record(0, to);
    to.bool(receive.asked);
    if control.transport.features() & feature::CTRL_GUEST_OFFLOADS != 0 {
        to.u64(control.offloads);
    }
}

/// Writes, behind a card, which stations the switch knows behind it. Where there are none nothing is written, as in a
/// record of a board that knows none.
pub fn stations_to_record(stations: &Stations, to: &mut Encoder<'_>) {
    if !stations.is_empty() {
        // At most 32.
        to.u8(stations.len() as u8);
        for station in stations {
            to.bytes(&station.mac.0);
            to.u16(station.vlan.key());
        }
    }
}

fn stations_from_record(from: &mut Decoder<'_>) -> Result<Stations, Malformed> {
    let what = "the stations behind a card";
    let mut stations = Stations::new();
    if from.is_empty() {
        return Ok(stations);
    }
    let count = from.u8()?;
    require(count > 0, what)?;
    for _ in 0..count {
        let mac = Mac(from.array()?);
        require(!mac.is_group() && mac.number() != 0, what)?;
        let key = from.u16()?;
        let vlan = Vlan::from_key(key);
        require(vlan.key() == key, what)?;
        require(stations.push(Station { mac, vlan }).is_ok(), what)?;
    }
    Ok(stations)
}

impl Parts {
    /// The card that [`to_record`] wrote, of a guest machine of that version, with its addresses and what
    /// [`stations_to_record`] wrote, to the end. Its transmit queue is to be served once.
    ///
    /// # Errors
    /// If no card can be so.
    pub fn from_record(
        from: &mut Decoder<'_>,
        machine: machine::Version,
    ) -> Result<Self, Malformed> {
        let mut control = Control::offering(Mac(from.array()?), feature::KNOWN);
        if from.bool("whether a card announces its guest")? {
            control.config[control::STATUS_AT] |= control::ANNOUNCE;
        }
        control.transport = Transport::from_record(from, control.transport)?;
        let transport = &control.transport;
        let features = transport.features();
        let can_announce = features & feature::GUEST_ANNOUNCE != 0 && transport.is_running();
        require(
            can_announce || !control.is_announcing(),
            "whether a card announces its guest",
        )?;
        control.queue = Queue::from_record(from, transport, CONTROL)?;
        let mut transmit = Transmit::new();
        transmit.queue = Queue::from_record(from, transport, TRANSMIT)?;
        transmit.taken = taken_by_device(features);
        let mut receive = Receive::new();
        receive.queue = Queue::from_record(from, transport, RECEIVE)?;
        receive.merges = features & feature::MRG_RXBUF != 0;
        receive.asked = from.bool("whether a driver was asked not to notify")?;
        if features & feature::CTRL_GUEST_OFFLOADS != 0 {
            control.offloads = from.u64()?;
            let what = "the unfinished frames that a driver takes";
            require(control.can_take(control.offloads), what)?;
        } else if control.transport.is_running() {
            control.offloads = features & feature::GUEST_OFFLOADS;
        }
        receive.take(control.offloads);
        Ok(Self {
            control,
            transmit,
            receive,
            addresses: match machine {
                machine::Version::V2 => Addresses::new(),
                machine::Version::V3 | machine::Version::V4 => Addresses::from_record(from)?,
            },
            behind: stations_from_record(from)?,
        })
    }
}
