//! What an owner makes of the cluster state: when its volumes open, for whom its writes wait, and for which in-sync set it asks.
//!
//! It acts on a set when the disks of all members say so, too ([`Mark`]). It never takes back a question that could still be carried out: whoever was to be let in is waited for until the
//! generation has changed.

use heapless::Vec;

use super::fault::Mutation;
use super::order::Entry;
use super::owner::{Owner, Part};
use super::peer::{Peer, Progress, Scope};
use super::staleness::Rounds;
use super::word::{Standing as Takes, Tail};
use super::{Board, Mark, PEERS, SECTOR};
use crate::bulk::Chunk;
use crate::ids::{BoardId, BoardSet, Incarnation, Micros, Span};
use crate::state::ClusterState;
use crate::state::types::{Replica, ReplicaRules, Replicas, SetChange};

/// How long a guest that starts waits for another replica to say that it has the same bytes. Without that it is brought up to date anew.
pub(super) const GREETING: Span = Span::millis(1_000);
/// After so long another stream is tried where one was refused.
const REST: Span = Span::millis(10_000);

/// What is known of the cluster.
#[derive(Clone, Copy, Debug)]
pub struct Known<'a> {
    /// What the cluster state says of the guest's replicas.
    pub replicas: &'a Replicas,
    /// The boards that have the other ones, or are to.
    pub others: &'a [Other],
}

/// Another replica's board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Other {
    /// Its number.
    pub board: BoardId,
    /// Its newest life that was let in.
    pub incarnation: Incarnation,
    /// Whether it is in the cluster.
    pub is_in: bool,
}

/// The boards of all other replicas.
pub type Others = Vec<Other, PEERS>;

impl Other {
    /// All that have these replicas beside `own`, which is one of their boards.
    #[must_use]
    pub fn all<const B: usize, const G: usize, const D: usize>(
        state: &ClusterState<B, G, D>,
        replicas: &Replicas,
        own: BoardId,
    ) -> Others {
        let other = |board| {
            let entry = state.board(board)?;
            Some(Self {
                board,
                incarnation: entry.incarnation,
                is_in: entry.tenure.0 != 0,
            })
        };
        let boards = replicas.boards.without(own).iter();
        boards.filter_map(other).take(PEERS).collect()
    }
}

impl Known<'_> {
    /// The life in which a board is in the cluster.
    fn life(&self, board: BoardId) -> Option<Incarnation> {
        let other = self.others.iter().find(|it| it.board == board && it.is_in);
        other.map(|it| it.incarnation)
    }
}

/// Why a guest cannot go on with the volumes of this board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unfit {
    /// Another replica has more.
    Older,
    /// The disk is not the one that was in step.
    Lost,
    /// The disk has failed.
    DiskFailed,
}

impl Mark {
    /// Whether a guest could ever get its volumes on the board whose disk says this. While the cluster state does not know who is in step, a copy without a name counts on the first board only.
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
    /// The boards for which writes wait.
    pub waits: BoardSet,
    /// The set has fewer members than the guest may go on with: it is answered nothing, and nothing more is taken.
    pub is_short: bool,
    /// How long another replica may take for a step.
    timeout: Span,
    /// Another member of the set is there, on which the guest can go on.
    pub may_leave: bool,
    /// For which set it asks.
    pub asked: Option<SetChange>,
    /// In which generation it has asked for these boards to be let in.
    lets_in: (u32, BoardSet),
    pub unfit: Option<Unfit>,
    /// Boards whose streams are to end, since too much of its own volumes could not be read, or a piece could not be
    /// written.
    pub given_up: BoardSet,
    /// In which generation all replicas were found in step, with their disks saying so. Nothing is to be decided until that changes, or a stream ends.
    pub whole_in: Option<(u32, ReplicaRules)>,
    rounds: Rounds,
    /// Those for which the peers have places.
    seated: BoardSet,
    /// Since when the volumes are wanted.
    pub since: Option<Micros>,
    began: Micros,
}

