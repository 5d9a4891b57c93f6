//! Writes the configuration that a cluster keeps, with its lock and its files, into a folder.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_proto::manifest::{Digest, MAX_BOARDS};
use hearth_common::private::{Access, PartialFile};
use hearth_common::source::Source;
use hearth_pack::{FoundImage, secret};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use toml_edit::DocumentMut;

use super::folder::{self, Folder, create_parent, is_inside};
use super::incoming::{Incoming, Owner};
use super::{Bundle, Kept, KeptFile, packaged, references};
use crate::cluster::connection::parse_name;
use crate::cluster::wait::wait_until;
use crate::operations::firmware::download::{download, download_to};
use crate::operations::firmware::pins;
use crate::operations::lock;
use crate::operations::replicas::board_names;
use crate::{
    Client, ClusterConfig, ClusterView, Code, ConfigSource, Environment, Error, Result, Text,
};

/// The folder for files that the configuration had outside its own.
const OUTSIDE_FOLDER: &str = "files";
/// How long the board that is asked may take to get the configuration from another.
const FETCH_WAIT: Duration = Duration::from_secs(15);

/// Asks for a cluster's configuration.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PullRequest {
    /// The cluster's name.
    pub cluster: String,
    /// The addresses of some of its boards.
    pub from: Vec<SocketAddrV4>,
    /// The file with its key.
    pub key: PathBuf,
    /// The `cluster.toml` to write. The other files go beside it.
    pub to: PathBuf,
}

/// A configuration that was written.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Pulled {
    /// The files, the configuration first.
    pub files: Vec<PathBuf>,
    /// The files that it names and no board has, as it writes them.
    pub missing: Vec<String>,
}

/// Fetches and writes a configuration. It replaces no file, and writes none outside the configuration's folder.
///
/// # Errors
/// No board answers or has a configuration, or a file exists with other contents.
pub fn pull(request: &PullRequest, environment: Environment) -> Result<Pulled> {
    let client = &mut connect(request, &environment)?;
    wait_until(client, Some(FETCH_WAIT), &mut describe_fetch)?;
    let view = client.view()?;
    if view.leader.is_none() {
        client.note("the cluster has no leader, so another board may have a newer configuration");
    }
    let kept = fetch_newest(client, &view)?;
    if kept.bundle.secrets.is_some() {
        return pull_shared(request, &kept, environment);
    }
    let bundle = kept.bundle;
    let folder = request.to.parent().unwrap_or(Path::new(""));
    let (text, places) = relocate(&bundle, &request.to)?;
    let mut texts = vec![(request.to.clone(), text.as_str())];
    let lock_path = hearth_pack::lock_path(&request.to);
    texts.extend(bundle.lock.as_deref().map(|it| (lock_path.clone(), it)));
    let mut images = Vec::new();
    for (written, file) in &bundle.files {
        match (file, places.get(written).map(|it| folder.join(it))) {
            (KeptFile::Text(text), Some(path)) => texts.push((path, text)),
            (KeptFile::Image(sha256), Some(path)) => images.push((written, path, sha256)),
            (_, None) => {}
        }
    }
    let digests = texts
        .iter()
        .map(|it| (&it.0, hearth_pack::digest(it.1.as_bytes()).to_string()));
    for (path, sha256) in digests.chain(images.iter().map(|it| (&it.1, it.2.clone()))) {
        // `apply` may have added to the lock of an earlier pull.
        let is_lock_of_pulled = *path == lock_path && request.to.exists();
        if path.exists() && !is_lock_of_pulled && !has_digest(path, &sha256) {
            return Err(Code::AlreadyExists.error(format!(
                "{} exists, and differs from the cluster's: pull into an empty folder, with --to. Nothing was written",
                path.display()
            )));
        }
    }
    let mut answer = Pulled::default();
    // The configuration comes last, so that it is never there without its lock.
    for (path, text) in texts.iter().rev().filter(|it| !it.0.exists()) {
        folder::write(path, text.as_bytes(), Access::Versioned)?;
    }
    answer.files.extend(texts.into_iter().map(|it| it.0));
    let client = &mut connect_to_pulled(request, environment)?;
    for (written, path, sha256) in images {
        match fetch_image(client, sha256, &path) {
            Err(error) if error.code == Code::NotFound => answer.missing.push(written.clone()),
            fetched => answer.files.push(fetched.map(|()| path)?),
        }
    }
    let view = client.view()?;
    pins::record(client, &view)?;
    take_applied_edition(client, &view)?;
    Ok(answer)
}

/// A board that has just started shows an old state, and may have yet to fetch the configuration from the others.
fn describe_fetch(view: &ClusterView) -> Vec<Text> {
    if !view.is_current() {
        return vec!["waiting for a leader".into()];
    }
    let mut images = view.state.images.iter();
    let image = images.find(|it| view.state.configuration() == Some(&it.digest));
    let holders = image.map(|it| it.holders()).unwrap_or_default();
    let is_elsewhere = !holders.is_empty() && !holders.iter().any(|it| view.answers(it));
    let text = || {
        text!(
            "waiting for the configuration from {}",
            board_names(view, holders)
        )
    };
    Vec::from_iter(is_elsewhere.then(text))
}

