//! The names under which earlier releases published this crate's items. All are deprecated: use the new ones.
//!
//! Each `in_*` module holds the former names of one module, which re-exports them. Enums, traits and the like are plain
//! re-exports, since a type alias cannot stand in for them everywhere; the compiler does not warn about those.
#![allow(missing_docs, reason = "each item is documented under its new name")]

use crate::agent::{Agent, AgentHost};
use crate::balance::{Balancer, CapScaler, Controller, Rebalancing};
use crate::bulk::frame::{Body, StreamId, StreamKey};
use crate::bulk::{Ack, Chunk, ReceiveWindow, ReceiverStatus, SendWindow};
use crate::client::Client;
use crate::detector::Detector;
use crate::ids::{
    BoardId, BoardSet, Epoch, GuestId, Index, Micros, MigrationId, Span, StorageId, Tenure,
};
use crate::lease::{Lease, Promise};
use crate::log::Log;
use crate::manifest::{NicRules, ReplicaRules};
use crate::node::{FrameKey, JournalError, Node, Recovered, Sink};
use crate::ntp::Response;
use crate::replication::changes::Changes;
use crate::replication::follower::Follower;
use crate::replication::owner::{ClusterView, Owner, OwnerError, Send};
use crate::replication::queue::{RequestQueue, SectorRange};
use crate::replication::read_repair::RepairStart;
use crate::replication::status::FollowerStatus;
use crate::replication::{Board, Position, ResyncStats};
use crate::service::fetch::Fetch;
use crate::service::load::{BoardLoad, GuestLoad};
use crate::service::seal::Seal;
use crate::service::time::Source;
use crate::shares::Claim;
use crate::state::ClusterState;
use crate::state::class::{Class, Incompatibility};
use crate::state::command::Command;
use crate::state::settings::{CapLimits, ClusterSettings, DeviceSpec, Overload};
use crate::state::types::{
    Digest, Image, Membership, ProtectionState, Replica, ReplicaObstacle, SetChange,
};
use crate::timing::Timing;
use crate::wire::auth::Authenticator;
use crate::wire::frame::Party;

pub mod in_root {

    #[deprecated = "use `journal_area`"]
    pub mod area {
        pub use crate::journal_area::*;
        #[deprecated = "use `JournalWriter`"]
        pub type Scribe<'a> = crate::journal_area::JournalWriter<'a>;
    }

    #[deprecated = "use `guest_from_state`"]
    pub mod described {
        pub use crate::guest_from_manifest::overlay_mib;
        pub use crate::guest_from_state::DefinitionError as Undescribed;
        pub use crate::guest_from_state::GuestDefinition as Described;
        pub use crate::guest_from_state::guest_definition as describe;
        pub use crate::guest_from_state::{is_packed, memory_mib};
        pub use crate::state::types::NO_IMAGE;
    }

    #[deprecated = "use `initial_state` and `guest_from_manifest`"]
    pub mod first {
        pub use crate::guest_from_manifest::{guest_spec, guest_volume};
        pub use crate::initial_state::InitialStateError as FirstError;
        pub use crate::initial_state::initial_state as first_ledger;
    }

    #[deprecated = "use `initial_state`"]
    pub mod first_ledger {
        pub use crate::initial_state::InitialStateError as FirstError;
        pub use crate::initial_state::initial_state as first_ledger;
        pub use crate::initial_state::*;
    }

    #[deprecated = "use `guest_from_state`"]
    pub mod from_ledger {
        pub use crate::guest_from_state::DefinitionError as Undescribed;
        pub use crate::guest_from_state::guest_definition as describe;
        pub use crate::guest_from_state::strip_uncommitted_rules as without_unagreed;
        pub use crate::guest_from_state::*;
        #[deprecated = "use `GuestDefinition`"]
        pub type Described = crate::guest_from_state::GuestDefinition;
    }

    #[deprecated = "use `guest_from_manifest`"]
    pub mod from_manifest {
        pub use crate::guest_from_manifest::default_device_spec as usual_gear;
        pub use crate::guest_from_manifest::device_spec_of as gear_of;
        pub use crate::guest_from_manifest::serial_of as short;
        pub use crate::guest_from_manifest::*;
    }

    #[deprecated = "use `state`"]
    pub mod ledger {
        pub use crate::state::*;
        #[deprecated = "use `ClusterState`"]
        pub type Ledger<const B: usize, const G: usize, const D: usize> =
            crate::state::ClusterState<B, G, D>;
        #[deprecated = "use `GuestEntry`"]
        pub type Place = crate::state::GuestEntry;

