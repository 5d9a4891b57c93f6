//! Drains and restarts one board at a time. Whatever goes wrong, the board is undrained before that is reported.

use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_proto::ids::{BoardId, GuestId, Incarnation};
use cluster_proto::state::types::{Guest, Operation, Phase, PowerOffAction, Wanted};
use hearth_common::private;
use hearth_pack::FullClusterState;
use tempfile::TempDir;

use super::claim::{UpgradeClaim, running_image};
use super::downtime::{self, Downtime, DowntimeKind, is_stuck};
use super::loader::{Loader, UpgradeHost};
use super::outdated::OutdatedBoard;
use super::readiness::{
    Blocker, blocker, has_lease, is_indispensable, reachable_state, unrecovered,
};
use super::sd_card::{BY_HAND, SdCardLoader, check_package};
use crate::cluster::submit::submit;
use crate::cluster::wait::{POLL_INTERVAL, wait_for};
use crate::operations::boards::drain::{end_drain, shutdown_blockers, start_drain};
use crate::operations::boards::failover::{ArmRequest, set_armed};
use crate::operations::guests::stopping::{self, Stop};
use crate::operations::protection::obstacles;
use crate::plan::executor::{Effects, Request};
use crate::{Client, ClusterView, Code, Error, Result, Text, Waited};

/// How long the cluster may take to recover after a board has come back.
pub const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long replicas and standbys may take to resync, if nothing else is wrong.
const RESYNC_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
/// How long a board may take to come back with its old image. An unreachable one waits some minutes before it restarts
/// by itself.
pub const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(420);

/// The advice if a restart would cause downtime that the operator has not accepted.
const NEW_PLAN: &str = "Repeat the command for a plan that includes this";

/// An upgrade or a change of a disk, for the executor. Its plan names downtime, and no losses.
pub struct RollingRestart<'a, Found, Output> {
    pub check: &'a dyn Fn(&mut Client) -> Result<Found>,
    pub run: &'a dyn Fn(&mut Client, Found) -> Result<Output>,
}

impl<Found, Output> Request for RollingRestart<'_, Found, Output> {
    type Found = Found;
    type Output = Output;

    fn check(&self, client: &mut Client) -> Result<(Effects, Found)> {
        Ok((Effects::default(), (self.check)(client)?))
    }

    fn run(&self, client: &mut Client, found: Found, _: &Effects) -> Result<Output> {
        (self.run)(client, found)
    }

    /// The rollout stops before its first board, and reports that.
    fn cancelled(&self, client: &mut Client, found: Found) -> Result<Output> {
        (self.run)(client, found)
    }
}

/// A rolling restart in flight.
pub struct Rollout<'a> {
    pub client: &'a mut Client,
    claim: UpgradeClaim,
    /// The downtime that the plan has named.
    accepted: &'a [Downtime],
}

/// What an upgrade gives each board.
pub struct NewImage<'a> {
    pub host: &'a dyn UpgradeHost,
    /// The digest that boards report for the new boot package.
    pub package: u64,
    pub trial_timeout: Duration,
}

/// How a part of the rollout has ended.
pub enum End {
    Done,
    /// The upgrade must not continue, for this reason.
    Stopped(Text),
}

impl End {
    /// How the wait for the restart of the board `name` has ended.
    pub fn of_restart(waited: &Waited, name: &str) -> Self {
        match waited {
            Waited::Cancelled(_) => Self::Stopped(text!("interrupted: {name} finishes by itself")),
            Waited::TimedOut(_) => {
                Self::Stopped(text!("{name} is not back yet: look at its console"))
            }
            Waited::Complete => Self::Done,
        }
    }

    /// Goes on to the `next` part, unless this one has stopped.
    pub fn and_then(self, next: impl FnOnce() -> Result<Self>) -> Result<Self> {
        match self {
            Self::Done => next(),
            stopped => Ok(stopped),
        }
    }
}

