//! A deterministic simulator for the cluster protocol. It runs the nodes that ship, a whole cluster of them in one
//! process, about a thousand times faster than real time.
//!
//! A run reads no real clock and draws every choice from one seed, so a seed and a commit reproduce any failure. It
//! first injects faults and checks safety after every step. Then it ends all faults, and checks that the cluster
//! recovers without an operator. Guests, disks and the network are models; nothing of the hypervisor is here.
//!
//! In reading order:
//!
//! 1. [`machine`]: one board around its node, with a drifting clock, a disk and guests.
//! 2. [`world`]: the boards, the network and the event queue.
//! 3. [`oracle`]: the invariants, with [`votes`], [`handover`] (migrations) and [`protection`] (standbys).
//! 4. [`plan`]: a run's faults. They are drawn beforehand, so that a failing run can be shrunk.
//! 5. [`campaign`]: a whole run. [`services`] adds service addresses and groups to it.
//!
//! [`steps`] lets a test inject a fault at every step of one scenario, and [`figures`] measures failover time and cost.
//! [`outages`] checks that an outage of the whole network is only a pause. [`datasets`] gives the boards pools, and
//! checks which volumes they create and delete.
//!
//! Three parts have a world of their own:
//!
//! - [`model`] checks every combination of faults on three voters, up to a depth.
//! - [`volumes`] runs volume replication over disks that fail, tear writes and rot.
//! - [`load`] runs the balancer through weeks of changing load.
#![forbid(unsafe_code)]

pub mod campaign;
pub mod datasets;
pub mod dice;
pub mod figures;
pub mod handover;
mod known;
pub mod load;
pub mod machine;
pub mod model;
pub mod oracle;
pub mod outages;
pub mod plan;
pub mod protection;
pub mod services;
mod settle;
pub mod stats;
pub mod steps;
mod violation;
pub mod volumes;
pub mod votes;
pub mod world;
