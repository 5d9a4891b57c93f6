//! The cluster state, which is Raft's replicated state machine: boards, guests and their owners, volumes, images,
//! services and the membership.
//!
//! It is a pure function of the initial state and the committed log, and never reads a clock. Start with [`types`] for
//! its records, [`command`] for the log's commands, and [`apply`] for how they change it. `apply` dispatches to one
//! file per subject, such as `fence`, `migration` and `protection`. After each entry, `reconcile` updates what is
//! derived for services and groups.
//!
//! [`events`] and [`timestamps`] keep a history for operators. [`page`] encodes the state for snapshots.

mod addresses;
mod announcers;
pub mod apply;
mod apply_operation;
mod backends;
mod backups;
mod balancing;
mod blank_volumes;
mod boards;
mod checks;
pub mod class;
mod cluster_shutdown;
pub mod command;
mod conversion;
mod creation;
mod definition;
mod detached;
pub(crate) mod disks;
mod drafts;
pub mod events;
mod failover_delay;
pub mod fault;
mod fence;
mod gained_volumes;
mod grant;
pub(crate) mod groups;
mod guest;
pub(crate) mod images;
mod keeping;
mod machine_options;
mod manager;
pub(crate) mod membership;
mod migration;
pub(crate) mod nics;
pub(crate) mod operation;
pub mod page;
mod policy;
mod protection;
pub mod readiness;
mod reboots;
mod reconcile;
pub(crate) mod records;
mod replica_moves;
mod replica_policy;
mod replica_rules;
mod replicas;
mod restore;
mod services;
pub mod settings;
mod shutdown;
mod site_placements;
pub mod size;
pub(crate) mod start_order;
pub mod timestamps;
pub mod types;
mod updates;
mod volume_identity;
mod volumes;

use heapless::Vec;
pub use images::Images;

use crate::ids::{BoardId, BoardSet, Epoch, GuestId, Index, Tenure, Term, Uid};
use crate::limits::{ANSWERS, EVENTS, GROUPS, REJOIN_GRACE_MS, SERVICES, STAGED_PARTS};
use crate::wire::codec::record;
use announcers::Announcement;
use cluster_shutdown::ClusterShutdown;
use definition::Definition;
use detached::DetachedVolume;
use disks::BoardDisks;
use drafts::DraftPart;
use events::Event;
use fault::Fault;
use groups::Group;
use guest::Guest;
use membership::Membership;
use records::{Board, CompletedRequest, Digest, Phase, RequestId};
use services::Service;
use settings::ClusterSettings;
use site_placements::SitePlacements;
use timestamps::LogTimestamp;

record! {
    /// A slot in the table of guests. The epoch outlives the guest, so a reused slot never repeats one.
    GuestEntry {
        /// The newest ownership epoch.
        epoch: Epoch,
        /// The guest, if the slot is in use.
        guest: Option<Guest>,
    }
}

/// The cluster state: `B` boards, `G` guests and pending changes with `D` volumes among them, and
/// [`IMAGES_PER_GUEST`](crate::limits::IMAGES_PER_GUEST) images for each guest.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct ClusterState<const B: usize, const G: usize, const D: usize> {
    /// The index of the last applied entry.
    pub index: Index,
    /// That entry's term.
    pub term: Term,
    /// The applied membership: the voters.
    pub membership: Membership,
    /// The log index of that membership.
    pub membership_at: Index,
    /// Whether failover is off everywhere.
    pub disarmed: bool,
    /// The boards, by number; numbers may be unused.
    pub boards: [Option<Board>; B],
    /// The guests, by slot.
    pub guests: [GuestEntry; G],
    /// The present and pending definitions of the guests.
    pub definitions: [Option<Definition>; G],
    /// The parts of drafts that are not committed yet, oldest first.
    pub staged: Vec<DraftPart, STAGED_PARTS>,
    /// The cluster's ID, which the first board that joins it decides. A reform keeps it, and a new founding does not.
    pub cluster_id: Option<Uid>,
    /// The tag of the last key that an operator has retired. Boot packages may still have it as their former key.
    pub retired_key: Option<u32>,
    /// The log index of the last entry that has added a local or replicated volume.
    pub volumes_added_at: Index,
    /// The images.
    pub images: Images<G>,
    /// The most recent events.
    pub events: Ring<Event, EVENTS>,
    /// The outcomes of recent operations, so that a retried one is not applied twice.
    pub answers: Ring<CompletedRequest, ANSWERS>,
    /// The timestamps of events.
    pub timestamps: Ring<LogTimestamp, EVENTS>,
    /// The cluster's settings.
    pub settings: ClusterSettings,
    /// The [rejoin grace](Self::rejoin_grace), in milliseconds.
    pub rejoin_grace_ms: u32,
    /// When damage was found in a repository of backups, in seconds since 1970; zero if none is known.
    pub backup_damage_at: u32,
    /// How far the schedule has read the backups back.
    pub verification: backups::Verification,
    /// The guest whose datagrams to the boards' ports for tools pass the switch.
    pub granted_guest: Option<GuestId>,
    /// The services, by slot.
    pub services: [Option<Service>; SERVICES],
    /// Which board has each service address.
    pub announcements: Vec<Announcement, SERVICES>,
    /// The boards that clients cannot reach, as the leader last found while there was a service.
    pub unreachable: BoardSet,
    /// The groups, by slot.
    pub groups: [Option<Group>; GROUPS],
    /// The boards that have a pool.
    pub disks: BoardDisks,
    /// The volumes that no guest has, oldest first. They count towards `D`.
    pub detached: Vec<DetachedVolume, D>,
    /// By how much [`Self::guest_slots`] exceeds [`FIRST_GUEST_SLOTS`](crate::limits::FIRST_GUEST_SLOTS).
    pub extra_guest_slots: u16,
    /// The image that holds the configuration's text.
    pub configuration: Option<Digest>,
    /// The shutdown of the whole cluster, until a board has booted again.
    pub cluster_shutdown: Option<ClusterShutdown>,
    /// The newest orders of a controller that places guests among clusters.
    pub placements: SitePlacements,
    /// A deliberate fault for tests of replicated volumes. It is not replicated.
    pub fault: Fault,
}

