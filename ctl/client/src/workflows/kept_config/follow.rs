//! Keeps the server guest's folder and the kept configuration equal, in both directions.

use std::path::Path;

use super::ancestry::fetch_unseen;
use super::folder::Folder;
use super::incoming::{Incoming, Merged, Owner};
use super::keep::store;
use super::merge::is_same;
use super::pull::{fetch, fetch_missing, held_image, missing_images};
use super::{Bundle, Kept, kept_digest, parse};
use crate::operations::firmware::pins;
use crate::workflows::settings::lock_folder;
use crate::{Client, ClusterView, Result};

/// Whether [`follow`] has nothing to do for the configuration at `path`. This asks no board.
///
/// # Errors
/// The folder cannot be read.
pub fn is_followed(path: &Path, view: &ClusterView) -> Result<bool> {
    let folder = Folder(path);
    let Some(kept) = folder.ancestor()? else {
        return Ok(false);
    };
    let missing = missing_images(folder, &kept.bundle)?;
    Ok(is_kept(folder, view)? && missing.iter().all(|it| held_image(view, it.1).is_none()))
}

/// Takes the cluster's changes, and has it keep those that were written here, as before a crash.
///
/// # Errors
/// The cluster does not answer, its configuration is unreadable, or a file cannot be written.
pub fn follow(client: &mut Client) -> Result<Merged> {
    let path = client.config().path.clone();
    let (_lock, folder, view) = (lock_folder(&path), Folder(&path), client.view()?);
    let mut merged = match fetch_unseen(client, &view)? {
        Some(kept) => Incoming::new(folder, &kept, Owner::Server)?.write()?,
        None => Merged::default(),
    };
    if !is_kept(folder, &view)? {
        store(client, &view, None, true)?;
    }
    if let Some(kept) = folder.ancestor()? {
        merged.missing = fetch_missing(client, &kept.bundle)?;
    }
    pins::record(client, &view)?;
    pins::fetch_named(client, &view, &folder.read()?.configuration)?;
    Ok(merged)
}

/// Whether a board holds the kept configuration, and the folder has not changed since that.
fn is_kept(folder: Folder<'_>, view: &ClusterView) -> Result<bool> {
    let is_current = |it: &Kept| {
        kept_digest(view).as_ref() == Some(&it.digest) && held_image(view, &it.digest).is_some()
    };
    let Some(Kept { bundle: theirs, .. }) = folder.ancestor()?.filter(is_current) else {
        return Ok(false);
    };
    let ours = folder.read()?;
    // Every machine takes the rest of its lock from the guests.
    let numbers = |it: &Bundle| {
        let mut lock = parse(it.lock.as_deref().unwrap_or_default())?;
        lock.retain(|key, _| ["boards", "edition"].contains(&key));
        Ok(lock)
    };
    let [own_lock, kept_lock]: [Result<_>; 2] = [&ours, &theirs].map(numbers);
    // The `apply` of an earlier release drops the secrets.
    Ok(theirs.secrets.is_some()
        && is_same(&parse(&ours.configuration)?, &parse(&theirs.configuration)?)
        && is_same(&own_lock?, &kept_lock?))
}

/// The kept configuration, for a server that cannot ask the boards yet.
pub(crate) fn export(client: &mut Client) -> Result<String> {
    let view = client.view()?;
    Ok(String::from_utf8_lossy(&fetch(client, &view)?.bytes).into())
}

/// Merges the result of [`export`] into the folder of the server's configuration at `path`.
pub(crate) fn import(path: &Path, exported: &str) -> Result<()> {
    let (_lock, kept) = (lock_folder(path), Kept::decode(exported.into())?);
    Incoming::new(Folder(path), &kept, Owner::Server)?
        .write()
        .map(drop)
}
