//! What an update has to do for a Compose guest besides: its projects' images are pulled, and tried with closed ports.

use hearth_init_protocol::project::{NOTHING_NEW, Order};
use hearth_pack::secret;

use super::UpdateRequest;
use crate::operations::containers::plain_line;
use crate::workflows::compose::changes::ProjectChange;
use crate::workflows::compose::{configured, order};
use crate::{Client, Code, Loss, Result, WithCode as _};

/// Names an update in the guest and in its settings.
pub(super) fn new_trial() -> Result<String> {
    let number: u64 = secret::random_number().code(Code::Failed)?;
    Ok(format!("{number:016x}"))
}

pub(super) fn steps(request: &UpdateRequest, has_new_engine: bool) -> Vec<String> {
    let name = &request.guest;
    let mut steps = Vec::from_iter(
        request
            .compose
            .iter()
            .map(|it| format!("check the new files of {}", it.name())),
    );
    steps.push(match has_new_engine {
        true => format!("pull the newest images of all projects while {name} runs"),
        false => format!("pull the newest images of all projects while {name} runs. If nothing is new, that is all"),
    });
    steps
}

pub(super) fn trial_steps(request: &UpdateRequest) -> [String; 2] {
    [
        "start all projects with their ports closed to clients, and open those once the services are healthy".into(),
        format!(
            "go back to the old images and that snapshot, in all projects, if a service that is healthy now is not so \
             again within {} s",
            request.timeout().as_secs()
        ),
    ]
}

/// The files that the request's projects delete or replace.
pub(super) fn losses(client: &mut Client, request: &UpdateRequest) -> Result<Vec<Loss>> {
    let mut losses = Vec::new();
    for project in &request.compose {
        let engine = order::wait_for_engine(client, &request.guest)?;
        let change =
            ProjectChange::preview(client, &request.guest, &engine, project.bundle.clone())?;
        losses.extend(change.losses());
    }
    Ok(losses)
}

/// Has the guest prepare the update `trial`. Returns whether anything is new.
pub(super) fn stage(client: &mut Client, request: &UpdateRequest, trial: &str) -> Result<bool> {
    let order = Order::Stage {
        id: trial.into(),
        timeout_s: request.timeout().as_secs(),
        bundles: request.compose.iter().map(|it| it.bundle.clone()).collect(),
    };
    let (code, news) = order::run(client, &request.guest, &order)?;
    news.lines()
        .for_each(|it| client.step(format!("found {}", plain_line(it))));
    Ok(code != NOTHING_NEW)
}

/// Lists the folders of the projects that have got new files in the configuration, if that has the guest.
pub(super) fn record_folders(client: &mut Client, request: &UpdateRequest) -> Result<()> {
    let mut projects = request.compose.iter();
    projects.try_for_each(|it| {
        configured::save(
            client,
            &request.guest,
            it.name(),
            it.folder.as_deref(),
            true,
        )
    })
}
