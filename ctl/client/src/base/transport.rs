//! The network as the caller supplies it.

use hearth_common::wire::UdpWire;

use crate::{Code, Result};

pub use hearth_common::wire::Wire;

/// Opens datagram sockets on the boards' network. A client needs several while the cluster's key is being rotated.
pub trait Transport: Send + Sync {
    /// Opens a socket on a free port.
    ///
    /// # Errors
    /// [`Code::Transport`] if the network is not available.
    fn open(&self) -> Result<Box<dyn Wire + Send>>;

    /// The name of an emulated network. Answers carry it, so that nobody takes them for those of real boards.
    fn name(&self) -> Option<String> {
        None
    }

    /// Whether the program runs in the cluster's server guest, whose clock and disk are the cluster's own.
    fn is_inside_cluster(&self) -> bool {
        false
    }
}

/// This machine's network.
#[derive(Debug)]
pub struct Udp;

impl Transport for Udp {
    fn open(&self) -> Result<Box<dyn Wire + Send>> {
        match UdpWire::open() {
            Ok(wire) => Ok(Box::new(wire)),
            Err(error) => Err(Code::Transport.error(format!("cannot open a socket: {error}"))),
        }
    }
}
