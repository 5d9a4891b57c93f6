//! Disks, local volumes and replicated volumes.

mod io_card;
mod io_volume;
mod postgres;
mod replicas;
mod volumes;
