//! One tracked connection: how it is translated, and how far it has come.

use super::config::{MAX_SERVICES, Protocol};
use super::packet::flag::{ACK, FIN, PSH, RST, SYN};
use super::packet::{Packet, Socket};

/// Seconds for which a silent UDP flow can stay in a table.
pub(super) const LONGEST_UDP_SECONDS: u16 = State::Datagram.lifetime();

/// How far a reset's sequence number may be from the expected one, in units of 64 KiB.
const RESET_WINDOW: u16 = 64;

/// A connection's state. The numbers are part of the guest record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum State {
    /// The client's SYN has passed.
    Opening = 0,
    /// The guest's SYN-ACK has passed.
    Answered = 1,
    /// Half-open as far as is known, but part of the handshake may have passed unseen.
    Adopted = 2,
    Established = 3,
    ClientClosed = 4,
    GuestClosed = 5,
    /// Both have sent a FIN, and the client has yet to acknowledge the guest's.
    Closing = 6,
    Closed = 7,
    /// A UDP flow.
    Datagram = 8,
}

impl State {
    /// By their numbers.
    pub const ALL: [Self; 9] = [
        Self::Opening,
        Self::Answered,
        Self::Adopted,
        Self::Established,
        Self::ClientClosed,
        Self::GuestClosed,
        Self::Closing,
        Self::Closed,
        Self::Datagram,
    ];

    /// Seconds of silence that a connection survives.
    #[inline(always)]
    pub const fn timeout(self) -> u16 {
        match self {
            Self::Opening | Self::Answered | Self::Adopted => 30,
            // Twice the default interval of TCP's keepalive.
            Self::Established => 4 * 3600,
            Self::ClientClosed | Self::GuestClosed | Self::Closing => 600,
            Self::Closed => 10,
            Self::Datagram => 120,
        }
    }

    /// Seconds that a refresh grants. The surplus lets most packets pass without a change that a standby must get.
    pub const fn lifetime(self) -> u16 {
        self.timeout() + self.timeout() / 4
    }

    /// True if the handshake is complete and data can still flow. Such a connection is never evicted.
    pub fn is_established(self) -> bool {
        matches!(
            self,
            Self::Established | Self::ClientClosed | Self::GuestClosed | Self::Closing
        )
    }

    /// True if it counts among a back end's connections.
    pub fn is_open(self) -> bool {
        self.is_established() || self == Self::Datagram
    }
}

/// By which way a connection reaches its guest. The byte is part of the guest record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Via(pub u8);

impl Via {
    /// By the guest's own address.
    pub const DIRECT: Self = Self(0x40);
    /// Added to a service's number if the client is the guest itself.
    const HAIRPIN: u8 = 0x80;

    pub fn service(id: usize, is_hairpin: bool) -> Self {
        Self(id as u8 | if is_hairpin { Self::HAIRPIN } else { 0 })
    }

    pub fn service_id(self) -> Option<usize> {
        Some(usize::from(self.0 & !Self::HAIRPIN)).filter(|id| *id < MAX_SERVICES)
    }

    #[inline(always)]
    pub fn is_hairpin(self) -> bool {
        self.0 & Self::HAIRPIN != 0
    }
}

/// A connection that ends at a guest of this board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub(super) struct Connection {
    pub client_address: u32,
    pub client_port: u16,
    /// The port and address that the client connects to: a service's, or the guest's own.
    pub front_port: u16,
    pub front_address: u32,
    /// The client's port as the guest sees it.
    pub peer_port: u16,
    pub guest_port: u16,
    /// What a genuine segment of the client has. After the guest's SYN or FIN, the low half of the acknowledgement
    /// number for it. Between the two, the high half of the sequence number that the guest last acknowledged.
    pub expected: u16,
    pub state: State,
    pub via: Via,
}

impl Connection {
    pub fn protocol(&self) -> Protocol {
        match self.state {
            State::Datagram => Protocol::Udp,
            _ => Protocol::Tcp,
        }
    }

    #[inline(always)]
    pub fn client(&self) -> Socket {
        Socket {
            address: self.client_address,
            port: self.client_port,
        }
    }

