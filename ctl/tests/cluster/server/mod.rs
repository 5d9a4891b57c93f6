//! `hearth serve` against fake boards, as programs and browsers use it.

mod access;
mod backups;
mod containers;
mod images;
mod in_cluster;
mod key_guard;
mod limits;
mod notify;
mod operations;
mod page;
mod released;
mod rig;
mod settings;
mod tasks;
mod watching;
