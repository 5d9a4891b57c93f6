//! Gives a container guest or a group another image, and goes back if that does not become healthy.
//!
//! `guest` and `group` do that. `snapshots` keeps the way back, and `losses` describes what a new image discards.
//! `projects` adds what a Compose guest needs.

mod group;
mod guest;
mod losses;
mod projects;
mod snapshots;

use std::time::Duration;

use cluster_proto::ids::GuestId;
use hearth_init_protocol::settings::PreviousImage;
use hearth_pack::container::ENGINE_ARCHIVE;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::operations::containers::definition::settings_in;
use crate::operations::containers::{DEFAULT_HEALTH_TIMEOUT_S, cleanup, templates};
use crate::plan::executor::{self, Effects, Request, impl_plan, refusal};
use crate::workflows::compose::ComposeProject;
use crate::workflows::compose::order::is_compose;
use crate::workflows::edit::image::{ImageVersion, has_own_runtime, newest_runtime};
use crate::{Client, ClusterView, Code, Planned, Result, Text};
use group::GroupUpdate;
use guest::GuestUpdate;

/// The longest `timeout_s`.
const MAX_TIMEOUT_S: u64 = 24 * 3600;

/// Asks to update a container guest or a group of them. They also get this tool's kernel and init.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UpdateRequest {
    /// The name of the guest or group.
    pub guest: String,
    /// Take the name for a group's, even if a guest has it too. A plan for a group sets this.
    #[serde(default)]
    pub group: bool,
    /// Another image: a reference, or an archive on this machine. By default the present one is resolved again.
    pub container: Option<String>,
    /// How long each new container gets to become healthy: 300 seconds by default, and at most a day.
    pub timeout_s: Option<u64>,
    /// Return to the image from before the last update, and to a guest's data. `container` then only says where that
    /// image can be pulled, if the boards no longer have it.
    #[serde(default)]
    pub back: bool,
    /// The new image's digest. A plan sets it, so that a tag that moves meanwhile changes nothing.
    pub digest: Option<String>,
    /// New files for projects of a Compose guest, which are tried together with the new images.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub compose: Vec<ComposeProject>,
    /// Only give it this tool's kernel and init. It keeps its image, and a Compose guest those of its projects.
    #[serde(default)]
    pub init_only: bool,
    /// `container` is spelled as in the configuration file, so a path begins in that file's folder.
    #[serde(skip)]
    pub(crate) is_from_file: bool,
}

/// The result of an update.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Updated {
    /// What was done and what is left, in words.
    pub done: Text,
    /// The name of the guest or group.
    pub guest: String,
    /// False if it was up to date already.
    pub changed: bool,
    /// The digest of the image that it has now.
    pub digest: String,
    /// The snapshot that keeps its earlier data.
    pub snapshot: Option<String>,
}

/// Plans an update, without fetching any layer. The plan has no steps if there is nothing newer. Its execution fails if
/// it has had to go back, and the error then ends with the new container's last lines.
///
/// # Errors
/// There is no such container guest or group, the image cannot be resolved, or no snapshot can be taken.
pub fn plan_update(client: &mut Client, request: &UpdateRequest) -> Result<Planned<UpdateRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<UpdateRequest> => Updated);

/// An update that has passed its checks.
pub(crate) enum Prepared {
    Guest(Box<GuestUpdate>),
    Group(Box<GroupUpdate>),
    UpToDate(Updated),
}

impl Request for UpdateRequest {
    type Found = Prepared;
    type Output = Updated;

    fn check(&self, client: &mut Client) -> Result<(Effects, Prepared)> {
        if !(1..=MAX_TIMEOUT_S).contains(&self.timeout().as_secs()) {
            return Err(
                Code::InvalidRequest.error("the timeout must be between one second and a day")
            );
        }
        if self.init_only {
            self.check_init_only(client)?;
        }
        let view = client.view()?;
        let is_compose =
            |client: &mut Client| is_compose(client, &view, view.guest_named(&self.guest)?);
        if !self.compose.is_empty() && (self.back || self.group || !is_compose(client)?) {
            let why = "new files are for the projects of a Compose guest, and not for going back";
            return Err(Code::InvalidRequest.error(why));
        }
        match view.guest_named(&self.guest) {
            _ if self.group => GroupUpdate::check(client, &view, self),
            Ok(guest) => {
                let (effects, prepared) = GuestUpdate::check(client, &view, guest, self)?;
                let losses = [effects.losses, projects::losses(client, self)?].concat();
                Ok((
                    Effects::steps(effects.steps).losing_in(&view, losses),
                    prepared,
                ))
            }
            Err(_) if view.group_named(&self.guest).is_ok() => {
                GroupUpdate::check(client, &view, self)
            }
            Err(unknown) => Err(unknown),
        }
    }

    fn pin(&mut self, _: &Client, prepared: &Prepared) {
        self.group |= matches!(prepared, Prepared::Group(_));
        self.digest = Some(match prepared {
            Prepared::Guest(update) => update.images.new.digest.clone(),
            Prepared::Group(update) => update.images.new.digest.clone(),
            Prepared::UpToDate(answer) => answer.digest.clone(),
        });
    }

