//! Gives the cluster the configuration that was applied.

use std::collections::BTreeMap;

use cluster_proto::limits::CONFIGURATION_BYTES;
use cluster_proto::manifest::Backing;
use cluster_proto::state::types::{Digest, Operation};
use hearth_common::source::Source;
use hearth_pack::{FoundImage, Size};

use super::ancestry::{check_repositories, is_shared, unless_outdated};
use super::folder::{Folder, original};
use super::incoming::{Incoming, Owner};
use super::references::{self, Role};
use super::{Bundle, Kept, KeptFile, follow, parse};
use crate::cluster::images::{Recipient, is_held, upload_images};
use crate::cluster::key_guard::server_guest;
use crate::cluster::pools::wait_until_stored;
use crate::cluster::submit::submit;
use crate::operations::firmware::pins;
use crate::operations::load::{check_configuration, document_of};
use crate::operations::lock;
use crate::workflows::settings::lock_folder;
use crate::{Client, ClusterView, Code, Result};

/// Has the cluster keep the client's configuration. The cluster works without that, so a failure is only a note.
pub fn keep(client: &mut Client) {
    if let Err(error) = keep_for_server(client) {
        client.note(error.message);
    }
}

/// Has the cluster keep a configuration that is about to be applied. Whoever pulls it after an interruption can then
/// finish that, where the former one would undo it. A server guest follows only what has been applied.
///
/// # Errors
/// The upload was interrupted. Any other failure is reported when the configuration has been applied.
pub fn keep_ahead(client: &mut Client) -> Result<()> {
    let view = client.view()?;
    if client.is_inside_cluster() || is_shared(client, &view)? {
        return Ok(());
    }
    let is_interruption = |code| {
        matches!(
            code,
            Code::Cancelled | Code::NoLeader | Code::Timeout | Code::Unreachable
        )
    };
    match try_keep(client, None) {
        Err(error) if is_interruption(error.code) => Err(error),
        _ => Ok(()),
    }
}

/// Like [`keep`], but fails if a server guest depends on it for its backups and notifications.
pub fn keep_for_server(client: &mut Client) -> Result<()> {
    let kept = retry_if_stale(|| match client.is_inside_cluster() {
        true => follow(client).map(drop),
        false => try_keep(client, None),
    });
    match kept {
        Err(error) if Folder(&client.config().path).ancestor_digest()?.is_some() => {
            return Err(error.map_message(|why| {
                text!(
                    "the changes were made, but the cluster has not stored the configuration: {why}"
                )
            }));
        }
        Err(error) => client.note(text!(
            "the cluster has no copy of this configuration for `hearth config pull`: {error}"
        )),
        Ok(()) => {}
    }
    Ok(())
}

/// Has the cluster keep the client's configuration with its secret files, for a server guest to follow.
///
/// # Errors
/// Those of [`check_shareable`](super::check_shareable), or the cluster cannot keep it.
pub fn share(client: &mut Client) -> Result<()> {
    lock::rebuild_if_missing(client)?;
    client.view().and_then(|view| pins::record(client, &view))?;
    try_keep(client, Some(true))
}

/// Takes the secret files out of the kept configuration once the server guest is gone. A failure is only a note.
///
/// The folder first gets what was changed on the page, since a password that was made there has no other copy.
pub fn unshare(client: &mut Client) {
    let unshared = retry_if_stale(|| {
        let merged = super::pull_changes(client)?;
        client.notes(
            merged
                .taken
                .iter()
                .map(|it| format!("took {it} from the cluster's configuration")),
        );
        client.notes(
            merged
                .saved
                .iter()
                .map(|it| format!("saved the other version of a file as {}", it.display())),
        );
        match merged.conflicts.first() {
            Some(name) => {
                Err(Code::Conflict.error(format!("{name} was changed both here and on the page")))
            }
            None => try_keep(client, Some(false)),
        }
    });
    if let Err(error) = unshared {
        client.note(text!(
            "the cluster's copy of the configuration may still have its secret files: {error}"
        ));
    }
}

/// Repeats an upload once if another change came first. The second attempt merges or names that change.
fn retry_if_stale(mut attempt: impl FnMut() -> Result<()>) -> Result<()> {
    attempt().or_else(|error| match error.code {
        Code::StalePlan => attempt(),
        _ => Err(error),
    })
}

/// `share` starts or ends the sharing with a server guest.
fn try_keep(client: &mut Client, share: Option<bool>) -> Result<()> {
    let (_lock, view) = (lock_folder(&client.config().path), client.view()?);
    let was_shared = is_shared(client, &view)?;
    let unseen = match was_shared {
        true => unless_outdated(client, &view)?,
        false => None,
    };
    // Another machine may have removed the server, and the secret files with it.
    let has_ended = server_guest(&view.state).is_none()
        && unseen
            .as_ref()
            .is_some_and(|it| it.bundle.secrets.is_none());
    let is_shared = share.unwrap_or(was_shared && !has_ended);
    if is_shared {
        check_repositories(client)?;
    }
    store(client, &view, unseen, is_shared)
}

