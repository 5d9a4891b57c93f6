//! Takes a running cluster of release 0.3.0 here (`docs/internals/conversion.md`).
//!
//! This file makes the plan. `survey` finds out which release each board runs, and `checks` has the refusals.
//! `run` carries the plan out, beginning with the `trial`. Nothing is stored in between, so the same command continues
//! after any interruption.

mod checks;
mod run;
mod survey;
mod trial;

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::limits::SHUTDOWN_GRACE_S;
use cluster_proto::state::types::Manager;
use hearth_common::source::Source;
use hearth_pack::{self as pack, FullClusterState, Lock};

use super::claim::running_image;
use super::downtime::{Downtime, DowntimeKind};
use super::outdated::{OutdatedBoard, UpgradeReason, check_accepted};
use super::rollout::RollingRestart;
use super::{UpgradeHost, UpgradePlan, UpgradeRequest, Upgraded, dry_run_text, preview};
use crate::cluster::key_guard::server_guest;
use crate::cluster::pools::is_stored_on;
use crate::cluster::words::duration_text;
use crate::operations::load::check_with_lock;
use crate::operations::power::force_after_s;
use crate::operations::replicas::board_names;
use crate::plan::executor::{self, stale_plan};
use crate::{Client, ClusterView, Code, Error, Planned, Result, Text, Waited, WithCode as _};
use survey::Survey;

/// An upgrade from 0.3.0, as far as it is still to be done.
pub struct Conversion {
    /// The client for the boards that run 0.3.0.
    earlier: Client,
    survey: Survey,
    /// The running cluster of this release, if there is one. Otherwise that of 0.3.0, or else what is left of it.
    view: ClusterView,
    configuration: pack::Plan,
    /// The initial state of that configuration.
    wanted: Box<FullClusterState>,
    /// The boards that run another image of today's protocol than the new one.
    with_other_image: BoardSet,
    /// The boards of 0.3.0 whose journals work.
    with_journal: BoardSet,
    /// Those of them whose disks have extents.
    with_extents: BoardSet,
    /// The seconds that each guest gets to shut down.
    force_after_s: u16,
    downtime: Vec<Downtime>,
}

impl Conversion {
    /// Returns `None` unless a board runs 0.3.0, or an upgrade from there was interrupted.
    pub fn find(
        client: &mut Client,
        request: &UpgradeRequest,
        host: &dyn UpgradeHost,
    ) -> Result<Option<Self>> {
        let mut earlier = client.for_earlier_release()?;
        let outline = &client.outline;
        let all = outline
            .used()
            .filter_map(|it| outline.find(it.name.as_str()));
        let all: BoardSet = all.collect();
        let survey = Survey::take(client, &mut earlier, all)?;
        checks::refuse_unreachable_release(&earlier, &survey)?;
        let unconverted = survey.earlier | (survey.on_trial & survey.standing_aside());
        let only = request
            .board
            .as_deref()
            .and_then(|it| client.outline.find(it));
        let is_rolling = survey.has_leader() && only.is_some_and(|it| !unconverted.has(it));
        if is_rolling || (unconverted | survey.awaiting_return()).is_empty() {
            return Ok(None);
        }
        let view = match survey.is_state_converted() {
            true => client.view()?,
            false => earlier.view()?,
        };
        // Boards that never had a vote look the same while their voters are away.
        let waiting_voters = survey.awaiting_return() & view.state.membership.boards();
        if (unconverted | waiting_voters).is_empty() {
            return Ok(None);
        }
        // The boards are packed from the files alone, as their SD cards would be.
        let source = Source::read(&client.config().path)?;
        let lock = Lock::read(&source.path)?.unwrap_or_default();
        let configuration = check_with_lock(client, &source, &lock)?;
        let wanted = configuration.first_cluster_state();
        let force_after_s = match survey.has_earlier_leader || request.force_after_s.is_some() {
            true => force_after_s(&mut earlier, &view, request.force_after_s)?,
            false => SHUTDOWN_GRACE_S,
        };
        let mut conversion = Self {
            earlier,
            survey,
            view,
            configuration,
            wanted: wanted.code(Code::InvalidRequest)?,
            with_other_image: BoardSet(0),
            with_journal: BoardSet(0),
            with_extents: BoardSet(0),
            force_after_s,
            downtime: Vec::new(),
        };
        for board in conversion
            .hosts(conversion.survey.on_trial | conversion.survey.kept)
            .iter()
        {
            let differs = running_image(client, board)?.is_none_or(|it| it.id != host.image_id());
            conversion.with_other_image.set(board, differs);
        }
        conversion.check(client, request, host)?;
        conversion.predict_downtime(client)?;
        Ok(Some(conversion))
    }

    /// Those of these boards that are not witnesses.
    fn hosts(&self, boards: BoardSet) -> BoardSet {
        let is_host = |board: &BoardId| self.wanted.board(*board).is_some_and(|it| !it.witness);
        boards.iter().filter(is_host).collect()
    }

    /// The witnesses that run 0.3.0.
    fn earlier_witnesses(&self) -> BoardSet {
        self.survey.earlier - self.hosts(self.survey.earlier)
    }