    fn run(&self, client: &mut Client, prepared: Prepared, approved: &Effects) -> Result<Updated> {
        let images = match &prepared {
            Prepared::Guest(update) => &update.images,
            Prepared::Group(update) => &update.images,
            Prepared::UpToDate(answer) => return Ok(answer.clone()),
        };
        let has_source = !self.back || self.container.is_some();
        if has_source && images.new.digest != images.old.digest {
            templates::ensure(client, &images.new.reference, &images.new.digest)?;
        }
        let staged = match &prepared {
            Prepared::Guest(update) => update.stage(client),
            _ => Ok(None),
        };
        // A pull can take long enough for the guest to be changed or replaced.
        let result = staged.and_then(|staged| match executor::recheck(client, self, approved)? {
            Prepared::Guest(update) => update.run(client, staged),
            Prepared::Group(update) => update.run(client),
            Prepared::UpToDate(answer) => Ok(answer),
        });
        if result.is_err() && !self.back {
            cleanup::remove_pulled(client, &images.new.digest);
        }
        result
    }
}

impl UpdateRequest {
    /// Asks for the image that the present reference now stands for.
    pub fn new(guest: impl Into<String>) -> Self {
        Self {
            guest: guest.into(),
            ..Self::default()
        }
    }

    fn check_init_only(&self, client: &Client) -> Result<()> {
        let name = &self.guest;
        if self.back || self.container.is_some() || !self.compose.is_empty() {
            let why = "an update of the init alone takes no image or files, and does not go back";
            return Err(Code::InvalidRequest.error(why));
        }
        if has_own_runtime(client, name)? {
            let why = format!(
                "the configuration file chooses the init of {name}. Remove its `kernel`, `initrd` and `command_line` \
                 there, and repeat the command"
            );
            return Err(refusal(Code::Conflict, why));
        }
        Ok(())
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_s.unwrap_or(DEFAULT_HEALTH_TIMEOUT_S))
    }
}

/// What a guest runs, and what it is to run.
struct ImageChange {
    old: ImageVersion,
    new: ImageVersion,
}

impl ImageChange {
    /// Resolves the new image, unless its `digest` is known. For going back, the default is the previous image.
    fn resolve(
        client: &mut Client,
        view: &ClusterView,
        guest: GuestId,
        request: &UpdateRequest,
        digest: Option<String>,
    ) -> Result<Self> {
        if !view.state.is_container(guest) {
            let why = format!(
                "{} is not a container, so it is updated from inside",
                request.guest
            );
            return Err(refusal(Code::Conflict, why));
        }
        let old = ImageVersion::of(client, view, guest)?;
        let previous = old.previous.clone().filter(|previous| {
            request.back && digest.as_ref().is_none_or(|it| *it == previous.digest)
        });
        let digest = match request.init_only {
            true => Some(old.digest.clone()),
            false => digest.or(previous.as_ref().map(|it| it.digest.clone())),
        };
        if request.back && digest.is_none() {
            let why = format!("{} has had no update to undo", request.guest);
            return Err(refusal(Code::NotFound, why));
        }
        let reference = match (&request.container, view.state.pending(guest)) {
            _ if request.init_only => old.reference.clone(),
            (Some(configured), _) if request.is_from_file => configured.clone(),
            (Some(typed), _) => templates::reference_text(client, typed)?,
            _ if let Some(previous) = previous => previous.reference,
            (None, Some(pending)) if let Some(next) = settings_in(client, view, pending)? => {
                next.reference
            }
            (None, _) => old.reference.clone(),
        };
        // A tool without the engine's archive can still update the projects.
        let lacks_engine = reference == ENGINE_ARCHIVE
            && templates::locate(client, &reference)
                .is_ok_and(|it| it.path().is_some_and(|it| !it.exists()));
        let digest =
            digest.or((lacks_engine && reference == old.reference).then(|| old.digest.clone()));
        let digest = digest.map_or_else(|| templates::resolve(client, &reference), Ok);
        let is_missing_file = || {
            templates::locate(client, &reference)
                .is_ok_and(|it| it.path().is_some_and(|file| !file.exists()))
        };
        let digest = digest.map_err(|error| match request.container {
            None if is_missing_file() => error.map_message(|why| {
                text!("{why}. If the image has moved, name it with --container")
            }),
            _ => error,
        })?;
        let keeps_runtime = request.back
            || has_own_runtime(client, &request.guest)?
            || old.runtime == Some(newest_runtime(client)?);
        let runtime = old.runtime.clone().filter(|_| keeps_runtime);
        let mut new = ImageVersion {
            reference,
            digest,
            runtime,
            previous: old.previous.clone(),
            // The snapshot has the staged update, which must not be tried again.
            trial: old.trial.clone().filter(|_| !request.back),
        };
        if new != old && !request.back {
            new.previous = Some(PreviousImage {
                reference: old.reference.clone(),
                digest: old.digest.clone(),
            });
        }
        Ok(Self { old, new })
    }

    fn steps(&self) -> Vec<String> {
        let Self { old, new } = self;
        let mut steps = Vec::new();
        if describe(old) != describe(new) {
            steps.push(format!("old image: {}", describe(old)));
            steps.push(format!("new image: {}", describe(new)));
        }
        if old.runtime != new.runtime {
            steps.push("use this tool's kernel and init".into());
        }
        steps
    }

    fn answer(&self, name: &str, done: impl Into<Text>, snapshot: Option<String>) -> Updated {
        Updated {
            done: done.into(),
            guest: name.into(),
            changed: true,
            digest: self.new.digest.clone(),
            snapshot,
        }
    }

    fn unchanged(&self, name: &str, remark: &Text) -> Updated {
        Updated {
            changed: false,
            ..self.answer(name, text!("{name} is already up to date{remark}"), None)
        }
    }

    fn up_to_date(&self, name: &str, remark: &Text) -> (Effects, Prepared) {
        (
            Effects::default(),
            Prepared::UpToDate(self.unchanged(name, remark)),
        )
    }
}

fn describe(image: &ImageVersion) -> String {
    format!("{} ({})", image.reference, image.digest)
}
