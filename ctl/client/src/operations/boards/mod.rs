//! Boards: maintenance ([`drain`], [`failover`], [`key`]), and what each reports about itself ([`log`], [`alerts`],
//! [`damage`], [`health`], [`storage`], [`disk_io`], [`self_test`]).

pub mod alerts;
pub mod damage;
pub(crate) mod diagnostics;
pub mod disk_io;
pub mod drain;
pub mod failover;
pub mod health;
pub mod key;
pub(crate) mod links;
pub(crate) mod load;
pub mod log;
pub mod media;
pub(crate) mod quorum;
pub mod self_test;
pub mod storage;
