//! Stops a project, or deletes it from its guest.

use hearth_init_protocol::project::{Order, check_name};
use hearth_pack::Size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{changes, configured, order};
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::{Client, Code, Done, Loss, LossKind, Planned, Result};

/// Asks to stop a project until it is sent again. Its images and all of its data stay, unless `volumes` is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "ComposeDownRequest")]
pub struct DownRequest {
    /// The guest's name.
    pub guest: String,
    /// The project's name.
    pub project: String,
    /// Delete its containers, images, folder and volumes. Absolute bind mounts and shares stay.
    #[serde(default)]
    pub volumes: bool,
}

impl DownRequest {
    /// A request that keeps the data.
    pub fn new(guest: impl Into<String>, project: impl Into<String>) -> Self {
        Self {
            guest: guest.into(),
            project: project.into(),
            volumes: false,
        }
    }
}

/// Plans that. The project also leaves the guest's `compose` in the configuration file.
///
/// # Errors
/// There is no such Compose guest or project, the guest is stopped, or its init is too old to keep the data.
pub fn plan_down(client: &mut Client, request: &DownRequest) -> Result<Planned<DownRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<DownRequest> => Done);

impl Request for DownRequest {
    type Found = ();
    type Output = Done;

    fn check(&self, client: &mut Client) -> Result<(Effects, ())> {
        let Self { guest, project, .. } = self;
        check_name(project).map_err(|why| Code::InvalidRequest.error(why))?;
        let engine = order::wait_for_engine(client, guest)?;
        let is_running = engine.projects.iter().any(|it| it.name == *project);
        if is_running && !self.volumes && !engine.keeps_data {
            let danger =
                format!("would delete the images of {project}, and lose its anonymous volumes");
            return Err(changes::older_init(guest, &danger));
        }
        let mut losses = Vec::from_iter(is_running.then(|| {
            let text = format!("the services of {project} are stopped");
            Loss::new(LossKind::Memory, guest, text)
        }));
        if self.volumes || !is_running {
            // This also fails for a project that the guest has never had.
            let bytes = order::run(client, guest, &Order::Measure(project.clone()))?.1;
            let size = bytes
                .trim()
                .parse()
                .map_or("all".into(), |it| Size(it).to_string());
            let text = format!(
                "the containers, the folder and the volumes of {project} are deleted, with {size} of files"
            );
            losses.extend(
                self.volumes
                    .then(|| Loss::new(LossKind::Rollback, guest, text)),
            );
        }
        let mut steps = vec![format!("take {project} down in {guest}")];
        if configured::edit(client, guest, project, None, false)?.is_some() {
            steps.push("remove its folder from the configuration file".into());
        }
        Ok((Effects::steps(steps).losing_in(&client.view()?, losses), ()))
    }

    fn run(&self, client: &mut Client, (): (), _: &Effects) -> Result<Done> {
        let Self { guest, project, .. } = self;
        let order = Order::Down {
            project: project.clone(),
            with_data: self.volumes,
        };
        order::run(client, guest, &order)?;
        configured::save(client, guest, project, None, false)?;
        Ok(Done::new(match self.volumes {
            true => text!("{project} and its data are deleted"),
            false => text!(
                "{project} is down. Its images and data are kept for the next `up`, and `hearth compose {guest} down \
                 {project} --volumes` deletes them"
            ),
        }))
    }
}
