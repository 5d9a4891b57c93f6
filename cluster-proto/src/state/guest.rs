//! A guest as one value: who it is, what its operator has set, and what has become of it.
//!
//! Only its [`Definition`](super::definition::Definition) lies elsewhere, because that is large and a guest may have
//! two.

use heapless::Vec;

use super::ClusterState;
use super::backups::BackupRecord;
use super::checks::CheckStatus;
use super::definition::DefinitionSlot;
use super::keeping::Keeping;
use super::manager::Manager;
use super::policy::GuestPolicy;
use super::protection::ProtectionState;
use super::records::{Migration, Name, Origin, Phase, Reason, Share, Wanted};
use super::replicas::{ReplicaPlan, Replicas};
use super::shutdown::Shutdown;
use super::start_order::DependencyList;
use crate::checksum::fnv1a;
use crate::ids::{BoardId, BoardSet, GuestId, Index, Tenure, Uid};
use crate::limits::MIGRATIONS_PER_DAY;
use crate::wire::codec::record;

record! {
    /// Where and when a guest runs. All of this can change without a restart.
    #[derive(Copy)]
    GuestSettings {
        /// A guest of higher priority goes first, and may displace one of lower.
        priority: u8,
        /// Its anti-affinity set. Guests with the same number other than zero never share a board.
        apart: u8,
        /// Guests with the same number other than zero run on different boards where possible.
        prefer_apart: u8,
        /// The boards that it may run on; empty for all.
        allowed: BoardSet,
        /// The configured desired state. It takes effect when the guest is created, and when it changes.
        wanted: Wanted,
        /// True if it is exempt from automatic balancing.
        stay: bool,
    }
}

impl GuestSettings {
    /// The guest runs on any board, with the lowest priority.
    pub const DEFAULT: Self = Self {
        priority: 1,
        apart: 0,
        prefer_apart: 0,
        allowed: BoardSet(0),
        wanted: Wanted::Running,
        stay: false,
    };

    /// True if the guest may run on `board`.
    #[must_use]
    pub fn allows(&self, board: BoardId) -> bool {
        self.allowed.is_empty() || self.allowed.has(board)
    }
}

record! {
    /// The guest, and the version of its definition, on which a change is based.
    #[derive(Copy)]
    Revision {
        /// The guest's ID.
        uid: Uid,
        /// Counts the changes of its definitions: when one is committed, discarded or takes effect.
        number: u32,
    }
}

record! {
    /// A new definition that waits for its guest's next start.
    #[derive(Copy)]
    PendingChange {
        /// The new definition.
        definition: DefinitionSlot,
        /// Where its replicated volumes go; `None` if it has none, or keeps one that the guest has now.
        replicas: Option<ReplicaPlan>,
    }
}

record! {
    /// The range in which a guest's CPU cap follows its demand, in percent of one core.
    #[derive(Copy)]
    CapLimits {
        /// Its cap is never lower.
        least: u16,
        /// Its cap is never higher.
        most: u16,
    }
}

record! {
    /// The load for which the balancer migrated a guest away from a board.
    Overload {
        /// The board.
        board: BoardId,
        /// What was used of its cores, thousandths of all of them.
        busy: u16,
        /// What the guest waited for a core while others ran, thousandths of one.
        waited: u16,
    }
}

record! {
    /// A guest.
    Guest {
        /// Its ID, and the version of its definition.
        revision: Revision,
        /// Its name, unique in the cluster.
        name: Name,
        /// The log index of its creation; zero for a guest of the boot package.
        created_at: Index,
        /// What a board starts it from.
        definition: DefinitionSlot,
        /// What replaces that definition when the guest next has no owner.
        pending: Option<PendingChange>,
        /// Where and when it runs.
        settings: GuestSettings,
        /// Who manages it.
        manager: Manager,
        /// Its failover delay and check.
        policy: GuestPolicy,
        /// The guests that it starts after.
        after: DependencyList,
        /// Its share of CPU time.
        share: Share,
        /// The range of its automatic CPU cap; `None` if the cap is fixed.
        limits: Option<CapLimits>,
        /// Its desired state.
        wanted: Wanted,
        /// Its lifecycle phase.
        phase: Phase,
        /// Its board, or its last one when `phase` is `Unowned`.
        owner: BoardId,
        /// The owner's tenure in which it was assigned.
        tenure: Tenure,
        /// True if it has run since it was created.
        has_run: bool,
        /// How often it failed since it last ran for [`STEADY`](crate::limits::STEADY), or since the operator touched
        /// it.
        failures: u8,
        /// Why it last got or lost an owner.
        reason: Reason,
        /// Where the owner's copy comes from.
        origin: Origin,
        /// The shutdown in flight.
        shutdown: Option<Shutdown>,
        /// The state of its check.
        check: CheckStatus,
        /// The live migration in flight.
        moving: Option<Migration>,
        /// How many migrations were aborted since it got this owner, or since an operator's last command for it.
        stays: u8,
        /// Why the last migration was aborted.
        stay: Reason,
        /// The log indexes of its last migrations, oldest first.
        moves: Vec<Index, MIGRATIONS_PER_DAY>,
        /// The overload for which it was last rebalanced.
        strain: Option<Overload>,
        /// The state of its protection.
        protection: ProtectionState,
        /// The state of its replicated volumes.
        replicas: Replicas,
        /// What keepers have done since it had an owner.
        keeping: Keeping,
        /// The boards from which an operator has moved a copy away. What is left there may become a copy again.
        vacated: BoardSet,
        /// Its latest backups and trial restores.
        backup: BackupRecord,
    }
}