impl Standing {
    pub fn new(now: Micros, has_failed: bool) -> Self {
        Self {
            is_wanted: false,
            is_open: false,
            // A former owner may have asked to go on without anybody.
            waits: BoardSet::ALL,
            is_short: false,
            timeout: ReplicaRules::DEFAULT.timeout(),
            may_leave: false,
            asked: None,
            lets_in: (0, BoardSet(0)),
            unfit: has_failed.then_some(Unfit::DiskFailed),
            given_up: BoardSet(0),
            whole_in: None,
            rounds: Rounds::default(),
            seated: BoardSet(0),
            since: None,
            began: now,
        }
    }

    /// A turn begins. If the guest `has_written` since the last one, a [confirmation](super::staleness) may be due.
    pub fn count_turn(&mut self, has_written: bool) {
        if has_written {
            self.rounds.count_turn();
            self.whole_in = None;
        }
    }

    /// When it is to be looked at again, if nothing happens.
    pub fn deadline(&self, now: Micros) -> Micros {
        let greeted = self.since.unwrap_or(self.began).after(GREETING);
        let timeout = now.after(self.timeout);
        if greeted > now {
            greeted.min(timeout)
        } else {
            timeout
        }
    }
}

/// How the other members of the set stand to the owner.
#[derive(Default)]
struct Members {
    /// Those that have the same bytes.
    in_step: Vec<Replica, PEERS>,
    /// One has not, or is not known to.
    lack: bool,
    /// One may yet turn out to have them.
    may_answer: bool,
    /// The disk of one does not say yet what the owner's does.
    are_unmarked: bool,
    /// One has come further than this board, which has restarted.
    is_ahead: bool,
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Takes in what the cluster state says now.
    pub(super) fn decide(&mut self, now: Micros, known: &Known<'_>, board: &mut impl Board) {
        let set = known.replicas;
        let standing = &mut self.standing;
        standing.timeout = set.rules.timeout();
        // An operator waits for the other copies, also if the guest does not use its volumes.
        standing.is_wanted |= set.forced;
        if standing.is_wanted && standing.since.is_none() {
            standing.since = Some(now);
        }
        standing.asked.take_if(|it| it.from != set.generation);
        if standing.lets_in.0 != set.generation {
            standing.lets_in = (set.generation, BoardSet(0));
        }
        standing.rounds.follow(set);
        if self.is_closed {
            return;
        }
        self.seat(set.boards.without(self.setup.board));
        self.note_member_names(set);
        (0..PEERS).for_each(|at| self.look_at_stream(at, now, known));
        self.standing.given_up = BoardSet(0);
        if self.standing.unfit.is_some() || self.marking.is_some() {
            return;
        }
        if set.in_sync.is_empty() {
            // Another may have gone on without this one.
            (0..PEERS).for_each(|at| board.changes().belong_to(at, 0));
            // The volumes may have been local, restored or imported since their checksums were kept.
            if let Some(intents) = board
                .intents()
                .filter(|_| set.forced || set.generation == 0)
            {
                intents.unsettle();
                if !intents.is_recorded() {
                    return;
                }
            }
            return self.find_newest(now, set, board);
        }
        if self.standing.whole_in == Some((set.generation, set.rules)) {
            return;
        }
        match set.on(self.setup.board) {
            None => self.standing.unfit = Some(Unfit::Older),
            Some(own)
                if own.name != self.mark.name
                    && !self.order.fault.is(Mutation::BlankDiskCounts) =>
            {
                self.standing.unfit = Some(Unfit::Lost);
            }
            Some(own)
                if own.incarnation != self.setup.incarnation
                    && self.mark.is_stale(set)
                    && !self.order.fault.is(Mutation::StaleMarkCounts) =>
            {
                self.standing.unfit = Some(Unfit::Lost);
            }
            Some(own) => self.act_on_set(now, own, known, board),
        }
    }

