//! Sets up backups and notifications, by editing the server's `cluster.toml`.
//!
//! That file can name any program and path of this machine, and a request must not. So no request has a key of the
//! file that is a path: `secrets` chooses the files, and `backup` the folder of a repository.

mod backup;
mod notify;
mod relay;
mod secrets;

use hearth_backup::server_ssh_key;
use hearth_client::settings::Edit;
use hearth_pack::Outline;
use schemars::JsonSchema;
use serde::Serialize;

use crate::access::Access::Cluster;
use crate::access::Role::Admin;
use crate::app::App;
use crate::error::{ApiError, ApiResult};
use crate::http::{NoQuery, Route, route};
use crate::limits::MAX_WORD_BYTES;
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
    /// The public key with which a server guest signs in to an SFTP repository.
    ssh_key: Option<String>,
    /// The SMTP server through which a server guest sends mail.
    mail_relay: Option<String>,
}

pub fn routes() -> Vec<Route> {
    let routes = [
        route("get_settings", "GET /settings")
            .local(Cluster(Admin), |call, NoQuery {}| {
                Ok(Settings::of(&call.app))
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
    fn of(app: &App) -> Self {
        let mut settings = app.connector.outline(|outline| Self {
            backup: outline.backup.default.as_ref().map(BackupSettings::of),
            notifications: outline
                .notify
                .targets
                .iter()
                .map(TargetSettings::of)
                .collect(),
            ssh_key: None,
            mail_relay: None,
        });
        if app.connector.environment().is_inside_cluster() {
            app.log_failure(server_ssh_key().map(|it| settings.ssh_key = Some(it)));
            settings.mail_relay = relay::present_host();
        }
        settings
    }
}

/// Refuses a text that ssh or msmtp could take for an option, or for more than one word.
fn require_word(key: &str, text: &str, punctuation: &str) -> ApiResult<()> {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || punctuation.contains(it);
    if (1..=MAX_WORD_BYTES).contains(&text.len())
        && !text.starts_with('-')
        && text.chars().all(is_plain)
    {
        return Ok(());
    }
    Err(ApiError::invalid(format!(
        "`{key}` must have 1 to {MAX_WORD_BYTES} letters, digits or any of {punctuation}, and no hyphen first"
    )))
}

/// Writes an edit, and has the server use it from now on.
fn commit(job: &mut Job, edit: &Edit) -> ApiResult<Outline> {
    let outline = edit.write(&mut job.client)?;
    job.app.log_failure(job.app.connector.reload());
    Ok(outline)
}