        #[deprecated = "use `state::types`"]
        pub mod apply {
            pub use crate::state::types::NO_NUMBER;
        }

        #[deprecated = "use `state::class`"]
        pub mod class {
            pub use crate::state::class::Incompatibility as Difference;
            pub use crate::state::class::*;
        }

        #[deprecated = "use `state::timestamps`"]
        pub mod clock {
            pub use crate::state::timestamps::*;
            #[deprecated = "use `LogTimestamp`"]
            pub type Mark = crate::state::timestamps::LogTimestamp;
        }

        #[deprecated = "use `state::command`"]
        pub mod decree {
            pub use crate::state::command::Command as Decree;
            pub use crate::state::command::*;
        }

        #[deprecated = "use `state::events`"]
        pub mod events {
            pub use crate::state::events::EventKind as Happening;
            pub use crate::state::events::*;
        }

        #[deprecated = "use `state::settings`"]
        pub mod terms {
            pub use crate::state::settings::*;
            #[deprecated = "use `DiskSpec`"]
            pub type DiskGear = crate::state::settings::DiskSpec;
            #[deprecated = "use `DeviceSpec`"]
            pub type Gear = crate::state::settings::DeviceSpec;
            #[deprecated = "use `CapLimits`"]
            pub type Limits = crate::state::settings::CapLimits;
            #[deprecated = "use `GuestExtensions`"]
            pub type Outfit = crate::state::settings::GuestExtensions;
            #[deprecated = "use `Overload`"]
            pub type Strain = crate::state::settings::Overload;
            #[deprecated = "use `ClusterSettings`"]
            pub type Terms = crate::state::settings::ClusterSettings;
        }

        #[deprecated = "use `state::types`"]
        pub mod types {
            pub use crate::state::types::Command as Decree;
            pub use crate::state::types::EventKind as Happening;
            pub use crate::state::types::Incompatibility as Difference;
            pub use crate::state::types::ReplicaObstacle as Hindrance;
            pub use crate::state::types::fetched_marker as second;
            pub use crate::state::types::*;
            #[deprecated = "use `CompletedRequest`"]
            pub type Answered = crate::state::types::CompletedRequest;
            #[deprecated = "use `Standby`"]
            pub type Backup = crate::state::types::Standby;
            #[deprecated = "use `DiskSpec`"]
            pub type DiskGear = crate::state::types::DiskSpec;
            #[deprecated = "use `DeviceSpec`"]
            pub type Gear = crate::state::types::DeviceSpec;
            #[deprecated = "use `CapLimits`"]
            pub type Limits = crate::state::types::CapLimits;
            #[deprecated = "use `Migration`"]
            pub type Move = crate::state::types::Migration;
            #[deprecated = "use `GuestExtensions`"]
            pub type Outfit = crate::state::types::GuestExtensions;
            #[deprecated = "use `Membership`"]
            pub type Seats = crate::state::types::Membership;
            #[deprecated = "use `ProtectionState`"]
            pub type Shelter = crate::state::types::ProtectionState;
            #[deprecated = "use `Overload`"]
            pub type Strain = crate::state::types::Overload;
            #[deprecated = "use `ClusterSettings`"]
            pub type Terms = crate::state::types::ClusterSettings;
        }
    }

    #[deprecated = "use `timing`"]
    pub mod pace {
        pub use crate::timing::LEASE_MS_MAX as PATIENCE_MS_MAX;
        pub use crate::timing::LEASE_MS_MIN as PATIENCE_MS_MIN;
        pub use crate::timing::*;
        #[deprecated = "use `Timing`"]
        pub type Pace = crate::timing::Timing;
    }
}

pub mod in_agent {
    pub use crate::agent::AgentHost as Hands;
    pub use crate::agent::ArrivalStatus as Awaiting;
    pub use crate::agent::GuestHost as Guests;
    pub use crate::agent::RestoreProgress as Brought;

    #[deprecated = "use `agent::peers`"]
    pub mod book {
        pub use crate::agent::peers::*;
        #[deprecated = "use `PeerTable`"]
        pub type Book<const B: usize> = crate::agent::peers::PeerTable<B>;
    }
}