    /// The set is known, and has this board's replica, `own`.
    fn act_on_set(
        &mut self,
        now: Micros,
        own: &Replica,
        known: &Known<'_>,
        board: &mut impl Board,
    ) {
        let (set, fault) = (known.replicas, self.order.fault);
        let (members, lets_in) = (set.members(), self.standing.lets_in.1);
        let ready = self.ready() - members;
        // Whoever is to be let in counts as a member: from then on it may go on alone.
        let mark = Mark {
            name: own.name,
            generation: set.generation,
            members: members | ready | lets_in,
        };
        if mark != self.mark {
            self.marking = Some((mark, false));
            if !fault.is(Mutation::MarkLater) {
                return;
            }
        }
        let is_own_life = own.incarnation == self.setup.incarnation;
        let others = self.look_at_members(now, known, (mark, is_own_life), board);
        if others.is_ahead && self.standing.asked.is_none() {
            return self.defer(board);
        }
        let is_marked = !others.are_unmarked || fault.is(Mutation::MembersUnmarked);
        let ends = self.those(|it| matches!(it, Progress::Ends { .. }));
        let forgets = fault.is(Mutation::LateQuestionForgotten);
        let awaited = match forgets {
            true => lets_in & self.those(|_| true),
            false => lets_in,
        };
        let standing = &mut self.standing;
        let waits = (members | awaited | ends).without(own.board);
        standing.waits = match &standing.asked {
            Some(asked) if fault.is(Mutation::GoesOnUnasked) => {
                let stay: BoardSet = asked.in_sync.iter().map(|it| it.board).collect();
                (stay | ends).without(own.board)
            }
            _ if is_marked => waits,
            _ => standing.waits | waits,
        };
        standing.is_short =
            set.in_sync.len() < set.rules.min_copies.into() && !fault.is(Mutation::TooFewCopies);
        if others.lack || !is_own_life {
            // Without a guest that uses them nothing happens to the volumes, and any member is as good.
            if standing.is_wanted && !others.may_answer {
                standing.is_open |= fault.is(Mutation::OpensUnasked);
                self.ask(set, &others.in_step);
            }
            return;
        }
        standing.is_open = true;
        let mut sizes = self.sizes.iter().zip(&set.sizes);
        // Other boards learn from the cluster state that the volumes have grown.
        let have_grown = sizes.any(|(own, known)| mib(*own) > *known);
        // Whoever was to be let in, and has lost its stream, is waited for until the generation has changed.
        if have_grown || !ready.covers(lets_in) && !forgets {
            self.ask(set, &others.in_step);
        } else if !ready.is_empty() && is_marked {
            self.let_in(set, others.in_step, ready);
        } else if let Some(to) = self.standing.rounds.next_generation(set)
            && !others.are_unmarked
        {
            self.ask(set, &others.in_step);
            if let Some(asked) = &mut self.standing.asked {
                asked.to = to;
            }
        } else if members == set.boards && !others.are_unmarked {
            self.standing.whole_in = Some((set.generation, set.rules));
        }
        for at in 0..PEERS {
            if self.peers[at].board.is_some_and(|it| !mark.members.has(it)) {
                self.bring_up_to_date(at, now, (set, have_grown), board);
            }
        }
    }

    /// Gives these boards a place each, and no other.
    fn seat(&mut self, boards: BoardSet) {
        if core::mem::replace(&mut self.standing.seated, boards) == boards {
            return;
        }
        self.standing.whole_in = None;
        for at in 0..PEERS {
            if self.peers[at].board.is_some_and(|it| !boards.has(it)) {
                self.disconnect(at);
                self.peers[at] = Peer::VACANT;
            }
        }
        for board in boards.iter() {
            if self.place(board).is_none()
                && let Some(peer) = self.peers.iter_mut().find(|it| it.board.is_none())
            {
                peer.board = Some(board);
            }
        }
    }

