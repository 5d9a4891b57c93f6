//! Manifests of versions 3 to 9, as boot packages and backups store them.
//!
//! They have today's head, and records in postcard's encoding: a summary that counts the boards, images and guests
//! after it. Each later version adds a part behind those, and a release wrote the lowest version that could express a
//! manifest.
//!
//! | version | adds |
//! |---|---|
//! | 4 | nothing, but has placeholders for removed boards |
//! | 5 | NICs' rules, which come last in every version |
//! | 6 | the set of guests with `stay` |
//! | 7 | two more sets: the guests that are protected by snapshots, and by their memory |
//! | 8 | instead of the sets, and in the protocol's encoding: each guest's extension, the groups and the services |
//! | 9 | the rejoin grace, whether a single board is a cluster, and each guest's policy |

mod read;
mod records;
mod write;

use alloc::borrow::Cow;
use alloc::vec;
use alloc::vec::Vec;

use cluster_proto::ids::GuestSet;
use cluster_proto::manifest::{
    self, Board, Envelope, Group, Guest, Image, MAX_MANIFEST_BYTES, ManifestError, ManifestView,
    Summary, Workload,
};
use cluster_proto::package::{Package, PackageError};
use cluster_proto::state::types::{GuestPolicy, ServiceSpec, VolumeOptionList};

const FIRST: u32 = 3;
const WITH_UNUSED: u32 = 4;
const WITH_RULES: u32 = 5;
const WITH_STAYS: u32 = 6;
const WITH_PROTECTION: u32 = 7;
const WITH_EXTENSION: u32 = 8;
const WITH_POLICIES: u32 = 9;

/// Today's encoding is at most so many times as long. A minimal guest grows the most, from 16 bytes to 58.
const MAX_GROWTH: usize = 5;

/// Returns a stored manifest in today's format. The result still has to be [parsed](ManifestView::parse).
///
/// # Errors
/// It is damaged.
pub fn convert(stored: &[u8]) -> Result<Cow<'_, [u8]>, ManifestError> {
    let envelope = Envelope::open(stored)?;
    if !(FIRST..=WITH_POLICIES).contains(&envelope.version) {
        return Ok(Cow::Borrowed(stored));
    }
    let contents = read::read(envelope)?;
    let workload = Workload {
        guests: &contents.guests,
        volume_options: &contents.volume_options,
        after: &contents.after,
        policies: &contents.policies,
        groups: &contents.groups,
        services: &contents.services,
    };
    let mut buffer = vec![0; (stored.len() * MAX_GROWTH).min(MAX_MANIFEST_BYTES)];
    let (summary, boards, images) = (&contents.summary, &contents.boards, &contents.images);
    let converted = manifest::encode(summary, boards, images, workload, &mut buffer);
    let converted = converted.map_err(|_| ManifestError::Summary)?;
    Ok(Cow::Owned(converted.to_vec()))
}

/// Opens a boot package of any release. If its manifest has to be converted, `converted` receives the result. The
/// images stay where they are.
///
/// # Errors
/// It has no sound manifest, or one of an unknown version.
pub fn open_package<'a>(
    archive: &'a [u8],
    converted: &'a mut Vec<u8>,
) -> Result<Package<'a>, PackageError> {
    match convert(Package::stored_manifest(archive)?)? {
        Cow::Borrowed(manifest) => Package::with_manifest(archive, manifest),
        Cow::Owned(manifest) => {
            *converted = manifest;
            Package::with_manifest(archive, converted)
        }
    }
}

/// The bytes that releases up to 0.3.0 wrote for the same manifest. Their `cluster.lock` has a digest of those, so
/// only they can show that its configuration is unchanged.
pub fn earlier_encoding(manifest: &ManifestView<'_>) -> Option<Vec<u8>> {
    write::write(&Contents {
        summary: manifest.summary().clone(),
        boards: manifest.boards().collect(),
        images: manifest.images().collect(),
        guests: manifest.guests().collect(),
        volume_options: manifest.volume_options().collect(),
        after: manifest.dependencies().collect(),
        policies: manifest.policies().collect(),
        groups: manifest.groups().collect(),
        services: manifest.services().collect(),
    })
}

/// A decoded manifest. The three lists that follow `guests` are empty if its version lacks them.
struct Contents {
    summary: Summary,
    boards: Vec<Board>,
    images: Vec<Image>,
    guests: Vec<Guest>,
    volume_options: Vec<VolumeOptionList>,
    after: Vec<GuestSet>,
    policies: Vec<GuestPolicy>,
    groups: Vec<Group>,
    services: Vec<ServiceSpec>,
}
