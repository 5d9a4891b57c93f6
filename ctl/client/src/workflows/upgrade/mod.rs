//! A rolling upgrade: boards get a new image and boot package one after another, while guests keep running.
//!
//! `outdated` finds the boards that need it, `downtime` says what their restarts cost, and `readiness` when they are
//! safe. `claim` keeps other clients from upgrading at the same time. `rollout` takes each board through its restart.
//! A `loader` boots a board on trial; `sd_card` is the one for real boards. `grow` uses the same rolling restart to
//! enlarge a board's pool, and `use_disk` to move one; `disk_restart` has what they share. `install` replaces a package
//! without any restart. Boards of 0.3.0 cannot be upgraded one by one, so `conversion` takes them all at once.

mod claim;
mod conversion;
mod disk_restart;
mod downtime;
mod founding;
mod grow;
mod install;
mod loader;
mod outdated;
mod readiness;
mod rollout;
mod sd_card;
mod use_disk;

use std::ops::RangeInclusive;
use std::time::Duration;

use hearth_pack as pack;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::base::ids::EncryptionId;
use crate::cluster::words::missing_seed;
use crate::operations::load::{load_configuration, record_pins};
use crate::operations::lock;
use crate::operations::volumes::disks::optional_board;
use crate::plan::executor::{self, refusal, stale_plan};
use crate::queries::status::encryption;
use crate::workflows::kept_config;
use crate::workflows::server_guest;
use crate::{Client, ClusterView, Code, Planned, Preview, Result, Text, WithCode as _};
use claim::already_claimed;
pub(crate) use claim::running_image;
use conversion::Conversion;
use outdated::{UpgradeGoal, check_accepted, check_restartable, predict_downtime};
use rollout::{End, NewImage, RollingRestart, Rollout, loader_for};
use sd_card::{check_boot_partitions, check_package};

pub use downtime::{Downtime, DowntimeKind};
pub use grow::{GrowPoolPlan, GrowPoolRequest, PoolGrown, plan_grow_pool};
pub(crate) use install::Installer;
pub use loader::{Loader, UpgradeHost};
pub use outdated::{OutdatedBoard, UpgradeReason};
pub use use_disk::{DiskUsed, UseDiskMode, UseDiskPlan, UseDiskRequest, plan_use_disk};

/// Asks to bring boards to an [`UpgradeHost`]'s image and the client's configuration.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[serde(default)]
pub struct UpgradeRequest {
    /// Upgrade only this board.
    pub board: Option<String>,
    /// Also restart boards that are up to date.
    pub all: bool,
    /// How many seconds a board may take to rejoin after its restart, before it goes back to its old image.
    pub trial_timeout_s: u64,
    /// From release 0.3.0, pull a guest's plug this many seconds after its button was first pressed.
    pub force_after_s: Option<u64>,
}

impl UpgradeRequest {
    /// The valid values of `trial_timeout_s`.
    pub const TRIAL_TIMEOUTS_S: RangeInclusive<u64> = 5..=300;
    /// Its default.
    pub const DEFAULT_TRIAL_TIMEOUT_S: u64 = 120;

    fn check(&self) -> Result<()> {
        let valid = Self::TRIAL_TIMEOUTS_S;
        if !valid.contains(&self.trial_timeout_s) {
            return Err(Code::InvalidRequest.error(format!(
                "the trial timeout must be from {} to {} s",
                valid.start(),
                valid.end()
            )));
        }
        Ok(())
    }
}

impl Default for UpgradeRequest {
    fn default() -> Self {
        Self {
            board: None,
            all: false,
            trial_timeout_s: Self::DEFAULT_TRIAL_TIMEOUT_S,
            force_after_s: None,
        }
    }
}

/// What was found, and what was done about it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Upgraded {
    /// A summary.
    pub done: Text,
    /// True if all boards are up to date.
    pub complete: bool,
    /// The image's ID, as boards report it.
    pub image: String,
    /// The boards that needed the upgrade.
    pub boards: Vec<OutdatedBoard>,
    /// Those of them that have it now.
    pub upgraded: Vec<String>,
    /// What is left to do by hand.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub next: Vec<Text>,
}

/// What an upgrade would do. Executing it needs an [`UpgradeHost`], so it does not implement [`crate::Plan`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct UpgradePlan {
    /// What was asked for.
    pub request: UpgradeRequest,
    /// A digest of the configuration that boards will get.
    pub configuration: String,
    /// The answer of a dry run. The execution restarts no boards but those listed here.
    pub report: Upgraded,
    /// The steps of an upgrade from release 0.3.0. There are none in a rolling upgrade.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conversion: Vec<Text>,
}

