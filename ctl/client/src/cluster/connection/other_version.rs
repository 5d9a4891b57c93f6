//! Boards that speak another protocol version than this tool: explains their silence, and reaches those of 0.3.0.

use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::wire::frame::VERSION;
use hearth_convert::client::Translator;

use crate::{Client, Code, Error, Result};

/// How long a board of an earlier release gets to answer a greeting.
const GREETING_TIMEOUT: Duration = Duration::from_millis(200);

/// Sends a frame, through the translator if there is one.
pub(super) fn translate_outgoing(
    translator: Option<Translator>,
    frame: &[u8],
    mut send: impl FnMut(&[u8]),
) {
    match translator {
        Some(translator) => translator.outgoing(frame).iter().for_each(|it| send(it)),
        None => send(frame),
    }
}

impl Client {
    /// Opens a client that reaches only boards of 0.3.0. It can view their cluster, shut it down, transfer images and
    /// use their SD cards. Anything else gets no answer.
    pub(crate) fn for_earlier_release(&self) -> Result<Self> {
        let open = |key| -> Result<Self> {
            let mut client = Self::new(&self.config, key, &self.environment)?;
            client.translator = Some(Translator::new(client.key));
            client.guard = self.guard.inherited();
            Ok(client)
        };
        let mut client = open(&self.config.key)?;
        if let Some(former) = &self.config.former_key {
            let mut fallback = open(former)?;
            if fallback.answering()? > client.answering()? {
                return Ok(fallback);
            }
        }
        Ok(client)
    }

    pub(super) fn translate_incoming(&self, datagram: Vec<u8>) -> Option<Vec<u8>> {
        match self.translator {
            Some(translator) => translator.incoming(self.channel().keyring(), &datagram),
            None => Some(datagram),
        }
    }

    pub(super) fn unconvertible_state(&self, board: BoardId) -> Error {
        Code::Unsupported.error(text!(
            "this release cannot convert the cluster state that {} shows. Stay with 0.3.0, and report this with that \
             tool's `hearth report`",
            self.board_name(board)
        ))
    }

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
                text!(
                    "`hearth upgrade` converts boards of 0.3.0 that boot from SD cards. Otherwise shut the cluster \
                     down with that release's tool, and upgrade all boards with `hearth flash --update`, or a lab with \
                 `hearth up`"
                ),
            ),
            false => ("a later", "Install that release's tool".into()),
        };
        Some(Code::Unsupported.error(text!(
            "{name} runs {age} release: it speaks protocol version {version}, and this tool {VERSION}. {remedy}"
        )))
    }
}