pub mod in_balance {
    pub use crate::balance::COOLDOWN as REST;
    pub use crate::balance::MAX_REPORT_AGE as FRESH;
    pub use crate::balance::SHORTAGE_DURATION as PATIENCE;
    #[deprecated = "use `CapScaler`"]
    pub type Need = crate::balance::CapScaler;
    #[deprecated = "use `Rebalancing`"]
    pub type Relief = crate::balance::Rebalancing;
    #[deprecated = "use `Controller`"]
    pub type Steering<const B: usize, const G: usize> = crate::balance::Controller<B, G>;
}

pub mod in_bulk {
    pub use crate::bulk::MIN_WINDOW as LEAST_WINDOW;
    pub use crate::bulk::ReceiverStatus as Verdict;
    pub use crate::bulk::SAFE_CHUNK as SHORT;
    pub use crate::bulk::TARGET_DELAY as DELAY;
    #[deprecated = "use `ReceiveWindow`"]
    pub type Incoming<R> = crate::bulk::ReceiveWindow<R>;
    #[deprecated = "use `SendWindow`"]
    pub type Outgoing<R> = crate::bulk::SendWindow<R>;
    #[deprecated = "use `SaveSummary`"]
    pub type Saved = crate::bulk::SaveSummary;
    #[deprecated = "use `Ack`"]
    pub type Seen = crate::bulk::Ack;
}

pub mod in_bulk_frame {
    pub use crate::bulk::frame::MAX_REPLY as MAX_WORD;
    pub use crate::bulk::frame::peek as claim;
    #[deprecated = "use `StreamKey`"]
    pub type Key = crate::bulk::frame::StreamKey;
    #[deprecated = "use `StreamId`"]
    pub type Name = crate::bulk::frame::StreamId;
    #[deprecated = "use `Fragment`"]
    pub type Part = crate::bulk::frame::Fragment;
    #[deprecated = "use `StreamSecret`"]
    pub type Secret = crate::bulk::frame::StreamSecret;
}

pub mod in_ids {
    pub use crate::ids::MigrationId as MoveId;
    pub use crate::ids::StorageId as Memory;
}

pub mod in_lease {
    pub use crate::lease::PromiseBasis as Under;
    #[deprecated = "use `Grant`"]
    pub type Permit = crate::lease::Grant;
}

pub mod in_limits {
    /// The longest device spec of a guest with four disks, in bytes.
    pub const MAX_GEAR: usize = crate::limits::MAX_DEVICE_SPEC
        - (crate::manifest::MAX_GUEST_DISKS - crate::manifest::MAX_DISKS)
            * crate::limits::MAX_DISK_SPEC;
    pub use crate::limits::BOARD_STANDBYS as BOARD_BACKUPS;
    pub use crate::limits::ERA_TIMEOUT as ERA_PATIENCE;
    pub use crate::limits::LEADER_TRANSFER_DELAY as OUTREACHED_PATIENCE;
    pub use crate::limits::LEASELESS_TIMEOUT as LEASELESS_PATIENCE;
    pub use crate::limits::MAX_LOG_COMMAND as MAX_DECREE;
    pub use crate::limits::MIGRATIONS_PER_DAY as MOVES_A_DAY;
    pub use crate::limits::QUORUM_TIMEOUT as QUORUM_PATIENCE;
    pub use crate::limits::REPLICA_WAIT as REPLICA_PATIENCE;
    pub use crate::limits::VOTER_SLOTS as SEATS;
}

pub mod in_manifest {
    pub use crate::manifest::is_station_address as is_stations;
    #[deprecated = "use `Ipv4Cidr`"]
    pub type Ipv4Place = crate::manifest::Ipv4Cidr;
}

pub mod in_node {
    pub use crate::node::Recovered as Recall;
}

pub mod in_ntp {
    pub use crate::ntp::Response as Heard;
}

pub mod in_placement {
    pub use crate::placement::choose_standby as choose_backup;
    pub use crate::placement::displaces_standby as displaces_backup;
    pub use crate::placement::free_mib as left;
    pub use crate::placement::free_mib_as_standby as has_room_as_backup;
    pub use crate::placement::has_disk_volumes as is_tied;
    pub use crate::placement::pinned_by_volume as held_by_volume;
    #[deprecated = "use `PlacementHints`"]
    pub type Avoid<'a> = crate::placement::PlacementHints<'a>;
    #[deprecated = "use `Explanation`"]
    pub type Why<const B: usize> = crate::placement::Explanation<B>;
}

