//! Disks, local volumes and replicated volumes.

mod backup;
mod disk_recovery;
mod io_card;
mod io_volume;
mod limits;
mod pool;
mod postgres;
mod replicas;
mod slow_disk;
mod ssd;
mod takeover;
mod usb;
mod volumes;
