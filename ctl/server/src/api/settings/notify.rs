//! Sets up a `[[notify]]`, and tests it.

use std::path::Path;

use hearth_client::settings::{Edit, Section, Setting};
use hearth_client::{Code, Done, Preview};
use hearth_pack::Outline;
use hearth_pack::notify::{Channel, Endpoint, NotifyTarget};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::commit;
use super::relay::{self, MailRelay};
use super::secrets::{Secret, SecretFiles};
use crate::error::{ApiError, ApiResult};
use crate::notify::test_notifications;
use crate::tasks::Job;

/// One `[[notify]]`, without its URL and token.
#[derive(Serialize, JsonSchema)]
pub struct TargetSettings {
    name: String,
    /// `json`, `ntfy`, `slack`, `mail` or `heartbeat`.
    kind: &'static str,
    /// Whether its requests carry a bearer token.
    has_token: bool,
    /// The seconds between two heartbeats.
    interval_s: Option<u64>,
    /// The recipients of a mail.
    to: Vec<String>,
    /// The sender of a mail.
    from: Option<String>,
}

impl TargetSettings {
    pub fn of(target: &NotifyTarget) -> Self {
        let (interval, mail) = match &target.channel {
            Channel::Webhook(..) => (None, None),
            Channel::Heartbeat(interval, _) => (Some(interval), None),
            Channel::Mail(mail) => (None, Some(mail)),
        };
        Self {
            name: target.name.clone(),
            kind: target.channel.kind(),
            has_token: endpoint(target).is_some_and(|it| it.token_file.is_some()),
            interval_s: interval.map(|it| it.as_secs()),
            to: mail.map(|it| it.to.clone()).unwrap_or_default(),
            from: mail.and_then(|it| it.from.clone()),
        }
    }
}

/// Asks to add a target of notifications, or to replace it.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetTarget {
    name: String,
    /// `json`, `ntfy`, `slack`, `mail` or `heartbeat`.
    kind: String,
    /// Where requests go. A target that has one keeps it if this is left out.
    url: Option<Secret>,
    /// A bearer token. The present one stays only for as long as the URL does.
    token: Option<Secret>,
    /// The seconds between two heartbeats; 60 by default.
    interval_s: Option<u32>,
    /// The recipients of a mail, which goes through the server's `sendmail`.
    to: Option<Vec<String>>,
    /// The sender of a mail.
    from: Option<String>,
    /// Replaces the SMTP server of all mail targets, and needs `from`. Only a server in the cluster takes it.
    relay: Option<MailRelay>,
}

/// Names a target of notifications.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Named {
    name: String,
}

impl SetTarget {
    /// The reader of the configuration checks these, and refuses a key that does not suit the kind.
    fn keys(
        self,
        has_url: bool,
        files: &mut SecretFiles,
    ) -> ApiResult<Vec<(&'static str, Setting)>> {
        let is_mail = self.kind == "mail";
        self.check_secrets(is_mail, has_url)?;
        let interval = self.interval_s.map(|it| Setting::Text(format!("{it}s")));
        let mut keys = vec![
            ("name", Setting::Text(self.name)),
            ("kind", Setting::Text(self.kind)),
            ("interval", interval.unwrap_or(Setting::Absent)),
            ("to", self.to.map_or(Setting::Absent, Setting::List)),
            ("from", self.from.map_or(Setting::Absent, Setting::Text)),
        ];
        match is_mail {
            true => keys.push(("url_file", Setting::Absent)),
            false => keys.push(("sendmail", Setting::Absent)),
        }
        if let Some(url) = &self.url {
            keys.push(("url_file", files.add("notify-", ".url", url.reveal())?));
        }
        if let Some(token) = &self.token {
            keys.push((
                "token_file",
                files.add("notify-", ".token", token.reveal())?,
            ));
        } else if is_mail || self.url.is_some() {
            // Otherwise a new URL would be a way to read the stored token.
            keys.push(("token_file", Setting::Absent));
        }
        Ok(keys)
    }

    fn relay_settings(&self, is_inside: bool) -> ApiResult<Option<String>> {
        let mistake = match (&self.relay, &self.from) {
            (None, _) => return Ok(None),
            _ if !is_inside => {
                "only a server in the cluster takes a `relay`: set up this machine's sendmail"
            }
            (Some(relay), Some(from)) => return relay.settings(from).map(Some),
            (Some(_), None) => "a `relay` needs a sender: add `from`",
        };
        Err(ApiError::invalid(mistake))
    }

