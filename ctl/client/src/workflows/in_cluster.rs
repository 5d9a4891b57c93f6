//! What the tool and the server guest say to each other through `exec` (`docs/internals/server-guest.md`).

use std::fs;
use std::path::Path;

use data_encoding::HEXLOWER;
use hearth_common::private::Access;
use hearth_pack::secret;
use jiff::tz::TimeZone;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::kept_config;
use crate::{Client, Code, Result};

pub use super::backup_lock::claim::receive_claim;

/// The server's folder in its guest, on the data volume.
pub const FOLDER: &str = "/data";
/// The subfolder for large temporary files, which the server empties when it starts.
pub const SCRATCH: &str = "scratch";
/// The subfolder for caches, and for the files of `ssh` and `sendmail`.
pub const HOME: &str = "home";
/// The environment variable by which every command in the guest knows where it runs.
pub const VARIABLE: &str = "HEARTH_IN_CLUSTER";
const TIME_ZONE_FILE: &str = "localtime";
const TIME_ZONE_DATABASE: &str = "/usr/share/zoneinfo";

/// The environment of a server whose files are in `folder`.
pub fn variables(folder: &Path) -> Vec<(&'static str, String)> {
    let path = |name| folder.join(name).display().to_string();
    vec![
        (VARIABLE, "1".into()),
        ("HEARTH_CLUSTER", path("cluster.toml")),
        ("HOME", path(HOME)),
        ("HEARTH_SCRATCH", path(SCRATCH)),
        // All data of a backup passes through here twice, which would wear the boards' SD cards.
        ("TMPDIR", "/dev/shm".into()),
        ("TZ", path(TIME_ZONE_FILE)),
        // A backup and a listing have to fit beside the server.
        ("GOMEMLIMIT", "160MiB".into()),
        ("GOGC", "25".into()),
    ]
}

/// The command for an action in the guest: `receive`, `link`, `certificate` or `claim`.
pub fn command(action: &str) -> [&str; 5] {
    ["hearth", "serve", "--json", "--in-cluster", action]
}

/// The answer to `link`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SignIn {
    /// The page's address.
    pub url: String,
    /// A link that signs in once, as an admin.
    pub link: String,
    /// The certificate's SHA-256, as browsers show it.
    pub fingerprint: String,
}

/// The input of `receive`: all that the server needs to reach the boards. It has no `Debug`, since it has the keys.
#[derive(Serialize, Deserialize)]
pub struct Delivery {
    key: [u8; 32],
    former_key: Option<[u8; 32]>,
    /// Such as `Europe/Berlin`.
    time_zone: Option<String>,
    configuration: Option<String>,
}

impl Delivery {
    /// Gathers the keys as their files have them now, this machine's time zone, and the kept configuration.
    ///
    /// # Errors
    /// The key cannot be read, or the cluster does not answer.
    pub fn new(client: &mut Client) -> Result<Self> {
        let configuration = match kept_config::export(client) {
            // A server that is set up can take a new key without it.
            Err(error) if error.code == Code::NotFound => None,
            exported => Some(exported?),
        };
        let config = client.config();
        Ok(Self {
            key: secret::read(&config.key_file)?.map_or(config.key, |it| it.key),
            former_key: secret::read_former(&config.key_file)?,
            time_zone: TimeZone::system().iana_name().map(String::from),
            configuration,
        })
    }

    /// Encodes it for [`receive`].
    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("it has only strings and numbers")
    }
}

/// Stores a [`Delivery`] beside the server's `configuration`. A power cut at any point leaves a key that works.
///
/// # Errors
/// It is incomplete, its configuration is unreadable, or a file cannot be written.
pub fn receive(configuration: &Path, bytes: &[u8]) -> Result<()> {
    // The parser's error could quote a secret.
    let delivery: Delivery = serde_json::from_slice(bytes).map_err(|_| {
        Code::InvalidRequest.error("the delivery to the server is incomplete: repeat the command")
    })?;
    let write = |path: &Path, bytes: &[u8]| kept_config::write(path, bytes, Access::Private);
    let zone_file = configuration.with_file_name(TIME_ZONE_FILE);
    // Renewing the key on a journey must not move the nightly backups.
    let zone = delivery
        .time_zone
        .filter(|it| !zone_file.exists() && TimeZone::get(it).is_ok());
    if let Some(rules) = zone.and_then(|it| fs::read(Path::new(TIME_ZONE_DATABASE).join(it)).ok()) {
        write(&zone_file, &rules)?;
    }
    let key_file = configuration.with_file_name(secret::KEY_FILE);
    let imported = match &delivery.configuration {
        Some(exported) => kept_config::import(configuration, exported),
        None => Err(Code::NotFound.error(text!(
            "the cluster keeps no configuration: run `hearth apply`, and try again"
        ))),
    };
    // A server that runs needs its new key in any case. It tries the configuration again, and logs what is wrong.
    if !key_file.exists() {
        imported?;
    }
    let digits = |key: [u8; 32]| HEXLOWER.encode(&key) + "\n";
    if let Some(former) = delivery.former_key {
        write(&secret::former_path(&key_file), digits(former).as_bytes())?;
    }
    write(&key_file, digits(delivery.key).as_bytes())?;
    if delivery.former_key.is_none() {
        secret::forget_former(&key_file)?;
    }
    Ok(())
}

/// Checks that a server guest can use the repository at `location`.
///
/// # Errors
/// It is a folder.
pub fn require_remote(location: &str) -> Result<()> {
    if location
        .split_once(':')
        .is_some_and(|it| !it.0.contains('/'))
    {
        return Ok(());
    }
    Err(Code::InvalidRequest.error(format!(
        "the repository {location} is a folder. The server runs in the cluster, so backups on its own disk would be \
         lost with the guests: use an S3 bucket, a REST server or SFTP"
    )))
}
