//! Which kinds of request have met which unusual states.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::steps::REQUESTS;

/// The state of the cluster or of the request's guest, or something that happens during the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum State {
    BoardOff,
    BoardOffForLong,
    BlankCard,
    OldCard,
    FullPool,
    DiskDropout,
    Outage,
    PowerCut,
    CtrlC,
    LostFolder,
    TwoFaults,
    Running,
    Stopped,
    NeverStarted,
    PendingChanges,
}

impl State {
    /// Those that any request can meet.
    const OF_CLUSTER: [Self; 11] = [
        Self::BoardOff,
        Self::BoardOffForLong,
        Self::BlankCard,
        Self::OldCard,
        Self::FullPool,
        Self::DiskDropout,
        Self::Outage,
        Self::PowerCut,
        Self::CtrlC,
        Self::LostFolder,
        Self::TwoFaults,
    ];
    /// Those that a request about an existing guest can meet.
    const OF_GUEST: [Self; 4] = [
        Self::Running,
        Self::Stopped,
        Self::NeverStarted,
        Self::PendingChanges,
    ];
}

/// Pairs of a kind of request and a state.
pub type Pairs = BTreeSet<(String, State)>;

pub fn possible_pairs() -> Pairs {
    let mut pairs = Pairs::new();
    for kind in REQUESTS {
        let of_guest = State::OF_GUEST.iter().filter(|_| kind.has_guest);
        let states = State::OF_CLUSTER.iter().chain(of_guest);
        pairs.extend(states.map(|it| (kind.name.to_owned(), *it)));
    }
    pairs
}
