//! What an owner makes of the ledger: when its volumes open, for whom its writes wait, and for which in-sync set it asks.
//!
//! It acts on a set when its own disk says so, too ([`Mark`]). It never takes back a question that could still be carried out: whoever was to be let in is waited for until the generation
//! has changed.

use super::fault::Mutation;
use super::owner::{Owner, Progress};
use super::word::{Standing as Takes, Word};
use super::{Board, Mark, SECTOR};
use crate::bulk::Chunk;
use crate::ids::{BoardId, BoardSet, Incarnation, Micros, Span};
use crate::ledger::types::{InSync, Replica, ReplicaRules, Replicas, SetChange};

/// How long a guest that starts waits for the other replica to say that it has the same bytes. Without that it is brought up to date anew.
const GREETING: Span = Span::millis(1_000);
/// After so long another stream is tried where one was refused.
const REST: Span = Span::millis(10_000);

/// What is known of the cluster.
#[derive(Clone, Copy, Debug)]
pub struct Known<'a> {
    /// What the ledger says of the guest's replicas.
    pub replicas: &'a Replicas,
    /// The board that has the other one, or is to; none if there is no such board.
    pub other: Option<Other>,
}

/// The other replica's board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Other {
    /// Which.
    pub board: BoardId,
    /// Its newest life that was let in.
    pub incarnation: Incarnation,
    /// Whether it is in.
    pub is_in: bool,
}

/// Why a guest cannot go on with the volumes of this board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unfit {
    /// The other replica has more.
    Older,
    /// The disk is not the one that was in step.
    Lost,
    /// The disk has failed.
    DiskFailed,
}

impl Mark {
    /// Whether a guest could ever get its volumes on the board whose disk says this. While the ledger does not know who is in step, a copy without a name counts on the first board only.
    #[must_use]
    pub fn may_count(&self, set: &Replicas, board: BoardId) -> bool {
        self.name != 0 || !set.in_sync.is_empty() || set.first == board
    }
}

/// Where an owner stands.
pub(super) struct Standing {
    /// The guest has asked for its volumes.
    pub is_wanted: bool,
    /// It may use them.
    pub is_open: bool,
    /// Writes wait for the other replica.
    pub waits: bool,
    /// The set has fewer members than the guest may go on with: it is answered nothing, and nothing more is taken.
    pub is_short: bool,
    /// How long the other replica may take for a step.
    patience: Span,
    /// Another member of the set is there, on which the guest can go on.
    pub may_leave: bool,
    /// For which set it asks.
    pub asked: Option<SetChange>,
    /// In which generation it has asked for the other replica to be let in.
    lets_in: Option<u32>,
    pub unfit: Option<Unfit>,
    /// A piece of its own volumes could not be read, or written.
    pub unreadable: bool,
    /// To which life of the other board it wants a stream.
    pub connects: Option<Incarnation>,
    /// From when on.
    rest_until: Micros,
    /// Since when the volumes are wanted.
    since: Option<Micros>,
    began: Micros,
}

impl Standing {
    pub fn new(now: Micros, has_failed: bool) -> Self {
        Self {
            is_wanted: false,
            is_open: false,
            waits: true,
            is_short: false,
            patience: ReplicaRules::USUAL.patience(),
            may_leave: false,
            asked: None,
            lets_in: None,
            unfit: has_failed.then_some(Unfit::DiskFailed),
            unreadable: false,
            connects: None,
            rest_until: Micros(0),
            since: None,
            began: now,
        }
    }

