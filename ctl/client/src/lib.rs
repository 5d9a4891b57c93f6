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
//! # Modules, in reading order
//!
//! | subject | modules |
//! |---|---|
//! | talking to boards | [`clock`], [`transport`], [`connection`], [`submit`], [`wait`] |
//! | queries | [`status`], [`why`], [`events`], [`metrics`], [`inventory`] |
//! | boards and guests | [`boards`], [`guests`], [`migrate`], [`scheduling`], [`protection`], [`replicas`] |
//! | guests' files and data | [`create`], [`clone`], [`volumes`], [`snapshots`], [`templates`], [`save`], [`restore`] |
//! | after a loss | [`backup`], [`kept_config`] |
//! | inside a guest | [`guest_agent`] |
//! | failover delays and checks | [`policy`] |
//! | the whole cluster | [`startup`], [`power`], [`apply`], [`lock`], [`upgrade`] |
//! | load balancing | [`services`], [`groups`] |
//! | for a controller of many clusters | [`managed`] |
//! | vocabulary | [`ids`], [`words`] |

// The integration tests share `fake`, so it calls this crate by its name.
#[cfg(test)]
extern crate self as hearth_client;

pub mod apply;
pub mod backup;
pub mod boards;
mod bulk;
pub mod clock;
pub mod clone;
mod config;
pub mod connection;
pub mod create;
mod disk_images;
mod environment;
mod error;
pub mod events;
#[cfg(test)]
#[path = "../tests/client/fake.rs"]
mod fake;
mod firmware;
pub mod groups;
pub mod guest_agent;
pub mod guests;
pub mod ids;
pub mod inventory;
pub mod kept_config;
mod load;
pub mod lock;
pub mod managed;
pub mod metrics;
pub mod migrate;
mod partial_file;
mod plan;
mod planned;
pub mod policy;
pub mod power;
mod progress;
pub mod protection;
pub mod replicas;
pub mod restore;
pub mod save;
mod saved;
pub mod scheduling;
pub mod services;
pub mod snapshots;
mod standalone;
pub mod startup;
pub mod status;
pub mod submit;
pub mod templates;
pub mod testing;
pub mod transport;
pub mod upgrade;
mod upload;
pub mod volumes;
pub mod wait;
pub mod why;
pub mod words;

pub use config::{ClusterConfig, ConfigSource, parse_address, parse_board_address};
pub use connection::{Client, ClusterView};
pub use environment::{CancelToken, Environment};
pub use error::{Code, ConfigProblem, Error, Result, WithCode};
pub use plan::{Done, Plan, Preview};
pub use planned::{
    Cancellable, Loss, LossKind, Planned, SnapshotName, VolumeFingerprint, VolumeSize,
};
pub use progress::{Meter, Progress, ProgressSink};
pub use wait::{Wait, Waited};