    /// Looks whether the stream to the peer in that place is of use, and whether one is wanted.
    fn look_at_stream(&mut self, at: usize, now: Micros, known: &Known<'_>) {
        let life = self.peers[at].board.and_then(|it| known.life(it));
        let owes = self.peers[at].stream.as_ref().map(|it| self.awaits(it));
        let Peer {
            stream, rest_until, ..
        } = &mut self.peers[at];
        if let Some(stream) = stream {
            if owes == Some(false) {
                stream.stepped = now;
            }
            let takes = (stream.word.as_ref()).is_none_or(|it| it.standing == Takes::Ready);
            let is_there = life == Some(stream.link.to);
            let is_slow = now.since(stream.stepped) >= self.standing.timeout;
            let is_over = stream.link.is_worn() || self.standing.given_up.has(stream.board);
            if !takes || !is_there || is_slow || is_over {
                // One that has answered, and was sent nothing since, is only asked anew: two have to be heard at the same time.
                let is_idle = takes && stream.word.is_some() && stream.progress == Progress::None;
                if is_there && !is_idle {
                    *rest_until = now.after(REST);
                }
                self.disconnect(at);
            }
        }
        let peer = &mut self.peers[at];
        peer.connects = life.filter(|_| now >= peer.rest_until);
    }

    /// The replicas that were brought up to date and have flushed that. So have all members: none of these has less than such a one.
    fn ready(&self) -> BoardSet {
        let streams = self.streams().filter(|it| {
            matches!(it.progress, Progress::Ends { flush } if it.flushed.min(self.confirmed) >= flush)
        });
        streams.map(|it| it.board).collect()
    }

    /// Finds out how the other members stand, and has their disks say what `mark` does. None is in step with a board that has restarted.
    fn look_at_members(
        &mut self,
        now: Micros,
        known: &Known<'_>,
        (mark, is_own_life): (Mark, bool),
        board: &mut impl Board,
    ) -> Members {
        let (set, mut members) = (known.replicas, Members::default());
        let since = self.standing.since.unwrap_or(now).max(self.standing.began);
        // After a restart only another member can tell that this disk has gone back in time, so it gets longer.
        let limit = match is_own_life {
            true => GREETING,
            false => GREETING.max(self.standing.timeout),
        };
        let is_late = self.standing.is_open || now.since(since) >= limit;
        self.standing.may_leave = false;
        for replica in &set.in_sync {
            let Some(at) = self.place(replica.board) else {
                continue;
            };
            board.changes().belong_to(at, replica.name);
            self.standing.may_leave |= known.life(replica.board) == Some(replica.incarnation);
            let is_in_step = is_own_life && self.is_in_step(at, replica, set, board);
            members.is_ahead |= !is_own_life && self.is_behind(at, replica, set);
            let peer = &mut self.peers[at];
            if let Some(stream) = peer.stream.as_mut().filter(|_| is_in_step) {
                let name = replica.name;
                members.are_unmarked |= !stream.keep_marked(Mark { name, ..mark });
                members.in_step.extend([*replica]);
            } else {
                let is_heard = peer.stream.as_ref().is_some_and(|it| it.word.is_some());
                // After a restart any member that is there has to show its turn number.
                let is_there =
                    (peer.connects).is_some_and(|life| !is_own_life || life == replica.incarnation);
                members.may_answer |= is_there && !is_heard && !is_late;
                (members.lack, members.are_unmarked) = (true, true);
            }
        }
        members
    }

