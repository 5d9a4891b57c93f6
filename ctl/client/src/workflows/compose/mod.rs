//! The Compose projects of a guest (`docs/internals/compose.md`).
//!
//! `project` reads a project's files, and `order` has the guest's engine do something with them. `up` and `down` are
//! the changes, `changes` finds what new files cost, and `services` has the questions. `configured` keeps the guests
//! equal to the key `compose`.

pub(crate) mod changes;
pub(crate) mod configured;
mod down;
pub(crate) mod order;
mod project;
mod services;
mod up;

pub use down::{DownRequest, plan_down};
pub use project::ComposeProject;
pub use services::{
    ComposeLog, ComposeService, ComposeSource, ComposeStateId, ComposeStatus, ComposeTarget,
    ProjectStatus, exec_request, follow_log, login_request, read_log, restart, source, status,
};
pub use up::{ProjectStarted, UpRequest, plan_up, wait_for_services};