    /// When it is to be looked at again, if nothing happens.
    pub fn deadline(&self, now: Micros) -> Micros {
        let greeted = self.since.unwrap_or(self.began).after(GREETING);
        let moments = [greeted, self.rest_until, now.after(self.patience)];
        let next = moments.into_iter().filter(|at| *at > now).min();
        next.unwrap_or(Micros(u64::MAX))
    }
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Takes in what the ledger says now.
    pub(super) fn decide(&mut self, now: Micros, known: &Known<'_>, board: &mut impl Board) {
        let set = known.replicas;
        let standing = &mut self.standing;
        standing.patience = set.rules.patience();
        // An operator waits for the other copy, also if the guest does not use its volumes.
        standing.is_wanted |= set.forced;
        if standing.is_wanted && standing.since.is_none() {
            standing.since = Some(now);
        }
        let is_old = |asked: &SetChange| asked.from != set.generation;
        if standing.asked.as_ref().is_some_and(is_old) {
            standing.asked = None;
        }
        if self.is_closed {
            return;
        }
        self.look_at_link(now, known);
        if self.standing.unfit.is_some() || self.marking.is_some() {
            return;
        }
        if set.in_sync.is_empty() {
            // Another may have gone on without this one.
            board.changes().belong_to(0);
            return self.find_newest(now, known);
        }
        let Some(own) = set.on(self.setup.board) else {
            self.standing.unfit = Some(Unfit::Older);
            return;
        };
        let fault = self.order.fault;
        if own.name != self.mark.name && !fault.is(Mutation::BlankDiskCounts) {
            self.standing.unfit = Some(Unfit::Lost);
            return;
        }
        // Whoever is to be let in counts as a member: from then on it may go on alone.
        let has_all = matches!(self.progress, Progress::Ends { flush } if self.flushed >= flush);
        let next = known
            .other
            .filter(|_| has_all || self.standing.lets_in == Some(set.generation));
        let members = set.in_sync.iter().map(|it| it.board);
        let mark = Mark {
            name: own.name,
            generation: set.generation,
            members: members.chain(next.map(|it| it.board)).collect(),
        };
        if mark != self.mark {
            self.marking = Some((mark, false));
            if !fault.is(Mutation::MarkLater) {
                return;
            }
        }
        let other = set.in_sync.iter().find(|it| it.board != self.setup.board);
        if let Some(other) = other {
            board.changes().belong_to(other.name);
        }
        let is_there = |replica: &Replica| {
            let its = known.other.filter(|it| it.board == replica.board);
            its.is_some_and(|it| it.is_in && it.incarnation == replica.incarnation)
        };
        self.standing.may_leave = other.is_some_and(is_there);
        let may_let_in = self.standing.lets_in == Some(set.generation)
            && !(self.link.is_none() && fault.is(Mutation::LateQuestionForgotten));
        let ends = matches!(self.progress, Progress::Ends { .. });
        let goes_on = self.standing.asked.is_some() && fault.is(Mutation::GoesOnUnasked);
        self.standing.waits = (other.is_some() && !goes_on) || may_let_in || ends;
        self.standing.is_short =
            set.in_sync.len() < set.rules.min_copies.into() && !fault.is(Mutation::TooFewCopies);
        let is_own_life = own.incarnation == self.setup.incarnation;
        match other {
            // It may have been let in, and is waited for until the ledger says.
            None if is_own_life && may_let_in && self.link.is_none() => self.ask(set, &[]),
            None if is_own_life && may_let_in => {}
            None if is_own_life => {
                self.standing.is_open = true;
                let mut sizes = self.sizes.iter().zip(&set.sizes);
                // The other board learns from the ledger that the volumes have grown.
                match sizes.any(|(own, known)| mib(*own) > *known) {
                    true => self.ask(set, &[]),
                    false => self.bring_up_to_date(now, known, board),
                }
            }
            Some(replica) if is_own_life && self.is_in_step(replica, set) => {
                self.standing.is_open = true;
            }
            Some(replica) if is_own_life && self.may_be_in_step(now, replica) => {}
            // Without a guest that uses them nothing happens to the volumes, and either replica is as good.
            _ if self.standing.is_wanted => {
                self.standing.is_open |= fault.is(Mutation::OpensUnasked);
                self.ask(set, &[]);
            }
            _ => {}
        }
    }

    /// Looks whether the stream is of use, and whether one is wanted.
    fn look_at_link(&mut self, now: Micros, known: &Known<'_>) {
        let other = known.other.filter(|it| it.is_in);
        if let Some(link) = &self.link {
            let takes = link
                .word
                .as_ref()
                .is_none_or(|it| it.standing == Takes::Ready);
            let is_there = other.is_some_and(|it| it.incarnation == link.to);
            let owes =
                !self.order.is_empty() || self.progress != Progress::InStep || self.fetch.is_some();
            if !owes {
                self.stepped = now;
            }
            let is_slow = now.since(self.stepped) >= self.standing.patience;
            let is_worn = link.is_worn();
            if !takes || !is_there || is_slow || is_worn || self.standing.unreadable {
                if is_there {
                    self.standing.rest_until = now.after(REST);
                }
                self.standing.unreadable = false;
                self.disconnect();
            }
        }
        let may = now >= self.standing.rest_until;
        self.standing.connects = other.filter(|_| may).map(|it| it.incarnation);
    }

    fn word(&self) -> Option<&Word> {
        self.link.as_ref()?.word.as_ref()
    }

    /// Whether a member of the set has the same bytes as this board. When that turns out, everything goes there from then on.
    fn is_in_step(&mut self, replica: &Replica, set: &Replicas) -> bool {
        let Some(link) = self.link.as_ref().filter(|it| it.to == replica.incarnation) else {
            return false;
        };
        match self.progress {
            Progress::InStep => return true,
            // It was let in just now.
            Progress::Ends { .. } if replica.name == self.other_name => {
                self.progress = Progress::InStep;
                let mark = Mark {
                    name: replica.name,
                    generation: set.generation,
                    members: self.mark.members,
                };
                self.push_mark(mark);
                return true;
            }
            _ => {}
        }
        let fault = self.order.fault;
        let has_all = |word: &Word| {
            let is_its = word.mark.name == replica.name || fault.is(Mutation::BlankDiskCounts);
            word.position.is_that_of(&self.position) && is_its
        };
        if !link.word.as_ref().is_some_and(has_all) {
            return false;
        }
        self.progress = Progress::InStep;
        self.owe_flushes();
        true
    }