    /// The boards and witnesses that the upgrade takes along.
    fn participants(&self) -> BoardSet {
        let survey = &self.survey;
        match survey.has_leader() {
            true => survey.earlier | (survey.on_trial & survey.standing_aside()),
            false => survey.earlier | survey.on_trial | survey.kept,
        }
    }

    /// The silent boards without which the cluster has to be re-formed.
    fn absent(&self) -> BoardSet {
        match self.survey.has_leader() {
            true => BoardSet(0),
            false => self.survey.silent,
        }
    }

    /// True if these boards are a majority of the voters.
    fn is_quorum(&self, boards: BoardSet) -> bool {
        let membership = &self.view.state.membership;
        let voters = match membership.taken() {
            0 => membership.boards(),
            _ => membership.members().map(|it| it.1).collect(),
        };
        2 * (boards & voters).len() > voters.len()
    }

    /// The trials of an interrupted upgrade that have to begin again. They could run out before the other boards have
    /// joined them, and a silent board may be hanging in its own.
    fn stale_trials(&self) -> BoardSet {
        let on_trial = self.survey.on_trial & self.participants();
        let may_have_failed = !self.absent().is_empty() && self.hosts(self.survey.kept).is_empty();
        // Only 0.3.0 can tell whether such a board has a disk that the new image fails to recognise.
        let lacks_disk = !self.survey.standing_aside().covers(on_trial);
        let is_stale = may_have_failed
            || lacks_disk
            || !self.hosts(self.survey.earlier).is_empty()
            || !(on_trial & self.with_other_image).is_empty();
        if is_stale { on_trial } else { BoardSet(0) }
    }

    /// The boards that are going to write their SD cards.
    fn to_write(&self) -> BoardSet {
        self.hosts(self.survey.earlier) | self.stale_trials()
    }

    /// True if guests may be running under 0.3.0 when the boards are ready for their trials.
    fn stops_guests(&self) -> bool {
        let has_quorum = self.is_quorum(self.survey.earlier | self.stale_trials());
        !self.to_write().is_empty()
            && !self.survey.has_leader()
            && (has_quorum || self.survey.has_earlier_leader)
    }

    fn predict_downtime(&mut self, client: &mut Client) -> Result<()> {
        if self.to_write().is_empty() || self.survey.has_leader() {
            return Ok(());
        }
        let what = match self.stops_guests() {
            true => "all guests shut down, and boot again after the upgrade",
            false => "guests that are paused for lack of a quorum boot again, as after a power cut",
        };
        self.downtime.push(Downtime {
            kind: DowntimeKind::ClusterRestart,
            guest: None,
            text: text!("{what}. They lose their memory, and what is on their ephemeral disks"),
        });
        for guest in self.guests_with_images_in_ram(client)? {
            self.downtime.push(Downtime {
                kind: DowntimeKind::ImageLoss,
                text: text!(
                    "an image of guest {guest} is in no pool and in no new boot package, so it has to be uploaded \
                     again before the guest can start"
                ),
                guest: Some(guest),
            });
        }
        Ok(())
    }

    fn guests_with_images_in_ram(&mut self, client: &mut Client) -> Result<BTreeSet<String>> {
        let (hosts, state) = (self.hosts(self.participants()), &self.view.state);
        let mut durable =
            BTreeSet::from_iter(self.configuration.images.iter().map(|it| it.image.digest.0));
        let mut guests = BTreeSet::new();
        for (guest, definition) in state.all_definitions() {
            for digest in definition.images() {
                for board in hosts.iter() {
                    let client = match self.survey.earlier.has(board) {
                        true => &mut self.earlier,
                        false => &mut *client,
                    };
                    if !durable.contains(digest) && is_stored_on(client, board, digest)? {
                        durable.insert(*digest);
                    }
                }
                guests.extend((!durable.contains(digest)).then(|| self.view.guest_name(guest)));
            }
        }
        Ok(guests)
    }

    /// The boards of the plan. The first one carries the downtime that concerns all.
    fn boards(&self) -> Vec<OutdatedBoard> {
        let mut boards = Vec::from_iter(self.participants().iter().map(|board| {
            let why = match self.survey.earlier.has(board) {
                true => UpgradeReason::EarlierRelease,
                false => UpgradeReason::Unfinished,
            };
            OutdatedBoard::because(&self.view, board, why)
        }));
        if let Some(first) = boards.first_mut() {
            first.downtime.clone_from(&self.downtime);
        }
        for board in self.absent().iter() {
            let mut absent = OutdatedBoard::because(&self.view, board, UpgradeReason::Absent);
            absent.downtime.push(Downtime {
                kind: DowntimeKind::Reform,
                guest: None,
                text: text!(
                    "the cluster is re-formed without {0}. Make sure that {0} is off. Guests whose copy there is in \
                     sync wait until it is back and upgraded, or for `hearth volume force`",
                    absent.name
                ),
            });
            boards.push(absent);
        }
        boards
    }