/// Plans an upgrade.
///
/// # Errors
/// There is no leader, a board would lose its votes while a voter is missing, only silent boards are left, or the
/// boot package is too large. From release 0.3.0, the conversion would lose something or could not end.
pub fn plan_upgrade(
    client: &mut Client,
    request: &UpgradeRequest,
    host: &dyn UpgradeHost,
) -> Result<UpgradePlan> {
    request.check()?;
    if let Some(conversion) = Conversion::find(client, request, host)? {
        return Ok(conversion.plan(request, host));
    }
    let found = Outdated::find(client, request, host)?;
    client.notes(found.configuration.images.notes());
    found.check(client, host)?;
    Ok(found.plan(request, host))
}

impl UpgradePlan {
    /// The boards that will be restarted, why, and with what downtime.
    pub fn preview(&self) -> Preview {
        preview(&self.report.boards, &self.conversion)
    }

    /// True if it takes boards here from release 0.3.0.
    pub fn converts(&self) -> bool {
        !self.conversion.is_empty()
    }

    /// Upgrades the boards. If one fails its trial, or the client is cancelled, that board goes back to its old image
    /// and the answer is not `complete`.
    ///
    /// # Errors
    /// Those of [`plan_upgrade`], the plan is out of date, another upgrade is in flight, or a board refuses its image.
    pub fn execute(self, client: &mut Client, host: &dyn UpgradeHost) -> Result<Upgraded> {
        if self.converts() {
            return conversion::execute(&self, client, host);
        }
        let announced = self.report.boards.iter().flat_map(|it| &it.downtime);
        let accepted = &Vec::from_iter(announced.cloned());
        let restart = RollingRestart {
            check: &|client| self.check(client, host, accepted),
            run: &|client, found| self.run(client, host, found, accepted),
        };
        executor::execute(client, Planned::lossless(restart))
    }

    fn check(
        &self,
        client: &mut Client,
        host: &dyn UpgradeHost,
        accepted: &[Downtime],
    ) -> Result<Outdated> {
        let found = Outdated::find(client, &self.request, host)?;
        let now = found.plan(&self.request, host);
        if now.report.complete {
            return Ok(found);
        }
        if found.is_claimed {
            return Err(already_claimed());
        }
        found.check(client, host)?;
        if now.configuration != self.configuration || now.report.image != self.report.image {
            return Err(stale_plan("the image or the configuration has changed"));
        }
        for board in &found.boards {
            if !self.report.boards.iter().any(|it| it.name == board.name) {
                return Err(stale_plan(board.to_string()));
            }
            loader_for(client, board, host)?;
        }
        check_accepted(&found.boards, accepted).map(|()| found)
    }

    fn run(
        &self,
        client: &mut Client,
        host: &dyn UpgradeHost,
        found: Outdated,
        accepted: &[Downtime],
    ) -> Result<Upgraded> {
        // The host packs the boards from the files.
        record_pins(client)?;
        let mut report = found.plan(&self.request, host).report;
        if report.complete {
            return Ok(report);
        }
        // Boards stop accepting the former key once the last of them has the new one.
        if client.config().former_key.is_some() {
            report.next.extend(server_guest::refresh(client));
        }
        let new = NewImage {
            host,
            package: found.package,
            trial_timeout: Duration::from_secs(self.request.trial_timeout_s),
        };
        let done = &mut report.upgraded;
        let end = Rollout::run(client, accepted, &found.boards, done, &|it, board| {
            it.upgrade(&new, board)
        })?;
        report.done = match &report.upgraded[..] {
            [] => "no board has the new image".into(),
            names => text!("upgraded: {}", names.join(", ")),
        };
        match end {
            End::Done => report.complete = found.left_out.is_empty(),
            End::Stopped(why) => {
                report.done = text!("{why}. The upgrade stops here; {}", report.done)
            }
        }
        Ok(report)
    }
}

fn preview(boards: &[OutdatedBoard], further_steps: &[Text]) -> Preview {
    let mut preview = Preview::default();
    for board in boards {
        preview.steps.push(board.to_string().into());
        board.downtime.iter().for_each(|it| it.add_to(&mut preview));
    }
    preview.steps.extend_from_slice(further_steps);
    preview
}

/// The answer of a dry run.
fn dry_run_text(Preview { steps, destroys }: Preview) -> Text {
    let lines = steps.iter().chain(&destroys).map(|it| text!("  {it}\n"));
    lines.collect::<Text>() + "nothing was changed"
}

/// The boards that need an upgrade according to `view`.
struct Outdated {
    view: ClusterView,
    configuration: pack::Plan,
    /// The digest that boards report for a package of that configuration.
    package: u64,
    boards: Vec<OutdatedBoard>,
    /// What the operator has to do by hand, such as restarting a witness.
    next: Vec<Text>,
    /// What to do about each board that is left out because it does not answer, or can keep no image.
    left_out: Vec<Text>,
    /// True if another client is upgrading boards.
    is_claimed: bool,
}

