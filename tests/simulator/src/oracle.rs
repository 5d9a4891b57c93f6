//! The god's eye: sees all boards at once, remembers everything, and says when a property does not hold.

pub mod announcers;
pub mod groups;

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use cluster_proto::ids::{BoardId, Epoch, Era, GuestId, Index, StorageId, Term};
use cluster_proto::node::Counters;
use cluster_proto::state::types::{Command, EventKind, Membership, Operation, Phase, Reason};
use cluster_proto::wire::message::Role;

use crate::handover::HandOvers;
use crate::known::Known;
use crate::machine::{BOARDS, GUESTS, Machine, SimNode, effective};
use crate::protection::Outputs;
use crate::stats::Stats;
pub use crate::violation::Violation;
use crate::violation::violation;
use crate::votes::Votes;
use announcers::Announcers;
use groups::Groups;

/// What was agreed in one era.
#[derive(Debug, Default)]
struct History {
    /// Hash of the entry at each index, from `first` on.
    agreed: HashMap<Index, u64>,
    /// Checksum of the cluster state at some indexes.
    cluster_states: HashMap<Index, u64>,
    /// The newest applied index, and whose node has it.
    newest: Index,
    /// The configuration there.
    membership: Membership,
    /// Whether a majority of its voters has ever been in it at once. Before that nothing can have been agreed in it.
    rooted: bool,
    /// Each guest's newest ownership epoch and owner, there.
    owners: [(Epoch, Option<BoardId>); GUESTS],
}

