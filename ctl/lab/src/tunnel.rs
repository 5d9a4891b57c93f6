//! Lets another program of this machine connect to a guest.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use crate::client::{self, Answered};
use crate::protocol::{Done, Request};
use crate::switch::Mac;

/// A forward that accepts clients until this is dropped or the process ends. Open connections then continue.
pub struct Tunnel {
    /// The loopback port that leads to the guest.
    pub listen: SocketAddr,
    _connection: Answered,
}

impl Tunnel {
    /// Opens a tunnel to a port in the lab's network.
    ///
    /// # Errors
    /// The lab is gone, or has too many forwards.
    pub fn open(lab: &str, to: SocketAddrV4) -> Result<Self, String> {
        let connection = client::ask(lab, Request::Tunnel { to })?;
        let listen = connection.answer["listen"]
            .as_str()
            .and_then(|it| it.parse().ok());
        Ok(Self {
            listen: listen.ok_or_else(|| format!("lab {lab} names no port"))?,
            _connection: connection,
        })
    }
}

/// The address that a NIC was last seen using in the lab's network.
pub fn address_of(lab: &str, mac: [u8; 6]) -> Option<Ipv4Addr> {
    let who = Mac(mac).to_string();
    let answer: Done = client::get(lab, Request::Resolve { who }).ok()?;
    answer.done.parse().ok()
}
