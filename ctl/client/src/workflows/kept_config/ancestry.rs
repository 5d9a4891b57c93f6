//! Keeps a folder that lacks changes of the kept configuration from undoing them, and offers the two ways on.

use super::folder::Folder;
use super::incoming::{Incoming, Merged, Owner};
use super::keep::{encode, store};
use super::pull::{fetch, fetch_missing};
use super::{Kept, kept_digest};
use crate::cluster::key_guard::server_guest;
use crate::cluster::words::listed;
use crate::operations::firmware::pins;
use crate::operations::load::{load_configuration, record_pins};
use crate::plan::executor::{self, Effects, Request, impl_plan, refusal};
use crate::workflows::in_cluster::require_remote;
use crate::workflows::settings::lock_folder;
use crate::{Client, ClusterView, Code, Done, Loss, LossKind, Planned, Result};

/// Whether the folder shares its configuration with a server guest. Otherwise the last `apply` simply counts.
pub(super) fn is_shared(client: &Client, view: &ClusterView) -> Result<bool> {
    Ok(client.is_inside_cluster()
        || server_guest(&view.state).is_some()
        || view.state.configuration().is_some()
            && Folder(&client.config().path).ancestor_digest()?.is_some())
}

/// Like [`check_current`], with a new view.
pub fn require_current(client: &mut Client) -> Result<()> {
    let view = client.view()?;
    check_current(client, &view)
}

/// Refuses a shared configuration that would undo changes in the cluster's, or that the server could not follow.
pub fn check_current(client: &mut Client, view: &ClusterView) -> Result<()> {
    if !is_shared(client, view)? {
        return Ok(());
    }
    let checked = unless_outdated(client, view).and_then(|_| check_repositories(client));
    checked.map_err(|error| refusal(error.code, error))
}

/// Checks that a server guest could follow the client's configuration.
///
/// # Errors
/// A repository is a folder, or the file lacks changes that were made on a server's page.
pub fn check_shareable(client: &mut Client) -> Result<()> {
    check_repositories(client).map_err(|error| refusal(error.code, error))?;
    require_current(client)
}

/// The server is exempt, or a folder that an earlier release has applied would block all changes on its page.
pub(super) fn check_repositories(client: &Client) -> Result<()> {
    if client.is_inside_cluster() {
        return Ok(());
    }
    let backup = client.config().source.outline()?.backup;
    backup
        .repositories()
        .iter()
        .try_for_each(|it| require_remote(&it.location))
}

/// The kept configuration, unless there is none or it is the folder's ancestor.
pub(super) fn fetch_unseen(client: &mut Client, view: &ClusterView) -> Result<Option<Kept>> {
    let (folder, digest) = (Folder(&client.config().path), kept_digest(view));
    if digest.is_none() || folder.ancestor()?.map(|it| it.digest) == digest {
        return Ok(None);
    }
    let lacks_only_copy = folder.ancestor_digest()? == digest;
    // A power cut may have come after this folder had submitted it, and before its lock was written.
    let is_own = |client: &Client| encode(client, None, true).ok().map(|it| it.digest) == digest;
    match fetch(client, view) {
        Err(error) if error.code == Code::NotFound && (lacks_only_copy || is_own(client)) => Ok(None),
        Err(error) if error.code == Code::NotFound => Err(Code::NotFound.error(
            text!("the cluster's configuration has changed, and no board that answers has it. Bring the missing boards \
             back, or replace it by yours with `hearth config push`"),
        )),
        fetched => fetched.map(Some),
    }
}

/// Like [`fetch_unseen`], but fails if the folder lacks any of its changes.
pub(super) fn unless_outdated(client: &mut Client, view: &ClusterView) -> Result<Option<Kept>> {
    let unseen = fetch_unseen(client, view)?;
    match lacking(client, unseen.as_ref())? {
        None => Ok(unseen),
        Some(_) if client.is_inside_cluster() => Err(Code::Busy
            .error("the server has yet to load the cluster's new configuration: try again, or see its log")),
        Some(changes) => Err(Code::Conflict.error(text!(
            "{} lacks changes that were made on the page or on another machine: {changes}. `hearth config pull` \
             merges them with your edits, and `hearth config push` discards them. Then repeat this command",
            client.config().path.display()
        ))),
    }
}

/// Names the changes that the client's folder lacks, if there are any.
fn lacking(client: &Client, unseen: Option<&Kept>) -> Result<Option<String>> {
    let Some(kept) = unseen else {
        return Ok(None);
    };
    let changes = Incoming::new(Folder(&client.config().path), kept, Owner::Operator)?.changes;
    let all = [changes.taken, changes.conflicts].concat();
    Ok((!all.is_empty()).then(|| listed(&all, "and")))
}

/// Merges the changes of the kept configuration into the client's folder, and fetches the files that it lacks.
///
/// # Errors
/// The cluster keeps no configuration or does not answer, or a file cannot be written.
pub fn pull_changes(client: &mut Client) -> Result<Merged> {
    let (_lock, view) = (lock_folder(&client.config().path), client.view()?);
    let kept = fetch(client, &view)?;
    let merged = Incoming::new(Folder(&client.config().path), &kept, Owner::Operator)?.write()?;
    let missing = fetch_missing(client, &kept.bundle)?;
    pins::record(client, &view)?;
    Ok(Merged { missing, ..merged })
}

/// The replacement of the kept configuration by the client's. It changes no guest.
#[derive(Debug)]
pub struct PushPlan(Planned<Push>);

#[derive(Debug)]
struct Push;

/// Plans to have the cluster keep the client's configuration, whatever that discards.
///
/// # Errors
/// The cluster does not answer, or its server guest could not follow this configuration.
pub fn plan_push(client: &mut Client) -> Result<PushPlan> {
    executor::plan(client, Push).map(PushPlan)
}

impl_plan!(PushPlan => Done);

impl Request for Push {
    type Found = (ClusterView, Option<Kept>);
    type Output = Done;

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        load_configuration(client)?;
        let view = client.view()?;
        if is_shared(client, &view)? {
            check_repositories(client)?;
        }
        let (discarded, unseen) = match fetch_unseen(client, &view) {
            Err(error) if error.code == Code::NotFound => {
                (Some("all that this file lacks".into()), None)
            }
            Err(error) => return Err(error),
            Ok(unseen) => (lacking(client, unseen.as_ref())?, unseen),
        };
        // With the digest as its subject, the loss covers no later change.
        let digest = kept_digest(&view).unwrap_or_default();
        let loss = discarded
            .map(|it| format!("these changes in the cluster's configuration are discarded: {it}"));
        let step = format!("have the cluster keep {}", client.config().path.display());
        let effects =
            Effects::step(step).losing(loss.map(|it| Loss::new(LossKind::File, &digest, it)));
        Ok((effects, (view, unseen)))
    }

    fn run(&self, client: &mut Client, (view, unseen): Self::Found, _: &Effects) -> Result<Done> {
        let (_lock, is_shared) = (
            lock_folder(&client.config().path),
            is_shared(client, &view)?,
        );
        record_pins(client)?;
        store(client, &view, unseen.filter(|_| is_shared), is_shared)?;
        Ok(Done::new(text!(
            "the cluster keeps this configuration now; `hearth apply` makes the guests match it"
        )))
    }
}