    fn check_secrets(&self, is_mail: bool, has_url: bool) -> ApiResult<()> {
        let secrets = || self.url.iter().chain(&self.token).map(Secret::reveal);
        let is_url = |it: &str| it.starts_with("https://") || it.starts_with("http://");
        let mistake = if is_mail && secrets().next().is_some() {
            "a mail has neither a URL nor a token: leave them out"
        } else if !is_mail && !has_url && self.url.is_none() {
            "this kind of notification needs a `url`"
        } else if self.url.as_ref().is_some_and(|it| !is_url(it.reveal())) {
            "the URL must begin with https:// or http://"
        } else if !secrets().all(|it| it.bytes().all(|it| it.is_ascii_graphic())) {
            "a URL and a token have only ASCII characters, and no spaces"
        } else {
            return Ok(());
        };
        Err(ApiError::invalid(mistake))
    }
}

pub fn set(job: &mut Job, request: SetTarget) -> ApiResult<Done> {
    let name = request.name.clone();
    let mut targets = job.client.outline.notify.targets.iter();
    let has_url = targets.any(|it| it.name == name && endpoint(it).is_some());
    let mut files = SecretFiles::beside(&job.client.config().path);
    let relay = request.relay_settings(job.client.is_inside_cluster())?;
    let keys = request.keys(has_url, &mut files)?;
    let edit = Edit::Set(Section::Notify(name.clone()), keys);
    edit.rehearse(&job.client)?;
    job.approve_step(format!("write the [[notify]] {name} in cluster.toml"))?;
    let after = commit(job, &edit)?;
    files.keep();
    relay.as_deref().map(relay::store).transpose()?;
    delete_unused_secrets(job, &name, &after);
    Ok(Done::new(format!("{name} is set up")))
}

pub fn remove(job: &mut Job, Named { name }: Named) -> ApiResult<Done> {
    let edit = Edit::Remove(Section::Notify(name.clone()));
    edit.rehearse(&job.client)?;
    job.approve(Preview {
        steps: vec![text!("remove the [[notify]] {name} from cluster.toml")],
        destroys: vec![text!(
            "the settings of {name} are lost, and so are the messages that wait for it"
        )],
    })?;
    let after = commit(job, &edit)?;
    delete_unused_secrets(job, &name, &after);
    Ok(Done::new(format!("{name} gets no more notifications")))
}

pub fn test(job: &mut Job, Named { name }: Named) -> ApiResult<Done> {
    job.approve_step(format!("send a test message to {name}"))?;
    let tested = test_notifications(&job.client.outline, Some(&name))?;
    match tested.into_iter().find_map(|it| it.trouble) {
        None => Ok(Done::new(format!("{name} has taken the test message"))),
        Some(trouble) => Err(Code::Refused.error(format!("{name}: {trouble}")).into()),
    }
}

/// Deletes the files that the target had when the task began, unless a target still has them.
fn delete_unused_secrets(job: &Job, name: &str, after: &Outline) {
    let own = SecretFiles::beside(&job.client.config().path);
    let used = Vec::from_iter(after.notify.targets.iter().flat_map(secret_files));
    let targets = job.client.outline.notify.targets.iter();
    let former = targets.filter(|it| it.name == name).flat_map(secret_files);
    for path in former.filter(|it| !used.contains(it)) {
        job.app.log_failure(own.delete_if_own(path));
    }
    let sends_mail = |it: &Outline| it.notify.targets.iter().any(|it| endpoint(it).is_none());
    if job.client.is_inside_cluster() && sends_mail(&job.client.outline) && !sends_mail(after) {
        job.app.log_failure(relay::store(""));
    }
}

fn secret_files(target: &NotifyTarget) -> impl Iterator<Item = &Path> {
    let files = endpoint(target).map(|it| [Some(it.url_file.as_path()), it.token_file.as_deref()]);
    files.into_iter().flatten().flatten()
}

fn endpoint(target: &NotifyTarget) -> Option<&Endpoint> {
    match &target.channel {
        Channel::Webhook(_, endpoint) | Channel::Heartbeat(_, endpoint) => Some(endpoint),
        Channel::Mail(_) => None,
    }
}
