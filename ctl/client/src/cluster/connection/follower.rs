//! Keeps a [`ClusterView`] up to date, cheaply and without waiting for boards that are gone.
//!
//! [`Client::view`] gives every board 700 ms to answer, so it is slowest during a failover, when a change matters
//! most. A follower asks one board whether anything has changed, and takes that board's word for which others are
//! worth waiting for.

use std::sync::Arc;
use std::time::Duration;

use cluster_proto::ids::{BoardId, BoardSet};

use super::BoardReport;
use crate::base::clock::Deadline;
use crate::{Client, ClusterView, Result};

/// How long a board gets to answer. A slower network falls back to [`Client::view`].
const QUICK_TIMEOUT: Duration = Duration::from_millis(80);

/// How often all reports are fetched while nothing changes.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// After this many missed quick requests in a row, a board that others hear gets one with the full timeout. Its last
/// report counts until it misses that, too.
const MAX_MISSES: u8 = 3;

/// Follows a cluster by polling.
#[derive(Default)]
pub struct Follower {
    latest: Option<(Arc<ClusterView>, Deadline)>,
    /// The quick requests that each board has missed since it last answered or was given up.
    misses: Vec<u8>,
    /// The last board that was probed although nobody hears it.
    probed: usize,
}

impl Follower {
    /// Returns a new view if the cluster has changed, and at least once a second. A quiet cluster costs one round trip.
    ///
    /// # Errors
    /// Those of [`Client::view`].
    pub fn poll(&mut self, client: &mut Client) -> Result<Option<Arc<ClusterView>>> {
        let view = match self.latest.take() {
            None => client.view()?,
            Some((last, due)) => match ask_any(client, &last)? {
                None => client.view()?,
                Some((board, report)) if !due.has_passed() && is_same(&last, board, &report) => {
                    self.latest = Some((last, due));
                    return Ok(None);
                }
                Some((board, report)) => {
                    let reports = self.refresh(client, &last, board, report, due.has_passed())?;
                    let late = (0..reports.len()).filter(|at| self.misses[*at] > 0);
                    client.view_from(reports, Some(&last), late.map(board_at).collect())?
                }
            },
        };
        let view = Arc::new(view);
        self.latest = Some((view.clone(), client.deadline(REFRESH_INTERVAL)));
        Ok(Some(view))
    }

    /// Fetches the other boards' reports. If there `is_time`, it also waits for a board that is probably gone.
    fn refresh(
        &mut self,
        client: &mut Client,
        last: &ClusterView,
        informant: BoardId,
        report: BoardReport,
        is_time: bool,
    ) -> Result<Vec<Option<BoardReport>>> {
        let count = last.reports.len();
        self.misses.resize(count, 0);
        let heard = heard_by(&report);
        let is_gone = |at: &usize| last.reports[*at].is_none() && !heard.has(board_at(*at));
        let after = (1..=count).map(|step| (self.probed + step) % count);
        let probed = after.filter(|_| is_time).find(is_gone);
        self.probed = probed.unwrap_or(self.probed);
        let mut reports = Vec::new();
        for (at, previous) in last.reports.iter().enumerate() {
            let board = board_at(at);
            if board == informant || !heard.has(board) {
                self.misses[at] = 0;
            }
            reports.push(match heard.has(board) {
                _ if board == informant => Some(report.clone()),
                true => self.ask_heard(client, board, previous.as_ref())?,
                false if is_gone(&at) && probed != Some(at) => None,
                false => client.peers_within(board, QUICK_TIMEOUT)?,
            });
        }
        Ok(reports)
    }

    /// Asks a board that others hear. One lost datagram must not make it seem silent.
    fn ask_heard(
        &mut self,
        client: &mut Client,
        board: BoardId,
        previous: Option<&BoardReport>,
    ) -> Result<Option<BoardReport>> {
        let misses = &mut self.misses[board.at()];
        if *misses == MAX_MISSES {
            *misses = 0;
            return client.peers(board);
        }
        let report = client.peers_within(board, QUICK_TIMEOUT)?;
        *misses = if report.is_some() { 0 } else { *misses + 1 };
        Ok(report.or_else(|| previous.cloned()))
    }
}

fn board_at(index: usize) -> BoardId {
    // A cluster has at most 16 boards, so the index fits.
    BoardId(index as u8)
}

fn heard_by(report: &BoardReport) -> BoardSet {
    let heard = report.echoes.iter().filter(|echo| echo.heard);
    heard.map(|echo| echo.board).collect()
}

/// The first report that comes, from the view's source or else from another board that answered then.
fn ask_any(client: &mut Client, last: &ClusterView) -> Result<Option<(BoardId, BoardReport)>> {
    let others = (0..last.reports.len()).map(board_at);
    let others = others.filter(|it| *it != last.source && last.report(*it).is_some());
    for board in [last.source].into_iter().chain(others) {
        if let Some(report) = client.peers_within(board, QUICK_TIMEOUT)? {
            return Ok(Some((board, report)));
        }
    }
    Ok(None)
}

/// Whether a board's report shows nothing that the view lacks. A migration's progress always changes.
fn is_same(last: &ClusterView, board: BoardId, report: &BoardReport) -> bool {
    let summary = |it: &BoardReport| (it.status.term, it.status.leader, heard_by(it));
    last.has(&report.status)
        && last.migrations.is_empty()
        && last.report(board).map(summary) == Some(summary(report))
}