    #[inline(always)]
    pub fn front(&self) -> Socket {
        Socket {
            address: self.front_address,
            port: self.front_port,
        }
    }

    /// The client as the guest sees it.
    #[inline(always)]
    pub fn peer(&self) -> Socket {
        let address = if self.via.is_hairpin() {
            self.front_address
        } else {
            self.client_address
        };
        Socket {
            address,
            port: self.peer_port,
        }
    }

    /// True if a packet in either direction leaves the state as it is, as nearly all do.
    #[inline(always)]
    pub fn is_steady(&self, packet: &Packet) -> bool {
        self.state == State::Established && packet.tcp_flags() & (SYN | FIN | RST) == 0
            || self.state == State::Datagram
    }

    /// Notes how much the guest has received, from a TCP segment that it sends on an open connection.
    #[inline(always)]
    pub fn follow_window(&mut self, segment: &Packet) {
        self.expected = high_half(segment.tcp_acknowledgement());
    }

    fn is_in_window(&self, sequence: u32) -> bool {
        high_half(sequence)
            .wrapping_sub(self.expected)
            .cast_signed()
            .unsigned_abs()
            <= RESET_WINDOW
    }

    fn is_acknowledged_by(&self, segment: &Packet) -> bool {
        segment.tcp_acknowledgement() as u16 == self.expected
    }

    /// True if a client's TCP segment belongs to another connection with the same addresses, at another back end.
    /// Without this, a forged SYN or a closed connection would capture one that the announcer has yet to look for.
    pub fn disowns(&self, segment: &Packet) -> bool {
        let has_ack = segment.tcp_flags() & ACK != 0;
        match self.state {
            State::Opening => has_ack,
            State::Closed if segment.is_marked() => true,
            State::Answered | State::Closed => has_ack && !self.is_acknowledged_by(segment),
            _ => false,
        }
    }

    /// Follows a TCP segment from the client.
    pub fn track_client(&mut self, segment: &Packet) {
        use State::{Adopted, Answered, ClientClosed, Closed, Closing, Established, GuestClosed};
        let has = |flag| segment.tcp_flags() & flag != 0;
        self.state = match self.state {
            // The guest will ignore a reset that a stranger has forged blindly.
            Established | ClientClosed
                if has(RST) && !self.is_in_window(segment.tcp_sequence()) =>
            {
                return;
            }
            _ if has(RST) => Closed,
            _ if has(SYN) || !has(ACK) || self.disowns(segment) => return,
            // Nothing has shown yet that a stray segment to the guest's own address is part of a connection.
            Adopted if self.via == Via::DIRECT => return,
            Answered | Adopted => {
                self.expected = high_half(segment.tcp_sequence());
                if has(FIN) { ClientClosed } else { Established }
            }
            Established if has(FIN) => ClientClosed,
            GuestClosed if !has(FIN) => return,
            GuestClosed | Closing if self.is_acknowledged_by(segment) => Closed,
            GuestClosed => Closing,
            _ => return,
        };
    }

    /// Follows a TCP segment from the guest.
    pub fn track_guest(&mut self, segment: &Packet) {
        use State::{
            Adopted, Answered, ClientClosed, Closed, Closing, Established, GuestClosed, Opening,
        };
        let has = |flag| segment.tcp_flags() & flag != 0;
        self.state = match self.state {
            _ if has(RST) => Closed,
            // A repeated SYN-ACK may cross the client's ACK.
            Established | ClientClosed
                if has(SYN) && self.is_in_window(segment.tcp_acknowledgement()) =>
            {
                return;
            }
            _ if has(SYN) => Answered,
            Closed => Closed,
            ClientClosed | Closing if has(FIN) => Closing,
            _ if has(FIN) => GuestClosed,
            Opening | Answered | Adopted if has(PSH) => Established,
            // The guest challenges a SYN for a connection that it still has. The client's answer must reach it.
            Opening => Adopted,
            state => state,
        };
        if has(SYN | FIN) {
            self.expected = segment.tcp_next_sequence() as u16;
        } else if matches!(self.state, Established | ClientClosed) {
            self.follow_window(segment);
        }
    }
}

#[inline(always)]
fn high_half(sequence: u32) -> u16 {
    (sequence >> 16) as u16
}