/// A ring buffer of the newest `N` items.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Ring<T, const N: usize> {
    items: Vec<T, N>,
    /// The position of the oldest item once the ring is full.
    oldest: usize,
}

impl<T, const N: usize> Ring<T, N> {
    /// An empty ring.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            items: Vec::new(),
            oldest: 0,
        }
    }

    /// Adds an item, overwriting the oldest if the ring is full.
    pub fn push(&mut self, item: T) {
        if let Err(item) = self.items.push(item)
            && let Some(slot) = self.items.get_mut(self.oldest)
        {
            *slot = item;
            self.oldest = (self.oldest + 1) % N;
        }
    }

    fn clear(&mut self) {
        self.items.clear();
        self.oldest = 0;
    }

    /// From the oldest to the newest.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        let (newer, older) = self.items.split_at(self.oldest.min(self.items.len()));
        older.iter().chain(newer)
    }

    /// How many.
    #[must_use]
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }
}

impl<T, const N: usize> Default for Ring<T, N> {
    fn default() -> Self {
        Self::new()
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    const NO_BOARD: Option<Board> = None;
    const NO_GUEST: GuestEntry = GuestEntry {
        epoch: Epoch(0),
        guest: None,
    };

    /// An empty cluster state, before any log entry.
    #[must_use]
    pub const fn new() -> Self {
        // As a constant it is copied once. An unoptimised build would put each table on the stack, too.
        const {
            Self {
                index: Index(0),
                term: Term(0),
                membership: Membership::NONE,
                membership_at: Index(0),
                disarmed: false,
                boards: [Self::NO_BOARD; B],
                guests: [Self::NO_GUEST; G],
                definitions: [const { None }; G],
                staged: Vec::new(),
                cluster_id: None,
                retired_key: None,
                volumes_added_at: Index(0),
                images: Images::new(),
                events: Ring::new(),
                answers: Ring::new(),
                timestamps: Ring::new(),
                settings: ClusterSettings::FIRST,
                rejoin_grace_ms: REJOIN_GRACE_MS,
                backup_damage_at: 0,
                verification: backups::Verification::NONE,
                granted_guest: None,
                services: [const { None }; SERVICES],
                announcements: Vec::new(),
                unreachable: BoardSet(0),
                groups: [const { None }; GROUPS],
                disks: BoardDisks::NONE,
                detached: Vec::new(),
                extra_guest_slots: 0,
                configuration: None,
                cluster_shutdown: None,
                placements: SitePlacements::new(),
                fault: Fault::NONE,
            }
        }
    }

    /// Empties the state in place, without a second copy on the stack.
    pub fn clear(&mut self) {
        self.index = Index(0);
        self.term = Term(0);
        self.membership = Membership::NONE;
        self.membership_at = Index(0);
        self.disarmed = false;
        self.boards.fill(None);
        self.guests.fill(Self::NO_GUEST);
        self.definitions.fill(None);
        self.staged.clear();
        self.cluster_id = None;
        self.retired_key = None;
        self.volumes_added_at = Index(0);
        self.images.clear();
        self.events.clear();
        self.answers.clear();
        self.timestamps.clear();
        self.settings = ClusterSettings::FIRST;
        self.rejoin_grace_ms = REJOIN_GRACE_MS;
        self.backup_damage_at = 0;
        self.verification = backups::Verification::NONE;
        self.granted_guest = None;
        self.services.fill(None);
        self.announcements.clear();
        self.unreachable = BoardSet(0);
        self.groups.fill(None);
        self.disks = BoardDisks::NONE;
        self.detached.clear();
        self.extra_guest_slots = 0;
        self.configuration = None;
        self.cluster_shutdown = None;
        self.placements.records.clear();
        self.placements.floor = 0;
        self.placements.moves.fill(0);
    }

    /// The board `board`, if there is one.
    #[must_use]
    pub fn board(&self, board: BoardId) -> Option<&Board> {
        self.boards.get(board.at())?.as_ref()
    }

    /// The guest `guest`, if there is one.
    #[must_use]
    pub fn guest(&self, guest: GuestId) -> Option<&Guest> {
        self.guests.get(guest.at())?.guest.as_ref()
    }

    /// The newest ownership epoch of the slot `guest`.
    #[must_use]
    pub fn epoch(&self, guest: GuestId) -> Epoch {
        self.guests
            .get(guest.at())
            .map_or(Epoch(0), |slot| slot.epoch)
    }

    /// The tenure of `board`; zero if it has not joined, or was fenced.
    #[must_use]
    pub fn tenure(&self, board: BoardId) -> Tenure {
        self.board(board).map_or(Tenure(0), |board| board.tenure)
    }

    /// The boards, with their numbers.
    pub fn boards(&self) -> impl Iterator<Item = (BoardId, &Board)> {
        // B is at most 64.
        self.boards
            .iter()
            .enumerate()
            .filter_map(|(at, board)| Some((BoardId(at as u8), board.as_ref()?)))
    }

    /// The numbers of all its boards.
    #[must_use]
    pub fn board_set(&self) -> BoardSet {
        self.boards().map(|it| it.0).collect()
    }

    /// The guests, with their slots and epochs.
    pub fn guests(&self) -> impl Iterator<Item = (GuestId, Epoch, &Guest)> {
        // G is a small capacity, far below 65,536.
        self.guests[..self.guest_slots()]
            .iter()
            .enumerate()
            .filter_map(|(at, slot)| Some((GuestId(at as u16), slot.epoch, slot.guest.as_ref()?)))
    }

    /// The guests that `board` owns.
    pub fn owned_by(&self, board: BoardId) -> impl Iterator<Item = (GuestId, Epoch, &Guest)> {
        self.guests()
            .filter(move |(_, _, guest)| guest.phase != Phase::Unowned && guest.owner == board)
    }

    /// The guests that need memory on `board`: those that it owns, and those that are migrating to it.
    pub fn bound_to(&self, board: BoardId) -> impl Iterator<Item = (GuestId, Epoch, &Guest)> {
        self.guests().filter(move |(_, _, guest)| {
            let arrives = guest.moving.as_ref().is_some_and(|order| order.to == board);
            arrives || (guest.phase != Phase::Unowned && guest.owner == board)
        })
    }

    /// The outcome of an operation, if it is recent enough.
    #[must_use]
    pub fn answer(&self, id: &RequestId) -> Option<&CompletedRequest> {
        self.answers
            .items
            .iter()
            .find(|answered| answered.id == *id)
    }
}

// A derived implementation would need a stack several times as large as the state.
impl<const B: usize, const G: usize, const D: usize> Clone for ClusterState<B, G, D> {
    fn clone(&self) -> Self {
        let mut copy = Self::new();
        copy.clone_from(self);
        copy
    }

