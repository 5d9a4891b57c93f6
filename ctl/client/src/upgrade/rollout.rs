//! Drains and restarts one board at a time. Whatever goes wrong, the board is undrained before that is reported.

use std::path::Path;
use std::time::Duration;

use cluster_proto::ids::{BoardId, Incarnation};

use super::claim::{UpgradeClaim, running_image};
use super::loader::{Loader, UpgradeHost};
use super::outdated::{self, OutdatedBoard, stuck};
use super::sd_card::{BY_HAND, SdCardLoader, check_package};
use crate::boards::drain::{end_drain, shutdown_blockers, start_drain};
use crate::protection::obstacles;
use crate::replicas::resyncing;
use crate::services::{ServiceReports, ServiceStatus, recovering};
use crate::wait::wait_for;
use crate::{Client, ClusterView, Code, Error, Result, Waited};

/// How long the cluster may take to be well again after a board has come back.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long replicas and standbys may take to resync, if nothing else is wrong.
const RESYNC_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
/// How long a board may take to come back with its old image. An unreachable one waits some minutes before it restarts
/// by itself.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(420);

/// A rolling restart in flight.
pub struct Rollout<'a> {
    pub client: &'a mut Client,
    pub claim: UpgradeClaim,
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
    Stopped(String),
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
        Code::Unsupported.error(format!(
            "{} cannot be upgraded over the network: it has an older release, or does \
             not boot from an SD card of `hearth flash`. So {BY_HAND}",
            board.name
        ))
    })
}