/// What the oracle remembers.
#[derive(Debug, Default)]
pub struct Oracle {
    histories: HashMap<Era, History>,
    /// The era that was founded last.
    newest_era: Era,
    /// Who led which term of which era.
    leaders: HashMap<(Era, Term), (usize, u64)>,
    /// Who was told to start which epoch of which guest.
    starts: HashMap<(Era, GuestId, Epoch), (usize, u64)>,
    /// The newest life of the second that the first has accepted, in its own life.
    lives: HashMap<(usize, u64, usize), u64>,
    /// How far each board has been looked at.
    looked: [(u64, Era, Index, Index); BOARDS],
    counters: [Counters; BOARDS],
    /// Which memories still exist, and of which history.
    alive: HashMap<StorageId, Era>,
    known: [Known; BOARDS],
    /// The boards whose disks were put back or swapped, or have lied.
    tampered: [bool; BOARDS],
    /// Who voted for whom.
    pub votes: Votes,
    /// What it knows of guests that move.
    pub moves: HandOvers,
    /// What it knows of guests with a standby.
    pub outputs: Outputs,
    /// Who announces each service address.
    pub announcers: Announcers,
    /// What it knows of groups.
    pub groups: Groups,
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Oracle {
    /// A board has booted.
    pub fn booted(&mut self, board: usize, machines: &[Machine]) {
        self.counters[board] = Counters::default();
        let node = &machines[board].node;
        self.looked[board] = (
            machines[board].life,
            node.era(),
            node.cluster_state().index,
            node.cluster_state().index,
        );
        self.read_back(node);
    }

    /// A memory that was on a disk is there again, unless it does not reach into the newest history.
    fn read_back(&mut self, node: &SimNode) {
        if !node.era().is_blank() && node.era() == self.newest_era {
            self.alive.insert(node.storage_id(), node.era());
        }
    }

    /// A board has died that had this `memory`; its disk remembers as much as that node.
    pub fn died(&mut self, board: usize, memory: StorageId, remembered: Option<&SimNode>) {
        self.alive.remove(&memory);
        self.votes.candidate_died(BoardId(board as u8));
        if let Some(node) = remembered {
            self.read_back(node);
            self.known[board] = Known::of(node);
        }
    }

    /// A board's disk may lack what it has acknowledged. No other board may ever drop its journal.
    pub fn tampered(&mut self, board: usize) {
        self.tampered[board] = true;
    }

    fn lives(&self, memory: StorageId, era: Era) -> bool {
        self.alive.get(&memory) == Some(&era)
    }

    /// A memory could not be read back.
    pub fn forgot(&mut self, memory: StorageId) {
        self.alive.remove(&memory);
    }

    /// Whether a majority of the voters of the newest era has lost its memory.
    #[must_use]
    pub fn majority_lost(&self) -> bool {
        let Some(history) = self.histories.get(&self.newest_era) else {
            return false;
        };
        let alive = history
            .membership
            .members()
            .filter(|voter_slot| self.lives(voter_slot.2, self.newest_era))
            .count();
        alive < history.membership.majority()
    }

    /// Whether the boards that remember cannot agree any more: too few are left of the agreed voters, or of those that
    /// the newest log among them names (a voter slot that was just given counts from the moment that it stands in a
    /// log).
    #[must_use]
    pub fn cannot_agree(&self) -> bool {
        if self.majority_lost() {
            return true;
        }
        let remembers = |known: &&Known| {
            known.era == self.newest_era && self.lives(known.memory, self.newest_era)
        };
        let newest = self
            .known
            .iter()
            .filter(remembers)
            .max_by_key(|known| known.log_end);
        newest.is_some_and(|known| {
            let alive = known
                .membership
                .members()
                .filter(|voter_slot| self.lives(voter_slot.2, self.newest_era));
            alive.count() < known.membership.majority()
        })
    }

    /// Whether a new history may begin: the newest cannot agree to anything any more; or never could, and has too few
    /// voters in it for that.
    fn may_found(&self, machines: &[Machine]) -> bool {
        match self.histories.get(&self.newest_era) {
            None => true,
            Some(history) if history.rooted => self.cannot_agree(),
            Some(history) => {
                let is_in = |memory: StorageId| {
                    let mut nodes = machines.iter().map(|machine| &machine.node);
                    // Who has joined it and received nothing cannot go on with it.
                    nodes.any(|node| {
                        let knows = node.cluster_state().index.0 > 0;
                        knows && (node.storage_id(), node.era()) == (memory, self.newest_era)
                    })
                };
                let members = history.membership.members();
                let inside = members.filter(|voter_slot| {
                    self.lives(voter_slot.2, self.newest_era) && is_in(voter_slot.2)
                });
                inside.count() < history.membership.majority()
            }
        }
    }

    /// The newest era.
    #[must_use]
    pub fn era(&self) -> Era {
        self.newest_era
    }

    /// A frame was accepted by `to` that `from` sent in its life `life`.
    pub fn accepted(
        &mut self,
        to: usize,
        from: usize,
        life: u64,
        touched: bool,
        machines: &[Machine],
    ) -> Result<(), Violation> {
        if touched {
            return violation(
                "authenticity",
                format!("board {to} accepted a corrupt frame"),
            );
        }
        let newest = self.lives.entry((to, machines[to].life, from)).or_default();
        if life < *newest {
            return violation(
                "freshness",
                format!("board {to} accepted life {life} of {from} after life {newest}"),
            );
        }
        *newest = life;
        Ok(())
    }

    /// A board is told to start a copy.
    pub fn start(
        &mut self,
        board: usize,
        guest: GuestId,
        epoch: Epoch,
        machines: &[Machine],
    ) -> Result<(), Violation> {
        let who = (board, machines[board].life);
        let first = *self
            .starts
            .entry((machines[board].node.era(), guest, epoch))
            .or_insert(who);
        if first == who {
            return Ok(());
        }
        violation(
            "one epoch, one copy",
            format!("guest {guest} epoch {epoch} started by {first:?} and {who:?}"),
        )
    }

    /// Looks at `board`, which has just done something, and at all others.
    pub fn check(
        &mut self,
        board: usize,
        now: u64,
        machines: &[Machine],
        stats: &mut Stats,
    ) -> Result<(), Violation> {
        let machine = &machines[board];
        let node = &*machine.node;
        self.one_leader(board, machine)?;
        let era = node.era();
        let (_, seen_era, seen_commit, seen_applied) = self.looked[board];
        let moved = era != seen_era
            || node.commit() != seen_commit
            || node.cluster_state().index != seen_applied;
        if moved && !era.is_blank() {
            self.history(board, machines, seen_era == era, seen_commit, stats)?;
        }
        self.looked[board] = (machine.life, era, node.commit(), node.cluster_state().index);
        let known = &mut self.known[board];
        if (known.memory, known.era, known.log_end) != (node.storage_id(), era, node.log_end()) {
            if known.memory != node.storage_id() {
                // One that takes another memory while it runs has nothing of the former one.
                self.alive.remove(&known.memory);
            }
            *known = Known::of(node);
        }
        self.count(board, node, stats);
        if node.counters().contradictions > 0 {
            return violation(
                "agreement",
                format!("board {board} was told what contradicts what is agreed"),
            );
        }
        if node.counters().journals_dropped > 0 && !self.tampered[board] {
            return violation(
                "honest journals stay",
                format!("board {board} dropped a journal that had all that it acknowledged"),
            );
        }
        self.announcers.check(board, now, machines, stats)?;
        if moved && era == self.newest_era {
            self.groups.check(node, now, stats)?;
        }
        self.moves.check(board, machine, now)?;
        self.one_copy(board, now, machines)?;
        self.outputs
            .check(board, now, machines, self.newest_era, stats)
    }

    fn one_leader(&mut self, board: usize, machine: &Machine) -> Result<(), Violation> {
        let node = &*machine.node;
        if node.role() != Role::Leader {
            return Ok(());
        }
        let who = (board, machine.life);
        let first = *self.leaders.entry((node.era(), node.term())).or_insert(who);
        if first == who {
            return Ok(());
        }
        violation(
            "one leader a term",
            format!(
                "term {} of {:?}: {first:?} and {who:?}",
                node.term(),
                node.era()
            ),
        )
    }

    fn history(
        &mut self,
        board: usize,
        machines: &[Machine],
        same_era: bool,
        seen_commit: Index,
        stats: &mut Stats,
    ) -> Result<(), Violation> {
        let node = &*machines[board].node;
        let era = node.era();
        self.alive.insert(node.storage_id(), node.era());
        if !self.histories.contains_key(&era) {
            self.founded(board, era, machines, stats)?;
        }
        let Some(history) = self.histories.get_mut(&era) else {
            return Ok(());
        };
        let from = if same_era { seen_commit } else { Index(0) };
        let mut index = node.commit();
        while index > from {
            let Some(entry) = node.entry(index) else {
                break;
            };
            let sum = hash(entry);
            let agreed = *history.agreed.entry(index).or_insert_with(|| {
                note(&entry.command, stats);
                sum
            });
            if agreed != sum {
                return violation(
                    "agreement",
                    format!("board {board} has another entry at {index} of {era:?}: {entry:?}"),
                );
            }
            index = index.previous();
        }
        let state = node.cluster_state();
        if state.index.0 == 0 {
            // It is still the package's.
            return Ok(());
        }
        if state.index.0.is_multiple_of(16) || !same_era {
            let sum = state.checksum();
            if *history.cluster_states.entry(state.index).or_insert(sum) != sum {
                return violation(
                    "agreement",
                    format!(
                        "board {board} has another ledger at {} of {era:?}",
                        state.index
                    ),
                );
            }
        }
        if state.index >= history.newest {
            history.newest = state.index;
            history.membership = state.membership;
            let remember = history.membership.members();
            let remember =
                remember.filter(|voter_slot| self.alive.get(&voter_slot.2) == Some(&era));
            history.rooted |= remember.count() >= history.membership.majority();
            for (at, owner) in history.owners.iter_mut().enumerate() {
                let id = GuestId(at as u16);
                let epoch = state.epoch(id);
                if epoch < owner.0 {
                    return violation(
                        "epochs grow",
                        format!("guest {id} went from {} to {epoch}", owner.0),
                    );
                }
                // A guest that waits for its fenced board must have no effects there either.
                let owned = state
                    .guest(id)
                    .filter(|guest| guest.phase != Phase::Unowned && !state.awaits_board(id));
                *owner = (epoch, owned.map(|guest| guest.owner));
            }
        }
        Ok(())
    }

    /// A node is in an era that was not seen before.
    fn founded(
        &mut self,
        board: usize,
        era: Era,
        machines: &[Machine],
        stats: &mut Stats,
    ) -> Result<(), Violation> {
        stats.see("founded");
        let founder = &self.known[board];
        let others = self.known.iter().enumerate();
        let mut more = others
            .filter(|(_, other)| self.lives(other.memory, other.era) && other.outdoes(founder));
        if let Some((other, known)) = more.next() {
            return violation(
                "newest state",
                format!("board {board} began {era:?} with {founder:?}, and {other} has {known:?}"),
            );
        }
        if !self.may_found(machines) {
            return violation(
                "memory",
                format!(
                    "{era:?} was founded while a majority of {:?} remembered",
                    self.newest_era
                ),
            );
        }
        self.newest_era = era;
        self.histories.insert(era, History::default());
        Ok(())
    }

    /// No two copies of a guest may have effects, and none in an epoch that is over.
    fn one_copy(&self, board: usize, now: u64, machines: &[Machine]) -> Result<(), Violation> {
        let node = &*machines[board].node;
        for guest in 0..GUESTS {
            let id = GuestId(guest as u16);
            let Some(epoch) = effective(&machines[board], guest, now) else {
                continue;
            };
            for (other, machine) in machines
                .iter()
                .enumerate()
                .filter(|&(other, _)| other != board)
            {
                if machine.on && effective(machine, guest, now).is_some() {
                    return violation(
                        "one copy",
                        format!("guest {guest} has effects on boards {board} and {other} at {now}"),
                    );
                }
            }
            if let Some(history) = self.histories.get(&node.era()) {
                let (newest, owner) = history.owners[guest];
                if (epoch, Some(node.board())) != (newest, owner) {
                    return violation(
                        "ownership",
                        format!(
                            "guest {id} has effects on board {board} in epoch {epoch}; agreed: {newest}, {owner:?}"
                        ),
                    );
                }
            }
        }
        Ok(())
    }

    fn count(&mut self, board: usize, node: &SimNode, stats: &mut Stats) {
        let new = *node.counters();
        let old = std::mem::replace(&mut self.counters[board], new);
        if new == old {
            return;
        }
        stats.see_many("forged", new.forged - old.forged);
        stats.see_many("unknown_life", new.unknown_life - old.unknown_life);
        stats.see_many("replay_refused", new.replayed - old.replayed);
        stats.see_many("leader_stepped_down", new.stepped_down - old.stepped_down);
        stats.see_many("snapshot_taken", new.snapshots - old.snapshots);
        stats.see_many("fence_held", new.fence_held - old.fence_held);
        stats.see_many("log_full", new.log_full - old.log_full);
        stats.see_many("era_left", new.eras_left - old.eras_left);
        stats.see_many(
            "journal_dropped",
            new.journals_dropped - old.journals_dropped,
        );
        stats.see_many("entries_replaced", new.truncated - old.truncated);
    }
}

fn note(command: &Command, stats: &mut Stats) {
    match command {
        Command::Configure {
            membership, board, ..
        } => {
            let given = membership
                .storage_id(*board)
                .is_some_and(|memory| memory.0 != 0);
            stats.see(if given { "seat_given" } else { "seat_vacated" });
        }
        Command::Join { .. } => stats.see("board_joined"),
        Command::Fence { .. } => stats.see("fenced"),
        Command::Stop {
            reason: Reason::Displaced,
            ..
        } => stats.see("guest_displaced"),
        Command::Stop {
            reason: Reason::Drained,
            ..
        } => stats.see("guest_drained"),
        Command::Retire {
            reason: Reason::Silent,
            ..
        } => stats.see("failover_delay_over"),
        Command::Send { .. } => stats.see("drained_live"),
        Command::Hand { .. } => stats.see("hand_over"),
        Command::Operate {
            operation: Operation::Commit { .. },
            ..
        } => stats.see("guest_created"),
        Command::Operate {
            operation: Operation::Dismiss { .. },
            ..
        } => stats.see("board_dismissed"),
        _ => {}
    }
}

/// What a happening of the cluster state is called, for traces.
#[must_use]
pub fn name(what: EventKind) -> &'static str {
    match what {
        EventKind::Founded => "founded",
        EventKind::Joined => "joined",
        EventKind::Fenced => "fenced",
        EventKind::Vacated => "vacated",
        EventKind::Seated => "seated",
        EventKind::Owned => "owned",
        EventKind::Ran => "ran",
        EventKind::Leaving => "leaving",
        EventKind::Left => "left",
        EventKind::Scaled => "scaled",
        EventKind::Moving => "moving",
        EventKind::Handed => "handed",
        EventKind::Stayed => "stayed",
        EventKind::Created => "created",
        EventKind::Deleted => "deleted",
        EventKind::Started => "started",
        EventKind::Stopped => "stopped",
        EventKind::Restarted => "restarted",
        EventKind::Drained => "drained",
        EventKind::Undrained => "undrained",
        EventKind::Disarmed => "disarmed",
        EventKind::Armed => "armed",
        EventKind::Admitted => "admitted",
        EventKind::Dismissed => "dismissed",
        EventKind::Revised => "revised",
        EventKind::Replaced => "replaced",
        EventKind::Described => "described",
        EventKind::Balancing => "balancing",
        EventKind::Unbalancing => "unbalancing",
        EventKind::InStep => "in_step",
        EventKind::OutOfStep => "out_of_step",
        EventKind::Forced => "forced",
        EventKind::Relocated => "relocated",
        EventKind::Rebuilding => "rebuilding",
        EventKind::Localized => "localized",
        EventKind::ServiceCreated => "service created",
        EventKind::ServiceChanged => "service changed",
        EventKind::ServiceDeleted => "service deleted",
        EventKind::Announced => "announced",
        EventKind::Healthy => "healthy",
        EventKind::Unhealthy => "unhealthy",
        EventKind::GroupCreated => "group created",
        EventKind::GroupChanged => "group changed",
        EventKind::GroupDeleted => "group deleted",
        EventKind::GroupResized => "group resized",
        EventKind::RollStarted => "roll started",
        EventKind::RollFinished => "roll finished",
        EventKind::MemberAdded => "member added",
        EventKind::MemberRetiring => "member retiring",
        EventKind::MemberRemoved => "member removed",
        EventKind::ShuttingDown => "shutting down",
        EventKind::Rebooting => "rebooting",
        EventKind::ButtonIgnored => "button ignored",
        EventKind::ButtonMissing => "button missing",
        EventKind::ClusterStopping => "cluster stopping",
        EventKind::ClusterHalting => "cluster halting",
        EventKind::ClusterResumed => "cluster resumed",
        EventKind::CheckPassed => "check passed",
        EventKind::CheckFailed => "check failed",
        EventKind::Protected => "protected",
        EventKind::Unprotected => "unprotected",
        EventKind::Backed => "backed",
        EventKind::Unbacked => "unbacked",
        EventKind::Continued => "continued",
        EventKind::Resumed => "resumed",
    }
}