/// The kept configuration, or that of a boot package if it is newer. A command may have ended before it could store its
/// changes, and an upgrade may pack an edition that was never applied.
fn fetch_newest(client: &mut Client, view: &ClusterView) -> Result<Kept> {
    if view.state.configuration().is_none() {
        return packaged::fetch(client, view)?.map_or_else(|| fetch(client, view), Ok);
    }
    let kept = fetch(client, view)?;
    if kept.bundle.secrets.is_some() {
        return Ok(kept);
    }
    let newer = packaged::fetch(client, view)?.filter(|it| it.edition() > kept.edition());
    Ok(newer.unwrap_or(kept))
}

/// Makes a pulled configuration usable although a later one was applied. The cluster has no copy of that one, so each
/// command would otherwise ask for it in vain.
fn take_applied_edition(client: &Client, view: &ClusterView) -> Result<()> {
    let (path, applied) = (&client.config().path, view.state.settings.edition);
    if let Some(mut lock) = lock::read(path)?.filter(|it| it.edition < applied) {
        lock.edition = applied.saturating_add(1);
        lock.write(path)?;
        client.note(
            text!(
                "the cluster has not stored the last changes to its configuration. `hearth apply --dry-run` shows what \
             this one would undo"),
        );
    }
    Ok(())
}

/// Starts another folder that shares its configuration with a server guest.
fn pull_shared(request: &PullRequest, kept: &Kept, environment: Environment) -> Result<Pulled> {
    let folder = Folder(&request.to);
    let incoming = Incoming::new(folder, kept, Owner::Operator)?;
    let existing = request
        .to
        .exists()
        .then(|| request.to.display().to_string());
    if let Some(name) = existing.or(incoming.changes.conflicts.first().cloned()) {
        return Err(Code::AlreadyExists.error(text!(
            "{name} exists: pull into an empty folder, with --to, or bring a configuration up to date with a plain \
             `hearth config pull`. Nothing was written"
        )));
    }
    incoming.write()?;
    let client = &mut connect_to_pulled(request, environment)?;
    let missing = fetch_missing(client, &kept.bundle)?;
    client.view().and_then(|view| pins::record(client, &view))?;
    let mut files = vec![request.to.clone(), hearth_pack::lock_path(&request.to)];
    files.extend(
        folder
            .places()?
            .values()
            .map(|it| folder.path(it))
            .filter(|it| it.exists()),
    );
    Ok(Pulled { files, missing })
}

fn connect_to_pulled(request: &PullRequest, environment: Environment) -> Result<Client> {
    let source = ConfigSource {
        key: Some(request.key.clone()),
        ..ConfigSource::new(&request.to)
    };
    Client::connect(ClusterConfig::load(&source)?, environment)
}

/// The paths and digests of the bundle's images that a folder names and lacks.
pub(super) fn missing_images<'a>(
    folder: Folder<'_>,
    bundle: &'a Bundle,
) -> Result<Vec<(String, &'a str)>> {
    let image = |(name, place): (String, String)| match bundle.files.get(&name)? {
        KeptFile::Image(sha256) => Some((place, sha256.as_str())),
        KeptFile::Text(_) => None,
    };
    let images = folder.places()?.into_iter().filter_map(image);
    Ok(images
        .filter(|it| is_inside(&it.0) && !folder.path(&it.0).exists())
        .collect())
}

/// Fetches the [`missing_images`] of the client's folder, and returns the paths of those that no board has.
pub(super) fn fetch_missing(client: &mut Client, bundle: &Bundle) -> Result<Vec<String>> {
    let (path, mut missing) = (client.config().path.clone(), Vec::new());
    for (place, sha256) in missing_images(Folder(&path), bundle)? {
        match fetch_image(client, sha256, &Folder(&path).prepare(&place)?) {
            Err(error) if error.code == Code::NotFound => missing.push(place),
            fetched => fetched?,
        }
    }
    Ok(missing)
}

/// The digest with this SHA-256 in hexadecimal, if a board holds its image.
pub(super) fn held_image(view: &ClusterView, sha256: &str) -> Option<[u8; 32]> {
    let held = view
        .state
        .images
        .iter()
        .filter(|it| !it.holders().is_empty());
    held.map(|it| it.digest)
        .find(|it| Digest(*it).to_string() == sha256)
}