/// The loader of a board: its SD card if it boots from one, or else the host's.
pub fn loader_for<'a>(
    client: &mut Client,
    board: &OutdatedBoard,
    host: &'a dyn UpgradeHost,
) -> Result<Box<dyn Loader + 'a>> {
    if let Some(loader) = SdCardLoader::find(client, board, host)? {
        return Ok(Box::new(loader));
    }
    host.external_loader().ok_or_else(|| {
        Code::Unsupported.error(text!(
            "{} cannot be upgraded over the network: it does \
             not boot from an SD card of `hearth flash`. So {BY_HAND}",
            board.name
        ))
    })
}

/// Writes a board's package into a private folder, and checks its size.
pub fn pack(
    client: &mut Client,
    board: &OutdatedBoard,
    host: &dyn UpgradeHost,
) -> Result<(TempDir, PathBuf)> {
    let folder = private::temporary_folder(&std::env::temp_dir())
        .map_err(|error| Code::File.error(format!("cannot create a temporary folder: {error}")))?;
    let package = folder.path().join("boot.cpio");
    host.pack(&board.name, &package)?;
    let metadata = package
        .metadata()
        .map_err(|error| Error::file("read", &package, error))?;
    check_package(client, board, host, metadata.len())?;
    Ok((folder, package))
}

