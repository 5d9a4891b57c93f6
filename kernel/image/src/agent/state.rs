//! What the cluster's agent keeps of the board from one look to the next, and the board as it reaches it for one.

use cluster_proto::ids::Index;
pub use kernel::agent::state::AgentState as State;

use super::services::BalancerSync;
use crate::net::Network;
use crate::net::ports::Batch;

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

/// The board, as the agent reaches it for one look.
pub struct AgentHost<'a, H> {
    pub state: &'a mut State,
    pub addresses: &'a mut AddressRevision,
    pub balancer: &'a mut BalancerSync,
    pub host: &'a H,
    pub network: &'static Network,
    pub view: &'a Batch<'a, H>,
}
