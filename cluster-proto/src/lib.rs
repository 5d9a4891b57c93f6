//! Hearth's cluster protocol: which boards are alive, which one leads, and which board runs each guest.
//!
//! Boards agree on one cluster state with Raft, extended so that a voter may reboot without its log. A board runs
//! guests only while it holds a lease from a majority. When a board is lost, the leader waits for its lease to expire,
//! commits a *fence*, and gives each of its guests to another board in a new *ownership epoch*. So at most one copy of
//! a guest can send output at any time. `docs/internals/protocol.md` has the rules and the argument for their safety.
//!
//! # What it must not know
//!
//! The crate touches no clock, socket, disk, heap or global. Time, datagrams and events go in; frames and effects come
//! out. The same code therefore runs on a board, in a witness, in the operator's tool and in the simulator. It knows
//! nothing of virtual machines either: a guest is a slot with an epoch, and an image is a digest.
//!
//! # Modules, in reading order
//!
//! 1. [`ids`], [`limits`], [`timing`]: identifiers, capacities and timeouts.
//! 2. [`detector`], [`lease`]: noticing that a board is lost, and making that safe to act on.
//! 3. [`log`], [`state`]: the Raft log and the state machine that it drives.
//! 4. [`placement`]: where a guest should run, with [`shares`] and [`contention`] for CPU time.
//! 5. [`wire`]: frames, authentication and messages.
//! 6. [`node`]: all of the above as one board's state machine.
//! 7. [`agent`]: drives a node and calls the board's hypervisor. This is what the kernel uses.
//! 8. [`client`]: the operator's end of the protocol.
//!
//! The others can be read on their own:
//!
//! - Outside the log: [`service`] (queries, consoles, images), [`bulk`] (reliable streams), [`replication`] (volumes),
//!   [`balance`] (automatic migration and scaling), [`encryption`] (of frames and streams).
//! - Booting: [`package`] and [`manifest`] (the boot package), [`initial_state`], [`guest_from_manifest`] and
//!   [`guest_from_state`] (conversions between a manifest and the cluster state), [`journal_area`] (the journal on a
//!   raw disk).
//! - Small network protocols: [`ntp`], [`igmp`].
#![cfg_attr(not(test), no_std)]
#![forbid(unsafe_code)]

pub mod agent;
pub mod balance;
pub mod bulk;
mod checksum;
pub mod client;
pub mod contention;
pub mod detector;
pub mod encryption;
pub mod guest_from_manifest;
pub mod guest_from_state;
pub mod ids;
pub mod igmp;
pub mod initial_state;
pub mod journal_area;
pub mod lease;
pub mod limits;
pub mod log;
pub mod manifest;
pub mod node;
pub mod ntp;
pub mod package;
pub mod placement;
pub mod replication;
pub mod service;
pub mod shares;
pub mod state;
pub mod timing;
mod values;
pub mod wire;
