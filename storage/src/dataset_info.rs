//! How boards and tools name datasets, and what they keep in a dataset's metadata. The pool itself knows none of this.
//!
//! | name | [`Role`] |
//! |---|---|
//! | `data` | a volume |
//! | `data@monday` | a snapshot of it |
//! | `@debian` | a template |
//! | `+data`, `+@debian` | a volume or template that is being imported |
//! | `saving#0` | a part of a saved guest's volumes |
//! | `~1f` | a job's temporary snapshot |
//! | `boot-image=` and 64 hexadecimal digits | a guest's firmware or seed |
//!
//! Labels have none of these signs, so [`Pool::find`] with a label finds nothing but a complete volume.

use core::fmt::Write as _;

use crate::catalog::{Kind, METADATA_BYTES, NAME_BYTES, Name, Properties};
use crate::codec::{Reader, Writer};
use crate::pool::{DatasetInfo, Pool};

/// The longest name of a volume, snapshot or template, in bytes.
pub const LABEL_BYTES: usize = 63;
/// The most snapshots of one volume.
pub const MAX_SNAPSHOTS: usize = 64;
/// The size of [`Metadata::replication`].
pub const REPLICATION_BYTES: usize = METADATA_BYTES - 16;
/// The position of an import's writes.
pub const IMPORT_POSITION: u64 = 1;

const READ_ONLY: u64 = 1;

const _: () = assert!(2 * LABEL_BYTES < NAME_BYTES);

/// What a dataset is used for, according to its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role<'a> {
    /// A volume that guests can use.
    Volume(&'a str),
    /// A snapshot. It belongs to whichever volume has that name, so it outlives a rollback or a restore.
    Snapshot {
        /// The volume's name.
        volume: &'a str,
        /// The snapshot's own name.
        name: &'a str,
    },
    /// A snapshot without a volume, from which volumes are cloned.
    Template(&'a str),
    /// A volume whose import has not finished. It has an [`ImportProgress`].
    IncompleteVolume(&'a str),
    /// The same for a template.
    IncompleteTemplate(&'a str),
    /// One of the snapshots that a save takes of a guest's volumes. Tools see them as one volume, in this order.
    Part {
        /// That volume's name.
        volume: &'a str,
        /// The part's number, from 0.
        index: u8,
    },
    /// A snapshot that a running job needs. One that is found at boot is deleted.
    Temporary(u64),
    /// The firmware or seed with this SHA-256. Its [ID](Metadata::id) is its length in bytes, or 0 while incomplete.
    BootImage([u8; 32]),
}

impl<'a> Role<'a> {
    /// The role of the dataset called `name`, or `None` if the name follows no known pattern.
    #[must_use]
    pub fn parse(name: &'a str) -> Option<Self> {
        let is_plain =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let label = |text: &'a str| {
            ((1..=LABEL_BYTES).contains(&text.len()) && text.bytes().all(is_plain)).then_some(text)
        };
        let Some(sign) = name.bytes().position(|byte| !is_plain(byte)) else {
            return label(name).map(Self::Volume);
        };
        let (before, after) = (name.get(..sign)?, name.get(sign + 1..)?);
        Some(match (before, name.as_bytes()[sign]) {
            ("", b'@') => Self::Template(label(after)?),
            ("", b'+') => match after.strip_prefix('@') {
                Some(template) => Self::IncompleteTemplate(label(template)?),
                None => Self::IncompleteVolume(label(after)?),
            },
            ("", b'~') => Self::Temporary(u64::from_str_radix(after, 16).ok()?),
            ("boot-image", b'=') => Self::BootImage(parse_digest(after)?),
            (_, b'@') => Self::Snapshot {
                volume: label(before)?,
                name: label(after)?,
            },
            (_, b'#') => Self::Part {
                volume: label(before)?,
                index: after.parse().ok()?,
            },
            _ => return None,
        })
    }

    /// The dataset's name. If a label is not valid it is empty, which the pool neither accepts nor finds.
    #[must_use]
    pub fn name(self) -> Name {
        let mut to = Name::new();
        let written = match self {
            Self::Volume(name) => to.write_str(name),
            Self::Snapshot { volume, name } => write!(to, "{volume}@{name}"),
            Self::Template(name) => write!(to, "@{name}"),
            Self::IncompleteVolume(name) => write!(to, "+{name}"),
            Self::IncompleteTemplate(name) => write!(to, "+@{name}"),
            Self::Part { volume, index } => write!(to, "{volume}#{index}"),
            Self::Temporary(number) => write!(to, "~{number:x}"),
            Self::BootImage(digest) => to
                .write_str("boot-image=")
                .and_then(|()| digest.iter().try_for_each(|byte| write!(to, "{byte:02x}"))),
        };
        if written.is_err() || Role::parse(&to) != Some(self) {
            to.clear();
        }
        to
    }

    /// The properties of a dataset in this role.
    #[must_use]
    pub fn properties(self, kind: Kind, blocks: u32, metadata: &Metadata) -> Properties {
        Properties {
            name: self.name(),
            kind,
            blocks,
            metadata: metadata.encode(),
        }
    }
}

#[cold]
fn parse_digest(text: &str) -> Option<[u8; 32]> {
    let mut digest = [0; 32];
    let is_valid = text.len() == 2 * digest.len()
        && data_encoding::HEXLOWER_PERMISSIVE
            .decode_mut(text.as_bytes(), &mut digest)
            .is_ok();
    is_valid.then_some(digest)
}

/// The contents of [`Properties::metadata`]: flags 1, time 7, ID 8, and replication's part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metadata {
    /// Guests may only read the volume.
    pub is_read_only: bool,
    /// When a snapshot or template was made, in seconds since 1970; 0 if unknown. A volume has no time, and keeps
    /// its [ID](DatasetInfo::volume_id) here.
    pub time: u64,
    /// Identifies the contents of a snapshot or template on all boards. A volume has the ID of the snapshot, template
    /// or file that it started as, or 0.
    pub id: u64,
    /// Replication's state. All zeros for a volume that is not a replica.
    pub replication: [u8; REPLICATION_BYTES],
}

impl Metadata {
    /// That of a new, empty volume. It is encoded as zeros.
    pub const NEW: Self = Self {
        is_read_only: false,
        time: 0,
        id: 0,
        replication: [0; REPLICATION_BYTES],
    };

    /// The same for a volume with this [ID](DatasetInfo::volume_id).
    #[must_use]
    pub const fn of_volume(self, volume_id: u64) -> Self {
        Self {
            time: volume_id,
            ..self
        }
    }

    /// Decodes it. Any bytes are valid.
    #[must_use]
    pub fn decode(bytes: &[u8; METADATA_BYTES]) -> Self {
        let mut from = Reader(bytes);
        let first = from.u64();
        Self {
            is_read_only: first & READ_ONLY != 0,
            time: first >> u8::BITS,
            id: from.u64(),
            replication: from.array(),
        }
    }

    /// Encodes it.
    #[must_use]
    pub fn encode(&self) -> [u8; METADATA_BYTES] {
        let mut bytes = [0; METADATA_BYTES];
        let flags = if self.is_read_only { READ_ONLY } else { 0 };
        Writer(&mut bytes)
            .u64(self.time << u8::BITS | flags)
            .u64(self.id)
            .bytes(&self.replication);
        bytes
    }
}

/// How far an import has come. An incomplete dataset keeps it in place of replication's state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ImportProgress {
    /// Everything before this byte has been written.
    pub offset: u64,
    /// The tool's digest of those bytes, by which it recognises its file.
    pub digest: [u8; 32],
}

