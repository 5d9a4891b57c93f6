//! Makes a running cluster match its configuration.
//!
//! `types` has the request and the answer. `prepare` drives the planning: `changes` lists the differences, each as a
//! `step`, with `machine`, `groups`, `services` and `images` comparing one kind of object and `managers` deciding which
//! objects belong to the file. `rehearsal` orders the steps, and `checks` and `capacity` refuse what would fail
//! halfway. `runner` runs the steps, with `rollout` for groups and services and `starting` for restarts, and `report`
//! describes the result. `replace_board` applies only what follows from new hardware, and `one_guest` only what
//! Kubernetes or an edit asks of a guest. `policies` compares failover delays, checks and the rejoin grace.
//! `one_group` serves the update of a group of containers, and `homes` keeps local volumes where they are.
//! `updates` hands a container's new image to an update.

mod capacity;
mod changes;
mod checks;
mod groups;
mod homes;
mod images;
mod machine;
pub(crate) mod managers;
pub(crate) mod one_group;
mod one_guest;
mod policies;
mod prepare;
mod rehearsal;
mod replace_board;
mod report;
mod rollout;
mod runner;
mod services;
mod starting;
mod step;
mod types;
mod updates;

use hearth_common::source::Source;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::operations::load::check_configuration;
use crate::operations::lock;
use crate::operations::volumes::provision::Compared;
use crate::plan::executor::{self, Effects, Request, stale_plan};
use crate::plan::loss::Loss;
use crate::workflows::compose::configured::{self, Selection};
use crate::workflows::kept_config;
use crate::{Client, Code, Plan, Planned, Preview, Result, WithCode as _};
use prepare::Prepared;
use updates::ImageUpdate;

pub(crate) use checks::can_take_copy;
pub(crate) use images::upload_lost;
pub(crate) use machine::pending_changes;
pub use managers::Unmanaged;
pub(crate) use one_guest::GuestChanges;
pub use replace_board::{ReplaceBoardRequest, plan_replace_board};
pub use step::ObjectKind;
pub use types::{Applied, ApplyRequest, PlannedChange};

/// Comparing two copies of a volume reads both in full, so an execution that follows its planning within this time
/// reuses the result.
const COMPARISON_LIFETIME_MS: u64 = 10_000;

/// What applying the configuration would do.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ApplyPlan {
    /// What was asked for.
    pub request: ApplyRequest,
    /// A digest of the configuration that was compared.
    pub configuration: String,
    /// The answer of a dry run. The execution makes no changes but those listed here.
    pub report: Applied,
    /// Those of the changes that destroy something.
    pub destroys: Vec<Loss>,
    #[serde(skip)]
    compared: Vec<Compared>,
    #[serde(skip)]
    planned_unix_ms: u64,
    /// The guests that stay although the configuration lacks them.
    #[serde(skip)]
    spared: Vec<String>,
}

/// Compares the client's configuration file with the cluster. This changes nothing, except that a lost `cluster.lock`
/// is rebuilt.
///
/// # Errors
/// The configuration has mistakes or is older than the cluster's, or applying it would fail halfway or risk data.
pub fn plan_apply(client: &mut Client, request: &ApplyRequest) -> Result<ApplyPlan> {
    plan_sparing(client, request, Vec::new())
}

/// Like [`plan_apply`], but the guests in `spared` are not removed.
pub(crate) fn plan_sparing(
    client: &mut Client,
    request: &ApplyRequest,
    spared: Vec<String>,
) -> Result<ApplyPlan> {
    lock::rebuild_if_missing(client)?;
    let mut prepared = Prepared::new(client, request, None, &[], &spared)?;
    client.notes(prepared.plan.images.notes());
    let (unsent, remarks) = configured::survey(client)?;
    client.notes(remarks);
    let mut losses = Vec::new();
    for update in &prepared.updates {
        let (lines, lost) = update.preview(client)?;
        prepared.report.changes.extend(lines);
        losses.extend(lost);
    }
    for project in &unsent {
        if let Some(change) = project.preview(client)? {
            client.notes(change.advice());
            losses.extend(change.losses());
        }
        prepared.report.changes.push(PlannedChange {
            kind: ObjectKind::Guest,
            name: project.guest.clone(),
            change: project.describe().into(),
            at_next_start: false,
        });
    }
    if !prepared.report.changes.is_empty() {
        prepared.report.done = "nothing was changed".into();
    }
    client.notes(losses.iter().map(|it| &it.text));
    Ok(ApplyPlan {
        request: request.clone(),
        configuration: prepared.digest(),
        destroys: [prepared.effects().into_plan(()).destroys, losses].concat(),
        report: prepared.report,
        compared: prepared.volumes.compared,
        planned_unix_ms: client.unix_ms(),
        spared,
    })
}

