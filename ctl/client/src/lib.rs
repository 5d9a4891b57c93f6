//! Query and operate a Hearth cluster from a program. The `hearth` commands are a thin layer over this library.
//!
//! The library knows no command line, terminal, signal or lab. Its caller supplies an [`Environment`]: a clock, a
//! transport, a sink for [`Progress`] events and a [`CancelToken`]. Calls block, and a [`Client`] can be moved to
//! another thread. Diagnostics go to [`tracing`].
//!
//! - A query, such as [`status::query`], returns an answer.
//! - A change that destroys something or takes time is first a [`Plan`], which can be shown and then executed.
//! - Requests, answers and [`Error`]s serialise both ways and have JSON schemas. Their sentences may change from
//!   release to release; [`Code`] and the identifiers in [`ids`] do not.
//!
//! # Example
//!
//! This finds a guest, and drains the board that it runs on. For real boards, `path` is that of `cluster.toml`, and
//! `environment` is `Environment::default()`.
//!
//! ```
//! use hearth_client::boards::drain::{DrainRequest, plan_drain};
//! use hearth_client::{Client, ClusterConfig, Code, ConfigSource, Plan, Wait, status, why};
//! # mod fake { include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/client/fake.rs")); }
//! # let fake = fake::Fake::example();
//! # let (path, environment) = (fake.folder.path().join("cluster.toml"), fake.environment());
//!
//! let config = ClusterConfig::load(&ConfigSource::new(path))?;
//! let mut client = Client::connect(config, environment)?;
//!
//! let web = status::query(&mut client)?.guests.remove(0);
//! let board = web.board.clone().expect("the guest runs");
//!
//! let request = DrainRequest { board, downtime_ms: None, wait: Wait::Seconds(60) };
//! let plan = plan_drain(&mut client, &request)?;
//! println!("{}", plan.preview().steps.join("\n"));
//! let done = plan.execute(&mut client)?;
//!
//! assert_eq!(done.complete, Some(true));
//! assert_ne!(status::query(&mut client)?.guests[0].board, web.board);
//! assert_eq!(why::query(&mut client, "typo").unwrap_err().code, Code::NotFound);
//! # Ok::<(), hearth_client::Error>(())
//! ```
//!
//! # Layers
//!
//! Each is a folder, and uses only those above it in this table. The public modules are all at the crate's root.
//!
//! | layer | modules |
//! |---|---|
//! | `base` | [`clock`], [`transport`], [`ids`], [`Error`], [`Text`], [`Advice`], [`Environment`] |
//! | `cluster`: talking to boards | [`connection`], [`key_guard`], [`submit`], [`wait`], [`words`] |
//! | `plan`: how every change is checked and run | [`Plan`], [`Planned`], [`Loss`], [`executor`] |
//! | `operations` on boards | [`boards`], [`power`], [`events`], [`lock`] |
//! | … on guests | [`guests`], [`migrate`], [`scheduling`], [`protection`], [`policy`], [`guest_agent`] |
//! | … on container guests | [`containers`], [`compose`] |
//! | … on data | [`volumes`], [`replicas`], [`snapshots`], [`templates`], [`guest_files`], [`backup_schedule`] |
//! | … on load balancing | [`services`], [`groups`] |
//! | … on any of these | [`why`] |
//! | `queries` | [`status`], [`metrics`], [`inventory`] |
//! | `workflows` for a guest | [`create`], [`edit`], [`update`], [`clone`], [`save`], [`restore`] |
//! | … for the cluster | [`startup`], [`apply`], [`upgrade`], [`kept_config`], [`settings`], [`managed`] |
//! | … for its boards | [`membership`], [`renumber`] |
//! | … for its own server | [`server_guest`], [`in_cluster`], [`backup_lock`] |
//!
//! Backups are the crate `hearth-backup`, which builds its workflows from the [`toolkit`].

// The macros, and the `fake` that the integration tests share, call this crate by its name.
extern crate self as hearth_client;
#[macro_use]
extern crate hearth_client_macros;

mod base;
mod cluster;
#[cfg(test)]
#[path = "../tests/client/fake.rs"]
mod fake;
mod operations;
mod plan;
mod queries;
pub mod testing;
pub mod toolkit;
mod workflows;

pub use base::advice::{ActionId, Advice};
pub use base::clock;
pub use base::config::{ClusterConfig, ConfigSource, parse_address, parse_board_address};
pub use base::environment::{CancelToken, Environment};
pub use base::error::{Code, ConfigProblem, Error, Result, WithCode};
pub use base::ids;
pub use base::progress::{Meter, Progress, ProgressSink};
pub use base::text::{self, Phrase, Text};
pub use base::transport;
pub use base::trouble::{CauseId, SubjectId, Trouble};
pub use cluster::connection;
pub use cluster::connection::{Client, ClusterView};
pub use cluster::key_guard;
pub use cluster::submit;
pub use cluster::wait;
pub use cluster::wait::{Wait, Waited};
pub use cluster::words;
pub use hearth_client_macros::{advice, text};
pub use operations::backup_schedule;
pub use operations::boards;
pub use operations::events;
pub use operations::groups;
pub use operations::guest_agent;
pub use operations::guest_files;
pub use operations::guests;
pub use operations::lock;
pub use operations::migrate;
pub use operations::policy;
pub use operations::power;
pub use operations::protection;
pub use operations::replicas;
pub use operations::scheduling;
pub use operations::services;
pub use operations::snapshots;
pub use operations::templates;
pub use operations::volumes;
pub use operations::why;
pub use plan::executor;
pub use plan::loss::{Loss, LossKind, SnapshotName, VolumeFingerprint, VolumeSize};
pub use plan::planned::{Cancellable, Planned};
pub use plan::{Done, Plan, Preview};
pub use queries::inventory;
pub use queries::metrics;
pub use queries::status;
pub use workflows::apply;
pub use workflows::backup_lock;
pub use workflows::bug_report;
pub use workflows::clone;
pub use workflows::compose;
pub use workflows::create;
pub use workflows::edit;
pub use workflows::in_cluster;
pub use workflows::kept_config;
pub use workflows::managed;
pub use workflows::membership;
pub use workflows::renumber;
pub use workflows::saved_guests::restore;
pub use workflows::saved_guests::save;
pub use workflows::server_guest;
pub use workflows::settings;
pub use workflows::startup;
pub use workflows::update;
pub use workflows::upgrade;

/// The daily work with container guests: their logs, commands in them, and their health.
pub mod containers {
    pub use crate::operations::containers::*;
    pub use crate::workflows::container_log::read_log;
}
