//! The files of a backup, and `backup.json`, which lists them.
//!
//! A file's name stands for its bytes, so a name that the parent has needs no reading. The list has the digest of each,
//! so whatever comes back from the repository can be checked.

use std::collections::{BTreeMap, BTreeSet};

use cluster_proto::service::volume_stream::is_zero;
use hearth_client::policy::Policy;
use hearth_client::{Code, Result};
use serde::{Deserialize, Serialize};
use storage::VolumeName;

use super::catalog::Backup;
use super::restic::Restic;

/// A volume is kept in files of this size; its last one may be shorter.
pub const SEGMENT_BYTES: u64 = 4 << 20;
/// The segments in one folder: 1 GiB.
pub const SEGMENTS_PER_FOLDER: u32 = 256;
/// The hexadecimal digits of a segment's SHA-256 that the list has.
const DIGEST_DIGITS: usize = 32;
/// The version of the layout.
pub const FORMAT: u32 = 1;
pub const CONTENTS_FILE: &str = "backup.json";
/// The same list in a pass. restic reads files in the order of their names, so this one follows `volumes`.
pub const PROGRESS_FILE: &str = "written.json";

/// `backup.json`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Contents {
    pub format: u32,
    /// What the segments that this backup has read are named with. It exceeds that of all files in its parent.
    #[serde(default)]
    pub version: u32,
    /// A guest's volumes, or for a site its templates.
    pub volumes: Vec<StoredVolume>,
    /// The sizes of the kernels, initrds, firmware and images of disks, by their SHA-256.
    pub images: BTreeMap<String, u64>,
    /// The [site](super::site) as a boot package's manifest, in hexadecimal.
    pub manifest: String,
    /// The failover delays and checks, by guest.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub policies: BTreeMap<String, Policy>,
}

/// A volume in a backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StoredVolume {
    pub name: String,
    pub bytes: u64,
    pub thin: bool,
    /// True for a read-only volume that other guests have too.
    pub shared: bool,
    /// The ID of a template, which is a digest of its contents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template_id: Option<u64>,
    /// The digests of its segments, by number. Those that are missing are all zeros.
    pub segments: BTreeMap<u32, String>,
    /// The [version](Contents::version) in each segment's name. One that has none is named with its digest.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub versions: BTreeMap<u32, u32>,
    /// In a pass, the segments that are still to be read.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unread: BTreeSet<u32>,
}

impl StoredVolume {
    pub fn label(&self) -> VolumeName {
        VolumeName::new(&self.name).expect("names are checked when they are read")
    }

    pub fn segment_count(&self) -> u32 {
        u32::try_from(self.bytes.div_ceil(SEGMENT_BYTES)).unwrap_or(u32::MAX)
    }

    pub fn segment_bytes(&self, number: u32) -> u64 {
        SEGMENT_BYTES.min(self.bytes.saturating_sub(u64::from(number) * SEGMENT_BYTES))
    }

    /// The size of the segments that are not all zeros.
    pub fn data_bytes(&self) -> u64 {
        self.segments.keys().map(|it| self.segment_bytes(*it)).sum()
    }

    /// A digest of its contents.
    pub fn digest(&self) -> [u8; 32] {
        let description = serde_json::to_vec(&(self.bytes, &self.segments))
            .expect("it has only strings and numbers");
        hearth_pack::digest(&description).0
    }

    pub fn folder(&self) -> String {
        format!("volumes/{}", self.name)
    }

    /// The file of a segment, unless that is all zeros or unread.
    pub fn file(&self, number: u32) -> Option<String> {
        let digest = self.segments.get(&number)?;
        Some(match self.versions.get(&number) {
            Some(version) => self.versioned_file(number, *version),
            None => self.path(number, digest),
        })
    }

    pub fn versioned_file(&self, number: u32, version: u32) -> String {
        self.path(number, &format!("v{version}"))
    }

    /// Records that an unread segment has these bytes.
    pub fn enter(&mut self, number: u32, bytes: &[u8], version: u32) {
        self.unread.remove(&number);
        if !is_zero(bytes) {
            self.segments.insert(number, segment_digest(bytes));
            self.versions.insert(number, version);
        }
    }

    /// A path for a segment. Paths sort as the segments do.
    pub fn path(&self, number: u32, suffix: &str) -> String {
        let (folder, file) = (number / SEGMENTS_PER_FOLDER, number % SEGMENTS_PER_FOLDER);
        format!("{}/{folder:05}/{file:03}-{suffix}", self.folder())
    }