/// Replaces the configuration that is kept in `view`. The caller passes that as `unseen` unless it is the ancestor.
pub(super) fn store(
    client: &mut Client,
    view: &ClusterView,
    unseen: Option<Kept>,
    is_shared: bool,
) -> Result<()> {
    let kept = encode(client, unseen, is_shared)?;
    // The upload that ends the sharing must not overwrite a concurrent change either.
    let must_compare = is_shared || self::is_shared(client, view)?;
    let digest = upload(client, view, &kept, must_compare)?;
    let folder = Folder(&client.config().path);
    if is_shared || folder.ancestor_digest()?.is_some() {
        folder.commit(
            kept.bundle.lock.as_deref().unwrap_or_default(),
            is_shared.then_some(&kept),
        )?;
    }
    wait_until_stored(client, &[digest])
}

/// What [`store`] gives the cluster.
pub(super) fn encode(client: &Client, unseen: Option<Kept>, is_shared: bool) -> Result<Kept> {
    let folder = Folder(&client.config().path);
    let mut bundle = folder.read()?;
    // The page names no new image files, and the server may lack one that only another machine has.
    if !client.is_inside_cluster() {
        bundle.files.extend(image_digests(client)?);
    }
    if let Some(unseen) = &unseen {
        bundle.lock = Some(Incoming::new(folder, unseen, Owner::Operator)?.lock);
    }
    if let Some(earlier) = unseen.or(folder.ancestor()?) {
        inherit_missing(&mut bundle, earlier.bundle)?;
    }
    // Without encryption, the boards would copy the secrets to each other in the clear.
    let secrets = bundle.secrets.take().filter(|_| client.outline.encrypt);
    bundle.secrets = is_shared.then(|| secrets.unwrap_or_default());
    Kept::decode(serde_json::to_vec(&bundle).expect("it has only strings"))
}

/// A machine that lacks a file, as a clone from version control lacks the secrets, must not take it from the others.
fn inherit_missing(bundle: &mut Bundle, earlier: Bundle) -> Result<()> {
    let named = references::all(&parse(&bundle.configuration)?);
    for (name, file) in earlier
        .files
        .into_iter()
        .filter(|it| named.contains_key(&it.0))
    {
        bundle.files.entry(name).or_insert(file);
    }
    for (name, text) in earlier
        .secrets
        .into_iter()
        .flatten()
        .filter(|it| named.contains_key(&it.0))
    {
        bundle
            .secrets
            .get_or_insert_default()
            .entry(name)
            .or_insert(text);
    }
    Ok(())
}

fn upload(
    client: &mut Client,
    view: &ClusterView,
    kept: &Kept,
    must_compare: bool,
) -> Result<Digest> {
    let most = Size(CONFIGURATION_BYTES.into());
    if kept.bytes.len() > CONFIGURATION_BYTES as usize {
        return Err(Code::NoSpace.error(format!(
            "with its lock and cloud-init files it exceeds {most}"
        )));
    }
    let image = FoundImage::made("the configuration", kept.bytes.clone());
    let digest = image.image.digest.0;
    if view.state.configuration() == Some(&digest) && is_held(&view.state, &digest) {
        return Ok(digest);
    }
    let anywhere = Recipient::anywhere("");
    upload_images(client, view, anywhere, &[&image]).map_err(|error| match error.code {
        Code::NoSpace => Code::NoSpace.error("no board has memory to spare for it"),
        _ => error,
    })?;
    let expected = view.state.configuration().copied();
    // Without a server guest the last `apply` counts.
    let operation = match must_compare {
        true => Operation::ReplaceConfiguration { digest, expected },
        false => Operation::KeepConfiguration { digest },
    };
    submit(client, operation).map_err(|error| match error.code {
        Code::StalePlan => Code::StalePlan
            .error("somebody else has just changed the configuration: repeat this command"),
        _ => error,
    })?;
    Ok(digest)
}

fn image_digests(client: &Client) -> Result<BTreeMap<String, KeptFile>> {
    let source = Source::read(&client.config().path)?;
    let (plan, _) = check_configuration(client, &source)?;
    let mut files = BTreeMap::new();
    references::for_each(&mut document_of(&source)?, |position, role, value| {
        let guest = plan.machines().nth(position);
        let number = guest.and_then(|it| match role {
            Role::Kernel => Some(it.guest.kernel),
            Role::Initrd => it.guest.initrd,
            Role::Disk(at) => match it.guest.disks.get(at)?.backing {
                Backing::Ephemeral { image, .. } => Some(image),
                Backing::Local { .. } | Backing::Replicated { .. } => None,
            },
            Role::Text | Role::Secret => None,
        });
        let file = number.map(|it| KeptFile::Image(plan.images.image(it).digest.to_string()));
        files.extend(file.map(|it| (original(value.as_str().unwrap_or_default()), it)));
    });
    Ok(files)
}