    /// Whether a member of the set may yet turn out to have the same bytes.
    fn may_be_in_step(&self, now: Micros, replica: &Replica) -> bool {
        let is_heard = self.word().is_some();
        let since = self.standing.since.unwrap_or(now).max(self.standing.began);
        let is_late = self.standing.is_open || now.since(since) >= GREETING;
        self.standing.connects == Some(replica.incarnation) && !is_heard && !is_late
    }

    /// Asks for a set of this board and `others`.
    fn ask(&mut self, set: &Replicas, others: &[Replica]) {
        let its = self.word().map_or(0, |word| word.mark.generation);
        let mut in_sync = InSync::new();
        let all = [self.own_replica()];
        for replica in all.iter().chain(others) {
            let fits = in_sync.push(*replica).is_ok();
            debug_assert!(fits, "there are two replicas");
        }
        self.standing.asked = Some(SetChange {
            from: set.generation,
            // With the highest number there is none that the ledger takes.
            to: set
                .generation
                .max(self.mark.generation)
                .max(its)
                .saturating_add(1),
            in_sync,
            sizes: self.sizes.iter().map(|sectors| mib(*sectors)).collect(),
        });
    }

    /// The set has this board alone: the other one is brought up to date, and let in.
    fn bring_up_to_date(&mut self, now: Micros, known: &Known<'_>, board: &mut impl Board) {
        let set = known.replicas;
        let Some(other) = known.other else { return };
        let Some(mark) = self.word().map(|word| word.mark) else {
            return;
        };
        match self.progress {
            Progress::None if mark.generation > set.generation => {
                // It knows more than the ledger: it is not overwritten.
                self.standing.rest_until = now.after(REST);
                self.disconnect();
            }
            Progress::None => {
                self.progress = Progress::Sweeps { volume: 0, next: 0 };
                self.sweeps_all = !board.changes().knows(mark.name);
                self.push_mark(Mark {
                    name: 0,
                    generation: mark.generation,
                    members: BoardSet(0),
                });
            }
            // It was left out, and has everything all the same.
            Progress::InStep => self.end_sweep(),
            Progress::Ends { flush } if self.flushed >= flush => {
                let to = self.link.as_ref().map(|link| link.to);
                let replica = Replica {
                    board: other.board,
                    incarnation: to.unwrap_or(other.incarnation),
                    name: self.other_name,
                };
                self.standing.lets_in = Some(set.generation);
                self.ask(set, &[replica]);
            }
            _ => {}
        }
    }

    /// What this board has is what counts. Its replica has a name on its disk before the ledger knows that.
    fn found(&mut self, set: &Replicas) {
        if self.mark.name != 0 {
            return self.ask(set, &[]);
        }
        let name = self.setup.name;
        self.marking = Some((Mark { name, ..self.mark }, false));
    }

    /// The ledger does not know who is in step: the marks on both disks have to say it.
    fn find_newest(&mut self, now: Micros, known: &Known<'_>) {
        if !self.standing.is_wanted {
            return;
        }
        let (set, own, board) = (known.replicas, self.mark, self.setup.board);
        let is_first = set.first == board;
        if set.forced && is_first {
            // The other replica may have a higher generation, and is to be overwritten all the same.
            let since = self.standing.since.unwrap_or(now);
            let may_say = self.standing.connects.is_some() && now.since(since) < GREETING;
            if self.word().is_some() || !may_say {
                self.found(set);
            }
            return;
        }
        let is_member = own.name != 0 && own.members.has(board);
        if is_member && own.members == BoardSet(board.bit()) {
            return self.ask(set, &[]);
        }
        let (Some(other), Some(word)) = (known.other, self.word()) else {
            return;
        };
        let its = word.mark;
        let is_new = own.generation == 0 && its.generation == 0;
        if is_new && is_first {
            return self.found(set);
        }
        // This disk knows more than the ledger: a member whose replica was on a third board then may have the newest.
        let mut others = own.members.iter().filter(|it| *it != board);
        let is_elsewhere = own.generation > set.generation && others.any(|it| it != other.board);
        // A member whose disk says nothing of it has lost its replica, which may have been the newest.
        let has_answered = !is_elsewhere
            && (!own.members.has(other.board) || its.name != 0 || its.generation >= own.generation);
        if is_member && own.generation >= its.generation {
            if has_answered {
                self.ask(set, &[]);
            }
        } else if is_new || its.generation >= own.generation {
            self.standing.unfit = Some(Unfit::Older);
        }
    }
}

/// So many sectors in whole MiB.
fn mib(sectors: u64) -> u32 {
    u32::try_from(sectors.div_ceil((1 << 20) / SECTOR as u64)).unwrap_or(u32::MAX)
}