/// The digest of the client's configuration file, as in [`ApplyPlan::configuration`].
///
/// # Errors
/// The configuration has mistakes.
pub fn configuration_digest(client: &Client) -> Result<String> {
    let (plan, _) = check_configuration(client, &Source::read(&client.config().path)?)?;
    let initial = plan.first_cluster_state().code(Code::InvalidRequest)?;
    Ok(hearth_pack::configuration_digest(&initial))
}

impl Plan for ApplyPlan {
    type Output = Applied;

    fn preview(&self) -> Preview {
        let changes = &self.report.changes;
        Preview {
            steps: changes.iter().map(PlannedChange::text).collect(),
            destroys: self.destroys.iter().map(|it| it.text.clone()).collect(),
        }
    }

    fn execute(mut self, client: &mut Client) -> Result<Applied> {
        if client.unix_ms().abs_diff(self.planned_unix_ms) > COMPARISON_LIFETIME_MS {
            self.compared.clear();
        }
        let mut plan = Planned::lossless(&self);
        plan.destroys.clone_from(&self.destroys);
        executor::execute(client, plan)
    }
}

impl<'a> Request for &'a ApplyPlan {
    type Found = Prepared<'a>;
    type Output = Applied;

    fn check(&self, client: &mut Client) -> Result<(Effects, Prepared<'a>)> {
        lock::rebuild_if_missing(client)?;
        let prepared = Prepared::new(client, &self.request, None, &self.compared, &self.spared)?;
        if prepared.digest() != self.configuration {
            return Err(stale_plan("the configuration has changed"));
        }
        let planned = &self.report.changes;
        let is_planned = |change: &PlannedChange| {
            prepared.is_upload(change.change.as_str())
                || planned.iter().any(|it| it.change == change.change)
        };
        let updates = Vec::from_iter(prepared.updates.iter().map(ImageUpdate::change));
        let mut changes = prepared.report.changes.iter().chain(&updates);
        if let Some(change) = changes.find(|it| !is_planned(it)) {
            return Err(stale_plan(change.text()));
        }
        Ok((prepared.effects(), prepared))
    }

    fn run(&self, client: &mut Client, prepared: Prepared<'a>, _: &Effects) -> Result<Applied> {
        let updates = prepared.updates.clone();
        let mut applied = prepared.run(client)?;
        kept_config::keep_for_server(client)?;
        for update in &updates {
            let done = update.run(client, &self.destroys).map_err(|error| {
                let name = &update.name;
                error.map_message(|why| {
                    text!("the configuration is applied up to the new image of {name}: {why}")
                })
            })?;
            client.note(done);
            applied.changes.push(update.change());
            applied.applied = true;
        }
        let planned = &self.report.changes;
        let projects = Vec::from_iter(
            planned
                .iter()
                .filter(|it| it.change.contains(configured::GETS_FILES)),
        );
        if !projects.is_empty() {
            let lines = Vec::from_iter(projects.iter().map(|it| it.change.as_str()));
            let selection = Selection::Planned(&lines, &self.destroys);
            let left =
                configured::send(client, self.request.wait, &selection).map_err(|error| {
                    error.map_message(|why| {
                        text!("the configuration is applied, except for a project: {why}")
                    })
                })?;
            applied.next.extend(left);
            if applied.changes.is_empty() {
                applied.done = "the projects are sent".into();
            }
            applied.changes.extend(projects.into_iter().cloned());
        }
        Ok(applied)
    }
}
