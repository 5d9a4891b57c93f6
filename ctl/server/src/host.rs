//! What the server needs from the program that runs it.

use std::path::Path;

use hearth_client::upgrade::UpgradeHost;
use hearth_client::{Client, Environment, Result};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The machine that the server runs on.
pub trait Host: Send + Sync {
    /// The clock and the network by which the boards are reached.
    fn environment(&self) -> Environment;

    /// The boot files for an upgrade, with that `image` or else the program's own.
    ///
    /// # Errors
    /// There is no image for the boards.
    fn upgrade_host(&self, image: Option<&Path>) -> Result<Box<dyn UpgradeHost>>;

    /// Writes a line to the server's log. It has no control characters.
    fn log(&self, line: &str);

    /// The lab that runs the boards, if they are emulated.
    fn lab(&self) -> Option<&dyn Lab>;
}

/// A lab of emulated boards.
pub trait Lab: Send + Sync {
    /// The power and cable of each board.
    ///
    /// # Errors
    /// The lab is down.
    fn boards(&self) -> Result<Vec<LabBoard>>;

    /// Does something to a board's power or cable.
    ///
    /// # Errors
    /// The lab is down, or has no such board.
    fn act(&self, board: &str, action: LabAction) -> Result<()>;

    /// Notes that the cluster matches the configuration with this digest, so that the lab's next start resumes it.
    fn record_applied(&self, client: &Client, digest: &str);

    /// Notes that the same change was made to the cluster and to its configuration, which had the digest `before`.
    fn record_edit(&self, client: &Client, before: &str);
}

/// The power and cable of an emulated board.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct LabBoard {
    /// The board's name.
    pub name: String,
    /// Whether its plug is in.
    pub powered: bool,
    /// Whether its network cable is cut.
    pub cut: bool,
}

/// What can be done to an emulated board.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LabAction {
    /// Pull its plug.
    Kill,
    /// Start it again.
    Restart,
    /// Cut its network cable.
    Cut,
    /// Join the cable again.
    Heal,
}