/// Takes one board through its restart.
type Restart<'a> = &'a dyn Fn(&mut Rollout<'_>, &OutdatedBoard) -> Result<End>;

impl Rollout<'_> {
    /// Calls `restart` for each board when it is ready, and adds the names of those that succeed to `done`.
    pub fn run(
        client: &mut Client,
        accepted: &[Downtime],
        boards: &[OutdatedBoard],
        done: &mut Vec<String>,
        restart: Restart<'_>,
    ) -> Result<End> {
        let mut rollout = Rollout {
            client,
            claim: UpgradeClaim::new()?,
            accepted,
        };
        let end = rollout.restart_all(boards, done, restart);
        rollout.claim.release(rollout.client);
        end
    }

    /// Calls `restart` without waiting for the cluster, which has no leader.
    pub fn unchecked(
        client: &mut Client,
        restart: &dyn Fn(&mut Rollout<'_>) -> Result<End>,
    ) -> Result<End> {
        let mut rollout = Rollout {
            client,
            claim: UpgradeClaim::new()?,
            accepted: &[],
        };
        let end = restart(&mut rollout);
        rollout.claim.release(rollout.client);
        end
    }

    /// Keeps other clients out during a long step.
    pub fn renew_claim(&mut self) -> Result<()> {
        self.claim.renew(self.client)
    }

    fn restart_all(
        &mut self,
        boards: &[OutdatedBoard],
        done: &mut Vec<String>,
        restart: Restart<'_>,
    ) -> Result<End> {
        self.claim.renew(self.client)?;
        let (mut remaining, accepted) = (boards.to_vec(), self.accepted);
        while !remaining.is_empty() {
            let waits_for = |view: &ClusterView| Vec::from_iter(next(view, &remaining, accepted).1);
            if let End::Stopped(why) = self.settle("no board can restart", waits_for)? {
                return Ok(End::Stopped(why));
            }
            if self.client.is_cancelled() {
                return Ok(End::Stopped("interrupted".into()));
            }
            let before = self.client.view()?;
            let (at, None) = next(&before, &remaining, accepted) else {
                // A witness restarts so quickly that the others may notice it only now.
                continue;
            };
            let board = remaining.remove(at);
            let restarted = restart(self, &board)?;
            match restarted {
                End::Done => done.push(board.name.clone()),
                // Let the cluster recover all the same, for the operator's next command.
                End::Stopped(_) => self.client.cancel_token().reset(),
            }
            let failure = format!(
                "the cluster has not recovered from the restart of {}",
                board.name
            );
            let recovered = self.settle(&failure, |now| unrecovered(&before, now, board.id()))?;
            if let (End::Stopped(why), _) | (_, End::Stopped(why)) = (restarted, recovered) {
                return Ok(End::Stopped(why));
            }
        }
        if let Ok(view) = self.client.view() {
            obstacles::troubles(&view, true).for_each(|it| self.client.step(it));
        }
        Ok(End::Done)
    }

    /// Waits until nothing is `pending`. Resyncs get hours for that, and anything else minutes.
    fn settle(
        &mut self,
        failure: &str,
        pending: impl Fn(&ClusterView) -> Vec<Blocker>,
    ) -> Result<End> {
        let started = self.client.stopwatch();
        let texts =
            |view: &ClusterView| Vec::from_iter(pending(view).into_iter().map(Blocker::into_text));
        let waited = loop {
            let waited = self.wait(Some(SETTLE_TIMEOUT), texts)?;
            if !matches!(waited, Waited::TimedOut(_)) {
                break waited;
            }
            let blockers = pending(&self.client.view()?);
            let only_resyncs = blockers.iter().all(|it| matches!(it, Blocker::Resync(_)));
            if !only_resyncs || started.elapsed() >= RESYNC_TIMEOUT {
                break waited;
            }
        };
        Ok(match waited {
            Waited::Complete => End::Done,
            Waited::Cancelled(_) => End::Stopped("interrupted".into()),
            Waited::TimedOut(troubles) => {
                End::Stopped(text!("{failure}: {}", Text::join(&troubles, "; ")))
            }
        })
    }

    pub fn upgrade(&mut self, new: &NewImage<'_>, board: &OutdatedBoard) -> Result<End> {
        let mut loader = loader_for(self.client, board, new.host)?;
        let (_folder, package) = pack(self.client, board, new.host)?;
        if board.witness || board.holds_up_founding(&self.client.view()?) {
            return self.restart(new, board, &package, &mut *loader);
        }
        self.while_drained(board, |it| it.restart(new, board, &package, &mut *loader))
    }

    /// Calls `restart` once the board's guests have left.
    pub fn while_drained(
        &mut self,
        board: &OutdatedBoard,
        restart: impl FnOnce(&mut Self) -> Result<End>,
    ) -> Result<End> {
        self.client
            .step(format!("{}: its guests leave, if it has any", board.name));
        start_drain(self.client, board.id(), None)?;
        let mut evicted = Vec::new();
        let end = match self.evacuate(board, &mut evicted) {
            Ok(End::Done) => self.without_failover(board, restart),
            other => self.withdraw(&evicted).and(other),
        };
        let undrained = end_drain(self.client, board.id());
        end.and_then(|end| undrained.map(|_| end))
    }

    /// Turns failover off around the restart of a board without which there is no quorum. A sole voter leads as soon
    /// as it has booted, and would fence the others while its own link is still coming up.
    fn without_failover(
        &mut self,
        board: &OutdatedBoard,
        restart: impl FnOnce(&mut Self) -> Result<End>,
    ) -> Result<End> {
        let before = self.client.view()?;
        if before.state.disarmed || !is_indispensable(&before, board.id()) {
            return restart(self);
        }
        let arm =
            |client: &mut Client, armed| set_armed(client, &ArmRequest { board: None, armed });
        arm(self.client, false).map_err(|error| {
            error.map_message(|why| {
                text!("{why}. Failover may be off now: `hearth arm` turns it on")
            })
        })?;
        self.client
            .step(text!("failover is off until {} is back", board.name));
        let end = restart(self);
        let waited = self.wait(Some(SETTLE_TIMEOUT), |now| {
            let late = now
                .state
                .boards()
                .filter(|it| has_lease(&before, it.0) && !has_lease(now, it.0));
            late.map(|it| text!("{} has no lease yet", it.1.name))
                .collect()
        });
        if let Err(error) = arm(self.client, true) {
            // This fails for lack of a quorum if the board is not back, which is what the operator must learn.
            let cause = match end {
                Ok(End::Stopped(why)) => error.map_message(|_| why),
                Ok(End::Done) => error,
                Err(cause) => cause,
            };
            return Err(cause.map_message(|why| {
                text!(
                    "{why}. Failover is still off: run `hearth arm` and `hearth undrain {}` when the boards are back",
                    board.name
                )
            }));
        }
        waited.and(end)
    }

    /// Keeps the cluster from pulling the plugs of these guests for a restart that does not take place.
    fn withdraw(&mut self, evicted: &[GuestId]) -> Result<()> {
        for &guest in evicted {
            let view = self.client.view()?;
            self.client.note(format!(
                "{} was asked to shut down, and may reboot",
                view.guest_name(guest)
            ));
            if view.state.forced_shutdown(guest).is_some() {
                let wanted = Wanted::Running;
                submit(self.client, Operation::Want { guest, wanted })?;
            }
        }
        Ok(())
    }

    /// Waits until a drained board is empty. Guests that cannot leave are shut down last, to keep their downtime short.
    fn evacuate(&mut self, board: &OutdatedBoard, evicted: &mut Vec<GuestId>) -> Result<End> {
        let (id, accepted) = (board.id(), self.accepted);
        let unaccepted = |view: &ClusterView| {
            let mut names = stranded(view, id).into_iter().map(|it| view.guest_name(it));
            let restarts = accepted
                .iter()
                .filter(|it| it.kind == DowntimeKind::GuestRestart);
            let name =
                names.find(|name| restarts.clone().all(|it| it.guest.as_ref() != Some(name)))?;
            Some(text!(
                "no other board can run guest {name} any more. {NEW_PLAN}"
            ))
        };
        loop {
            let waited = self.wait(None, |view| match stranded(view, id).is_empty() {
                true => shutdown_blockers(view, id),
                false => Vec::new(),
            })?;
            if waited != Waited::Complete {
                return Ok(unchanged(board));
            }
            // A drain can take long, and another voter may have failed meanwhile.
            let obstacle = |view: &ClusterView| {
                let state = reachable_state(view);
                let concerns_all = |it: &Downtime| it.guest.is_none();
                unaccepted(view)
                    .map(Blocker::Lasting)
                    .or_else(|| blocker(view, &state, id))
                    .or_else(|| unplanned_downtime(view, &state, board, accepted, concerns_all))
            };
            let failure = format!("{} cannot restart", board.name);
            if let End::Stopped(why) =
                self.settle(&failure, |view| Vec::from_iter(obstacle(view)))?
            {
                return Ok(End::Stopped(why));
            }
            let view = self.client.view()?;
            if obstacle(&view).is_some() {
                continue;
            }
            if shutdown_blockers(&view, id).is_empty() {
                return Ok(End::Done);
            }
            // They are still wanted, so the cluster starts them when the drain ends, even without this client.
            for guest in stranded(&view, id) {
                Stop::begin(self.client, guest, PowerOffAction::Restart)?;
                evicted.push(guest);
            }
            // The board that answers may be behind.
            self.client.sleep(POLL_INTERVAL);
        }
    }

    /// Restarts a drained board on trial, and commits the new image if the board rejoins with it.
    fn restart(
        &mut self,
        new: &NewImage<'_>,
        board: &OutdatedBoard,
        package: &Path,
        loader: &mut dyn Loader,
    ) -> Result<End> {
        let (name, id) = (&board.name, board.id());
        let view = self.client.view()?;
        let before = view.state.board(id).map(|it| it.incarnation);
        let cannot_join = board.witness || board.holds_up_founding(&view);
        self.client.step(format!("{name}: restarts"));
        self.claim.extend(self.client)?;
        match loader.start_trial(self.client, board, package, new.trial_timeout) {
            Err(error) if error.code == Code::Cancelled => return Ok(unchanged(board)),
            started => started?,
        }
        let digest = new.package;
        let waited = self.wait_until_back(new.trial_timeout, name, |view| match cannot_join {
            true => view.report(id).map(|it| it.status.manifest) == Some(digest),
            false => has_rejoined(view, id, before),
        })?;
        let why = match waited {
            Waited::Complete => {
                if running_image(self.client, id)?
                    .is_some_and(|it| !board.witness && it.id != new.host.image_id())
                {
                    return Ok(End::Stopped(text!("{name} came back with its old image")));
                }
                loader.commit(self.client, board)?;
                self.client.step(format!("{name}: is in the cluster"));
                return Ok(End::Done);
            }
            Waited::Cancelled(_) => "interrupted".to_string(),
            Waited::TimedOut(_) => format!(
                "{name} was not in the cluster {} s after its restart",
                new.trial_timeout.as_secs()
            ),
        };
        self.client.cancel_token().reset();
        self.client
            .step(format!("{name}: goes back to its old image"));
        loader.roll_back(self.client, board)?;
        let waited = self.wait(Some(ROLLBACK_TIMEOUT), |view| {
            let is_back = cannot_join || has_rejoined(view, id, before);
            Vec::from_iter((!is_back).then(|| text!("{name} is not back yet")))
        })?;
        Ok(End::Stopped(match waited {
            Waited::Complete => text!("{why}: it runs its old image again"),
            _ => text!("{why}, and is not back with its old image yet: look at its console"),
        }))
    }

    /// Waits for the board `name` to come back from its restart.
    pub fn wait_until_back(
        &mut self,
        timeout: Duration,
        name: &str,
        is_back: impl Fn(&ClusterView) -> bool,
    ) -> Result<Waited> {
        self.wait(Some(timeout), |view| {
            Vec::from_iter((!is_back(view)).then(|| text!("{name} is not in the cluster yet")))
        })
    }

    /// Waits until nothing is `pending`, and renews the claim meanwhile.
    fn wait(
        &mut self,
        timeout: Option<Duration>,
        pending: impl Fn(&ClusterView) -> Vec<Text>,
    ) -> Result<Waited> {
        wait_for(self.client, timeout, &mut |client: &mut Client| {
            // During a key change, boards stop accepting the former key once the last one has the new key.
            let view = client.view().or_else(|error| {
                client.reconnect().map_err(|_| error)?;
                client.view()
            });
            match view {
                Ok(view) => {
                    self.claim.renew(client)?;
                    Ok(pending(&view))
                }
                Err(error) => Ok(vec![error.message]),
            }
        })
    }
}

pub fn unchanged(board: &OutdatedBoard) -> End {
    End::Stopped(text!("interrupted: {} is as it was", board.name))
}

/// The index of the board to restart next, and what it waits for. Among those that are ready, drained ones come first,
/// and the leader last.
fn next(
    view: &ClusterView,
    remaining: &[OutdatedBoard],
    accepted: &[Downtime],
) -> (usize, Option<Blocker>) {
    let state = reachable_state(view);
    let obstacle = |board: &OutdatedBoard| {
        if board.holds_up_founding(view) {
            return None;
        }
        blocker(view, &state, board.id())
            .or_else(|| unplanned_downtime(view, &state, board, accepted, |_| true))
    };
    let obstacles = remaining.iter().map(obstacle).enumerate();
    let ranked = obstacles.min_by_key(|(at, obstacle)| {
        let id = remaining[*at].id();
        let is_drained = view.state.board(id).is_some_and(|it| it.drained);
        (obstacle.is_some(), view.leader == Some(id), !is_drained)
    });
    ranked.unwrap_or_default()
}

/// The first downtime that `counts`, that restarting `board` now would cause, and that the operator has not accepted.
fn unplanned_downtime(
    view: &ClusterView,
    state: &FullClusterState,
    board: &OutdatedBoard,
    accepted: &[Downtime],
    counts: fn(&Downtime) -> bool,
) -> Option<Blocker> {
    let (name, all) = (&board.name, downtime::predict(view, state, board));
    let text = &all
        .iter()
        .find(|it| counts(it) && !it.is_among(accepted))?
        .text;
    Some(Blocker::Lasting(text!(
        "if {name} restarts now, {text}. {NEW_PLAN}"
    )))
}

/// The guests of a drained board once none of them can leave it, and until then none.
fn stranded(view: &ClusterView, board: BoardId) -> Vec<GuestId> {
    let state = &reachable_state(view);
    let stays = |id, guest: &Guest| {
        guest.wanted == Wanted::Running
            && guest.phase != Phase::Leaving
            && guest.moving.is_none()
            && stopping::progress(view, id).is_none()
            && is_stuck(view, state, id, board)
    };
    let all = state
        .owned_by(board)
        .map(|(id, _, guest)| stays(id, guest).then_some(id));
    all.collect::<Option<_>>().unwrap_or_default()
}

/// True if a board answers, and is in the cluster with another incarnation than `before`.
pub fn has_rejoined(view: &ClusterView, board: BoardId, before: Option<Incarnation>) -> bool {
    view.state
        .board(board)
        .is_some_and(|it| it.tenure.0 != 0 && Some(it.incarnation) != before)
        && view.report(board).is_some()
}
