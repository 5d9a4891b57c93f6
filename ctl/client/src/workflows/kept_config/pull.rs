//! Writes the configuration that a cluster keeps, with its lock and its files, into a folder.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddrV4;
use std::path::{Component, Path, PathBuf};

use cluster_proto::manifest::{Digest, MAX_BOARDS};
use hearth_common::source::Source;
use hearth_pack::{FoundImage, secret};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use toml_edit::DocumentMut;

use super::{Bundle, FORMAT, KeptFile, references};
use crate::cluster::connection::parse_name;
use crate::operations::firmware::download::{download, download_to};
use crate::operations::firmware::pins;
use crate::operations::partial_file::{Access, PartialFile};
use crate::operations::replicas::board_names;
use crate::{Client, ClusterConfig, Code, ConfigSource, Environment, Error, Result};

/// The folder for files that the configuration had outside its own.
const OUTSIDE_FOLDER: &str = "files";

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
    let bundle = fetch_bundle(request, &environment)?;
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
        create_folder(path)?;
        let mut file = PartialFile::create(path, Access::Owner)?;
        file.write(text.as_bytes())?;
        file.finish()?;
    }
    answer.files.extend(texts.into_iter().map(|it| it.0));
    let source = ConfigSource {
        key: Some(request.key.clone()),
        ..ConfigSource::new(&request.to)
    };
    let client = &mut Client::connect(ClusterConfig::load(&source)?, environment)?;
    for (written, path, sha256) in images {
        match fetch_image(client, sha256, &path) {
            Err(error) if error.code == Code::NotFound => answer.missing.push(written.clone()),
            fetched => answer.files.push(fetched.map(|()| path)?),
        }
    }
    let view = client.view()?;
    pins::record(client, &view)?;
    Ok(answer)
}

fn fetch_bundle(request: &PullRequest, environment: &Environment) -> Result<Bundle> {
    let client = &mut connect(request, environment)?;
    let view = client.view()?;
    let digest = view.state.configuration().ok_or_else(|| {
        Code::NotFound.error(
            "the cluster keeps no configuration, since `hearth apply` has not run since it was founded or upgraded; \
             each backup has a copy (`hearth backup restore GUEST --to FOLDER`)",
        )
    })?;
    let image = view.state.images.iter().find(|it| it.digest == *digest);
    let holders = image.map(|it| it.holders()).filter(|it| !it.is_empty());
    let missing = || match holders {
        Some(holders) => format!(
            "the configuration is on {}: give that address with --from",
            board_names(&view, holders)
        ),
        None => "the boards have lost the configuration; each backup has a copy".into(),
    };
    let bytes = download(client, &view, digest).map_err(|error| match error.code {
        Code::NotFound => Code::NotFound.error(missing()),
        _ => error,
    })?;
    let bundle = serde_json::from_slice(&bytes)
        .ok()
        .filter(|it: &Bundle| it.format == FORMAT);
    bundle.ok_or_else(|| {
        Code::Unsupported.error("a later release of Hearth has stored the configuration: use that")
    })
}

/// Connects to boards of which only the addresses are known.
fn connect(request: &PullRequest, environment: &Environment) -> Result<Client> {
    let name = parse_name(&request.cluster).map_err(|why| {
        Code::InvalidRequest.error(format!("{:?} is no cluster's name: {why}", request.cluster))
    })?;
    let board = |number| {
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
    let (mut places, mut has_changed) = (BTreeMap::<String, PathBuf>::new(), false);
    references::for_each(&mut document, |_, _, value| {
        let written = value.as_str().unwrap_or_default().to_owned();
        let Some(number) = bundle.files.keys().position(|it| *it == written) else {
            return;
        };
        let place = places
            .entry(written.clone())
            .or_insert_with(|| place(&written, number));
        if *place != Path::new(&written) {
            let decor = value.decor().clone();
            *value = place.display().to_string().into();
            (*value.decor_mut(), has_changed) = (decor, true);
        }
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
    let is_plain = |part: Component<'_>| match part {
        Component::Normal(name) => !name.as_encoded_bytes().starts_with(b".") && name != "~",
        other => other == Component::CurDir,
    };
    match path.file_name() {
        Some(_) if path.components().all(is_plain) => path.into(),
        name => Path::new(OUTSIDE_FOLDER)
            .join(number.to_string())
            .join(name.unwrap_or("file".as_ref())),
    }
}

fn has_digest(path: &Path, sha256: &str) -> bool {
    FoundImage::plain(path).is_ok_and(|it| it.image.digest.to_string() == sha256)
}

fn fetch_image(client: &mut Client, sha256: &str, path: &Path) -> Result<()> {
    if path.exists() {
        return Ok(());
    }
    let view = client.view()?;
    let mut digests = view.state.images.iter().map(|it| it.digest);
    let digest = digests.find(|it| Digest(*it).to_string() == sha256);
    let digest = digest.ok_or_else(|| Code::NotFound.error("no board has it"))?;
    create_folder(path)?;
    let mut partial = PartialFile::create(path, Access::Default)?;
    download_to(client, &view, &digest, partial.file()?)?;
    partial.finish()
}

fn create_folder(file: &Path) -> Result<()> {
    let folder = file.parent().unwrap_or(Path::new(""));
    fs::create_dir_all(folder).map_err(|error| Error::file("create", folder, error))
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
