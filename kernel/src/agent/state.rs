//! What the board keeps beside the protocol's own state: which guest is in which slot, the images and the keys.

use alloc::boxed::Box;
use alloc::string::ToString as _;
use alloc::vec::Vec;
use core::fmt::Display;

use cluster_proto::bulk::frame::{StreamId, StreamSecret};
use cluster_proto::ids::{BoardId, Epoch, Era, GuestId};
use cluster_proto::node::FrameKey;
use cluster_proto::package::Package;
use cluster_proto::service::StartError;
use el2_hyp::gate::Authority;
use el2_hyp::record::intake::GuestState;

use super::copy::GuestCopy;
use super::last_output::LastOutputs;
use super::source;
use crate::image_archive::ArchiveSummary;
use crate::images::{GuestSource, ImageStore};
use crate::limits::{BoardClusterState, MAX_BOARD_GUESTS};
use crate::self_test::SelfTest;

/// How many failed starts are remembered for `hearth why`.
const MAX_START_ERRORS: usize = MAX_BOARD_GUESTS;

/// The board's side of its cluster membership. Only the housekeeping core uses it.
pub struct AgentState {
    /// The boot package, once the board has joined.
    pub package: Option<Package<'static>>,
    /// The images that guests can be started from.
    pub images: ImageStore,
    /// The images in the pool, as of the archive's last step.
    pub archived: ArchiveSummary,
    /// For each slot, the guest that this board owns there.
    pub copies: [Option<GuestCopy>; MAX_BOARD_GUESTS],
    /// For each slot, a guest that the cluster has handed to this board and that is about to resume.
    pub arrived: [Option<(StreamId, Box<GuestState>)>; MAX_BOARD_GUESTS],
    /// The era in which the incoming streams were opened.
    pub era: Era,
    /// The capability to open output gates.
    pub authority: Authority,
    /// What the keys of streams are derived from.
    pub secret: Option<Box<StreamSecret>>,
    /// The cluster's key and, during a key rotation, the previous one.
    pub keys: [Option<FrameKey>; 2],
    /// The check that a tool has asked for.
    pub(super) self_test: SelfTest,
    pub(super) last_outputs: LastOutputs,
    /// The key that streams switch to when all boards have it.
    next_stream_key: Option<FrameKey>,
    start_errors: Vec<(GuestId, StartError)>,
}

impl Default for AgentState {
    fn default() -> Self {
        Self::new()
    }
}

impl AgentState {
    /// The state before the board has read its package.
    pub const fn new() -> Self {
        Self {
            package: None,
            images: ImageStore::new(),
            archived: ArchiveSummary::EMPTY,
            copies: [None; MAX_BOARD_GUESTS],
            arrived: [const { None }; MAX_BOARD_GUESTS],
            era: Era::BLANK,
            authority: Authority::new(),
            secret: None,
            keys: [None; 2],
            self_test: SelfTest::IDLE,
            last_outputs: LastOutputs::NONE,
            next_stream_key: None,
            start_errors: Vec::new(),
        }
    }

    /// Takes the package's images and keys. During a key rotation streams use the `former` key, which all boards have.
    pub fn begin(&mut self, package: &Package<'static>, key: FrameKey, former: Option<FrameKey>) {
        self.set_stream_key(former.unwrap_or(key));
        self.next_stream_key = former.map(|_| key);
        self.keys = [Some(key), former];
        self.images.add_package(package);
        self.package = Some(package.clone());
    }

    /// Makes new streams use the current key. Returns false if they already did.
    pub fn retire_former_key(&mut self) -> bool {
        self.next_stream_key
            .take()
            .inspect(|key| self.set_stream_key(*key))
            .is_some()
    }

    /// The keys that a tool's stream may use. During a rotation it has either, whichever the boards' streams use.
    pub fn tool_keys(&self) -> impl Iterator<Item = FrameKey> + use<> {
        let [present, former] = self.keys;
        let former = former.filter(|_| self.next_stream_key.is_some());
        present.into_iter().chain(former)
    }

    fn set_stream_key(&mut self, key: FrameKey) {
        self.secret = Some(Box::new(StreamSecret::new(&key.key, key.cluster)));
    }

    /// What this board would create a guest from; `None` if it cannot.
    pub fn source_of(
        &self,
        cluster: &BoardClusterState,
        guest: GuestId,
    ) -> Option<Box<GuestSource>> {
        source::find(self.package.as_ref()?, &self.images, cluster, guest).map(Box::new)
    }

    /// Like [`source_of`](Self::source_of), after freeing the images that are here only as spare copies for other
    /// boards' guests. Images that no guest names are kept, since they may just have been uploaded for a new one.
    pub fn source_without_spares(
        &mut self,
        cluster: &BoardClusterState,
        guest: GuestId,
    ) -> Option<Box<GuestSource>> {
        let board = BoardId(self.package.as_ref()?.board_number().0);
        self.images
            .retain(&|digest| !cluster.is_spare(digest, board));
        self.source_of(cluster, guest)
    }

    /// Records the outcome of a start: the error, or `None` for a success.
    pub fn note_start(&mut self, guest: GuestId, error: Option<&dyn Display>) {
        self.start_errors.retain(|(id, _)| *id != guest);
        let Some(error) = error else { return };
        if self.start_errors.len() == MAX_START_ERRORS {
            self.start_errors.remove(0);
        }
        let mut text = StartError::new();
        // A long message is truncated.
        let _ = error
            .to_string()
            .chars()
            .try_for_each(|character| text.push(character));
        self.start_errors.push((guest, text));
    }

    /// Why a guest's last start on this board failed; empty if it did not.
    pub fn start_error(&self, guest: GuestId) -> StartError {
        let found = self.start_errors.iter().find(|(id, _)| *id == guest);
        found.map(|(_, text)| text.clone()).unwrap_or_default()
    }

    /// The slot of a guest that this board owns in exactly that epoch, so that a stale command finds nothing.
    pub fn slot_of(&self, guest: GuestId, epoch: Epoch) -> Option<usize> {
        self.copies
            .iter()
            .position(|copy| copy.is_some_and(|copy| copy.guest == guest && copy.epoch == epoch))
    }

    /// The slot of a guest, for queries.
    pub fn slot_of_any_epoch(&self, guest: GuestId) -> Option<usize> {
        self.copies
            .iter()
            .position(|copy| copy.is_some_and(|copy| copy.guest == guest))
    }
}
