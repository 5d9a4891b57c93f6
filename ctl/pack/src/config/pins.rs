//! What a guest with firmware keeps although its configuration does not spell it out.
//!
//! `cluster.lock` has a [`Pin`] for each such guest, and the [`FirmwareStore`] beside it has the firmware itself. So a
//! package does not depend on the EDK2 that this machine happens to have. The lock also has the digests of the guests'
//! seeds, so that it does not depend on the release of this tool either.

use std::fs;
use std::path::{Path, PathBuf};

use cluster_proto::manifest::{Backing, Digest, Guest, ImageNumber};
use cluster_proto::state::types::{SEED_SERIAL, VARIABLES_SERIAL};
use hearth_common::private::{self, PartialFile};
use hearth_common::report::Failure;
use hearth_init_protocol::settings::Settings;
use serde::{Deserialize, Serialize};

use crate::config::images::{FoundImage, digest};
use crate::config::uuid::Uuid;
use crate::secret;

/// The defaults that a guest with firmware was given.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Pin {
    /// The SHA-256 of its firmware.
    pub firmware: String,
    /// Its UUID.
    pub uuid: Uuid,
    /// The volume with its UEFI variables.
    pub variables: Option<String>,
}

impl Pin {
    /// The pin of a guest whose `kernel` image has this digest, if that is firmware.
    pub(crate) fn of(guest: &Guest, firmware: Digest) -> Option<Self> {
        let variables = guest
            .disks
            .last()
            .filter(|it| it.serial.as_str() == VARIABLES_SERIAL);
        guest.machine.has_firmware().then(|| Self {
            firmware: firmware.to_string(),
            uuid: Uuid(guest.machine.uuid),
            variables: variables.and_then(|it| match &it.backing {
                Backing::Local { volume } | Backing::Replicated { volume, .. } => {
                    Some(volume.to_string())
                }
                Backing::Ephemeral { .. } => None,
            }),
        })
    }
}

/// What the lock knows of a guest's cloud-init seed.
pub(crate) enum PinnedSeeds {
    /// The guest was pinned by a release that recorded no seeds, so any seed that it has is that release's.
    Unrecorded,
    /// The SHA-256 of its seed, and of the one that waits for its next start. A new guest has none.
    Recorded(Vec<String>),
}

impl PinnedSeeds {
    /// Whether the guest has this seed. Ask only about seeds with the first text, since an unrecorded one has that.
    pub(crate) fn includes(&self, seed: &[u8]) -> bool {
        match self {
            Self::Unrecorded => true,
            Self::Recorded(digests) => digests.contains(&digest(seed).to_string()),
        }
    }
}

/// The image of a guest's seed, if it has one.
pub(crate) fn seed_image(guest: &Guest) -> Option<ImageNumber> {
    let seed = guest.disks.iter().find_map(|disk| match disk.backing {
        Backing::Ephemeral { image, .. } if disk.serial.as_str() == SEED_SERIAL => Some(image),
        _ => None,
    });
    seed.filter(|_| guest.machine.has_firmware())
}

/// 128 random bits, as text.
pub(crate) fn random_salt() -> Result<String, String> {
    Ok(format!(
        "{:016x}{:016x}",
        secret::random_number()?,
        secret::random_number()?
    ))
}

/// The folder `cluster.firmware`, with firmware, seeds and what containers boot, each named by its digest. Only their
/// owner can read them, since a seed or a container's settings may hold secrets.
#[derive(Clone, Debug)]
pub struct FirmwareStore(PathBuf);

impl FirmwareStore {
    /// The store of that configuration. The folder is created with its first file.
    pub fn beside(configuration: &Path) -> Self {
        Self(configuration.with_extension("firmware"))
    }

    /// Where the image with this SHA-256 belongs.
    pub fn path(&self, sha256: &str) -> PathBuf {
        self.0.join(sha256)
    }

    /// Whether that file exists and is intact.
    pub fn has(&self, sha256: &str) -> bool {
        FoundImage::plain(&self.path(sha256)).is_ok_and(|it| it.image.digest.to_string() == sha256)
    }

    /// The settings disk with this SHA-256, if it is there and intact.
    pub fn container_settings(&self, sha256: &str) -> Option<Settings> {
        let bytes = fs::read(self.path(sha256))
            .ok()
            .filter(|it| digest(it).to_string() == sha256)?;
        Settings::from_disk(&bytes)
    }

    /// The secret from which the salts of new container guests are derived. It is drawn when it is first needed.
    pub(crate) fn salt(&self) -> Result<String, String> {
        let path = self.0.join("salt");
        fs::read_to_string(&path).or_else(|_| {
            let salt = random_salt()?;
            self.write(&path, salt.as_bytes())
                .map_err(|failure| match failure {
                    Failure::Trouble(why) => why,
                    _ => format!("cannot write {}", path.display()),
                })?;
            Ok(salt)
        })
    }

    /// Adds an image, unless it is there.
    ///
    /// # Errors
    /// It cannot be read or written.
    pub fn keep(&self, found: &FoundImage) -> Result<(), Failure> {
        let sha256 = found.image.digest.to_string();
        if self.has(&sha256) {
            return Ok(());
        }
        let (from, to) = (&found.path, self.path(&sha256));
        let mut bytes = vec![0; found.image.length as usize];
        let mut content = found.open().map_err(|why| why.into_failure(from))?;
        content
            .read_at(&mut bytes, 0)
            .map_err(|error| Failure::file("read", from, error))?;
        self.write(&to, &bytes)
    }

    fn write(&self, to: &Path, bytes: &[u8]) -> Result<(), Failure> {
        self.create()
            .map_err(|error| Failure::file("create", &self.0, error))?;
        let mut file = PartialFile::create(to)?;
        file.write(bytes)?;
        file.finish()
    }

    /// Creates the folder, and keeps it out of version control.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn create(&self) -> std::io::Result<()> {
        private::create_folder(&self.0)
    }
}
