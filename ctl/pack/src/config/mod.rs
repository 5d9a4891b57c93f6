//! Reads and checks `cluster.toml` and `cluster.lock`.
//!
//! `plan` parses the text with the table reader in `syntax`, and its result is `planned`. `cluster_table`, `boards`,
//! `guest`, `group`, `service`, `backup` and `notify` each read one part of the file. `address_map`, `capacity`,
//! `start_order` and `state` check these parts against each other.

pub(crate) mod address_map;
pub mod backup;
pub(crate) mod boards;
pub(crate) mod capacity;
pub(crate) mod cluster_table;
pub(crate) mod disk_pins;
pub(crate) mod full_state;
pub(crate) mod group;
pub(crate) mod guest;
pub(crate) mod images;
pub(crate) mod lock;
pub(crate) mod network;
pub mod notify;
pub(crate) mod pins;
pub(crate) mod plan;
pub(crate) mod planned;
pub(crate) mod service;
pub(crate) mod start_order;
pub(crate) mod state;
pub(crate) mod syntax;
pub(crate) mod uuid;
