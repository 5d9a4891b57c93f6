//! What a client needs before it can talk to a cluster: the configuration, the key and the boards' addresses.

use std::net::SocketAddrV4;
use std::path::PathBuf;

use cluster_proto::manifest::Board;
use cluster_proto::node::FrameKey;
use hearth_common::source::{self, Problem, Source};
use hearth_common::wire::PORT;
use hearth_pack::{Outline, secret};

use crate::{Code, Error, Result, WithCode as _};

/// Where a cluster's configuration and key are kept.
#[derive(Clone, Debug)]
pub struct ConfigSource {
    /// The path of `cluster.toml`.
    pub cluster: PathBuf,
    /// The key file. The default is the one that the configuration names, or `cluster.key` beside it.
    pub key: Option<PathBuf>,
    /// Addresses that override the configured ones, by board name.
    pub at: Vec<(String, SocketAddrV4)>,
}

impl ConfigSource {
    /// The configuration at that path, with its own key and addresses.
    pub fn new(cluster: impl Into<PathBuf>) -> Self {
        Self {
            cluster: cluster.into(),
            key: None,
            at: Vec::new(),
        }
    }

    /// Reads the configuration, without its key or its guests' images.
    ///
    /// # Errors
    /// The file cannot be read, or has mistakes.
    pub fn outline(&self) -> Result<Outline> {
        self.read_with(hearth_pack::outline)
    }

    /// Checks that the configuration is not that of a standalone board, which has no cluster state.
    ///
    /// # Errors
    /// It is, and how to change that.
    pub fn require_cluster(&self) -> Result<()> {
        if !Source::read(&self.cluster).is_ok_and(|it| hearth_pack::is_standalone_board(&it)) {
            return Ok(());
        }
        Err(Code::Configuration.error(text!(
            "the only board of {0} is standalone: it runs its guests, but answers no tool. To make it a cluster, write \
             `standalone = false` under [cluster]. Then rewrite its SD card with `hearth flash {0} --update --to DISK`, \
             or restart its lab",
            self.cluster.display()
        )))
    }

    /// Where the key is, or would be.
    pub(crate) fn key_file(&self, outline: &Outline) -> PathBuf {
        hearth_pack::key_path(&self.cluster, self.key.as_deref(), outline.key.as_deref())
    }

    fn read_with(&self, read: fn(&Source) -> Result<Outline, Vec<Problem>>) -> Result<Outline> {
        let path = self.cluster.clone();
        let text = source::read(&path).map_err(|error| {
            Code::File.error(format!(
                "cannot read the cluster's configuration {}: {error}. Give its path with --cluster or HEARTH_CLUSTER",
                path.display()
            ))
        })?;
        let source = Source { path, text };
        read(&source).map_err(|problems| Error::configuration(source, problems))
    }

    fn addresses(&self, outline: &Outline) -> Result<Vec<Option<SocketAddrV4>>> {
        let configured = |board: &Board| Some(SocketAddrV4::new(board.address?.address(), PORT));
        let mut addresses: Vec<_> = outline.boards.iter().map(configured).collect();
        for (name, address) in &self.at {
            let board = outline.find(name).ok_or_else(|| outline.no_board(name));
            addresses[board.code(Code::NotFound)?.at()] = Some(*address);
        }
        Ok(addresses)
    }
}

/// A cluster's configuration and keys. It has no `Debug`, so that the keys cannot end up in a log.
#[derive(Clone)]
pub struct ClusterConfig {
    /// Where it was read from.
    pub source: ConfigSource,
    /// The path of `cluster.toml`.
    pub path: PathBuf,
    /// The cluster's name, boards and settings.
    pub outline: Outline,
    /// The key that authenticates frames.
    pub key: [u8; 32],
    /// The file that holds it.
    pub key_file: PathBuf,
    /// The previous key, during a rotation.
    pub former_key: Option<[u8; 32]>,
    /// The addresses of boards and witnesses, indexed by board number.
    pub addresses: Vec<Option<SocketAddrV4>>,
}

impl ClusterConfig {
    /// Reads the configuration and the keys.
    ///
    /// # Errors
    /// A file is missing or has mistakes, or an address is given for an unknown board.
    pub fn load(source: &ConfigSource) -> Result<Self> {
        Self::with_outline(source, source.outline()?)
    }

    /// Like [`Self::load`], but without backups and notifications, whose mistakes must not hold up a shutdown.
    ///
    /// # Errors
    /// Those of [`Self::load`].
    pub fn load_essentials(source: &ConfigSource) -> Result<Self> {
        Self::with_outline(source, source.read_with(hearth_pack::essential_outline)?)
    }

    fn with_outline(source: &ConfigSource, outline: Outline) -> Result<Self> {
        let key_file = source.key_file(&outline);
        let secret = secret::read(&key_file)?
            .ok_or_else(|| Code::File.error(secret::missing_key(&source.cluster, &key_file)))?;
        secret::keep_out_of_git(&source.cluster, &key_file, Some(&outline));
        Ok(Self {
            source: source.clone(),
            path: source.cluster.clone(),
            addresses: source.addresses(&outline)?,
            key: secret.key,
            former_key: secret::read_former(&key_file)?,
            key_file,
            outline,
        })
    }

    /// The public tag of its key.
    pub fn key_tag(&self) -> u32 {
        FrameKey::new(self.key, self.outline.cluster.as_str()).cluster
    }

    /// The files that it was read from, or would have been if they existed. A long-running program watches them.
    pub fn files(&self) -> [PathBuf; 4] {
        [
            self.path.clone(),
            hearth_pack::lock_path(&self.path),
            self.key_file.clone(),
            secret::former_path(&self.key_file),
        ]
    }
}

/// Reads a board's address, which has the default port unless it names one.
///
/// # Errors
/// The text is not an IPv4 address; host names are not resolved. The message has an example for the user.
pub fn parse_address(text: &str) -> Result<SocketAddrV4, &'static str> {
    let without_port = |_| text.parse().map(|ip| SocketAddrV4::new(ip, PORT));
    let address = text.parse().or_else(without_port);
    address.map_err(|_| "write it like this: 10.7.0.1, or 10.7.0.1:7266")
}

/// Reads `BOARD=ADDRESS[:PORT]` as an entry of [`ConfigSource::at`].
///
/// # Errors
/// There is no `=`, or [`parse_address`] refuses what follows it. Whether the board exists is not checked here.
pub fn parse_board_address(text: &str) -> Result<(String, SocketAddrV4), &'static str> {
    let parts = text.split_once('=');
    let parts =
        parts.and_then(|(board, address)| Some((board.into(), parse_address(address).ok()?)));
    parts.ok_or("write it like this: alpha=10.7.0.1, or alpha=10.7.0.1:7266")
}
