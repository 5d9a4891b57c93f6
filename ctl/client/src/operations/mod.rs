//! What can be read from and done to one kind of thing: a board, a guest, a volume, a service.

pub mod backup_schedule;
pub mod boards;
pub mod containers;
pub(crate) mod disk_images;
pub(crate) mod disk_pins;
pub mod events;
pub(crate) mod firmware;
pub mod groups;
pub mod guest_agent;
pub mod guest_files;
pub mod guests;
pub(crate) mod load;
pub mod lock;
pub mod migrate;
pub(crate) mod output_file;
pub mod policy;
pub mod power;
pub mod protection;
pub mod replicas;
pub mod scheduling;
pub mod services;
pub(crate) mod single_copy;
pub mod snapshots;
pub mod templates;
pub mod volumes;
pub mod why;