pub(super) fn fetch(client: &mut Client, view: &ClusterView) -> Result<Kept> {
    let digest = view.state.configuration().ok_or_else(|| {
        Code::NotFound.error(
            text!(
                "the cluster keeps no configuration, since `hearth apply` has not run since it was founded or \
                 upgraded; each backup has a copy (`hearth backup restore GUEST --to FOLDER`)"),
        )
    })?;
    let image = view.state.images.iter().find(|it| it.digest == *digest);
    let holders = image.map(|it| it.holders()).filter(|it| !it.is_empty());
    let missing = || match holders {
        Some(holders) => format!(
            "the configuration is on {}: give that address with --from",
            board_names(view, holders)
        ),
        None => "the boards have lost the configuration; each backup has a copy".into(),
    };
    let bytes = download(client, view, digest).map_err(|error| match error.code {
        Code::NotFound => Code::NotFound.error(missing()),
        _ => error,
    })?;
    Kept::decode(bytes)
}

/// Connects to boards of which only the addresses are known.
fn connect(request: &PullRequest, environment: &Environment) -> Result<Client> {
    let name = parse_name(&request.cluster).map_err(|why| {
        Code::InvalidRequest.error(format!("{:?} is no cluster's name: {why}", request.cluster))
    })?;
    let board = |number: usize| {
        format!(
            "[[board]]\nname = 'board-{number}'\naddress = '192.0.2.{}/24'\n",
            number + 1
        )
    };
    let source = Source {
        // No lock lies beside this path, and the addresses are replaced below.
        path: request.to.with_extension("pulling.toml"),
        text: format!(
            "cluster.name = '{name}'\n{}",
            String::from_iter((0..MAX_BOARDS).map(board))
        ),
    };
    let secret = secret::read(&request.key)?.ok_or_else(|| {
        Code::File.error(format!(
            "the cluster's key {} is missing. Copy it from the machine that packed the boards, or from your backup, or \
             give its path with --key",
            request.key.display()
        ))
    })?;
    let mut config = ClusterConfig {
        source: ConfigSource::new(&request.to),
        path: request.to.clone(),
        outline: hearth_pack::outline(&source).map_err(|it| Error::configuration(source, it))?,
        key: secret.key,
        key_file: request.key.clone(),
        former_key: secret::read_former(&request.key)?,
        addresses: vec![None; MAX_BOARDS],
    };
    for address in &request.from {
        if let Some(number) = Client::number_at(&config, *address, environment)? {
            config.addresses[number.at()] = Some(*address);
        }
    }
    if config.addresses.iter().all(Option::is_none) {
        return Err(Code::Unreachable.error(format!(
            "no board answers there as one of cluster {name}: check the address, the name and the key. A lab needs --lab"
        )));
    }
    Client::connect(config, environment.clone())
}

/// Gives each file a place in the configuration's folder. Returns the text that names those, and the places by the
/// paths as they were written.
fn relocate(bundle: &Bundle, path: &Path) -> Result<(String, BTreeMap<String, PathBuf>)> {
    let mut document: DocumentMut = bundle
        .configuration
        .parse()
        .map_err(|why| Error::file("write", path, why))?;
    let mut places = BTreeMap::new();
    let has_changed = references::rewrite(&mut document, |written| {
        let Some(number) = bundle.files.keys().position(|it| it == written) else {
            return written.into();
        };
        let place = places
            .entry(written.into())
            .or_insert(place(written, number));
        place.display().to_string()
    });
    match has_changed {
        true => Ok((document.to_string(), places)),
        false => Ok((bundle.configuration.clone(), places)),
    }
}

/// A path as it is if it stays inside the folder and names nothing hidden. Another keeps only its file's name, from
/// which a disk's serial is derived.
fn place(written: &str, number: usize) -> PathBuf {
    let path = Path::new(written);
    match path.file_name() {
        Some(_) if is_inside(written) => path.into(),
        name => Path::new(OUTSIDE_FOLDER)
            .join(number.to_string())
            .join(name.unwrap_or("file".as_ref())),
    }
}

pub(super) fn has_digest(path: &Path, sha256: &str) -> bool {
    FoundImage::plain(path).is_ok_and(|it| it.image.digest.to_string() == sha256)
}

fn fetch_image(client: &mut Client, sha256: &str, path: &Path) -> Result<()> {
    if path.exists() {
        return Ok(());
    }
    let view = client.view()?;
    let digest = held_image(&view, sha256);
    let digest = digest.ok_or_else(|| Code::NotFound.error("no board has it"))?;
    create_parent(path)?;
    let mut partial = PartialFile::with_access(path, Access::Versioned)?;
    download_to(client, &view, &digest, partial.file()?)?;
    Ok(partial.finish()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_file_is_written_outside_the_folder_or_hidden() {
        for (written, expected) in [
            ("images/Image", "images/Image"),
            ("./Image", "./Image"),
            ("/boot/vmlinuz", "files/3/vmlinuz"),
            ("../../etc/passwd", "files/3/passwd"),
            ("~/.ssh/id.pub", "files/3/id.pub"),
            (".git/hooks/pre-commit", "files/3/pre-commit"),
            ("..", "files/3/file"),
        ] {
            assert_eq!(place(written, 3), Path::new(expected));
        }
    }
}