impl From<Metadata> for ImportProgress {
    fn from(metadata: Metadata) -> Self {
        let mut from = Reader(&metadata.replication);
        Self {
            offset: from.u64(),
            digest: from.array(),
        }
    }
}

impl From<ImportProgress> for Metadata {
    fn from(progress: ImportProgress) -> Self {
        let mut metadata = Self::NEW;
        Writer(&mut metadata.replication)
            .u64(progress.offset)
            .bytes(&progress.digest);
        metadata
    }
}

impl<'a> DatasetInfo<'a> {
    /// What the dataset is used for.
    #[must_use]
    pub fn role(&self) -> Option<Role<'a>> {
        Role::parse(&self.properties.name)
    }

    /// The ID of the volume of which this dataset is a copy, in 56 bits; 0 if it has not been marked with one. Ask only
    /// in the role of a [volume](Role::Volume).
    #[must_use]
    pub fn volume_id(&self) -> u64 {
        Reader(&self.properties.metadata).u64() >> u8::BITS
    }

    /// Its decoded metadata.
    #[must_use]
    pub fn metadata(&self) -> Metadata {
        Metadata::decode(&self.properties.metadata)
    }
}

/// The dataset in this role.
#[must_use]
pub fn find<'a>(pool: &'a Pool, role: Role<'_>) -> Option<DatasetInfo<'a>> {
    pool.find(&role.name())
}

/// The snapshots of a volume, in no particular order.
pub fn snapshots<'a>(pool: &'a Pool, volume: &str) -> impl Iterator<Item = DatasetInfo<'a>> {
    pool.datasets().filter(move |it| {
        let rest = it.properties.name.strip_prefix(volume);
        !volume.is_empty() && rest.is_some_and(|rest| rest.starts_with('@'))
    })
}

/// The snapshot of a volume with this [ID](Metadata::id).
#[must_use]
pub fn find_snapshot<'a>(pool: &'a Pool, volume: &str, id: u64) -> Option<DatasetInfo<'a>> {
    snapshots(pool, volume).find(|it| it.metadata().id == id)
}