    fn is_valid(&self) -> bool {
        VolumeName::new(&self.name).is_some()
            && (1..=u64::from(u32::MAX) << 20).contains(&self.bytes)
            && self.segments.iter().all(|(number, digest)| {
                *number < self.segment_count() && is_digest(digest, DIGEST_DIGITS)
            })
            && self
                .unread
                .last()
                .is_none_or(|it| *it < self.segment_count())
    }
}

impl Contents {
    /// Reads and checks the list of a backup's or pass' files. A pass that was cut off has none, which is no damage.
    pub fn read(restic: &Restic, backup: &Backup) -> Result<Self> {
        let dump = |name: &str| restic.run(&["dump", "--no-lock", &backup.id, &format!("/{name}")]);
        let bytes = match backup.pass {
            0 => restic.note_damage(dump(CONTENTS_FILE))?,
            _ => dump(PROGRESS_FILE)?,
        };
        Self::parse(&bytes).map_err(|error| error.map_message(|why| text!("{backup} {why}")))
    }

    fn parse(bytes: &[u8]) -> Result<Self> {
        #[derive(Deserialize)]
        struct Version {
            format: u32,
        }
        if serde_json::from_slice(bytes).is_ok_and(|it: Version| it.format > FORMAT) {
            return Err(Code::Unsupported.error("was made by a later release of Hearth: use that"));
        }
        let is_valid = |it: &Self| {
            it.volumes.iter().all(StoredVolume::is_valid)
                && it.images.keys().all(|digest| is_digest(digest, 64))
        };
        let contents = serde_json::from_slice(bytes).ok().filter(is_valid);
        contents.ok_or_else(|| Code::Damaged.error(format!("has a malformed {CONTENTS_FILE}")))
    }

    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec_pretty(self).expect("it has only strings and numbers")
    }

    /// The size of the segments that are still to be read.
    pub fn unread_bytes(&self) -> u64 {
        let of = |volume: &StoredVolume| {
            volume
                .unread
                .iter()
                .map(|it| volume.segment_bytes(*it))
                .sum::<u64>()
        };
        self.volumes.iter().map(of).sum()
    }

    pub fn volume(&self, name: &str) -> Option<&StoredVolume> {
        self.volumes.iter().find(|it| it.name == name)
    }

    pub fn data_bytes(&self) -> u64 {
        let volumes = self.volumes.iter().map(StoredVolume::data_bytes);
        volumes.chain(self.images.values().copied()).sum()
    }
}

pub fn image_path(sha256: &str) -> String {
    format!("images/{sha256}")
}

/// The digest by which a segment is checked.
pub fn segment_digest(bytes: &[u8]) -> String {
    let mut digest = hearth_pack::digest(bytes).to_string();
    digest.truncate(DIGEST_DIGITS);
    digest
}

fn is_digest(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|it| it.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITTEN: &str = r#"{"format":1,"volumes":[{"name":"data","bytes":1078984704,"thin":false,"shared":false,
        "segments":{"257":"0123456789abcdef0123456789abcdef"}}],"images":{},"manifest":""}"#;

    #[test]
    fn the_first_format_is_read() {
        let contents = Contents::parse(WRITTEN.as_bytes()).unwrap();
        let volume = contents.volume("data").unwrap();
        assert_eq!(
            (volume.segment_count(), contents.data_bytes()),
            (258, 1 << 20)
        );
        assert_eq!(volume.path(257, "ab"), "volumes/data/00001/001-ab");
    }

    #[test]
    fn nothing_in_it_can_name_another_file() {
        for (old, new, code) in [
            ("\"data\"", "\"../data\"", Code::Damaged),
            ("0123456789abcdef\"", "/../../../../../\"", Code::Damaged),
            ("\"257\"", "\"258\"", Code::Damaged),
            ("\"images\":{}", "\"images\":{\"../x\":1}", Code::Damaged),
            (
                "\"format\":1,\"volumes\"",
                "\"format\":2,\"disks\"",
                Code::Unsupported,
            ),
        ] {
            let text = WRITTEN.replace(old, new);
            assert_eq!(
                Contents::parse(text.as_bytes()).unwrap_err().code,
                code,
                "{new}"
            );
        }
    }
}
