//! Sets up backups and notifications, by editing the server's `cluster.toml`.
//!
//! That file can name any program and path of this machine, and a request must not. So no request has a key of the
//! file that is a path: `secrets` chooses the files, and `backup` the folder of a repository.

mod backup;
mod notify;
mod secrets;

use hearth_client::settings::Edit;
use hearth_pack::Outline;
use schemars::JsonSchema;
use serde::Serialize;

use crate::access::Access::Cluster;
use crate::access::Role::Admin;
use crate::error::ApiResult;
use crate::http::{NoQuery, Route, route};
use crate::tasks::Job;
use backup::BackupSettings;
use notify::TargetSettings;

/// What the server's configuration says about backups and notifications. It has no secret.
#[derive(Serialize, JsonSchema)]
struct Settings {
    /// `[backup]`, if there is one.
    backup: Option<BackupSettings>,
    /// Each `[[notify]]`.
    notifications: Vec<TargetSettings>,
}

pub fn routes() -> Vec<Route> {
    let routes = [
        route("get_settings", "GET /settings")
            .local(Cluster(Admin), |call, NoQuery {}| {
                Ok(call.app.connector.outline(Settings::of))
            })
            .summary("Get the settings of backups and notifications"),
        route("set_up_backups", "PUT /settings/backup")
            .task(Cluster(Admin), backup::set)
            .summary("Set up backups")
            .description("Keys that are left out stay as they are. A repository is created unless it exists.")
            .with_secret_body(),
        route("turn_off_backups", "DELETE /settings/backup")
            .task(Cluster(Admin), backup::remove)
            .summary("Turn backups off")
            .description("The repository and its password stay."),
        route("set_up_notifications", "PUT /settings/notifications/{name}")
            .task(Cluster(Admin), notify::set)
            .summary("Set up notifications to {name}")
            .with_secret_body(),
        route("remove_notifications", "DELETE /settings/notifications/{name}")
            .task(Cluster(Admin), notify::remove)
            .summary("Stop notifications to {name}"),
        route("test_notifications", "POST /settings/notifications/{name}/test")
            .task(Cluster(Admin), notify::test)
            .summary("Send a test message to {name}"),
    ];
    routes.map(Route::without_lock).into()
}

impl Settings {
    fn of(outline: &Outline) -> Self {
        let targets = outline.notify.targets.iter();
        Self {
            backup: outline.backup.default.as_ref().map(BackupSettings::of),
            notifications: targets.map(TargetSettings::of).collect(),
        }
    }
}

/// Writes an edit, and has the server use it from now on.
fn commit(job: &mut Job, edit: &Edit) -> ApiResult<Outline> {
    let outline = edit.write(&mut job.client)?;
    job.app.log_failure(job.app.connector.reload());
    Ok(outline)
}
