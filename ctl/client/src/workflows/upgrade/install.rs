//! Replaces a board's boot package while it runs. There is no trial boot, so the image has to be the one that it runs.

use cluster_proto::ids::BoardId;

use super::claim::{UpgradeClaim, already_claimed, running_image};
use super::loader::{Loader, UpgradeHost};
use super::outdated::OutdatedBoard;
use super::rollout::{loader_for, pack};
use crate::plan::executor::refusal;
use crate::{Client, ClusterView, Code, Result};

/// A board or witness that can take a new package without a restart.
pub(crate) struct Installer<'a> {
    board: OutdatedBoard,
    host: &'a dyn UpgradeHost,
    loader: Box<dyn Loader + 'a>,
}

impl<'a> Installer<'a> {
    /// Checks that `board` runs the host's image, and has a loader.
    pub fn new(
        client: &mut Client,
        view: &ClusterView,
        board: BoardId,
        host: &'a dyn UpgradeHost,
    ) -> Result<Self> {
        let mut outdated = OutdatedBoard::to_restart(view, board);
        outdated.witness = view.state.board(board).is_some_and(|it| it.witness);
        let running = running_image(client, board)?;
        if running.is_some_and(|it| it.claimant.is_some()) {
            return Err(already_claimed());
        }
        let has_image = running.is_some_and(|it| it.id == host.image_id());
        let can_install = outdated.witness || has_image;
        if !can_install {
            let name = &outdated.name;
            let why =
                text!("{name} runs another image than this tool has. Run `hearth upgrade` first");
            return Err(refusal(Code::Conflict, why));
        }
        let loader = loader_for(client, &outdated, host).map_err(|error| match error.code {
            Code::Unsupported => refusal(Code::Unsupported, text!(
                "{} does not boot from an SD card of `hearth flash`, so it takes no package over the network. Change the \
                 boards by hand, as docs/how-to/boards.md says",
                outdated.name
            )),
            _ => error,
        })?;
        Ok(Self {
            loader,
            board: outdated,
            host,
        })
    }

    /// Makes the package of the client's configuration the only one from which the board can start.
    pub fn install(mut self, client: &mut Client) -> Result<()> {
        let (_folder, package) = pack(client, &self.board, self.host)?;
        let mut claim = UpgradeClaim::new()?;
        let installed = claim
            .renew(client)
            .and_then(|()| claim.extend(client))
            .and_then(|()| self.loader.replace_package(client, &self.board, &package));
        claim.release(client);
        installed
    }
}