    /// Whether the member in that place has the same bytes as this board. When that turns out, everything goes there from then on.
    fn is_in_step(
        &mut self,
        at: usize,
        replica: &Replica,
        set: &Replicas,
        board: &mut impl Board,
    ) -> bool {
        let stream = self.peers[at].stream.as_mut();
        let Some(stream) = stream.filter(|it| it.link.to == replica.incarnation) else {
            return false;
        };
        let fault = self.order.fault;
        let is_its = |name| name == replica.name || fault.is(Mutation::BlankDiskCounts);
        match stream.progress {
            Progress::InStep => return true,
            // It was let in just now.
            Progress::Ends { .. } if replica.name == stream.name => {}
            Progress::None if stream.had(&self.position, is_its) => {
                // A mark that names more boards may be about to give way to one that a former stream has brought.
                let mark = stream.word.as_ref().map(|it| it.mark);
                stream.mark = mark
                    .filter(|it| it.members == set.members())
                    .unwrap_or(Mark::NONE);
                // What is under way is there, but for flushes.
                for Entry { part: item, .. } in self.order.iter_mut() {
                    match item.part {
                        Part::Flush { .. } => item.owed.set(replica.board, !item.answered),
                        _ => item.had.set(replica.board, true),
                    }
                }
            }
            _ => return false,
        }
        stream.progress = Progress::InStep;
        board.changes().note_level(replica.board);
        true
    }

    /// The highest generation that the cluster state or any disk that has answered knows.
    pub(super) fn newest_generation(&self, set: &Replicas) -> u32 {
        let words = self.streams().filter_map(|it| it.word.as_ref());
        let known = words.map(|it| it.mark.generation);
        known.fold(set.generation.max(self.mark.generation), u32::max)
    }

    /// Asks for a set of this board and `others`.
    pub(super) fn ask(&mut self, set: &Replicas, others: &[Replica]) {
        let newest = self.newest_generation(set);
        let own = [self.own_replica()];
        self.standing.asked = Some(SetChange {
            from: set.generation,
            // With the highest number there is none that the cluster state takes.
            to: newest.saturating_add(1),
            in_sync: own.iter().chain(others).copied().collect(),
            sizes: self.sizes.iter().map(|sectors| mib(*sectors)).collect(),
        });
    }

    /// Asks for a set that has the replicas of these boards, too.
    fn let_in(&mut self, set: &Replicas, mut others: Vec<Replica, PEERS>, boards: BoardSet) {
        let streams = self.streams().filter(|it| boards.has(it.board));
        others.extend(streams.map(|it| Replica {
            board: it.board,
            incarnation: it.link.to,
            name: it.name,
        }));
        self.standing.lets_in.1 = boards;
        self.ask(set, &others);
    }

    /// The peer in that place is no member: it is brought up to date, once the cluster state knows that the volumes `have_grown`.
    fn bring_up_to_date(
        &mut self,
        at: usize,
        now: Micros,
        (set, have_grown): (&Replicas, bool),
        board: &mut impl Board,
    ) {
        let Some(stream) = &mut self.peers[at].stream else {
            return;
        };
        let Some((mark, tail)) = stream.word.as_ref().map(|it| (it.mark, it.tail)) else {
            return;
        };
        match stream.progress {
            Progress::None if have_grown => {}
            Progress::None if mark.generation > set.generation => {
                // It knows more than the cluster state: it is not overwritten.
                self.peers[at].rest_until = now.after(REST);
                self.disconnect(at);
            }
            Progress::None => {
                let changes = board.changes();
                let may_be_ahead = changes.may_be_ahead(stream.board)
                    && !self.order.fault.is(Mutation::TailIgnored);
                let has_gone_back = (stream.extension)
                    .is_some_and(|it| changes.has_gone_back(at, it.turn_number))
                    && !self.order.fault.is(Mutation::ReturningTurnIgnored);
                let is_known = changes.knows(at, mark.name) && !has_gone_back;
                stream.scope = match (is_known, may_be_ahead) {
                    (true, false) => Scope::Changes,
                    (true, true) if tail != Tail::Unknown => Scope::ChangesAndTail,
                    _ => Scope::All,
                };
                self.begin_sweep(at, mark.generation);
            }
            // It was left out, and has everything all the same.
            Progress::InStep => self.end_sweep(at),
            Progress::Sweeps { .. } | Progress::Ends { .. } => {}
        }
    }
}

/// So many sectors in whole MiB.
fn mib(sectors: u64) -> u32 {
    u32::try_from(sectors.div_ceil((1 << 20) / SECTOR as u64)).unwrap_or(u32::MAX)
}
