//! Explains the silence of boards that speak another protocol version than this tool.

use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::wire::frame::VERSION;

use crate::{Client, Code, Error, Result};

/// How long a board of an earlier release gets to answer a greeting.
const GREETING_TIMEOUT: Duration = Duration::from_millis(200);

impl Client {
    /// Greets all boards as a tool of 0.3.0 would. Later releases show their version in answer to any frame.
    pub(super) fn greet_earlier_releases(&mut self) -> Result<()> {
        let key = *self.key();
        let boards = (0..).map(BoardId).take(self.outline.boards.len());
        self.with_channel(|_, _, _, send| {
            boards.for_each(|board| send(board, &hearth_convert::client::greeting(&key, board)));
        })?;
        let deadline = self.deadline(GREETING_TIMEOUT);
        while self.protocol.other_version().is_none() && !deadline.has_passed() {
            self.poll(deadline.remaining())?;
        }
        Ok(())
    }

    /// The refusal of a board that has answered in another version.
    pub(super) fn version_mismatch(&self) -> Option<Error> {
        let (board, version) = self.protocol.other_version()?;
        let name = self.board_name(board);
        let (age, remedy) = match version < VERSION {
            true => (
                "an earlier",
                "Shut the cluster down with that release's tool, and upgrade all boards with `hearth flash --update`, \
                 or a lab with `hearth up`",
            ),
            false => ("a later", "Install that release's tool"),
        };
        Some(Code::Unsupported.error(format!(
            "{name} runs {age} release: it speaks protocol version {version}, and this tool {VERSION}. {remedy}"
        )))
    }
}
