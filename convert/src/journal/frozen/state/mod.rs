//! The cluster state, which is Raft's replicated state machine: boards, guests and their owners, volumes, images,
//! services and the membership.

mod addresses;
mod announcers;
pub mod apply;
mod apply_operation;
mod backends;
pub(crate) mod backups;
mod balancing;
mod boards;
mod checks;
pub mod class;
mod cluster_shutdown;
pub mod command;
mod consistency;
mod conversion;
pub(crate) mod disks;
pub mod events;
mod failover_delay;
mod fence;
mod grant;
mod groups;
pub(crate) mod images;
mod keeping;
mod lives;
mod machine_options;
pub(crate) mod membership;
mod migration;
pub(crate) mod nic_rules;
pub(crate) mod operation;
mod options;
pub mod page;
mod page_v7;
mod page_v8;
mod page_v9;
mod policy;
mod protection;
mod reconcile;
pub(crate) mod records;
mod replica_policy;
mod replica_rules;
mod replicas;
mod restore;
mod services;
pub mod settings;
mod shutdown;
mod site_placements;
pub(crate) mod start_order;
pub mod timestamps;
mod updates;
mod versions;
mod volume_options;
mod volume_table;
mod volumes;

use alloc::vec;
use alloc::vec::Vec;

use cluster_proto::ids::{BoardId, BoardSet, Epoch, GuestId, Index, Tenure, Term};
pub use images::Images;
pub use volume_table::{GuestVolumes, VolumeTable};

use crate::journal::frozen::limits::{
    ANSWERS, BOARDS, DISCARDED_VOLUMES, EVENTS, GROUPS, GUESTS, REJOIN_GRACE_MS, SERVICES,
};
use announcers::Announcement;
use checks::CheckStatus;
use cluster_shutdown::ClusterShutdown;
use disks::BoardDisks;
use events::Event;
use groups::Group;
use membership::Membership;
use options::GuestOptions;
use page_v9::GuestAdditions;
use policy::GuestPolicy;
use records::{Board, CompletedRequest, Digest, Guest, Phase, RequestId};
use services::Service;
use settings::{ClusterSettings, GuestExtensions};
use site_placements::SitePlacements;
use timestamps::LogTimestamp;

/// A slot in the table of guests. The epoch outlives the guest, so a reused slot never repeats one.
#[derive(Clone, PartialEq, Eq)]
pub struct GuestEntry {
    pub epoch: Epoch,
    pub guest: Option<Guest>,
}

/// The cluster state. Its tables are allocated at their full length.
pub struct ClusterState {
    pub index: Index,
    pub term: Term,
    pub seats: Membership,
    pub seats_at: Index,
    pub disarmed: bool,
    pub boards: Vec<Option<Board>>,
    pub guests: Vec<GuestEntry>,
    pub volumes: VolumeTable,
    pub images: Images,
    pub events: Ring<Event, EVENTS>,
    pub answers: Ring<CompletedRequest, ANSWERS>,
    pub marks: Ring<LogTimestamp, EVENTS>,
    pub terms: ClusterSettings,
    pub outfits: Vec<GuestExtensions>,
    pub options: Vec<GuestOptions>,
    pub policies: Vec<GuestPolicy>,
    pub checks: Vec<CheckStatus>,
    pub additions: Vec<GuestAdditions>,
    pub rejoin_grace_ms: u32,
    pub backup_damage_at: u32,
    pub verification: backups::Verification,
    pub granted_guest: Option<GuestId>,
    pub services: Vec<Option<Service>>,
    pub announcements: heapless::Vec<Announcement, SERVICES>,
    pub unreachable: BoardSet,
    pub groups: Vec<Option<Group>>,
    pub disks: BoardDisks,
    pub discarded: Ring<u64, DISCARDED_VOLUMES>,
    pub extra_guest_slots: u16,
    pub configuration: Option<Digest>,
    pub cluster_shutdown: Option<ClusterShutdown>,
    pub placements: SitePlacements,
}

/// A ring buffer of the newest `N` items.
pub struct Ring<T, const N: usize> {
    items: Vec<T>,
    oldest: usize,
}

impl<T, const N: usize> Ring<T, N> {
    /// An empty ring.
    pub const fn new() -> Self {
        Self {
            items: Vec::new(),
            oldest: 0,
        }
    }

