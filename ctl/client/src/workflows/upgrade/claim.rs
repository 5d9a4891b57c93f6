//! Keeps two clients from upgrading at once. Each board remembers one claimant for a limited time, and names it in
//! its answer to the query for its image.

use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::service::ServiceMessage;
use hearth_pack::secret;

use crate::base::clock::Stopwatch;
use crate::{Client, Code, Error, Result, WithCode as _};

/// How many seconds a claim lasts.
const CLAIM_S: u8 = 30;
/// The same while an image is uploaded and written, when the claim is not renewed.
const LONG_CLAIM_S: u8 = 250;
const RENEW_INTERVAL: Duration = Duration::from_secs(8);

/// A board's answer.
#[derive(Clone, Copy)]
pub struct RunningImage {
    pub id: u64,
    pub claimant: Option<u64>,
}

/// Asks which image a board runs, without claiming it. Returns `None` if it does not answer.
pub fn running_image(client: &mut Client, board: BoardId) -> Result<Option<RunningImage>> {
    query(client, board, 0, 0)
}

fn query(
    client: &mut Client,
    board: BoardId,
    tool: u64,
    seconds: u8,
) -> Result<Option<RunningImage>> {
    let question = ServiceMessage::AskImage { tool, seconds };
    client.query(board, &question, |reply| match reply {
        ServiceMessage::Image { id, tool } => Some(RunningImage {
            id,
            claimant: (tool != 0).then_some(tool),
        }),
        _ => None,
    })
}

pub fn already_claimed() -> Error {
    Code::Busy.error(format!(
        "somebody else upgrades this cluster, or did until a moment ago: try again in {CLAIM_S} s, or in \
         {LONG_CLAIM_S} s if that was cut off while it wrote to a board"
    ))
}

/// This client's claim on all boards.
pub struct UpgradeClaim {
    id: u64,
    renewed: Option<Stopwatch>,
}

impl UpgradeClaim {
    pub fn new() -> Result<Self> {
        Ok(Self {
            id: secret::random_number().code(Code::Failed)?,
            renewed: None,
        })
    }

    /// Takes the claim, or renews it when that is due. Fails if another client has it.
    pub fn renew(&mut self, client: &mut Client) -> Result<()> {
        let is_recent = |it: &Stopwatch| it.elapsed() < RENEW_INTERVAL;
        if self.renewed.as_ref().is_some_and(is_recent) {
            return Ok(());
        }
        if !self.send(client, CLAIM_S)? {
            return Err(already_claimed());
        }
        self.renewed = Some(client.stopwatch());
        Ok(())
    }

    /// Makes the claim outlast an upload.
    pub fn extend(&self, client: &mut Client) -> Result<()> {
        self.send(client, LONG_CLAIM_S).map(drop)
    }

    pub fn release(&self, client: &mut Client) {
        // The claim soon expires on a board that misses this.
        let _ = self.send(client, 0);
    }

    /// Claims one board after another, and returns false at the first that another client has.
    fn send(&self, client: &mut Client, seconds: u8) -> Result<bool> {
        for board in (0..).map(BoardId).take(client.outline.boards.len()) {
            let claimant = query(client, board, self.id, seconds)?.and_then(|it| it.claimant);
            if claimant.is_some_and(|it| it != self.id) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
