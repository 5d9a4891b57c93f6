//! The board as a member of its cluster.
//!
//! [`cluster_proto::agent::Agent`] makes all decisions and does no I/O. This module feeds it datagrams, timeouts and
//! the events of guests, and carries out what it asks for.
//!
//! A failover passes through here on two boards:
//! 1. While the owner holds its lease, the agent keeps extending the deadline of each guest's output gate (`permit`).
//! 2. The owner is cut off. Its gates close at that deadline by themselves, and the agent freezes its guests.
//! 3. Once that lease must have expired, the other voters commit a fence, and give each guest a new owner and epoch.
//! 4. The new owner's agent calls `start`, which promotes a standby, or else boots the guest from its images.
//! 5. If the old owner returns, it learns of the new epoch and destroys its frozen copy.
//!
//! In reading order:
//! - `member`: the state, and the loop that drives the agent. `join`: starting it at boot.
//! - `turn`: starting and destroying guests, and reporting what happens to them. `callbacks`: the agent's other calls.
//! - `host`: what this needs from the board. `state`, `copy`, `source`: which guest is in which slot, and its images.
//! - `departures`, `arrivals`, `standbys`, `saves`: opening the streams that carry guests. `image_pacer`: image
//!   streams.
//! - `addresses`, `services`: keeping the switch and its balancer in line with the cluster state.
//! - `checks`: probing the guests that have a `check`. `diagnostics`: the self-test, and facts for a bug report.
//! - `load`, `guest_health`, `last_output`, `status`: reports for tools and for the console.
//! - `halt`: the end of a cluster's shutdown.
//!
//! **Locks.** The agent's lock comes before all others. Only the housekeeping core takes it, so it never waits.

pub(crate) mod addresses;
mod arrivals;
mod callbacks;
mod checks;
mod conversion;
mod copy;
mod departures;
mod diagnostics;
mod guest_health;
mod halt;
mod host;
mod image_pacer;
mod join;
mod journal_recovery;
mod last_output;
mod late_disk;
mod load;
mod member;
mod saves;
mod services;
mod source;
mod standbys;
mod state;
mod status;
mod turn;

pub use conversion::{answer_media, grow_pool};
pub use host::{BoardInfo, MemberHost};
pub use join::is_for_member;
pub use member::Member;