impl Outdated {
    fn find(client: &mut Client, request: &UpgradeRequest, host: &dyn UpgradeHost) -> Result<Self> {
        request.check()?;
        let (configuration, _) = load_configuration(client)?;
        let wanted = configuration
            .first_cluster_state()
            .code(Code::InvalidRequest)?;
        let view = client.view()?;
        kept_config::check_current(client, &view)?;
        lock::refuse_if_lost(&client.config().path, &view, &wanted)?;
        let goal = UpgradeGoal {
            image: host.image_id(),
            package: wanted.checksum(),
            configuration: &configuration,
            without_key: client.without_new_key()?.unwrap_or_default(),
            all: request.all,
            limit_s: request.trial_timeout_s,
        };
        let only = optional_board(client, request.board.as_deref())?;
        let (mut boards, mut next, mut is_claimed) = (Vec::new(), Vec::new(), false);
        let mut left_out = Vec::new();
        let is_meant = |board: &_| only.is_none_or(|only| only == *board);
        for board in view.state.boards().map(|it| it.0).filter(is_meant) {
            let running = running_image(client, board)?;
            is_claimed |= running.is_some_and(|it| it.claimant.is_some());
            match goal.compare(&view, board, running.map(|it| it.id)) {
                Some(it) if it.witness && host.external_loader().is_none() => next.push(text!(
                    "{0}: restart the witness from the configuration (`hearth witness {0}`), or from a package of it",
                    it.name
                )),
                Some(_) if view.report(board).is_none() => {
                    // One that has left the configuration needs no upgrade.
                    if wanted.board(board).is_some() {
                        left_out.push(readiness::silent_text(&view, board));
                    }
                }
                _ if let Some(why) = check_boot_partitions(client, &view, board)? => left_out.push(why),
                outdated => boards.extend(outdated),
            }
        }
        let package = goal.package;
        predict_downtime(&view, &mut boards);
        if view.leader.is_some() {
            founding::check_voters(&view.state, &configuration, &wanted)?;
        }
        founding::check_founding(&view, &configuration, &wanted, &mut boards)?;
        if view.state.disarmed {
            // An upgrade that was killed may have left it so.
            next.push(text!(
                "failover is off everywhere: `hearth arm` turns it on"
            ));
        }
        Ok(Self {
            view,
            configuration,
            package,
            boards,
            next,
            left_out,
            is_claimed,
        })
    }

    /// A board without a random seed could not rejoin once the others encrypt.
    fn refuse_missing_seeds(&self) -> Result<()> {
        let boards = self.view.state.boards();
        let without_seed = boards
            .filter(|it| encryption::of_board(&self.view, it.0) == EncryptionId::LacksEntropy);
        let names = Vec::from_iter(without_seed.map(|it| it.1.name.as_str()));
        match self.configuration.settings.encrypt && !names.is_empty() {
            true => Err(refusal(Code::Conflict, missing_seed(&names.join(", ")))),
            false => Ok(()),
        }
    }

    fn check(&self, client: &mut Client, host: &dyn UpgradeHost) -> Result<()> {
        self.refuse_missing_seeds()?;
        let restartable = match self.left_out.first() {
            Some(why) if self.boards.is_empty() => Err(refusal(Code::Conflict, why)),
            _ => check_restartable(&self.view, &self.boards),
        };
        // Another upgrade explains a missing board, so nobody should set out to repair it or plan around it.
        if self.is_claimed && (restartable.is_err() || !self.left_out.is_empty()) {
            return Err(already_claimed());
        }
        restartable?;
        server_guest::refuse_unencrypted_upgrade(client, &self.view)?;
        // The images are all but a few KiB of a package. Its exact size is checked before each board is drained.
        let bytes = self.configuration.images.total_bytes();
        self.boards
            .iter()
            .try_for_each(|it| check_package(client, it, host, bytes))
    }

    fn plan(&self, request: &UpgradeRequest, host: &dyn UpgradeHost) -> UpgradePlan {
        let done = match (&self.boards[..], &request.board) {
            ([], Some(board)) => text!("{board} has this image and this configuration"),
            ([], None) => "all boards have this image and this configuration".into(),
            (boards, _) => dry_run_text(preview(boards, &[])),
        };
        let report = Upgraded {
            done,
            complete: self.boards.is_empty() && self.left_out.is_empty(),
            image: format!("{:016x}", host.image_id()),
            boards: self.boards.clone(),
            upgraded: Vec::new(),
            next: [&self.left_out[..], &self.next].concat(),
        };
        UpgradePlan {
            request: request.clone(),
            configuration: format!("{:016x}", self.package),
            report,
            conversion: Vec::new(),
        }
    }
}
