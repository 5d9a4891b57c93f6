//! Where everybody lives: learned from where their frames come from, so that nobody has to be told.
//!
//! An address is believed when its frame was authentic and fresh. Before that a board is looked for where the package
//! says that it is, so that two find each other without multicast, too; one of which nothing is said is reached with
//! everybody else. While a datagram is looked at, its sender is where it came from: so a challenge finds somebody who
//! cannot have proved anything yet, and it is small and rare.

use crate::ids::BoardId;
use crate::limits::OPERATORS;
use crate::node::{LinkState, Path};
use crate::wire::frame::offset::SENDER;
use crate::wire::frame::{ALL, Party, Recipient};

/// Where somebody is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Endpoint {
    /// The IPv4 address.
    pub address: [u8; 4],
    /// The UDP port.
    pub port: u16,
    /// The Ethernet address behind that, so that a board that sends has nobody to ask and nothing to wait for; zeros
    /// where it is not known, or a socket sees to it.
    pub station: [u8; 6],
}

/// Another board on the cluster's own link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Linked {
    /// Its IPv4 address, which is the same on both networks.
    pub address: [u8; 4],
    /// Its Ethernet address on the link; everybody's while nothing has come from it there, as on a link that carries in
    /// one direction alone.
    pub station: [u8; 6],
    /// How the link to it is.
    pub state: LinkState,
}

/// An Ethernet address that is not known.
const UNKNOWN: [u8; 6] = [0; 6];

/// Everybody's.
const BROADCAST: [u8; 6] = [0xff; 6];

/// Where a frame is to go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    /// The cluster's multicast group.
    Everyone,
    /// One address.
    One(Endpoint),
}

/// The addresses that are known.
pub struct PeerTable<const B: usize> {
    boards: [Option<Endpoint>; B],
    /// Their Ethernet addresses on the cluster's own link.
    links: [[u8; 6]; B],
    /// Where boards and witnesses are, as the package says.
    expected: [Option<Endpoint>; B],
    /// Operators by their number, oldest first.
    operators: heapless::Vec<(u8, Endpoint), OPERATORS>,
    /// Who is speaking now, as far as they say, and from where.
    current_sender: Option<(Party, Endpoint)>,
    /// Its Ethernet address on the cluster's own link, if the datagram came there.
    by_link: Option<[u8; 6]>,
}

impl<const B: usize> PeerTable<B> {
    /// Nobody is known.
    pub(super) const fn new() -> Self {
        Self {
            boards: [None; B],
            links: [UNKNOWN; B],
            expected: [None; B],
            operators: heapless::Vec::new(),
            current_sender: None,
            by_link: None,
        }
    }

    pub(super) fn clear(&mut self) {
        self.boards.fill(None);
        self.links.fill(UNKNOWN);
        self.expected.fill(None);
        self.operators.clear();
        self.current_sender = None;
    }

    /// A board, or a witness, is expected there.
    pub(super) fn expect(&mut self, board: BoardId, at: Endpoint) {
        if let Some(slot) = self.expected.get_mut(board.at()) {
            *slot = Some(at);
        }
    }

    /// A datagram is about to be looked at, which came by `path`.
    pub(super) fn begin_datagram(&mut self, path: Path, datagram: &[u8], from: Endpoint) {
        let party = datagram.get(SENDER).copied().and_then(Party::from_number);
        let known = |party| match party {
            Party::Board(board) => self.boards.get(board.at()).copied().flatten(),
            Party::Operator(_) => None,
        };
        let at = |party| match path {
            Path::Network => from,
            // The link does not tell by which Ethernet address somebody is on the other network.
            Path::Link => Endpoint {
                station: known(party)
                    .filter(|it: &Endpoint| it.address == from.address)
                    .map_or(UNKNOWN, |it| it.station),
                ..from
            },
        };
        self.current_sender = party.map(|party| (party, at(party)));
        self.by_link = (path == Path::Link).then_some(from.station);
    }

    /// It was looked at; whether it was authentic and fresh, at least where it came.
    pub(super) fn end_datagram(&mut self, accepted: bool) {
        let Some((party, from)) = self.current_sender.take().filter(|_| accepted) else {
            return;
        };
        match party {
            Party::Board(board) => {
                if let Some(slot) = self.boards.get_mut(board.at()) {
                    *slot = Some(from);
                }
                if let (Some(station), Some(slot)) = (self.by_link, self.links.get_mut(board.at()))
                {
                    *slot = station;
                }
            }
            Party::Operator(number) => {
                let place = self.operators.iter().position(|known| known.0 == number);
                match place {
                    Some(place) => self.operators[place].1 = from,
                    None => {
                        if self.operators.is_full() {
                            self.operators.remove(0);
                        }
                        let room = self.operators.push((number, from)).is_ok();
                        assert!(room, "the oldest made room");
                    }
                }
            }
        }
    }

    /// Where a frame for `to` goes; nowhere if it is for an operator who is not known.
    #[must_use]
    pub fn find(&self, to: Recipient) -> Option<Destination> {
        let Some(party) = to.party() else {
            return Some(Destination::Everyone);
        };
        if let Some((speaking, from)) = self.current_sender
            && speaking == party
        {
            return Some(Destination::One(from));
        }
        match party {
            Party::Board(board) => Some(self.board(board)),
            Party::Operator(number) => {
                let known = self.operators.iter().find(|known| known.0 == number)?;
                Some(Destination::One(known.1))
            }
        }
    }

    /// From where boards were heard.
    pub(super) fn stations(&self) -> impl Iterator<Item = [u8; 6]> {
        self.boards.iter().flatten().map(|at| at.station)
    }

