//! Whole boards on the host: the code that ships, from the core loop down to the switch and the cluster agent.
//!
//! Only the hardware is fake (`hardware`). `cluster` connects boards and runs them under virtual time. A
//! failed test prints the logs of all its boards.

mod checks;
mod cluster;
mod conversion;
mod dead_guests;
mod failover;
mod flash;
mod guest_agent;
mod hardware;
mod image_archive;
mod jobs;
mod local_volumes;
mod long_requests;
mod members;
mod migration;
mod outages;
mod packages;
mod protection;
mod reboots;
mod replicas;
mod saves;
mod scrub;
mod services;
mod shutdown;
mod standalone;
mod streams;
mod upgrade;