impl Rollout<'_> {
    /// Calls `restart` for each board while the cluster is well, and adds the names of those that succeed to `done`.
    pub fn run(
        &mut self,
        boards: &[OutdatedBoard],
        done: &mut Vec<String>,
        restart: &dyn Fn(&mut Self, &OutdatedBoard) -> Result<End>,
    ) -> Result<End> {
        self.claim.renew(self.client)?;
        let (mut remaining, mut services) = (boards.to_vec(), Vec::new());
        loop {
            if let End::Stopped(why) = self.settle(&services)? {
                return Ok(End::Stopped(why));
            }
            if remaining.is_empty() {
                if let Ok(view) = self.client.view() {
                    obstacles::troubles(&view, true).for_each(|it| self.client.step(it));
                }
                return Ok(End::Done);
            }
            if self.client.is_cancelled() {
                return Ok(End::Stopped("interrupted".into()));
            }
            let view = self.client.view()?;
            if !outdated::troubles(self.client.outline.cluster.as_str(), &view).is_empty() {
                // A witness restarts so quickly that the others may notice it only now.
                continue;
            }
            services = ServiceStatus::all(&view, &ServiceReports::default());
            let board = remaining.remove(next(&view, &remaining));
            if let Some(why) = stuck(&view, std::slice::from_ref(&board)) {
                return Ok(End::Stopped(why));
            }
            if let End::Stopped(why) = restart(self, &board)? {
                // Let the cluster recover, so that the operator's next command finds it well.
                self.client.cancel_token().reset();
                self.settle(&services)?;
                return Ok(End::Stopped(why));
            }
            done.push(board.name);
        }
    }

    /// Waits until the cluster is well, and these services have their healthy back ends again.
    fn settle(&mut self, services: &[ServiceStatus]) -> Result<End> {
        let cluster = self.client.outline.cluster.to_string();
        let started = self.client.stopwatch();
        let waited = loop {
            let waited = self.wait(Some(SETTLE_TIMEOUT), |view| {
                [
                    outdated::troubles(&cluster, view),
                    recovering(services, view),
                ]
                .concat()
            })?;
            let Waited::TimedOut(troubles) = &waited else {
                break waited;
            };
            let view = self.client.view()?;
            let mut copies = resyncing(&view);
            copies.extend(obstacles::troubles(&view, false));
            let only_resyncs = troubles.iter().all(|trouble| copies.contains(trouble));
            if !only_resyncs || started.elapsed() >= RESYNC_TIMEOUT {
                break waited;
            }
        };
        Ok(match waited {
            Waited::Complete => End::Done,
            Waited::Cancelled(_) => End::Stopped("interrupted".into()),
            Waited::TimedOut(troubles) => {
                End::Stopped(format!("the cluster is not well: {}", troubles.join("; ")))
            }
        })
    }

    pub fn upgrade(&mut self, new: &NewImage<'_>, board: &OutdatedBoard) -> Result<End> {
        let mut loader = loader_for(self.client, board, new.host)?;
        let scratch = tempfile::tempdir().map_err(|error| {
            Code::File.error(format!("cannot create a temporary folder: {error}"))
        })?;
        let package = scratch.path().join("boot.cpio");
        new.host.pack(&board.name, &package)?;
        let metadata = package
            .metadata()
            .map_err(|error| Error::file("read", &package, error))?;
        check_package(self.client, board, new.host, metadata.len())?;
        if board.witness {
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
        let end = match self.wait(None, |view| shutdown_blockers(view, board.id())) {
            Ok(Waited::Complete) => restart(self),
            Ok(_) => Ok(unchanged(board)),
            Err(error) => Err(error),
        };
        let undrained = end_drain(self.client, board.id());
        end.and_then(|end| undrained.map(|_| end))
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
        let before = self.client.view()?.state.board(id).map(|it| it.incarnation);
        self.client.step(format!("{name}: restarts"));
        self.claim.extend(self.client)?;
        match loader.start_trial(self.client, board, package, new.trial_timeout) {
            Err(error) if error.code == Code::Cancelled => return Ok(unchanged(board)),
            started => started?,
        }
        let digest = new.package;
        let waited = self.wait(Some(new.trial_timeout), |view| {
            let is_back = match board.witness {
                true => view
                    .report(id)
                    .is_some_and(|it| it.status.manifest == digest),
                false => has_rejoined(view, id, before),
            };
            Vec::from_iter((!is_back).then(|| format!("{name} is not in the cluster yet")))
        })?;
        let why = match waited {
            Waited::Complete => {
                if running_image(self.client, id)?
                    .is_some_and(|it| !board.witness && it.id != new.host.image_id())
                {
                    return Ok(End::Stopped(format!("{name} came back with its old image")));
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
        self.client
            .step(format!("{name}: goes back to its old image"));
        self.client.cancel_token().reset();
        loader.roll_back(self.client, board)?;
        let waited = self.wait(Some(ROLLBACK_TIMEOUT), |view| {
            let is_back = board.witness || has_rejoined(view, id, before);
            Vec::from_iter((!is_back).then(|| format!("{name} is not back yet")))
        })?;
        Ok(End::Stopped(match waited {
            Waited::Complete => format!("{why}: it runs its old image again"),
            _ => format!("{why}, and is not back with its old image yet: look at its console"),
        }))
    }

    /// Waits until nothing is `pending`, and renews the claim meanwhile.
    pub fn wait(
        &mut self,
        timeout: Option<Duration>,
        pending: impl Fn(&ClusterView) -> Vec<String>,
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
    End::Stopped(format!("interrupted: {} is as it was", board.name))
}

/// The index of the board to upgrade next: drained ones come first, and the leader last.
fn next(view: &ClusterView, remaining: &[OutdatedBoard]) -> usize {
    let rank = |id| {
        (
            view.leader == Some(id),
            !view.state.board(id).is_some_and(|it| it.drained),
        )
    };
    (0..remaining.len())
        .min_by_key(|at| rank(remaining[*at].id()))
        .unwrap_or(0)
}

/// True if a board answers, and is in the cluster with another incarnation than `before`.
pub fn has_rejoined(view: &ClusterView, board: BoardId, before: Option<Incarnation>) -> bool {
    view.state
        .board(board)
        .is_some_and(|it| it.tenure.0 != 0 && Some(it.incarnation) != before)
        && view.report(board).is_some()
}
