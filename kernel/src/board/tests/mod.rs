//! Tests of whole boards, on the [rig](super::rig). A failed test prints the logs of all its boards.

mod checks;
mod conversion;
mod dead_guests;
mod failover;
mod flash;
mod growth;
mod guest_agent;
mod guest_clock;
mod heap;
mod image_archive;
mod jobs;
mod last_time;
mod local_volumes;
mod long_requests;
mod media;
mod members;
mod migration;
mod outages;
mod packages;
mod protection;
mod reboots;
mod replicas;
mod saves;
mod scrub;
mod self_test;
mod services;
mod shutdown;
mod standalone;
mod streams;
mod summary;
mod upgrade;

use super::rig::{cluster, hardware};
