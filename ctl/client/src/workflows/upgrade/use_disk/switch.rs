//! Has a board prepare its next disk, drains it, and follows it through its restart.

use std::slice;
use std::time::Duration;

use cluster_proto::service::media::{PoolSource, Reply, Request};
use hearth_pack::{Size, secret};

use super::super::disk_restart::{BUSY_TIMEOUT, report_of};
use super::super::downtime::Downtime;
use super::super::grow::RESTART_TIMEOUT;
use super::super::readiness::lasting_quorum_loss;
use super::super::rollout::{End, Rollout, has_rejoined, unchanged};
use super::{DiskUsed, Survey};
use crate::cluster::wait::{POLL_INTERVAL, wait_for, wait_until};
use crate::operations::boards::diagnostics::facts;
use crate::operations::boards::media::{AttachedDisk, ask, attached_disks, try_ask};
use crate::{Client, Code, Result, Text, WithCode as _};

/// Enough for an election. A cluster that takes longer needs further boards, which is no failure of this change.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);

impl Survey {
    pub(super) fn run(self, client: &mut Client, accepted: &[Downtime]) -> Result<DiskUsed> {
        let mut report = self.plan.report.clone();
        if report.complete {
            return Ok(report);
        }
        let (id, mut restarted) = (secret::random_number().code(Code::Failed)?, Vec::new());
        let end = match self.is_stranded {
            true => Rollout::unchecked(client, &|it| {
                self.prepare(it, id)?.and_then(|| self.switch(it, id))
            }),
            false => Rollout::run(
                client,
                accepted,
                slice::from_ref(&self.board),
                &mut restarted,
                &|it, board| {
                    self.prepare(it, id)?
                        .and_then(|| it.while_drained(board, |it| self.switch(it, id)))
                },
            ),
        };
        if !matches!(end, Ok(End::Done)) {
            // A board that misses this stops copying by itself, and never switches unasked.
            let _ = try_ask(client, self.board.id(), Request::Cancel { id });
        }
        let rest = match end? {
            End::Stopped(done) if restarted.is_empty() => return Ok(DiskUsed { done, ..report }),
            End::Stopped(why) => text!("; {why}"),
            End::Done => Text::default(),
        };
        let (name, title) = (&self.board.name, report.disk.title());
        if self.is_stranded {
            wait_until(client, Some(LEADER_TIMEOUT), &mut |view| {
                Vec::from_iter(view.leader.is_none().then(|| "waiting for a leader".into()))
            })?;
        }
        client.cancel_token().reset();
        let list = attached_disks(client, name)?;
        let is_wanted =
            |it: &&AttachedDisk| (&it.name, &it.serial) == (&report.disk.name, &report.disk.serial);
        let Some(disk) = list.in_use().filter(is_wanted) else {
            report.done = text!(
                "{name} came back without using {title}: `hearth status` or `hearth board log {name} --previous` says why"
            );
            return Ok(report);
        };
        let view = client.view()?;
        let size = Size(report_of(client, &view, self.board.id())?.bytes);
        let discard = match (report.disk.discard, disk.discard) {
            (false, true) => " and discard turned on",
            (true, false) => " and discard turned off",
            _ => "",
        };
        let done = text!("{name} uses {title} now, with {size} for volumes{discard}{rest}");
        Ok(DiskUsed {
            done,
            complete: true,
            disk: disk.clone(),
            ..report
        })
    }

    fn failure(&self, reason: impl Into<Text>) -> End {
        End::Stopped(text!("{} keeps its disk: ", self.board.name) + reason)
    }

    /// Waits until the disk is erased and has a copy of the pool, as far as either is wanted.
    fn prepare(&self, rollout: &mut Rollout<'_>, id: u64) -> Result<End> {
        let (name, change) = (&self.board.name, self.change);
        if change.source == PoolSource::Copy {
            rollout.client.step(format!("{name}: copies its pool"));
        }
        let meter = rollout.client.meter("copying");
        while !rollout.client.is_cancelled() {
            rollout.renew_claim()?;
            match ask(
                rollout.client,
                self.board.id(),
                Request::Prepare { id, change },
            )? {
                Reply::Failed { reason } => return Ok(self.failure(reason.as_str())),
                Reply::Progress {
                    is_ready: true,
                    unreadable_sectors,
                    ..
                } => {
                    if unreadable_sectors > 0 {
                        // Its journal may be among them.
                        let view = rollout.client.view()?;
                        if let Some(why) = lasting_quorum_loss(&view, self.board.id()) {
                            return Ok(
                                self.failure(&text!("some sectors cannot be read, so {why}"))
                            );
                        }
                        rollout.client.note(text!(
                            "{unreadable_sectors} of the sectors on the present disk cannot be read. Afterwards, \
                             `hearth volume check` finds the blocks that this has damaged"
                        ));
                    }
                    return Ok(End::Done);
                }
                Reply::Progress {
                    done_bytes,
                    left_bytes,
                    ..
                } => meter.show_part(done_bytes, done_bytes + left_bytes),
                _ => {}
            }
            rollout.client.sleep(POLL_INTERVAL);
        }
        Ok(unchanged(&self.board))
    }

    /// Restarts a board without guests, and waits until it is back.
    fn switch(&self, rollout: &mut Rollout<'_>, id: u64) -> Result<End> {
        let (name, board) = (&self.board.name, self.board.id());
        let before = facts(rollout.client, board)?.0;
        let has_restarted =
            |client: &mut Client| facts(client, board).is_ok_and(|it| it.0 != before);
        let mut deadline = rollout.client.deadline(BUSY_TIMEOUT);
        loop {
            if rollout.client.is_cancelled() {
                return Ok(unchanged(&self.board));
            }
            rollout.renew_claim()?;
            match ask(rollout.client, board, Request::Switch { id }) {
                Ok(Reply::Progress { .. }) => deadline = rollout.client.deadline(BUSY_TIMEOUT),
                Ok(Reply::Busy {}) if deadline.has_passed() => {
                    return Ok(self.failure(
                        "it still has a guest or a volume job. Repeat the command later",
                    ));
                }
                Ok(Reply::Busy {}) => {}
                Ok(Reply::Failed { reason }) if !has_restarted(rollout.client) => {
                    return Ok(self.failure(reason.as_str()));
                }
                // A board may restart before its answer has left.
                Ok(_) | Err(_) => break,
            }
            rollout.client.sleep(POLL_INTERVAL);
        }
        rollout.client.step(format!(
            "{name}: restarts with {}",
            self.plan.report.disk.name
        ));
        let waited = match self.is_stranded {
            // Its cluster may need further boards before it has a leader.
            true => wait_for(rollout.client, Some(RESTART_TIMEOUT), &mut |client| {
                Ok(Vec::from_iter(
                    (!has_restarted(client)).then(|| text!("{name} is not back yet")),
                ))
            }),
            false => rollout.wait_until_back(RESTART_TIMEOUT, name, |view| {
                view.leader.is_some() && has_rejoined(view, board, Some(before))
            }),
        };
        Ok(End::of_restart(&waited?, name))
    }
}
