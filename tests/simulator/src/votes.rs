//! The part of the oracle that reads votes off the wire: a voter gives one vote in a term.

use std::collections::HashMap;

use cluster_proto::ids::{BoardId, Era, StorageId, Term};
use cluster_proto::wire::auth::TAG;
use cluster_proto::wire::frame::{HEADER, Party, Recipient};
use cluster_proto::wire::message::Message;

use crate::violation::{Violation, violation};

/// Where a frame's header has the kind of its message.
const KIND_AT: usize = 3;
/// The kind of a vote.
const KIND_VOTE: u8 = 4;

/// The votes that their candidates could still count.
#[derive(Debug, Default)]
pub struct Votes(HashMap<(Era, Term, StorageId), BoardId>);

impl Votes {
    /// A board has sent `frame`.
    ///
    /// # Errors
    /// It is a second vote in one term, for another candidate.
    pub fn sent(&mut self, to: Recipient, frame: &[u8]) -> Result<(), Violation> {
        if frame[KIND_AT] != KIND_VOTE {
            return Ok(());
        }
        let message = Message::get(KIND_VOTE, &frame[HEADER..frame.len() - TAG]);
        let (Ok(Message::Vote(vote)), Recipient::One(Party::Board(candidate))) = (message, to)
        else {
            return Ok(());
        };
        // A board without random numbers has no memory, and nobody counts its votes.
        if vote.before || !vote.granted || vote.memory == StorageId(0) {
            return Ok(());
        }
        let ballot = (vote.era, vote.term, vote.memory);
        let first = *self.0.entry(ballot).or_insert(candidate);
        if first == candidate {
            return Ok(());
        }
        let detail = format!("{ballot:?} went to {first} and to {candidate}");
        violation("one vote a term", detail)
    }

    /// A board has lost its power, and with it the votes that it had collected.
    pub fn candidate_died(&mut self, board: BoardId) {
        self.0.retain(|_, candidate| *candidate != board);
    }
}
