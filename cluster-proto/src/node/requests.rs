//! Operators: their commands on the way to the leader and back, and what they may see.

use super::state::Forwarding;
use super::{Node, Sink};
use crate::ids::Span;
use crate::limits::{BOARDS_MAX, FORWARDS};
use crate::placement::PlacementHints;
use crate::state::page::Cursor;
use crate::state::types::{Command, Denied, Operation, Outcome, RequestId};
use crate::wire::auth::Authenticator;
use crate::wire::frame::{Party, Recipient};
use crate::wire::message::{Answer, ECHO, Forward, Message, PageHead, Request, Role};

/// How long a board tries to have a command agreed before it says that it cannot.
const TIMEOUT: Span = Span::millis(5_000);
/// The same while there is no leader: an election takes a fraction of it. Below the turn that a tool gives a board, so
/// that no other is asked for nothing.
const LEADERLESS_TIMEOUT: Span = Span::millis(1_500);
/// Between two tries.
const RETRY_INTERVAL: Span = Span::millis(100);
/// So many of the [`FORWARDS`] are kept for operators.
const OPERATORS_FORWARDS: usize = 2;

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    pub(super) fn on_request(&mut self, number: u8, request: Request, out: &mut dyn Sink) {
        match request {
            Request::Order { id, operation } => {
                self.submit_operation(id, operation, Some(number), out)
            }
            Request::Reform { id, lost } => self.request_reform(id, lost, Some(number), out),
            Request::Show { from } => self.send_state_page(number, from, out),
            Request::ShowPeers {} => self.send_peers(number, out),
            Request::EndGrace { board } => {
                self.end_grace(board);
                self.send_peers(number, out);
            }
        }
    }

    fn send_peers(&mut self, number: u8, out: &mut dyn Sink) {
        let mut scratch = [0; ECHO * BOARDS_MAX];
        let notes = [
            self.return_blocked_note(),
            Some(self.encryption_note()),
            self.outage.last_outage_note(self.now),
            Some(self.package_note()),
        ];
        let echoes = self.write_echoes(&notes, &mut scratch);
        let status = self.status();
        self.send(
            Recipient::One(Party::Operator(number)),
            &Message::Peers(status, echoes),
            out,
        );
    }

    fn send_state_page(&mut self, number: u8, from: Cursor, out: &mut dyn Sink) {
        let mut buffer = [0; _];
        let state = self.state_to_show(from);
        let (page, next) = state.write_sent_page(from, &mut buffer);
        let index = state.index;
        let head = PageHead {
            era: self.era,
            term: self.term,
            index,
            from,
            next,
            checksum: 0,
        };
        self.send(
            Recipient::One(Party::Operator(number)),
            &Message::Shown(head, page),
            out,
        );
    }

    /// True unless the same operation of this board's own is on its way, or it would take the room of operators. While
    /// nothing commits, as in a stall of the only voter's disk, the board's repetitions would otherwise take all.
    pub(crate) fn has_room_for_own(&self, operation: &Operation) -> bool {
        let mut own = self.forwards.iter().filter(|it| it.operator.is_none());
        own.clone().count() < FORWARDS - OPERATORS_FORWARDS
            && own.all(|it| it.operation != *operation)
    }

    /// Takes an order from this board's driver (no number) or an operator.
    pub(super) fn submit_operation(
        &mut self,
        id: RequestId,
        operation: Operation,
        operator: Option<u8>,
        out: &mut dyn Sink,
    ) {
        if let Some(answered) = self.cluster_state.answer(&id) {
            let outcome = answered.outcome.clone();
            self.send_outcome(&id, outcome, operator, out);
            return;
        }

        if let Some(waiting) = self.forwards.iter_mut().find(|waiting| waiting.id == id) {
            waiting.operator = operator;
            return;
        }
        if self.chooses_incomplete_copy(&operation) {
            let why = Denied::NoData;
            self.send_outcome(&id, Outcome::Refused { why }, operator, out);
            return;
        }
        let forwarding = Forwarding {
            id: id.clone(),
            operation,
            operator,
            since: self.now,
            sent_at: crate::ids::Micros(0),
            forwarded: false,
        };
        if self.forwards.push(forwarding).is_err() {
            self.send_outcome(&id, Outcome::Refused { why: Denied::Busy }, operator, out);
            return;
        }
        self.poll_forwards(out);
    }

    /// As leader, has an order agreed, unless it is on its way. Returns whether it is in the log, of which a later
    /// leader may take it, too.
    pub(super) fn propose_operation(
        &mut self,
        id: RequestId,
        operation: Operation,
        out: &mut dyn Sink,
    ) -> bool {
        let operation = self.with_destination(operation);
        let command = Command::Operate { id, operation };
        if self.is_pending(&command) {
            return true;
        }
        if self.role != Role::Leader {
            return false;
        }
        // The operation's outcome may depend on which boards have a pool.
        self.propose_disks(out);
        let crowded = self.is_log_crowded();
        if crowded {
            self.counters.log_full += 1;
        }
        !crowded && self.propose(command, out)
    }

    /// Half of the log is for what the cluster needs to heal: neither operators nor health reports can fill it.
    pub(super) fn is_log_crowded(&self) -> bool {
        self.log.last().0 - self.cluster_state.index.0 >= L as u64 / 2
    }

    /// An order to move a guest anywhere names a steady board on the guests' network, if only some are: the cluster
    /// state does not know which.
    fn with_destination(&self, mut operation: Operation) -> Operation {
        let (Operation::Migrate {
            guest,
            to: to @ None,
            ..
        }
        | Operation::Evacuate {
            guest,
            to: to @ None,
            ..
        }) = &mut operation
        else {
            return operation;
        };
        let away = self.cut_off();
        let is_moving = self
            .cluster_state
            .guest(*guest)
            .is_none_or(|it| it.moving.is_some());
        if !(away | self.unsteady_boards()).is_empty() && !is_moving {
            let wants = &self.cpu_demand;
            *to = self.live_destination(*guest, PlacementHints { away, wants });
        }
        operation
    }

    /// Sends waiting orders on their way, again after a while; gives up after a long one. Of one that was handed on
    /// nobody can say then that it changes nothing, so nothing is said.
    pub(super) fn poll_forwards(&mut self, out: &mut dyn Sink) {
        let mut at = 0;
        while let Some(waiting) = self.forwards.get(at).cloned() {
            let timeout = if waiting.forwarded || self.leader.is_some() {
                TIMEOUT
            } else {
                LEADERLESS_TIMEOUT
            };
            if self.now.since(waiting.since) > timeout {
                self.forwards.swap_remove(at);
                if waiting.forwarded {
                    continue;
                }
                let why = if self.leader.is_some() {
                    Denied::Busy
                } else {
                    Denied::NoLeader
                };
                self.send_outcome(&waiting.id, Outcome::Refused { why }, waiting.operator, out);
                continue;
            }
            at += 1;
            if self.now.since(waiting.sent_at) < RETRY_INTERVAL && waiting.sent_at.0 != 0 {
                continue;
            }
            if let Some(waiting) = self.forwards.get_mut(at - 1) {
                waiting.sent_at = self.now;
            }
            let (id, operation) = (waiting.id.clone(), waiting.operation);
            let handed_on = match self.report_to() {
                Some(leader) => {
                    let forward = Forward { id, operation };
                    self.send_board(leader, &Message::Forward(forward), out);
                    true
                }
                None => self.propose_operation(id, operation, out),
            };
            let order = self.forwards.iter_mut().find(|it| it.id == waiting.id);
            if let Some(order) = order.filter(|_| handed_on) {
                order.forwarded = true;
            }
        }
    }

    /// An order was agreed: answers it, if it came by this board.
    pub(super) fn answer(&mut self, id: &RequestId, outcome: Outcome, out: &mut dyn Sink) {
        let Some(at) = self.forwards.iter().position(|waiting| waiting.id == *id) else {
            return;
        };
        let operator = self.forwards.swap_remove(at).operator;
        self.send_outcome(id, outcome, operator, out);
    }

    pub(super) fn send_answer(
        &mut self,
        number: u8,
        id: &RequestId,
        outcome: Outcome,
        out: &mut dyn Sink,
    ) {
        let answer = Message::Answer(Answer {
            id: id.clone(),
            outcome,
        });
        self.send(Recipient::One(Party::Operator(number)), &answer, out);
    }
}