impl Guest {
    /// A guest that has never had an owner.
    #[must_use]
    pub fn new(uid: Uid, name: Name, settings: GuestSettings, definition: DefinitionSlot) -> Self {
        Self {
            revision: Revision { uid, number: 0 },
            name,
            created_at: Index(0),
            definition,
            pending: None,
            settings,
            manager: Manager::File,
            policy: GuestPolicy::NONE,
            after: DependencyList::new(),
            share: Share::DEFAULT,
            limits: None,
            wanted: settings.wanted,
            phase: Phase::Unowned,
            owner: BoardId(0),
            tenure: Tenure(0),
            has_run: false,
            failures: 0,
            reason: Reason::None,
            origin: Origin::Fresh {},
            shutdown: None,
            check: CheckStatus::NONE,
            moving: None,
            stays: 0,
            stay: Reason::None,
            moves: Vec::new(),
            strain: None,
            protection: ProtectionState::NONE,
            replicas: Replicas::NONE,
            keeping: Keeping::NONE,
            vacated: BoardSet(0),
            backup: BackupRecord::NONE,
        }
    }

    /// Its ID, which it keeps through renames and changes, and which no other guest ever gets.
    #[must_use]
    pub fn uid(&self) -> Uid {
        self.revision.uid
    }

    /// The boards that have its replicas, or get some with its pending change.
    pub(super) fn replica_boards(&self) -> BoardSet {
        self.replicas.boards | self.pending_plan().map_or(BoardSet(0), |it| it.boards)
    }

    /// The new set of replicas that it gets with its pending change.
    #[must_use]
    pub fn pending_plan(&self) -> Option<ReplicaPlan> {
        self.pending?.replicas
    }

    /// Makes changes that are based on its present definition fail.
    pub(super) fn advance_revision(&mut self) {
        self.revision.number = self.revision.number.wrapping_add(1);
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// The guest in slot `id`, to be changed. Outside this crate, that is only for a private copy of the state.
    pub fn guest_mut(&mut self, id: GuestId) -> Option<&mut Guest> {
        self.guests.get_mut(id.at())?.guest.as_mut()
    }

    pub(super) fn guests_mut(&mut self) -> impl Iterator<Item = &mut Guest> {
        let used = self.guest_slots();
        let slots = self.guests[..used].iter_mut();
        slots.filter_map(|it| it.guest.as_mut())
    }

    /// Changes a guest, if there is one in that slot.
    pub(super) fn update(&mut self, id: GuestId, change: impl FnOnce(&mut Guest)) {
        if let Some(guest) = self.guest_mut(id) {
            change(guest);
        }
    }

    /// The ID of a guest, group or service that the present log entry creates. Clusters differ in their IDs, and a
    /// reform from an old state repeats log positions, but not the time of day.
    #[must_use]
    pub fn new_uid(&self, name: &str) -> Uid {
        let time = self.timestamps.iter().last().map_or(0, |it| it.at);
        let cluster = self.cluster_id.unwrap_or_default().0;
        let seeds = [
            cluster,
            self.index.0,
            self.term.0,
            time,
            fnv1a(name.as_bytes()),
        ];
        Uid(fnv1a(seeds.map(u64::to_le_bytes).as_flattened()))
    }

    /// The range of a guest's automatic CPU cap.
    #[must_use]
    pub fn limits(&self, id: GuestId) -> Option<CapLimits> {
        self.guest(id)?.limits
    }

    /// True if a guest is exempt from automatic balancing.
    #[must_use]
    pub fn is_to_stay(&self, id: GuestId) -> bool {
        self.guest(id).is_some_and(|it| it.settings.stay)
    }

    /// A guest's soft anti-affinity set; zero for none.
    #[must_use]
    pub fn prefer_apart(&self, id: GuestId) -> u8 {
        self.guest(id).map_or(0, |it| it.settings.prefer_apart)
    }

    /// The log indexes of a guest's last migrations, oldest first.
    pub fn migrations_of(&self, id: GuestId) -> impl Iterator<Item = Index> {
        self.guest(id).into_iter().flat_map(|it| &it.moves).copied()
    }
}
