//! The whole path on the host: boards' switches on a wire, with smoltcp as clients and servers.

mod addresses;
mod connections;
mod guest_checks;
mod health;
mod host;
pub mod lan;
mod packets;
mod table;
