//! The cluster's protocol: who is alive, who leads, who runs what, agreed among boards that forget everything when they
//! reboot.
//!
//! This crate touches no clock, socket, heap or global. Time, frames, local events and commands go into a
//! [`node::Node`]; frames to send and effects to carry out come out. So the same code runs on a board, in the
//! operator's tool, as a witness, and in a simulator a thousand times faster than life. `docs/internals/protocol.md`
//! describes the protocol and argues why it is safe.
//!
//! It knows nothing of virtual machines or devices: a guest is a number with an ownership epoch, an image is a digest.
//!
//! A newcomer reads: [`ids`], [`limits`] and [`timing`] (quantities, capacities and intervals), [`wire`] (frames and
//! messages), [`detector`], [`lease`] and [`log`] (the three small machines), [`state`], [`placement`], [`shares`] and
//! [`contention`] (what is agreed, and what follows from it), [`node`] (all of it together), and [`client`] (an
//! operator's side of it). Apart from these stand [`manifest`] and [`package`], what a board is told when it boots, and
//! [`initial_state`], which makes the first cluster state of it. [`agent`] is a node with what every driver of one
//! needs, [`service`] what boards and tools tell one another beside the protocol, [`bulk`] the stream of a guest that
//! moves, [`replication`] its volumes on two boards, [`guest_from_state`] a guest as the cluster state alone has it,
//! [`guest_from_manifest`] one of a manifest as the cluster state has it, [`journal_area`] a voter's journal on a raw
//! disk, [`ntp`] how a board asks a server for the time of day, [`igmp`] how it tells switches of its multicast group.
#![cfg_attr(not(test), no_std)]
#![forbid(unsafe_code)]

pub mod agent;
pub mod balance;
pub mod bulk;
pub mod client;
pub mod contention;
mod deprecated;
pub mod detector;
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
pub mod wire;

pub use crate::deprecated::in_root::*;
