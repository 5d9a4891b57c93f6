//! What the tool and a lab say to each other.
//!
//! A lab listens on an abstract Unix socket, which has no file and is gone with its process. A connection carries one
//! request, a line of JSON, and its answer, another: `{"ok":true,…}` or `{"ok":false,"trouble":"…"}`. After the answer
//! to [`Request::Console`] the connection is the board's console, byte by byte in both directions; after that to
//! [`Request::Datagrams`] it carries datagrams ([`super::datagrams`]).

mod answers;
mod events;
mod options;
mod requests;

use serde::{Deserialize, Serialize};

pub use answers::{
    BoardState, Condition, ConsoleLog, DirectionState, Done, Echo, ForwardState, Found, Journal,
    LabState, LinkState, LinksState, Opened, SdCardState,
};
pub use events::{KILLED, LINK_IS_UP, LabEvent, LabEventKind, PAUSED, STARTS, STARVED};
pub use options::{Change, SdCardChange};
pub use requests::{Ask, Request};

/// What tool and lab must agree on.
pub const VERSION: u32 = 1;
/// The longest request, bytes.
pub const MAX_REQUEST: usize = 64 << 10;
/// What a lab may be called.
const MAX_NAME: usize = 63;

/// A request with the version of who makes it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Envelope {
    /// [`VERSION`].
    pub hearth_lab: u32,
    /// What is wanted.
    #[serde(flatten)]
    pub request: Request,
}

/// Whether labs and boards may be called so.
///
/// # Errors
/// What is wrong, and what is right.
pub fn check_name(name: &str) -> Result<(), String> {
    let right = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if name.is_empty() || name.len() > MAX_NAME || !name.bytes().all(right) || name.starts_with('-')
    {
        return Err(format!(
            "`{name}` cannot be a name: up to {MAX_NAME} letters a to z, digits and hyphens, no hyphen in front"
        ));
    }
    Ok(())
}

/// The error for a new lab whose name another one has.
pub fn name_taken(name: &str) -> String {
    format!(
        "lab {name} is up already: `hearth down --lab {name}` ends it, `--name` gives another name"
    )
}

/// What all labs' control sockets of this user begin with.
pub fn address_prefix() -> String {
    format!("hearth-lab-{}-", nix::unistd::geteuid())
}
