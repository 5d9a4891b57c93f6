//! What the cluster's agent keeps of the board from one look to the next, and the board as it reaches it for one.

use kernel::agent::services::BalancerSync;
pub use kernel::agent::state::AgentState as State;
use kernel::net::Batch;

use crate::host::CoreHost;
use crate::net::Network;

/// The board, as the agent reaches it for one look.
pub struct AgentHost<'a, H> {
    pub state: &'a mut State,
    pub balancer: &'a mut BalancerSync,
    pub host: &'a H,
    pub network: &'static Network,
    pub view: &'a Batch<'a, CoreHost>,
}

impl<H> AsMut<State> for AgentHost<'_, H> {
    fn as_mut(&mut self) -> &mut State {
        self.state
    }
}
