//! What the cluster's agent keeps of the board from one look to the next, and the board as it reaches it for one.

use alloc::boxed::Box;
use alloc::string::ToString as _;
use alloc::vec::Vec;
use core::fmt::Display;

use cluster_proto::bulk::frame::{StreamId, StreamSecret};
use cluster_proto::ids::{BoardId, Epoch, Era, GuestId, Index};
use cluster_proto::limits::BOARD_GUESTS;
use cluster_proto::node::FrameKey;
use cluster_proto::package::Package;
use cluster_proto::service::StartError;
use cluster_proto::state::types::Digest;
use el2_hyp::gate::Authority;
use el2_hyp::machine::Version;
use el2_hyp::record::intake::GuestState;

use super::copy::GuestCopy;
use super::services::BalancerSync;
use super::{BoardClusterState, source};
use crate::images::{GuestSource, ImageStore};
use crate::net::Network;
use crate::net::ports::Batch;
use crate::run_queue::MAX_BOARD_GUESTS;

/// For what the switch was told last.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct AddressRevision {
    pub(super) index: Index,
    /// A sum of the addresses of the boards that were heard, and one of the cluster state's.
    pub(super) boards: u64,
    pub(super) guests: u64,
}

impl AddressRevision {
    pub const NOTHING: Self = Self {
        index: Index(0),
        boards: 0,
        guests: 0,
    };
}

const _: () = assert!(
    MAX_BOARD_GUESTS == BOARD_GUESTS,
    "placement counts a board's places"
);

/// What lasts from one look to the next.
pub struct State {
    pub(super) package: Option<Package<'static>>,
    pub(super) images: ImageStore,
    /// The copies, by the place that they have among the board's guests.
    pub(super) copies: [Option<GuestCopy>; MAX_BOARD_GUESTS],
    /// Guests that have come and are to go on, by place; their copies are there.
    pub(super) arrived: [Option<(StreamId, Box<GuestState>)>; MAX_BOARD_GUESTS],
    /// Guests that could not be started here, the last ones, and why.
    pub(super) start_errors: Vec<(GuestId, StartError)>,
    /// In which history guests come.
    pub(super) era: Era,
    /// As which version of the guest machine guests are started.
    pub(super) machine: Version,
    /// What decides over their output.
    pub(super) authority: Authority,
    /// What the streams of guests that move are made with.
    pub(super) secret: Option<Box<StreamSecret>>,
    /// The key under which guests move when all boards have it.
    next_key: Option<FrameKey>,
    /// The package's keys, the former one too.
    pub(super) keys: [Option<FrameKey>; 2],
    /// For what the switch was told whose addresses are whose.
    pub(super) addresses: AddressRevision,
    pub(super) balancer: BalancerSync,
}

impl State {
    /// Before the board knows its package.
    pub const fn new() -> Self {
        Self {
            package: None,
            images: ImageStore::new(),
            copies: [None; MAX_BOARD_GUESTS],
            arrived: [const { None }; MAX_BOARD_GUESTS],
            start_errors: Vec::new(),
            era: Era::BLANK,
            machine: Version::V2,
            authority: Authority::new(),
            secret: None,
            next_key: None,
            keys: [None; 2],
            addresses: AddressRevision::NOTHING,
            balancer: BalancerSync::NEW,
        }
    }

    /// Begins with what the package brings, in the cluster with that key. Guests move under the former one, if it
    /// counts still.
    pub fn begin(&mut self, package: &Package<'static>, key: FrameKey, former: Option<FrameKey>) {
        self.set_stream_key(former.unwrap_or(key));
        self.next_key = former.map(|_| key);
        self.keys = [Some(key), former];
        self.images.add_package(package);
        self.package = Some(package.clone());
    }

    /// Has guests move under the package's own key, since no board needs the former one any more. Whether that is news.
    pub fn retire_former_key(&mut self) -> bool {
        let next = self.next_key.take();
        next.inspect(|key| self.set_stream_key(*key)).is_some()
    }

    fn set_stream_key(&mut self, key: FrameKey) {
        self.secret = Some(Box::new(StreamSecret::new(&key.key, key.cluster)));
    }

    /// A guest of the cluster state as this board makes it, none if it cannot.
    pub(super) fn source_of(
        &self,
        state: &BoardClusterState,
        guest: GuestId,
    ) -> Option<Box<GuestSource>> {
        let found = source::find(self.package.as_ref()?, &self.images, state, guest)?;
        Some(Box::new(found))
    }

    /// The same, after images have made room that this board keeps only as copies for guests of others. Those that
    /// nobody names yet may be on their way to a new guest.
    pub(super) fn source_without_spares(
        &mut self,
        state: &BoardClusterState,
        guest: GuestId,
    ) -> Option<Box<GuestSource>> {
        let board = BoardId(self.package.as_ref()?.board_number().0);
        let needed = |digest: &Digest| !state.is_spare(digest, board);
        self.images.retain(&needed);
        self.source_of(state, guest)
    }

    /// Remembers why a guest could not be started here, or that it was.
    pub(super) fn note_start(&mut self, guest: GuestId, why: Option<&dyn Display>) {
        self.start_errors.retain(|it| it.0 != guest);
        let Some(why) = why else { return };
        if self.start_errors.len() == MAX_BOARD_GUESTS {
            self.start_errors.remove(0);
        }
        let why = why.to_string();
        let mut cut = StartError::new();
        // What finds no room is left out.
        let _ = why.chars().try_for_each(|it| cut.push(it));
        self.start_errors.push((guest, cut));
    }

    pub(super) fn slot_of(&self, guest: GuestId, epoch: Epoch) -> Option<usize> {
        let is_it = |copy: &Option<GuestCopy>| {
            copy.is_some_and(|copy| copy.guest == guest && copy.epoch == epoch)
        };
        self.copies.iter().position(is_it)
    }

    /// Where a guest lives, in whatever epoch.
    pub(super) fn slot_of_any_epoch(&self, guest: GuestId) -> Option<usize> {
        let is_it = |copy: &Option<GuestCopy>| copy.is_some_and(|copy| copy.guest == guest);
        self.copies.iter().position(is_it)
    }
}

/// The board, as the agent reaches it for one look.
pub struct AgentHost<'a, H> {
    pub state: &'a mut State,
    pub host: &'a H,
    pub network: &'static Network,
    pub view: &'a Batch<'a, H>,
}
