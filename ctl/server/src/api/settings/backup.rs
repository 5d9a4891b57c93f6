//! Sets up `[backup]`.

use std::num::NonZeroU16;
use std::path::Path;

use hearth_backup::{Creation, Store};
use hearth_client::in_cluster::require_remote;
use hearth_client::settings::{Edit, Section, Setting};
use hearth_client::{Code, Done, Preview, Text};
use hearth_pack::backup::{BackupConfig, BackupPolicy, RepositoryConfig, Retention};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::secrets::{Secret, SecretFiles, path_in};
use super::{commit, require_word};
use crate::api::Nothing;
use crate::error::{ApiError, ApiResult};
use crate::limits::{MAX_NAME_BYTES, MAX_SECRET_BYTES};
use crate::state::create_private_folder;
use crate::tasks::Job;

const DAY_S: u64 = 86_400;

type Keys = Vec<(&'static str, Setting)>;

/// The keys of `[backup]`, with their defaults filled in.
#[derive(Serialize, JsonSchema)]
pub struct BackupSettings {
    /// Where the backups go.
    repository: String,
    /// The server's file with the repository's password.
    password_file: String,
    /// Such as `03:00`, `Sun 03:00`, `every 6h` or `manual`.
    schedule: String,
    /// How often a restore is tried: `daily`, `weekly`, `monthly` or `never`.
    trial: &'static str,
    keep_last: u32,
    keep_daily: u32,
    keep_weekly: u32,
    keep_monthly: u32,
}

impl BackupSettings {
    pub fn of(policy: &BackupPolicy) -> Self {
        Self {
            repository: policy.repository.location.clone(),
            password_file: policy.repository.password_file.display().to_string(),
            schedule: policy.schedule.to_string(),
            trial: match policy.trial.interval.map(|it| it.as_secs() / DAY_S) {
                None => "never",
                Some(1) => "daily",
                Some(7) => "weekly",
                Some(_) => "monthly",
            },
            keep_last: policy.keep.last,
            keep_daily: policy.keep.daily,
            keep_weekly: policy.keep.weekly,
            keep_monthly: policy.keep.monthly,
        }
    }
}

/// Asks to set up backups, or to change their settings.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetBackup {
    /// Where the backups go.
    repository: Option<Repository>,
    /// The password of an existing repository, or that which a new one gets. The first setup needs it. Keep a copy
    /// in another place: no answer has it, and no backup can be read without it.
    password: Option<Secret>,
    /// `false` if the repository has to be there already, and `true` to create one even where the cluster has made
    /// backups before. By default a new `repository` is created if it is missing.
    create: Option<bool>,
    /// Such as `03:00`, `Sun 03:00`, `every 6h` or `manual`.
    schedule: Option<String>,
    /// How often a restore is tried: `daily`, `weekly`, `monthly` or `never`.
    trial: Option<String>,
    keep_last: Option<u32>,
    keep_daily: Option<u32>,
    keep_weekly: Option<u32>,
    keep_monthly: Option<u32>,
}

/// The repositories that need none of the credentials of the server's machine.
#[derive(Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
enum Repository {
    /// A folder in `cluster.backups/`, beside the server's configuration. A server in the cluster refuses it.
    Folder { name: String },
    /// A folder on a host that accepts the server's `ssh_key`. Only a server in the cluster takes it.
    Sftp {
        host: String,
        /// 22 by default.
        port: Option<NonZeroU16>,
        user: String,
        /// A relative one starts in the user's home.
        path: String,
    },
    /// A bucket, as in `https://s3.example.com/bucket/home`.
    S3 {
        url: String,
        access_key_id: Secret,
        secret_access_key: Secret,
    },
    /// restic's REST server. A user and a password need restic 0.16.1 or later.
    Rest {
        url: String,
        user: Option<Secret>,
        password: Option<Secret>,
    },
}

impl SetBackup {
    fn keys(&self, configuration: &Path, files: &mut SecretFiles) -> ApiResult<Keys> {
        let mut keys = match &self.repository {
            Some(repository) => repository.keys(configuration, files)?,
            None => Vec::new(),
        };
        if let Some(password) = &self.password {
            let file = files.add("backup-", ".key", password.reveal())?;
            keys.push(("password_file", file));
        }
        for (key, text) in [("schedule", &self.schedule), ("trial", &self.trial)] {
            keys.extend(text.clone().map(|it| (key, Setting::Text(it))));
        }
        for (key, count) in [
            ("keep_last", self.keep_last),
            ("keep_daily", self.keep_daily),
            ("keep_weekly", self.keep_weekly),
            ("keep_monthly", self.keep_monthly),
        ] {
            keys.extend(count.map(|it| (key, Setting::Number(it))));
        }
        Ok(keys)
    }
}

