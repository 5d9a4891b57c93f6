//! Keeps a guest from getting empty volumes on a new SD card, while its data is on the board's USB disk.

use cluster_proto::ids::BoardSet;

use super::missing::Missing;
use crate::operations::boards::media::{DiskUse, attached_disks};
use crate::operations::volumes::disks::expected_boards;
use crate::plan::executor::refusal;
use crate::{Client, ClusterView, Code, Result};

/// Refuses to create volumes that guests have already been waiting for, on a board with a pool that it does not use.
///
/// A board with a new card founds its cluster again from the package, so the cluster state says that no guest has run.
pub fn refuse_unused_pools(client: &mut Client, view: &ClusterView, new: &[Missing]) -> Result<()> {
    let is_awaited =
        |it: &&Missing| !it.is_resynced() && !expected_boards(&view.state, it.name()).is_empty();
    let awaited = Vec::from_iter(new.iter().filter(is_awaited));
    let boards = awaited.iter().fold(BoardSet(0), |all, it| all | it.boards);
    for board in boards.iter().filter(|it| view.answers(*it)) {
        let list = match attached_disks(client, &view.board_name(board)) {
            Err(error) if error.code == Code::Unsupported => continue,
            list => list?,
        };
        let mut pools = list.disks.iter().filter(|it| it.role == DiskUse::Pool);
        let Some((disk, advice)) = pools.find_map(|it| Some((it, list.advise(it)?))) else {
            continue;
        };
        let volume = awaited
            .iter()
            .find(|it| it.boards.has(board))
            .map_or("", |it| it.name());
        let why = text!(
            "{} lacks the volume {volume}, which may be on {}: that disk has a pool which the board does not use. \
             {advice}. To start over with a new volume instead, unplug that disk and repeat this command",
            list.board,
            disk.title()
        );
        return Err(refusal(Code::Conflict, why));
    }
    Ok(())
}
