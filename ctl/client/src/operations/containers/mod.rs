//! The daily work with container guests. `docs/internals/containers.md` has the design.
//!
//! `logs`, `exec` and `status` talk to a guest's init, and `health` waits for it. `end` reads what a container that has
//! ended left on its console. `conditions` turns an init's report into troubles. All of that is untrusted, and `text`
//! makes it safe to show. `verdict` judges the app in a restored copy.
//!
//! `definition` reads a guest's settings from the boards, and `pins` records them in the lock. `templates` gives the
//! pools an image, and `cleanup` removes it again. `older_init` names the guests that need an update.

pub(crate) mod cleanup;
pub(crate) mod conditions;
pub(crate) mod definition;
mod end;
mod exec;
mod health;
mod logs;
mod older_init;
pub(crate) mod pins;
mod status;
pub(crate) mod templates;
mod text;
mod verdict;

pub use definition::{ContainerSettings, SecretValues, SuppliedFiles};
pub use end::ContainerEnd;
pub use exec::{
    CommandOutput, ExecRequest, ExecSession, ExecUpdate, MAX_OUTPUT_BYTES, run_command,
};
pub(crate) use health::wait_for_healthcheck;
pub use health::{DEFAULT_HEALTH_TIMEOUT_S, wait_healthy, wait_started};
pub use hearth_init_protocol::stream::TerminalSize;
pub use logs::{ContainerLog, LogReader, LogRequest, LogUpdate, MAX_LOG_READ_BYTES};
pub(crate) use older_init::{has_own_runtime, names_runtime, older_init_notes};
pub use status::{ContainerStatus, HealthId, status};
pub(crate) use status::{ask_changes, ask_state};
pub(crate) use text::plain_line;
pub use text::plain_text;
pub use verdict::{AppVerdict, judge_copy};

use hearth_init_protocol::stream::Reply;

use crate::{Code, Error};

/// How the name of the snapshot that an update takes begins.
pub(crate) const UPDATE_SNAPSHOT_PREFIX: &str = "pre-update-";

/// True if an exchange has failed because the guest is stopped, starting, or out of reach for now.
fn is_unavailable(error: &Error) -> bool {
    matches!(
        error.code,
        Code::Conflict | Code::Busy | Code::Timeout | Code::Unreachable | Code::NoLeader
    )
}

/// The error for a reply that is not the one that the request calls for.
fn unexpected(guest: &str, reply: &Reply) -> Error {
    match reply {
        Reply::Failed(why) => Code::Refused.error(format!("{guest}: {}", plain_line(why))),
        _ => Code::Damaged.error(text!(
            "the init of {guest} has sent an invalid answer. `hearth guest reboot {guest}` restarts it"
        )),
    }
}