pub mod in_replication {
    pub use crate::replication::MAX_COMPARISONS as COMPARES;
    pub use crate::replication::SEGMENT as PIECE;
    #[deprecated = "use `ReplicaMetadata`"]
    pub type Mark = crate::replication::ReplicaMetadata;
    #[deprecated = "use `ResyncStats`"]
    pub type Swept = crate::replication::ResyncStats;

    #[deprecated = "use `replication::read_repair`"]
    pub mod mend {
        pub use crate::replication::read_repair::RepairStart as Mend;
        pub use crate::replication::read_repair::*;
    }

    #[deprecated = "use `replication::queue`"]
    pub mod order {
        pub use crate::replication::queue::DiskState as OnDisk;
        pub use crate::replication::queue::*;
        #[deprecated = "use `RequestQueue`"]
        pub type Order<T> = crate::replication::queue::RequestQueue<T>;
        #[deprecated = "use `SectorRange`"]
        pub type Run = crate::replication::queue::SectorRange;
    }

    #[deprecated = "use `replication::status`"]
    pub mod word {
        pub use crate::replication::status::FollowerHealth as Standing;
        pub use crate::replication::status::STATUS_BYTES as WORD;
        pub use crate::replication::status::*;
        #[deprecated = "use `FollowerStatus`"]
        pub type Word = crate::replication::status::FollowerStatus;
    }
}

pub mod in_replication_owner {
    pub use crate::replication::owner::OwnerError as Unfit;
    pub use crate::replication::owner::PeerBoards as Others;
    #[deprecated = "use `ClusterView`"]
    pub type Known<'a> = crate::replication::owner::ClusterView<'a>;
    #[deprecated = "use `PeerBoard`"]
    pub type Other = crate::replication::owner::PeerBoard;
}

pub mod in_service {
    pub use crate::service::ImageRefusal as Unwanted;
    pub use crate::service::SaveRefusal as Unsaved;
    pub use crate::service::ServiceMessage as Parcel;
    pub use crate::service::StartError as Unstarted;
    pub use crate::service::is_image_request as is_ask;

    #[deprecated = "use `service::sd_card`"]
    pub mod card {
        pub use crate::service::sd_card::*;
    }

    #[deprecated = "use `service::nics`"]
    pub mod cards {
        pub use crate::service::nics::GuestNicCounters as Cards;
        pub use crate::service::nics::MAX_NIC_COUNTERS as MAX_CARDS;
        pub use crate::service::nics::*;
        #[deprecated = "use `NicCounters`"]
        pub type CardCounts = crate::service::nics::NicCounters;
    }
}

pub mod in_service_contents {
    #[deprecated = "use `ChunkProgress`"]
    pub type Gathered = crate::service::contents::ChunkProgress;
}

pub mod in_service_fetch {
    pub use crate::service::fetch::TIMEOUT as PATIENCE;
}

pub mod in_service_load {
    pub use crate::service::load::LoadHistories as Courses;
    pub use crate::service::load::MAX_HISTORIES as MAX_COURSES;
    pub use crate::service::load::record_period as follow;
    #[deprecated = "use `LoadHistory`"]
    pub type Course = crate::service::load::LoadHistory;
}

pub mod in_service_volumes {
    /// The longest request with four volumes, in bytes.
    pub const MAX_ORDER: usize = crate::service::volumes::request_bytes(crate::manifest::MAX_DISKS);
    pub use crate::service::volumes::MAX_RESYNCS as MAX_RENEWALS;
    pub use crate::service::volumes::Resyncs as Renewals;
    pub use crate::service::volumes::VolumeError as VolumeTrouble;
    #[deprecated = "use `ResyncProgress`"]
    pub type Renewal = crate::service::volumes::ResyncProgress;
    #[deprecated = "use `VolumeRequest`"]
    pub type VolumeOrder = crate::service::volumes::VolumeRequest;
}

pub mod in_shares {
    pub use crate::shares::is_guaranteed as is_sure;
}

pub mod in_wire_auth {
    pub use crate::wire::auth::IncarnationKey as LifeKey;
    pub use crate::wire::auth::migration_key as move_key;
}

pub mod in_wire_frame {
    pub use crate::wire::frame::is_service_message as is_parcel;
}