    fn clone_from(&mut self, source: &Self) {
        // The pattern names every field, so that a new one cannot be forgotten.
        let Self {
            index,
            term,
            membership,
            membership_at,
            disarmed,
            boards,
            guests,
            definitions,
            staged,
            cluster_id,
            retired_key,
            volumes_added_at,
            images,
            events,
            answers,
            timestamps,
            settings,
            rejoin_grace_ms,
            backup_damage_at,
            verification,
            granted_guest,
            services,
            announcements,
            unreachable,
            groups,
            disks,
            detached,
            extra_guest_slots,
            configuration,
            cluster_shutdown,
            placements,
            fault,
        } = source;
        (self.index, self.term, self.disarmed) = (*index, *term, *disarmed);
        (self.membership, self.membership_at, self.fault) = (*membership, *membership_at, *fault);
        (self.unreachable, self.disks) = (*unreachable, *disks);
        self.extra_guest_slots = *extra_guest_slots;
        self.configuration = *configuration;
        self.cluster_shutdown = *cluster_shutdown;
        self.boards.clone_from_slice(boards);
        self.guests.clone_from_slice(guests);
        self.definitions.clone_from_slice(definitions);
        self.staged.clone_from(staged);
        self.cluster_id = *cluster_id;
        self.retired_key = *retired_key;
        self.volumes_added_at = *volumes_added_at;
        self.rejoin_grace_ms = *rejoin_grace_ms;
        self.backup_damage_at = *backup_damage_at;
        self.verification = *verification;
        self.granted_guest = *granted_guest;
        self.services.clone_from_slice(services);
        self.groups.clone_from_slice(groups);
        self.images.clone_from(images);
        self.events.clone_from(events);
        self.answers.clone_from(answers);
        self.timestamps.clone_from(timestamps);
        self.settings.clone_from(settings);
        self.announcements.clone_from(announcements);
        self.detached.clear();
        self.detached.extend(detached.iter().cloned());
        self.placements.records.clone_from(&placements.records);
        self.placements.floor = placements.floor;
        self.placements.moves.copy_from_slice(&placements.moves);
    }
}

impl<const B: usize, const G: usize, const D: usize> Default for ClusterState<B, G, D> {
    fn default() -> Self {
        Self::new()
    }
}
