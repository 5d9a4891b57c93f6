//! The cluster's key, and the one before while boards are packed anew with another, one after another.
//!
//! A board that has both takes frames under either, and speaks to each board and tool under the newest that that one
//! has shown; what is for everybody goes out under both. When it has heard every board that the cluster state knows
//! under the new key, or the cluster state says that the former is retired, it refuses that.

use super::Node;
use crate::ids::{BoardId, Incarnation};
use crate::wire::auth::{Authenticator, FrameKey, IncarnationKey};
use crate::wire::frame::{self, Party, Recipient, Refusal, View};
use crate::wire::message::Message;

/// Under which key a frame is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum KeyAge {
    Present,
    Former,
}

/// What frames need under one key.
#[derive(Clone, Hash)]
pub(super) struct KeyContext<A> {
    pub auth: A,
    pub cluster: u32,
    pub own_key: IncarnationKey,
}

impl<A: Authenticator> KeyContext<A> {
    pub const BLANK: Self = Self {
        auth: A::BLANK,
        cluster: 0,
        own_key: IncarnationKey([0; 16]),
    };

    fn new(key: &FrameKey, (board, incarnation): (BoardId, Incarnation)) -> Self {
        let mut auth = A::BLANK;
        auth.set_key(&key.key);
        Self {
            own_key: auth.life(board.0, incarnation),
            auth,
            cluster: key.cluster,
        }
    }
}

/// All keys that count.
#[derive(Clone, Hash)]
pub(super) struct Keys<A> {
    present: KeyContext<A>,
    former: Option<KeyContext<A>>,
}

impl<A: Authenticator> Keys<A> {
    pub const BLANK: Self = Self {
        present: KeyContext::BLANK,
        former: None,
    };

    /// Those of a life.
    pub fn new(
        present: &FrameKey,
        former: Option<&FrameKey>,
        life: (BoardId, Incarnation),
    ) -> Self {
        Self {
            present: KeyContext::new(present, life),
            former: former.map(|key| KeyContext::new(key, life)),
        }
    }

    /// What frames need under that key. A former one that does not count any more is never asked for.
    pub fn of(&self, age: KeyAge) -> &KeyContext<A> {
        match (age, &self.former) {
            (KeyAge::Former, Some(former)) => former,
            _ => &self.present,
        }
    }

    /// Whether one of the keys has this cluster tag.
    pub fn has_tag(&self, cluster: u32) -> bool {
        let mut keys = self.former.iter().chain([&self.present]);
        keys.any(|key| key.cluster == cluster)
    }

    /// Looks at a datagram, and under which key it says that it is.
    pub fn view<'a>(&self, datagram: &'a [u8]) -> Result<(View<'a>, KeyAge), Refusal> {
        match (frame::view(datagram, self.present.cluster), &self.former) {
            (Err(Refusal::Stranger), Some(former)) => {
                frame::view(datagram, former.cluster).map(|view| (view, KeyAge::Former))
            }
            (view, _) => view.map(|view| (view, KeyAge::Present)),
        }
    }

    /// The sender of a frame of another protocol `version`, if one of these keys has made it. It may be a replay.
    pub fn authenticate(&self, version: u8, datagram: &[u8]) -> Option<Party> {
        let mut keys = core::iter::once(&self.present).chain(&self.former);
        keys.find_map(|KeyContext { auth, cluster, .. }| {
            let view = frame::view_of_version(version, datagram, *cluster).ok()?;
            let key = auth.life(view.sender.number(), view.incarnation);
            auth.check(&key, view.covered, view.tag)
                .then_some(view.sender)
        })
    }
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Whether the key before this package's still counts: some board has not shown yet that it has the new one.
    #[must_use]
    pub fn keeps_former_key(&self) -> bool {
        self.keys.former.is_some()
    }

    /// The cluster tag of the key under which this tool speaks.
    pub(crate) fn key_tag_of(&self, tool: Party) -> u32 {
        let age = match tool {
            Party::Operator(number) => self.operators.key_of(number),
            Party::Board(_) => None,
        };
        self.keys.of(age.unwrap_or(KeyAge::Present)).cluster
    }

    /// Whether `message` goes out to `to` under that key, too.
    pub(super) fn is_sent_under(&self, age: KeyAge, to: Recipient, message: &Message<'_>) -> bool {
        if self.keys.former.is_none() {
            return age == KeyAge::Present;
        }
        // Who asks who lives may ask somebody who has been packed anew since.
        if matches!(message, Message::Hello(_)) {
            return true;
        }
        let shown = match to {
            Recipient::All => None,
            Recipient::One(Party::Board(board)) => {
                let peer = self.peers.get(board.at());
                peer.filter(|peer| peer.incarnation.0 != 0)
                    .map(|peer| peer.key)
            }
            Recipient::One(Party::Operator(number)) => self.operators.key_of(number),
        };
        shown.is_none_or(|shown| shown == age)
    }

    /// Refuses the former key once nobody needs it, or an operator has retired it.
    pub(super) fn retire_former_key(&mut self) {
        let has_new = |board: BoardId| {
            let peer = self.peers.get(board.at());
            let met = peer.filter(|peer| peer.incarnation.0 != 0);
            board == self.board || met.is_some_and(|peer| peer.key == KeyAge::Present)
        };
        let knows_all = self.cluster_state.index.0 > 0;
        let is_unneeded = || knows_all && self.cluster_state.boards().all(|it| has_new(it.0));
        if let Some(former) = &self.keys.former
            && (self.cluster_state.retired_key == Some(former.cluster) || is_unneeded())
        {
            self.keys.former = None;
        }
    }
}