pub mod in_wire_message {
    pub use crate::wire::message::KIND_SERVICE_MESSAGE as KIND_PARCEL;
    #[deprecated = "use `AppendResponse`"]
    pub type Appended = crate::wire::message::AppendResponse;
    #[deprecated = "use `RequestVote`"]
    pub type Ask = crate::wire::message::RequestVote;
    #[deprecated = "use `Bootstrap`"]
    pub type Found = crate::wire::message::Bootstrap;
    #[deprecated = "use `JoinRequest`"]
    pub type JoinMe = crate::wire::message::JoinRequest;
    #[deprecated = "use `BootstrapAck`"]
    pub type Noted = crate::wire::message::BootstrapAck;
    #[deprecated = "use `BootstrapProposal`"]
    pub type Propose = crate::wire::message::BootstrapProposal;
    #[deprecated = "use `VoteResponse`"]
    pub type Vote = crate::wire::message::VoteResponse;
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    #[deprecated = "use `request_in_sync_set`"]
    pub fn ask_for_set<H: AgentHost<B, G, D>>(
        &mut self,
        now: Micros,
        copy: (GuestId, Epoch),
        change: SetChange,
        hands: &mut H,
    ) {
        self.request_in_sync_set(now, copy, change, hands);
    }
    #[deprecated = "use `set_time`"]
    pub fn tell_time(&mut self, now: Micros, source: Source, unix_ms: u64) {
        self.set_time(now, source, unix_ms);
    }
}

impl<const B: usize, const G: usize> Balancer<B, G> {
    #[deprecated = "use `has_headroom`"]
    pub fn has_room<const D: usize>(
        &self,
        now: Micros,
        ledger: &ClusterState<B, G, D>,
        id_cap: (GuestId, u16),
        board: BoardId,
    ) -> bool {
        self.has_headroom(now, ledger, id_cap, board)
    }
    #[deprecated = "use `observe`"]
    pub fn hear(&mut self, now: Micros, board: BoardId, load: &BoardLoad) {
        self.observe(now, board, load);
    }
    #[deprecated = "use `best_migration`"]
    pub fn relief<const D: usize>(
        &self,
        now: Micros,
        ledger: &ClusterState<B, G, D>,
    ) -> Option<Rebalancing> {
        self.best_migration(now, ledger)
    }
    #[deprecated = "use `overload`"]
    pub fn strain(&self, board: BoardId, guest: GuestId) -> Overload {
        self.overload(board, guest)
    }
}

impl CapScaler {
    #[deprecated = "use `observe`"]
    pub fn hear(
        &mut self,
        now: Micros,
        cap: u16,
        limits_quiet_for: (CapLimits, Span),
        load: &GuestLoad,
    ) -> Option<u16> {
        self.observe(now, cap, limits_quiet_for, load)
    }
}

impl<const B: usize, const G: usize> Controller<B, G> {
    #[deprecated = "use `observe`"]
    pub fn hear<'l, const D: usize>(
        &mut self,
        now: Micros,
        ledger: &ClusterState<B, G, D>,
        told: impl Iterator<Item = (BoardId, Micros, &'l BoardLoad)>,
    ) {
        self.observe(now, ledger, told);
    }
}

impl<R> ReceiveWindow<R> {
    #[deprecated = "use `ack`"]
    pub fn seen(&self, verdict: ReceiverStatus) -> Ack {
        self.ack(verdict)
    }
}