    /// Where a board is on the cluster's own link, if its address is known.
    pub(super) fn linked(&self, board: BoardId, state: LinkState) -> Option<Linked> {
        let Destination::One(at) = self.board(board) else {
            return None;
        };
        let station = match *self.links.get(board.at())? {
            UNKNOWN => BROADCAST,
            known => known,
        };
        Some(Linked {
            address: at.address,
            station,
            state,
        })
    }

    fn board(&self, board: BoardId) -> Destination {
        let at = |places: &[Option<Endpoint>; B]| places.get(board.at()).copied().flatten();
        let known = at(&self.boards).or_else(|| at(&self.expected));
        known.map_or(Destination::Everyone, Destination::One)
    }
}

impl Recipient {
    /// The one party that it names, if it is not everybody.
    #[must_use]
    pub fn party(self) -> Option<Party> {
        match self {
            Self::All => None,
            Self::One(party) => Some(party),
        }
    }
}

const _: () = assert!(
    ALL < 128,
    "a sender's byte names boards below and operators above"
);

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: Endpoint = Endpoint {
        address: [10, 7, 0, 1],
        port: 7266,
        station: [0; 6],
    };
    const THERE: Endpoint = Endpoint {
        address: [10, 7, 0, 2],
        port: 9,
        station: [2, 0, 0, 0, 0, 1],
    };

    fn frame_of(sender: u8) -> [u8; 28] {
        let mut frame = [0; 28];
        frame[SENDER] = sender;
        frame
    }

    fn board(number: u8) -> Recipient {
        Recipient::One(Party::Board(BoardId(number)))
    }

    fn operator(number: u8) -> Recipient {
        Recipient::One(Party::Operator(number))
    }

    #[test]
    fn who_proved_himself_is_remembered() {
        let mut peers = PeerTable::<4>::new();
        assert_eq!(peers.find(board(2)), Some(Destination::Everyone));
        peers.begin_datagram(Path::Network, &frame_of(2), HERE);
        peers.end_datagram(true);
        assert_eq!(peers.find(board(2)), Some(Destination::One(HERE)));
        assert_eq!(peers.find(Recipient::All), Some(Destination::Everyone));
    }

    #[test]
    fn what_was_heard_is_believed_before_what_was_packed() {
        let mut peers = PeerTable::<4>::new();
        peers.expect(BoardId(2), THERE);
        assert_eq!(peers.find(board(2)), Some(Destination::One(THERE)));
        assert_eq!(peers.find(board(1)), Some(Destination::Everyone));
        peers.begin_datagram(Path::Network, &frame_of(2), HERE);
        peers.end_datagram(true);
        assert_eq!(peers.find(board(2)), Some(Destination::One(HERE)));
    }

    #[test]
    fn who_did_not_is_only_answered() {
        let mut peers = PeerTable::<4>::new();
        peers.begin_datagram(Path::Network, &frame_of(2), HERE);
        peers.end_datagram(true);
        peers.begin_datagram(Path::Network, &frame_of(2), THERE);
        assert_eq!(peers.find(board(2)), Some(Destination::One(THERE)));
        peers.end_datagram(false);
        assert_eq!(peers.find(board(2)), Some(Destination::One(HERE)));
        peers.begin_datagram(Path::Network, &frame_of(200), THERE);
        assert_eq!(peers.find(operator(200)), Some(Destination::One(THERE)));
        peers.end_datagram(false);
        assert_eq!(peers.find(operator(200)), None);
    }

    #[test]
    fn the_oldest_operator_makes_room() {
        let mut peers = PeerTable::<4>::new();
        for number in 130..130 + OPERATORS as u8 + 1 {
            peers.begin_datagram(Path::Network, &frame_of(number), HERE);
            peers.end_datagram(true);
        }
        assert_eq!(peers.find(operator(130)), None);
        assert_eq!(peers.find(operator(131)), Some(Destination::One(HERE)));
    }

    #[test]
    fn noise_names_nobody() {
        let mut peers = PeerTable::<4>::new();
        peers.begin_datagram(Path::Network, &[1, 2, 3], HERE);
        peers.end_datagram(true);
        peers.begin_datagram(Path::Network, &frame_of(100), HERE);
        peers.end_datagram(true);
        peers.begin_datagram(Path::Network, &frame_of(63), HERE);
        peers.end_datagram(true);
        assert_eq!(peers.find(board(1)), Some(Destination::Everyone));
    }

    #[test]
    fn a_link_tells_only_where_a_board_is_on_it() {
        let mut peers = PeerTable::<4>::new();
        let on_link = Endpoint {
            station: [2, 9, 9, 9, 9, 9],
            ..THERE
        };
        peers.begin_datagram(Path::Link, &frame_of(2), on_link);
        peers.end_datagram(true);
        let unknown = Endpoint {
            station: UNKNOWN,
            ..THERE
        };
        assert_eq!(peers.find(board(2)), Some(Destination::One(unknown)));
        peers.begin_datagram(Path::Network, &frame_of(2), THERE);
        peers.end_datagram(true);
        peers.begin_datagram(Path::Link, &frame_of(2), on_link);
        assert_eq!(peers.find(board(2)), Some(Destination::One(THERE)));
        peers.end_datagram(true);
        assert_eq!(peers.find(board(2)), Some(Destination::One(THERE)));
        let other = Endpoint {
            address: [10, 7, 0, 3],
            ..THERE
        };
        peers.begin_datagram(Path::Network, &frame_of(3), other);
        peers.end_datagram(true);
        let unheard = peers.linked(BoardId(3), LinkState::Sound).unwrap();
        assert_eq!(
            (unheard.station, unheard.state),
            (BROADCAST, LinkState::Sound)
        );
        let linked = peers.linked(BoardId(2), LinkState::Sound).unwrap();
        assert_eq!(linked.station, on_link.station);
        assert_eq!(linked.state, LinkState::Sound);
    }
}
