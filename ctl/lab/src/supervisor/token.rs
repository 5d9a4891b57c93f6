//! What an event is about, as the number that the system hands back with it.

/// What an event is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Token {
    Signals,
    Timer,
    Listener,
    Forwarder,
    Gateway,
    Owner,
    Network(usize),
    Second(usize),
    Console(usize),
    Control(usize),
    SdCard(usize),
    Client(u64),
}

impl Token {
    /// Where the kind stands in a token's number.
    const KIND: u32 = 56;

    /// The number for the system.
    pub fn number(self) -> u64 {
        let (kind, index) = match self {
            Self::Signals => (0, 0),
            Self::Timer => (1, 0),
            Self::Listener => (2, 0),
            Self::Forwarder => (3, 0),
            Self::Network(board) => (4, board as u64),
            Self::Console(board) => (5, board as u64),
            Self::Control(board) => (6, board as u64),
            Self::Client(number) => (7, number),
            Self::Owner => (8, 0),
            Self::Second(board) => (9, board as u64),
            Self::Gateway => (10, 0),
            Self::SdCard(board) => (11, board as u64),
        };
        kind << Self::KIND | index
    }

    /// What is meant by one of those numbers.
    pub fn of(number: u64) -> Self {
        let index = number & ((1 << Self::KIND) - 1);
        // Only numbers that were made above come back.
        let board = index as usize;
        match number >> Self::KIND {
            0 => Self::Signals,
            1 => Self::Timer,
            2 => Self::Listener,
            3 => Self::Forwarder,
            4 => Self::Network(board),
            5 => Self::Console(board),
            6 => Self::Control(board),
            7 => Self::Client(index),
            9 => Self::Second(board),
            10 => Self::Gateway,
            11 => Self::SdCard(board),
            _ => Self::Owner,
        }
    }
}
