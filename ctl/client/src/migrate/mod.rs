//! Live migration.

mod follow;
pub mod progress;
pub mod stage;

pub(crate) use follow::{Migration, follow, start};
pub use follow::{MigrationOutcome, MigrationReport};
