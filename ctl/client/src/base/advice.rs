//! Advice that one command carries out. A sentence quotes it as that command, and the page shows it as a button.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::base::ids::identifiers;

identifiers! {
    /// What an [`Advice`] does to its subject.
    ActionId {
        /// Starts a guest.
        Start = "start",
        /// Wakes a suspended guest.
        Wake = "wake",
        /// Stops a guest at once, and boots it again.
        Restart = "restart",
        /// Cancels a guest's migration.
        CancelMigration = "cancel_migration",
        /// Backs a guest up.
        BackUp = "back_up",
        /// Tries to restore a guest's newest backup.
        TryRestore = "try_restore",
        /// Drains a board.
        Drain = "drain",
        /// Lets guests return to a drained board.
        Undrain = "undrain",
        /// Turns failover on, for a board or for the whole cluster.
        Arm = "arm",
        /// Gives the boards new boot packages.
        Upgrade = "upgrade",
        /// Adds a board that the configuration has.
        AddBoard = "add_board",
        /// Repairs the repositories of backups.
        RepairBackups = "repair_backups",
        /// Gives a volume, and the others of its guest, a second copy.
        AddCopy = "add_copy",
        /// Accepts that a volume, and the others of its guest, have a single copy.
        KeepOneCopy = "keep_one_copy",
        /// Explains the state of a guest, service or group, with what to do about it.
        Explain = "explain",
    }
}

/// A remedy that one of an answer's sentences proposes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Advice {
    /// What to do.
    pub action: ActionId,
    /// The name of the guest, board or volume; `null` for the whole cluster.
    pub subject: Option<String>,
    /// The command that does it. The sentence has this in backquotes.
    pub command: String,
}

impl Advice {
    /// The advice to do `action` to the guest, board or volume with that name.
    pub fn new(action: ActionId, subject: Option<&str>) -> Self {
        let words = match action {
            ActionId::Start => "guest start",
            ActionId::Wake => "guest wake",
            ActionId::Restart => "guest restart",
            ActionId::CancelMigration => "migrate --cancel",
            ActionId::BackUp => "backup run",
            ActionId::TryRestore => "backup try",
            ActionId::Drain => "drain",
            ActionId::Undrain => "undrain",
            ActionId::Arm => "arm",
            ActionId::Upgrade => "upgrade",
            ActionId::AddBoard => "board add",
            ActionId::RepairBackups => "backup repair",
            ActionId::AddCopy | ActionId::KeepOneCopy => "volume copies",
            ActionId::Explain | ActionId::Unknown => "why",
        };
        let number = match action {
            ActionId::AddCopy => Some("2"),
            ActionId::KeepOneCopy => Some("1"),
            _ => None,
        };
        Self {
            action,
            subject: subject.map(String::from),
            command: Vec::from_iter(["hearth", words].into_iter().chain(subject).chain(number))
                .join(" "),
        }
    }

    /// Adds this to an answer's advice, and returns the text with which a sentence quotes it.
    pub(crate) fn offer(self, offered: &mut Vec<Self>) -> String {
        let quoted = self.to_string();
        if !offered.contains(&self) {
            offered.push(self);
        }
        quoted
    }
}

impl ActionId {
    /// Offers this action on the guest or board with that name; see [`Advice::offer`].
    pub(crate) fn offer(self, subject: &str, offered: &mut Vec<Advice>) -> String {
        Advice::new(self, Some(subject)).offer(offered)
    }
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", self.command)
    }
}