impl Repository {
    /// It always replaces `environment_file`, so that the keys of one host never go to another.
    fn keys(&self, configuration: &Path, files: &mut SecretFiles) -> ApiResult<Keys> {
        let (location, variables) = match self {
            Self::Folder { name } => (own_folder(configuration, name)?, Vec::new()),
            Self::Sftp {
                host,
                port,
                user,
                path,
            } => {
                require_word("host", host, "._-")?;
                require_word("user", user, "._-")?;
                require_word("path", path, "._-/")?;
                let location = match port {
                    Some(port) => format!("sftp://{user}@{host}:{port}/{path}"),
                    None => format!("sftp:{user}@{host}:{path}"),
                };
                (Setting::Text(location), Vec::new())
            }
            Self::S3 {
                url,
                access_key_id,
                secret_access_key,
            } => {
                let variables = vec![
                    ("AWS_ACCESS_KEY_ID", Some(access_key_id)),
                    ("AWS_SECRET_ACCESS_KEY", Some(secret_access_key)),
                    ("AWS_SESSION_TOKEN", None),
                ];
                (remote("s3", url)?, variables)
            }
            Self::Rest {
                url,
                user,
                password,
            } => {
                let variables = vec![
                    ("RESTIC_REST_USERNAME", user.as_ref()),
                    ("RESTIC_REST_PASSWORD", password.as_ref()),
                ];
                (remote("rest", url)?, variables)
            }
        };
        let environment = match variables.is_empty() {
            true => Setting::Absent,
            false => files.add("backup-", ".env", &environment_text(&variables)?)?,
        };
        Ok(vec![
            ("repository", location),
            ("environment_file", environment),
        ])
    }
}

fn own_folder(configuration: &Path, name: &str) -> ApiResult<Setting> {
    let is_plain = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'-';
    if !(1..=MAX_NAME_BYTES).contains(&name.len()) || !name.bytes().all(is_plain) {
        return Err(ApiError::invalid(
            "a folder's name has only lower-case letters, digits and hyphens. For a path, edit cluster.toml",
        ));
    }
    let parent = configuration.with_extension("backups");
    create_private_folder(&parent)?;
    Ok(path_in(&parent, name))
}

/// Viewers see the location, so it may have no part that could carry a secret. The error does not repeat it.
fn remote(backend: &str, url: &str) -> ApiResult<Setting> {
    let rest = url.strip_prefix("https://").or(url.strip_prefix("http://"));
    let is_plain = |it: u8| it.is_ascii_alphanumeric() || b"-._~:/[]".contains(&it);
    let is_address = |it: &str| !it.is_empty() && !it.starts_with('/') && it.bytes().all(is_plain);
    match url.len() <= MAX_SECRET_BYTES && rest.is_some_and(is_address) {
        true => Ok(Setting::Text(format!("{backend}:{url}"))),
        false => Err(ApiError::invalid(
            "this is not a repository's URL: write it like https://HOST/PATH, without a user, a password or a query",
        )),
    }
}

/// A variable without a value is set all the same, or restic would send the one of the server's own environment. The
/// values are quoted, since the advice of a repair has a shell read the file.
fn environment_text(variables: &[(&str, Option<&Secret>)]) -> ApiResult<String> {
    let mut lines = Vec::new();
    for (name, secret) in variables {
        let value = secret.map_or("", Secret::reveal);
        if value.contains('\'') {
            return Err(ApiError::invalid(
                "a repository's keys cannot have an apostrophe: choose others",
            ));
        }
        lines.push(format!("{name}='{value}'"));
    }
    Ok(lines.join("\n"))
}

pub fn set(job: &mut Job, request: SetBackup) -> ApiResult<Done> {
    let (path, before) = (
        job.client.config().path.clone(),
        job.client.outline.backup.clone(),
    );
    let opens_repository = request.repository.is_some() || request.password.is_some();
    let present = before.default.as_ref().map(|it| &it.repository);
    if present.is_none() && request.repository.is_none() {
        return Err(ApiError::invalid("backups need a `repository`"));
    }
    let has_password = present.is_some_and(|it| it.password_file.is_file());
    if opens_repository && !has_password && request.password.is_none() {
        return Err(ApiError::invalid(
            "the repository needs a `password`: choose a long random one, and keep a copy in another place",
        ));
    }
    match (&request.repository, job.client.is_inside_cluster()) {
        (Some(Repository::Folder { name }), true) => require_remote(name)?,
        (Some(Repository::Sftp { .. }), false) => {
            return Err(ApiError::invalid(
                "SFTP would use the SSH keys of this machine's user: set it up in cluster.toml",
            ));
        }
        _ => {}
    }
    let mut files = SecretFiles::beside(&path);
    let edit = Edit::Set(Section::Backup, request.keys(&path, &mut files)?);
    let after = edit.rehearse(&job.client)?.backup;
    let policy = after.default.as_ref().expect("the edit has set it");
    refuse_side_effects(&before, &after)?;
    let creation = match request.create {
        Some(true) => Creation::Always,
        None if request.repository.is_some() => Creation::UnlessKnown,
        _ => Creation::Never,
    };
    let mut preview = preview(
        before.default.as_ref(),
        policy,
        opens_repository.then_some(creation),
    );
    let asked = opens_repository
        .then(|| Store::of(&mut job.client).ok())
        .flatten();
    let known = asked.unwrap_or_else(|| Store::offline(&job.client));
    let store = Store {
        config: BackupConfig::for_reading(policy.repository.clone()),
        ..known
    };
    let is_known = before
        .default
        .is_some_and(|it| it.repository.location == policy.repository.location);
    let has_backups = || {
        store
            .list(None)
            .is_ok_and(|it| it.backups.iter().any(|it| !it.inherited))
    };
    if !is_known && has_backups() {
        let pruned = "that repository has backups, and the next pruning removes those that these settings do not keep";
        preview.destroys.push(pruned.into());
    }
    job.approve(preview)?;
    if opens_repository {
        job.client
            .step(format!("opening {}", policy.repository.location));
        create_or_open(&store, &policy.repository.location, creation)?;
    }
    job.client.outline = commit(job, &edit)?;
    if opens_repository && let Err(why) = store.reconcile(&mut job.client) {
        job.client.note(text!(
            "the status may be that of another repository until the next backup: {why}"
        ));
    }
    files.keep();
    Ok(Done::new(format!(
        "backups go to {}",
        policy.repository.location
    )))
}