    fn steps(&self) -> Vec<Text> {
        let names = |boards| board_names(&self.view, boards);
        let mut steps = Vec::new();
        if !self.stale_trials().is_empty() {
            let names = names(self.stale_trials());
            steps.push(text!("end the interrupted trial on {names}"));
        }
        if !self.to_write().is_empty() {
            steps.push(text!(
                "write the new image to the SD card of {}",
                names(self.to_write())
            ));
            steps.extend(self.stops_guests().then(|| {
                text!(
                    "shut all guests down, and pull the plug of any that still runs after {}",
                    duration_text(self.force_after_s)
                )
            }));
            steps.push(
                "restart from it on trial, and go back to 0.3.0 unless it works on each board"
                    .into(),
            );
        }
        if !(self.to_write() | self.survey.on_trial).is_empty() {
            steps.push(
                "keep it, and convert the disks. After that there is no way back to 0.3.0".into(),
            );
        }
        for witness in self.earlier_witnesses().iter() {
            let name = self.view.board_name(witness);
            let step = text!(
                "wait for you to restart the witness {name} with this tool (`hearth witness {name}`)"
            );
            steps.push(match self.survey.has_leader() {
                true => step,
                false => step + ". Guests stay off until then",
            });
        }
        if !self.survey.has_leader() {
            steps.push("wait until the cluster has returned, and its guests run".into());
            if let Some(server) = server_guest(&self.view.state) {
                let name = self.view.guest_name(server);
                steps.push(text!(
                    "the page and the API are down until guest {name} is updated too"
                ));
            }
        }
        steps.extend(self.operator_advice());
        steps
    }

    fn operator_advice(&self) -> Option<Text> {
        let state = &self.view.state;
        let is_steered = !state.placements.records.is_empty()
            || state.guests().any(|it| it.2.manager == Manager::Kubernetes)
            || state
                .groups()
                .any(|it| it.1.spec.manager == Manager::Kubernetes)
            || state
                .services()
                .any(|it| it.1.spec.manager == Manager::Kubernetes);
        (is_steered && !self.survey.has_leader()).then(|| {
            "replace this cluster's Kubernetes operator with this release's: that of 0.3.0 cannot reach upgraded boards"
                .into()
        })
    }

    pub fn plan(&self, request: &UpgradeRequest, host: &dyn UpgradeHost) -> UpgradePlan {
        let (boards, conversion) = (self.boards(), self.steps());
        UpgradePlan {
            request: request.clone(),
            configuration: format!("{:016x}", self.wanted.checksum()),
            report: Upgraded {
                done: dry_run_text(preview(&boards, &conversion)),
                complete: false,
                image: format!("{:016x}", host.image_id()),
                boards,
                upgraded: Vec::new(),
                next: Vec::new(),
            },
            conversion,
        }
    }

    /// Finds the conversion again, and checks that `plan` has announced all that it would do.
    fn confirm(plan: &UpgradePlan, client: &mut Client, host: &dyn UpgradeHost) -> Result<Self> {
        let found = Self::find(client, &plan.request, host)?;
        let found = found.ok_or_else(|| stale_plan("no board that answers runs 0.3.0 any more"))?;
        let now = found.plan(&plan.request, host);
        if now.configuration != plan.configuration || now.report.image != plan.report.image {
            return Err(stale_plan("the image or the configuration has changed"));
        }
        let planned = &plan.report.boards;
        let is_absent = |it: &OutdatedBoard| it.why_ids.contains(&UpgradeReason::Absent);
        for board in &now.report.boards {
            let covers =
                |it: &OutdatedBoard| it.name == board.name && (is_absent(it) || !is_absent(board));
            if !planned.iter().any(covers) {
                return Err(stale_plan(board.to_string()));
            }
        }
        let accepted = Vec::from_iter(planned.iter().flat_map(|it| it.downtime.clone()));
        check_accepted(&now.report.boards, &accepted).map(|()| found)
    }
}

/// Carries out a plan of [`Conversion::plan`].
pub fn execute(
    plan: &UpgradePlan,
    client: &mut Client,
    host: &dyn UpgradeHost,
) -> Result<Upgraded> {
    let run = |client: &mut Client, mut found: Conversion| {
        if !found.stale_trials().is_empty() {
            found.go_back(client, found.stale_trials())?;
            // Only now is the cluster state of those boards known.
            found = Conversion::confirm(plan, client, host)?;
        }
        let report = found.plan(&plan.request, host).report;
        found.run(
            client,
            host,
            Duration::from_secs(plan.request.trial_timeout_s),
            report,
        )
    };
    let restart = RollingRestart {
        check: &|client| Conversion::confirm(plan, client, host),
        run: &run,
    };
    executor::execute(client, Planned::lossless(restart))
}

fn interrupted() -> Error {
    Code::Cancelled.error("interrupted")
}

/// Turns a wait that has ended early into an error.
fn completed(waited: Waited, failure: &str) -> Result<()> {
    match waited {
        Waited::Complete => Ok(()),
        Waited::Cancelled(_) => Err(interrupted()),
        Waited::TimedOut(pending) => {
            Err(Code::Timeout.error(text!("{failure}: {}", Text::join(&pending, "; "))))
        }
    }
}