    /// Adds an item, overwriting the oldest if the ring is full.
    pub fn push(&mut self, item: T) {
        if self.items.len() < N {
            self.items.push(item);
        } else if let Some(slot) = self.items.get_mut(self.oldest) {
            *slot = item;
            self.oldest = (self.oldest + 1) % N;
        }
    }

    /// From the oldest to the newest.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        let (newer, older) = self.items.split_at(self.oldest.min(self.items.len()));
        older.iter().chain(newer)
    }
}

impl ClusterState {
    const NO_BOARD: Option<Board> = None;
    const NO_GUEST: GuestEntry = GuestEntry {
        epoch: Epoch(0),
        guest: None,
    };

    /// An empty cluster state, before any log entry.
    pub fn new() -> Self {
        Self {
            index: Index(0),
            term: Term(0),
            seats: Membership::NONE,
            seats_at: Index(0),
            disarmed: false,
            boards: vec![Self::NO_BOARD; BOARDS],
            guests: vec![Self::NO_GUEST; GUESTS],
            volumes: VolumeTable::new(),
            images: Images::new(),
            events: Ring::new(),
            answers: Ring::new(),
            marks: Ring::new(),
            terms: ClusterSettings::FIRST,
            outfits: vec![GuestExtensions::NONE; GUESTS],
            options: vec![GuestOptions::NONE; GUESTS],
            policies: vec![GuestPolicy::NONE; GUESTS],
            checks: vec![CheckStatus::NONE; GUESTS],
            additions: vec![GuestAdditions::NONE; GUESTS],
            rejoin_grace_ms: REJOIN_GRACE_MS,
            backup_damage_at: 0,
            verification: backups::Verification::NONE,
            granted_guest: None,
            services: vec![None; SERVICES],
            announcements: heapless::Vec::new(),
            unreachable: BoardSet(0),
            groups: vec![None; GROUPS],
            disks: BoardDisks::NONE,
            discarded: Ring::new(),
            extra_guest_slots: 0,
            configuration: None,
            cluster_shutdown: None,
            placements: SitePlacements::new(),
        }
    }

    /// The board `board`, if there is one.
    pub fn board(&self, board: BoardId) -> Option<&Board> {
        self.boards.get(board.at())?.as_ref()
    }

    /// The guest `guest`, if there is one.
    pub fn guest(&self, guest: GuestId) -> Option<&Guest> {
        self.guests.get(guest.at())?.guest.as_ref()
    }

    /// The newest ownership epoch of the slot `guest`.
    pub fn epoch(&self, guest: GuestId) -> Epoch {
        self.guests
            .get(guest.at())
            .map_or(Epoch(0), |slot| slot.epoch)
    }

    /// The tenure of `board`; zero if it has not joined, or was fenced.
    pub fn tenure(&self, board: BoardId) -> Tenure {
        self.board(board).map_or(Tenure(0), |board| board.tenure)
    }

    /// The boards, with their numbers.
    pub fn boards(&self) -> impl Iterator<Item = (BoardId, &Board)> {
        // BOARDS is at most 64.
        self.boards
            .iter()
            .enumerate()
            .filter_map(|(at, board)| Some((BoardId(at as u8), board.as_ref()?)))
    }

    /// The numbers of all its boards.
    pub fn board_set(&self) -> BoardSet {
        self.boards().map(|it| it.0).collect()
    }

    /// The guests, with their slots and epochs.
    pub fn guests(&self) -> impl Iterator<Item = (GuestId, Epoch, &Guest)> {
        // GUESTS is a small capacity, far below 65,536.
        self.guests[..self.guest_slots()]
            .iter()
            .enumerate()
            .filter_map(|(at, slot)| Some((GuestId(at as u16), slot.epoch, slot.guest.as_ref()?)))
    }

    /// A guest's volumes, in the order of its disks.
    pub fn volumes_of(&self, guest: GuestId) -> GuestVolumes<'_> {
        self.volumes.of(guest)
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
    pub fn answer(&self, id: &RequestId) -> Option<&CompletedRequest> {
        self.answers
            .items
            .iter()
            .find(|answered| answered.id == *id)
    }
}