/// A guest with a repository of its own inherits the files of `[backup]`, and would no longer open it with new ones.
fn refuse_side_effects(before: &BackupConfig, after: &BackupConfig) -> ApiResult<()> {
    let shared = after.default.as_ref().map(|it| &it.repository.location);
    for guest in before.guests.keys() {
        let [old, new] = [before, after].map(|it| it.policy(guest).map(|it| &it.repository));
        if old != new && new.map(|it| &it.location) != shared {
            let why = format!(
                "{guest} has a repository of its own, and takes its secrets from [backup]: first give its \
                 [guest.backup] in cluster.toml a `password_file`, and an `environment_file` even if that is empty"
            );
            return Err(Code::Conflict.error(why).into());
        }
    }
    Ok(())
}

fn preview(
    before: Option<&BackupPolicy>,
    after: &BackupPolicy,
    creation: Option<Creation>,
) -> Preview {
    let location = &after.repository.location;
    let mut steps = Vec::from_iter(creation.map(|it| match it {
        Creation::Never => text!("check that the password opens the repository {location}"),
        _ => text!("create the repository {location}, or check that the password opens it"),
    }));
    steps.push("write [backup] in cluster.toml".into());
    let mut destroys = Vec::new();
    if let Some(before) = before.filter(|it| it.repository.location != *location) {
        destroys.push(left_behind(&before.repository));
        let advice = "each guest needs a new backup, unless that repository has its last one";
        steps.push(advice.into());
    }
    let counts = |it: Retention| [it.last, it.daily, it.weekly, it.monthly];
    let keeps_fewer = |before: &BackupPolicy| {
        let mut pairs = counts(before.keep).into_iter().zip(counts(after.keep));
        pairs.any(|(old, new)| new < old)
    };
    if before.is_some_and(keeps_fewer) {
        destroys.push("fewer backups are kept, and the next pruning removes the others".into());
    }
    Preview { steps, destroys }
}

fn left_behind(repository: &RepositoryConfig) -> Text {
    text!(
        "the backups in {} are no longer listed. They stay there, and their password stays in {}",
        repository.location,
        repository.password_file.display()
    )
}

/// The configuration must never name a repository that its password does not open.
fn create_or_open(store: &Store, location: &str, creation: Creation) -> ApiResult<()> {
    match store.init(creation) {
        Ok(_) => Ok(()),
        Err(error) if error.code == Code::Unreachable && creation == Creation::Never => {
            let why =
                text!("no repository can be opened at {location}, so nothing was changed: {error}");
            Err(Code::Unreachable.error(why).into())
        }
        Err(error) if error.code == Code::Refused => {
            let why = format!(
                "{location} is a repository with another password: give that one, or choose another place. Nothing \
                 was changed"
            );
            Err(Code::Refused.error(why).into())
        }
        Err(error) => Err(error.into()),
    }
}

pub(super) fn remove(job: &mut Job, Nothing {}: Nothing) -> ApiResult<Done> {
    let (before, edit) = (
        job.client.outline.backup.clone(),
        Edit::Remove(Section::Backup),
    );
    let after = edit.rehearse(&job.client).map_err(|error| match error.code {
        Code::InvalidRequest => Code::Conflict.error(
            "a guest's own `backup` in cluster.toml builds on [backup]: remove that first, or give it a `repository`",
        ),
        _ => error,
    })?;
    refuse_side_effects(&before, &after.backup)?;
    let repository = before.default.as_ref().map(|it| &it.repository);
    job.approve(Preview {
        steps: vec!["remove [backup] from cluster.toml, so that no more backups are made".into()],
        destroys: Vec::from_iter(repository.map(left_behind)),
    })?;
    commit(job, &edit)?;
    Ok(Done::new("backups are turned off"))
}
