//! The entries of a lab's journal.

use serde::{Deserialize, Serialize};

/// What happens to a board that gets power, in the words of [`LabEventKind::Lab`].
pub const STARTS: &str = "starts";
/// What happens to a board that loses its power, in the same words.
pub const KILLED: &str = "is killed";
/// What happens to a board that is paused, in the same words.
pub const PAUSED: &str = "is paused; its clock runs on";
/// What happens to a link that has taken time to come up, in the same words.
pub const LINK_IS_UP: &str = "is up";
/// What happens to a board that gets no core, in the same words; so many milliseconds follow.
pub const STARVED: &str = "was kept from a core by this machine for";

/// Something that happened to a lab.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabEvent {
    /// When, microseconds after the Unix epoch.
    pub at_us: u64,
    /// What.
    #[serde(flatten)]
    pub what: LabEventKind,
}

/// What can happen to a lab.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LabEventKind {
    /// Faults, and starts and ends of boards, in words.
    Lab(String),
    /// A board said a line of its own, not one of its guests.
    Said {
        /// Which board.
        board: String,
        /// The line, without what it begins with.
        line: String,
    },
    /// A guest's card was heard on another link than before.
    Heard {
        /// Whose.
        guest: String,
        /// Where.
        link: String,
        /// What the frame said that was heard, if it was a short datagram of text.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        datagram: Option<String>,
    },
}