impl<R: AsMut<[Chunk]>> ReceiveWindow<R> {
    #[deprecated = "use `receive_chunk`"]
    pub fn take<E>(
        &mut self,
        number: u32,
        bytes: &[u8],
        deliver: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.receive_chunk(number, bytes, deliver)
    }
    #[deprecated = "use `receive`"]
    pub fn take_frame<E>(
        &mut self,
        body: &Body<'_>,
        deliver: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.receive(body, deliver)
    }
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> SendWindow<R> {
    #[deprecated = "use `frames`"]
    pub fn bytes(&self, number: u32) -> &[u8] {
        let ring = self.ring.as_ref();
        ring[number as usize % ring.len()].bytes()
    }
    #[deprecated = "use `can_send`"]
    pub fn has_room(&self) -> bool {
        self.can_send()
    }
    #[deprecated = "use `on_ack`"]
    pub fn hear(&mut self, now: Micros, seen: &Ack) {
        self.on_ack(now, seen);
    }
    #[deprecated = "use `last_heard`"]
    pub fn heard(&self) -> Micros {
        self.last_heard()
    }
    #[deprecated = "use `is_all_acked`"]
    pub fn is_all_seen(&self) -> bool {
        self.is_all_acked()
    }
    #[deprecated = "use `chunk_length`"]
    pub fn length(&self) -> usize {
        self.chunk_length()
    }
    #[deprecated = "use `status`"]
    pub fn verdict(&self) -> ReceiverStatus {
        self.status()
    }
}

impl StreamKey {
    #[deprecated = "use `is_local`"]
    pub const fn is_within(&self) -> bool {
        self.is_local()
    }
    #[deprecated = "use `local`"]
    pub const fn within(name: StreamId) -> Self {
        Self::local(name)
    }
}

impl<A: Authenticator> Client<A> {
    #[deprecated = "use `session_count`"]
    pub fn met(&self) -> usize {
        self.session_count()
    }
    #[deprecated = "use `send_service_message`"]
    pub fn parcel(
        &mut self,
        board: BoardId,
        bytes: &[u8],
        send: &mut dyn FnMut(BoardId, &[u8]),
    ) -> bool {
        self.send_service_message(board, bytes, send)
    }
}

impl Detector {
    #[deprecated = "use `on_heartbeat`"]
    pub fn beat(&mut self, now: Micros) {
        self.on_heartbeat(now);
    }
    #[deprecated = "use `is_alive`"]
    pub fn hears(&self, now: Micros) -> bool {
        self.is_alive(now)
    }
    #[deprecated = "use `set_timing`"]
    pub fn keep(&mut self, pace: Timing) {
        self.set_timing(pace);
    }
    #[deprecated = "use `timeout`"]
    pub fn patience(&self) -> Span {
        self.timeout()
    }
}

impl MigrationId {
    #[deprecated = "use `is_addressed_to`"]
    pub const fn goes_to(self, board: BoardId) -> bool {
        self.is_addressed_to(board)
    }
}

impl Lease {
    #[deprecated = "use `begin_tenure`"]
    pub fn enter(&mut self, tenure: Tenure, now: Micros) {
        self.begin_tenure(tenure, now);
    }
    #[deprecated = "use `on_promise`"]
    pub fn promised(
        &mut self,
        promise: &Promise,
        applied_logged: (&Membership, &Membership),
        now: Micros,
        lease: Span,
    ) -> bool {
        self.on_promise(promise, applied_logged, now, lease)
    }
}

impl<const L: usize> Log<L> {
    #[deprecated = "use `compact`"]
    pub fn forget(&mut self, to: Index) {
        self.compact(to);
    }
    #[deprecated = "use `newest_membership`"]
    pub fn newest_seats(&self, after: Index) -> Option<(Index, Membership)> {
        self.newest_membership(after)
    }
}

impl NicRules {
    #[deprecated = "use `is_valid`"]
    pub fn is_sound(&self) -> bool {
        self.is_valid()
    }
    #[deprecated = "use `is_default`"]
    pub fn is_usual(&self) -> bool {
        self.is_default()
    }
}

impl ReplicaRules {
    #[deprecated = "use `MAX_TIMEOUT_S`"]
    pub const MAX_PATIENCE_S: u16 = Self::MAX_TIMEOUT_S;
    #[deprecated = "use `DEFAULT`"]
    pub const USUAL: Self = Self::DEFAULT;
    #[deprecated = "use `timeout`"]
    pub const fn patience(&self) -> Span {
        self.timeout()
    }
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    #[deprecated = "use `request_in_sync_set`"]
    pub fn ask_for_set(
        &mut self,
        now: Micros,
        guest_epoch: (GuestId, Epoch),
        change: SetChange,
        out: &mut dyn Sink,
    ) {
        self.request_in_sync_set(now, guest_epoch, change, out);
    }
    #[deprecated = "use `live_boards`"]
    pub fn company(&self) -> BoardSet {
        self.live_boards()
    }
    #[deprecated = "use `is_fully_connected`"]
    pub fn is_sound(&self) -> bool {
        self.is_fully_connected()
    }
    #[deprecated = "use `cluster_state`"]
    pub fn ledger(&self) -> &ClusterState<B, G, D> {
        self.cluster_state()
    }
    #[deprecated = "use `common_version`"]
    pub fn level(&self) -> u8 {
        self.common_version()
    }
    #[deprecated = "use `may_balance`"]
    pub fn may_steer(&self) -> bool {
        self.may_balance()
    }
    #[deprecated = "use `storage_id`"]
    pub fn memory(&self) -> StorageId {
        self.storage_id()
    }
    #[deprecated = "use `set_cpu_demand`"]
    pub fn note_wants(&mut self, guest: GuestId, wants: Option<u16>) {
        self.set_cpu_demand(guest, wants);
    }
    #[deprecated = "use `replay_journal`"]
    pub fn recall<'a>(
        &mut self,
        records: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<Recovered, JournalError> {
        self.replay_journal(records)
    }
    #[deprecated = "use `send_service_message`"]
    pub fn send_parcel(&mut self, to: Party, bytes: &[u8], out: &mut dyn Sink) {
        self.send_service_message(to, bytes, out);
    }
    #[deprecated = "use `propose_balancing`"]
    pub fn steer(&mut self, decree: Command, out: &mut dyn Sink) -> bool {
        self.propose_balancing(decree, out)
    }
    #[deprecated = "use `set_time`"]
    pub fn tell_time(&mut self, now: Micros, unix_ms: u64) {
        self.set_time(now, unix_ms);
    }
}

impl crate::ntp::Client {
    #[deprecated = "use `poll_request`"]
    pub fn ask(&mut self, now: Micros, random: u64) -> Option<[u8; 48]> {
        self.poll_request(now, random)
    }
    #[deprecated = "use `on_reply`"]
    pub fn hear(&mut self, now: Micros, packet: &[u8]) -> Response {
        self.on_reply(now, packet)
    }
    #[deprecated = "use `is_first_reply_pending`"]
    pub fn is_expectant(&self) -> bool {
        self.is_first_reply_pending()
    }
}

impl Position {
    #[deprecated = "use `matches`"]
    pub fn is_that_of(&self, other: &Self) -> bool {
        self.matches(other)
    }
}

impl<M: AsRef<[u64]> + AsMut<[u64]>> Changes<M> {
    #[deprecated = "use `begin_barrier`"]
    pub fn begin_turn(&mut self) {
        self.begin_barrier();
    }
    #[deprecated = "use `end_barrier`"]
    pub fn end_turn(&mut self, at: usize) {
        self.end_barrier(at);
    }
    #[deprecated = "use `on_barrier`"]
    pub fn hear_turn(&mut self) {
        self.on_barrier();
    }
    #[deprecated = "use `is_clean`"]
    pub fn is_still(&self) -> bool {
        self.is_clean()
    }
}

impl<R: AsMut<[Chunk]>> Follower<R> {
    #[deprecated = "use `poll`"]
    pub fn go_on(&mut self, board: &mut impl Board) {
        self.poll(board);
    }
    #[deprecated = "use `can_accept`"]
    pub fn has_room(&self) -> bool {
        self.can_accept()
    }
    #[deprecated = "use `was_resynced`"]
    pub fn is_renewed(&self) -> bool {
        self.was_resynced()
    }
    #[deprecated = "use `take_ack`"]
    pub fn says(&mut self) -> Option<(Ack, Option<&FollowerStatus>)> {
        self.take_ack()
    }
    #[deprecated = "use `position`"]
    pub fn stands(&self) -> Position {
        self.position()
    }
    #[deprecated = "use `receive`"]
    pub fn take(&mut self, board: &mut impl Board, body: &Body<'_>) {
        self.receive(board, body);
    }
    #[deprecated = "use `is_ack_due`"]
    pub fn tells(&self) -> bool {
        self.is_ack_due()
    }
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    #[deprecated = "use `resync_progress`"]
    pub fn brought(&self, now: Micros) -> Option<(u16, Span)> {
        self.resync_progress(now)
    }
    #[deprecated = "use `can_accept`"]
    pub fn has_room(&mut self) -> bool {
        self.can_accept()
    }
    #[deprecated = "use `on_frame`"]
    pub fn hear(&mut self, now: Micros, from: BoardId, body: &Body<'_>) {
        self.on_frame(now, from, body);
    }
    #[deprecated = "use `in_sync`"]
    pub fn in_step(&self) -> BoardSet {
        self.in_sync()
    }
    #[deprecated = "use `overlaps_pending_write`"]
    pub fn is_written(&self, run: &SectorRange) -> bool {
        self.overlaps_pending_write(run)
    }
    #[deprecated = "use `repair_sectors`"]
    pub fn mend(&mut self, run: SectorRange, token: u32) -> RepairStart {
        self.repair_sectors(run, token)
    }
    #[deprecated = "use `proposed_change`"]
    pub fn question(&self) -> Option<&SetChange> {
        self.proposed_change()
    }
    #[deprecated = "use `position`"]
    pub fn stands(&self) -> Position {
        self.position()
    }
    #[deprecated = "use `take_resync_stats`"]
    pub fn take_swept(&mut self) -> Option<ResyncStats> {
        self.take_resync_stats()
    }
    #[deprecated = "use `poll`"]
    pub fn turn(
        &mut self,
        now: Micros,
        known: &ClusterView<'_>,
        board: &mut impl Board,
        send: &mut Send<'_>,
    ) -> Micros {
        self.poll(now, known, board, send)
    }
    #[deprecated = "use `in_flight`"]
    pub fn under_way(&self) -> (usize, usize) {
        self.in_flight()
    }
    #[deprecated = "use `error`"]
    pub fn unfit(&self) -> Option<OwnerError> {
        self.error()
    }
}

impl<T> RequestQueue<T> {
    #[deprecated = "use `has_space`"]
    pub fn has_room(&self, bytes: usize) -> bool {
        self.has_space(bytes)
    }
    #[deprecated = "use `free_entries`"]
    pub fn room(&self) -> usize {
        self.free_entries()
    }
}

impl Fetch {
    #[deprecated = "use `is_retry_due`"]
    pub fn asks_again(&self, now: Micros) -> bool {
        self.is_retry_due(now)
    }
    #[deprecated = "use `received`"]
    pub fn have(&self) -> u32 {
        self.received()
    }
    #[deprecated = "use `switch_source`"]
    pub fn turn(&mut self, now: Micros) {
        self.switch_source(now);
    }
}

impl Seal {
    #[deprecated = "use `apply_cipher`"]
    pub fn turn(&self, key: &FrameKey, from: u32, bytes: &mut [u8]) {
        self.apply_cipher(key, from, bytes);
    }
}

impl Claim {
    #[deprecated = "use `guaranteed_percent`"]
    pub fn sure(self, cores: u16, all: &[Self]) -> u64 {
        self.guaranteed_percent(cores, all)
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    #[deprecated = "use `standbys_on`"]
    pub fn backed_by(&self, board: BoardId) -> impl Iterator<Item = GuestId> {
        self.standbys_on(board)
    }
    #[deprecated = "use `device_spec`"]
    pub fn gear(&self, id: GuestId) -> Option<&DeviceSpec> {
        self.device_spec(id)
    }
    #[deprecated = "use `obstacle`"]
    pub fn hindrance(&self, id: GuestId, board: BoardId) -> Option<ReplicaObstacle> {
        self.obstacle(id, board)
    }
    #[deprecated = "use `in_sync`"]
    pub fn in_step(&self, id: GuestId) -> BoardSet {
        self.in_sync(id)
    }
    #[deprecated = "use `is_intact`"]
    pub fn is_sound(&self, replica: &Replica) -> bool {
        self.is_intact(replica)
    }
    #[deprecated = "use `migrations_of`"]
    pub fn moves_of(&self, id: GuestId) -> impl Iterator<Item = Index> {
        self.migrations_of(id)
    }
    #[deprecated = "use `next_holder`"]
    pub fn next_keeper(&self, digest: &Digest) -> Option<BoardId> {
        self.next_holder(digest)
    }
    #[deprecated = "use `current_home`"]
    pub fn present_home(&self, id: GuestId, board: BoardId) -> BoardId {
        self.current_home(id, board)
    }
    #[deprecated = "use `protection_state`"]
    pub fn shelter(&self, id: GuestId) -> &ProtectionState {
        self.protection_state(id)
    }
}

impl Class {
    #[deprecated = "use `incompatibility`"]
    pub fn misses(&self, there: &Self) -> Option<Incompatibility> {
        self.incompatibility(there)
    }
}

impl ClusterSettings {
    #[deprecated = "use `timing`"]
    pub fn pace(&self) -> Timing {
        self.timing()
    }
}

impl Image {
    #[deprecated = "use `memory_mib`"]
    pub fn takes(&self, board: BoardId) -> u32 {
        self.memory_mib(board)
    }
}

impl Membership {
    #[deprecated = "use `storage_id`"]
    pub fn memory(&self, board: BoardId) -> Option<StorageId> {
        self.storage_id(board)
    }
    #[deprecated = "use `slot_of`"]
    pub fn seat_of(&self, board: BoardId) -> Option<usize> {
        self.slot_of(board)
    }
}

impl Timing {
    #[deprecated = "use `DEFAULT`"]
    pub const USUAL: Self = Self::DEFAULT;
    #[deprecated = "use `era_timeout`"]
    pub fn era_patience(self) -> Span {
        self.era_timeout()
    }
}
