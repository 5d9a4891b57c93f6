//! Changes that take many operations, such as applying a configuration or an upgrade.

pub mod apply;
pub mod backup_lock;
pub mod bug_report;
pub mod clone;
pub mod compose;
pub(crate) mod container_log;
pub mod create;
pub mod edit;
pub mod in_cluster;
pub mod kept_config;
pub mod managed;
pub mod membership;
pub mod renumber;
pub(crate) mod saved_guests;
pub mod server_guest;
pub mod settings;
pub mod startup;
pub mod update;
pub mod upgrade;
