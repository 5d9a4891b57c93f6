//! Finds boards on this machine's link that do not answer at their configured addresses, as after a change of the
//! subnet.
//!
//! Every board listens on the cluster's multicast group, and answers whoever it hears there directly. A frame names
//! the board that it is for, so the group can stand in for any board's address.

use std::net::SocketAddrV4;
use std::time::Duration;

use cluster_proto::ids::BoardId;
use hearth_common::wire::{GROUP, PORT};

use super::{BoardReport, QUERY_TIMEOUT};
use crate::{Client, Result};

/// The address of all boards on the link.
const LINK: SocketAddrV4 = SocketAddrV4::new(GROUP, PORT);
/// The shortest time between two searches.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);

impl Client {
    /// Searches for the boards without a report that may be running: those that others hear, or all if none has
    /// answered. Returns true if it has found one.
    pub(super) fn search_link(&mut self, reports: &[Option<BoardReport>]) -> Result<bool> {
        let echoes = || reports.iter().flatten().flat_map(|it| &it.echoes);
        let may_run = |board: &BoardId| {
            let is_heard = echoes().any(|it| it.board == *board && it.heard);
            reports[board.at()].is_none() && (is_heard || reports.iter().all(Option::is_none))
        };
        let silent = Vec::from_iter((0..).map(BoardId).take(reports.len()).filter(may_run));
        if silent.is_empty() || !self.search_at.has_passed() {
            return Ok(false);
        }
        let mut has_found = false;
        for board in silent {
            has_found |= self.search_for(board)?;
        }
        self.search_at = self.deadline(SEARCH_INTERVAL);
        Ok(has_found)
    }

    fn search_for(&mut self, board: BoardId) -> Result<bool> {
        // A board at a loopback address is at the end of a tunnel, and not on this link.
        let configured = self.config.addresses[board.at()];
        let Some(configured) = configured.filter(|it| *it != LINK && !it.ip().is_loopback()) else {
            return Ok(false);
        };
        let mut answers_at = |address| {
            self.config.addresses[board.at()] = Some(address);
            let report = self.peers_within(board, QUERY_TIMEOUT);
            self.config.addresses[board.at()] = Some(configured);
            report.map(|it| it.and(self.last_sender))
        };
        let Some(found) = answers_at(LINK)? else {
            return Ok(false);
        };
        // It may only just have booted.
        if answers_at(configured)?.is_none() {
            self.config.addresses[board.at()] = Some(LINK);
            let (name, configured, found) = (self.board_name(board), configured.ip(), found.ip());
            self.note(match configured == found {
                true => text!(
                    "{name} is on this machine's link, but its address {found} cannot be reached. If the network has \
                     changed, `hearth renumber` moves the cluster there"
                ),
                false => text!("{name} does not answer at {configured}, but was found at {found}"),
            });
        }
        Ok(true)
    }
}
