//! A tool's jobs for a board's disk.
//!
//! A job has a random ID. A board carries it out once, and answers each repetition of the request with its status.

use heapless::Vec;

use crate::ids::{BoardId, VolumeId};
use crate::manifest::MAX_GUEST_VOLUMES;
use crate::replication::block_version::BlockVersion;
use crate::state::records::Name;
use crate::state::types::Digest;
use crate::wire::codec::{choice, record, tagged};

/// The volumes of one guest.
pub type VolumeNames = Vec<Name, MAX_GUEST_VOLUMES>;

record! {
    /// What a copy needs to outrank the others after a reform. Its disk may have missed the last change of the set.
    #[derive(Copy, Default)]
    ReplicaRank {
        /// The copy's board.
        board: BoardId,
        /// The generation of the in-sync set in the cluster state.
        generation: u32,
    }
}

record! {
    /// A snapshot that is to be taken.
    NewSnapshot {
        /// Its name.
        name: Name,
        /// A random number other than 0, the same for all volumes and copies.
        id: u64,
        /// The time, in seconds since 1970.
        time: u64,
    }
}

tagged! {
    /// What a job reads or clones.
    Origin {
        /// A volume. A clone of it is consistent; an export only if no guest writes to it meanwhile.
        0 => Volume {
            /// Its name.
            name: Name,
        },
        /// A snapshot.
        1 => Snapshot {
            /// Its volume.
            volume: Name,
            /// Its ID.
            id: u64,
        },
        /// A template.
        2 => Template {
            /// Its name.
            name: Name,
        },
    }
}

tagged! {
    /// What an import makes.
    #[derive(Copy)]
    ImportTarget {
        /// A volume.
        0 => Volume {
            /// The ID of the volume.
            volume_id: VolumeId,
            /// No space is reserved for it.
            is_thin: bool,
        },
        /// A template. Its ID follows from its contents.
        1 => Template {
            /// The time, in seconds since 1970.
            time: u64,
        },
    }
}

tagged! {
    /// What a job does. One that changes the replicated volumes of a running guest goes to the guest's board alone,
    /// and reaches the other copies in the replicated stream.
    JobTask {
        /// Creates a volume, empty or as a clone.
        0 => Create {
            /// Its name.
            name: Name,
            /// The ID of the volume.
            volume_id: VolumeId,
            /// Its size in MiB. A clone is at least as large as its origin.
            mib: u32,
            /// No space is reserved for it.
            is_thin: bool,
            /// What it is a clone of.
            origin: Option<Origin>,
        },
        /// Takes a snapshot of several volumes at one moment. It succeeds if they have it already.
        1 => Snapshot {
            /// The volumes.
            volumes: VolumeNames,
            /// The snapshot.
            snapshot: NewSnapshot,
        },
        /// Deletes a snapshot from those of the volumes that have it.
        2 => DeleteSnapshot {
            /// The volumes.
            volumes: VolumeNames,
            /// The snapshot's ID.
            id: u64,
        },
        /// Deletes a template, or its interrupted import. Its clones keep their contents.
        3 => DeleteTemplate {
            /// Its name.
            name: Name,
        },
        /// Takes a snapshot of a stopped guest's volumes, and rolls back those that have the snapshot `id`. They keep
        /// their sizes and snapshots.
        4 => Rollback {
            /// The volumes.
            volumes: VolumeNames,
            /// The snapshot to return to.
            id: u64,
            /// The snapshot that keeps the present state.
            keep: NewSnapshot,
            /// The rank that replicated volumes get.
            rank: ReplicaRank,
        },
        /// Grows a volume, also under a running guest.
        5 => Grow {
            /// Its name.
            name: Name,
            /// Its new size in MiB. A larger volume stays as it is.
            mib: u32,
        },
        /// Starts a scrub. The [disk's report](super::datasets::DiskReport) shows its progress.
        6 => Scrub {
            /// A volume with its snapshots, or `None` for the whole pool.
            volume: Option<Name>,
        },
        /// Waits for a checkpoint and for deletions, and then counts what snapshots hold.
        7 => Measure {},
        /// Creates a volume or template from a stream. It takes over what an interrupted import of that name has left.
        9 => Import {
            /// Its name.
            name: Name,
            /// Its size in MiB.
            mib: u32,
            /// What it becomes.
            target: ImportTarget,
            /// The [tag](crate::node::FrameKey::cluster) of the cluster key that the stream uses.
            cluster: u32,
        },
        /// Sends contents to the tool as a stream.
        10 => Export {
            /// What is read.
            origin: Origin,
            /// The ID of another snapshot of the same volume. Only what differs from it is sent.
            base: Option<u64>,
            /// What is sent.
            mode: ExportMode,
            /// The part that is read; `None` for all of it.
            window: Option<ChunkWindow>,
            /// As for an import.
            cluster: u32,
        },
        /// Creates a volume from a stream, as a clone in which only the chunks that differ are written. The result has
        /// the stream's bytes whatever the base holds.
        11 => ImportOver {
            /// Its name.
            name: Name,
            /// The ID of the volume.
            volume_id: VolumeId,
            /// Its size in MiB, which is at least that of the base.
            mib: u32,
            /// No space is reserved for it.
            is_thin: bool,
            /// What it shares its equal chunks with.
            base: Origin,
            /// As for an import.
            cluster: u32,
        },
        /// Repairs one chunk from a stream that has another board's bytes for it, as its chunk 0. Only damaged blocks
        /// are written, and only with bytes that match their versions and checksums.
        12 => Repair {
            /// What is damaged.
            origin: Origin,
            /// The [chunk](super::volume_stream::CHUNK).
            chunk: u32,
            /// The version of the bytes, from their [export](ExportMode::Versioned).
            version: BlockVersion,
            /// As for an import.
            cluster: u32,
        },
        /// Restarts the board, whose pool takes the unused space of its disk meanwhile.
        13 => GrowPool {},
        /// Starts to count what snapshots hold, without waiting for a long checkpoint. The
        /// [disk's report](super::datasets::DiskReport) shows when that has ended.
        14 => Refresh {},
        /// Clones a snapshot, and writes or discards the chunks that a stream names. All others keep their contents.
        /// It continues an interrupted patch with the same name and ID.
        15 => Patch {
            /// The name of the clone, which becomes a thin volume unless `snapshot` is given.
            name: Name,
            /// The ID of that volume.
            volume_id: VolumeId,
            /// Its size in MiB, which is at least that of the base.
            mib: u32,
            /// The volume that has the base.
            volume: Name,
            /// The ID of the snapshot that is the base.
            base: u64,
            /// Patches with the same ID have the same base and stream. It is not 0.
            id: u64,
            /// Makes the result this snapshot of `volume`, which stays as it is.
            snapshot: Option<NewSnapshot>,
            /// As for an import.
            cluster: u32,
        },
        /// Does what `Create` does for a volume that a resync is to fill. Until then its disk marks it as incomplete.
        16 => CreateReplica {
            /// Its name.
            name: Name,
            /// The ID of the volume.
            volume_id: VolumeId,
            /// Its size in MiB.
            mib: u32,
            /// No space is reserved for it.
            is_thin: bool,
            /// What it is a clone of.
            origin: Option<Origin>,
        },
        /// Deletes an unused volume, or its interrupted import. It ends when the space is free.
        17 => Remove {
            /// Its name.
            name: Name,
            /// Its snapshots are deleted too. Otherwise a volume that has any is refused.
            with_snapshots: bool,
        },
        /// Replaces an unused volume with another in one step. Its ID and snapshots stay with the name, and the
        /// replaced volume gets the ID of the replacement.
        18 => Exchange {
            /// The volume's name.
            name: Name,
            /// The volume that gets that name. It must have no snapshots.
            replacement: Name,
            /// The new name of the replaced volume.
            keep_as: Name,
        },
        /// Takes snapshots of a guest's volumes when the [save](super::ServiceMessage::Save) that has the job's ID
        /// pauses the guest. They are listed and exported as one volume, in which each follows the other.
        19 => SnapshotOnSave {
            /// The name of that volume.
            name: Name,
            /// The guest's volumes.
            volumes: VolumeNames,
        },
        /// Marks a volume's dataset with an ID.
        20 => Mark {
            /// Its name.
            name: Name,
            /// The ID.
            volume_id: VolumeId,
            /// It may have another ID, but no user. Otherwise one that has an ID keeps it.
            replaces: bool,
        },
    }
}

impl JobTask {
    /// For a task with a stream, the [tag](crate::node::FrameKey::cluster) of the key that the stream uses.
    #[must_use]
    pub fn stream_key_tag(&self) -> Option<u32> {
        match *self {
            Self::Import { cluster, .. }
            | Self::Export { cluster, .. }
            | Self::ImportOver { cluster, .. }
            | Self::Patch { cluster, .. }
            | Self::Repair { cluster, .. } => Some(cluster),
            _ => None,
        }
    }
}

record! {
    /// A part of a volume, in [chunks](super::volume_stream::CHUNK). What lies beyond the volume's end is ignored.
    #[derive(Copy)]
    ChunkWindow {
        /// The first chunk.
        first: u32,
        /// The chunk after the last.
        end: u32,
    }
}

choice! {
    /// What an export sends.
    ExportMode {
        /// The data. A damaged block ends the job.
        Verified = 0,
        /// The data, without stopping at damage. A damaged block is sent as zeros.
        Salvage = 1,
        /// Only where the data is.
        Ranges = 2,
        /// As `Salvage`, but only the first chunk, and then its version.
        Versioned = 3,
    }
}

record! {
    /// A request to start a job, or for its status.
    JobRequest {
        /// A random number.
        id: u64,
        /// What to do.
        task: JobTask,
    }
}

choice! {
    /// Why a job was refused or has failed.
    JobError {
        /// The board has no disk with volumes, or one that can only be read.
        NoDisk = 0,
        /// Too many jobs are running, or memory is short. A later job may succeed.
        Busy = 2,
        /// The name is in use.
        Exists = 3,
        /// There is no such volume, snapshot or template.
        NotFound = 4,
        /// The disk is too full.
        NoSpace = 5,
        /// A guest, a replica group or another job holds the volume.
        InUse = 6,
        /// The disk has failed.
        DiskFailed = 7,
        /// What was read is [damaged](super::damage).
        Damaged = 8,
        /// The tool has cancelled the job, or was silent for too long.
        Abandoned = 9,
        /// A volume has as many snapshots as it can have.
        TooManySnapshots = 10,
        /// The pool has as many volumes and snapshots as it can have.
        TooManyDatasets = 11,
        /// A name, a size or the stream is not valid.
        Invalid = 12,
        /// The board has restarted, or the guest has started, stopped or moved. The change may have been made or not.
        Interrupted = 13,
        /// The volume is a copy whose resync has not finished.
        Incomplete = 14,
    }
}

record! {
    /// A point from which an import can continue.
    #[derive(Copy, Default)]
    ResumePoint {
        /// The board has everything before this byte.
        offset: u64,
        /// The tool's digest of those bytes.
        digest: Digest,
    }
}

tagged! {
    /// How far a job is.
    #[derive(Copy)]
    JobStatus {
        /// The board is working on it.
        0 => Running {},
        /// An import takes its stream.
        1 => Receiving {
            /// What an earlier import has left.
            resume: ResumePoint,
        },
        /// It has succeeded, and its changes are durable.
        2 => Done {},
        /// It has failed.
        3 => Failed {
            /// Why.
            error: JobError,
        },
    }
}

impl From<JobError> for JobStatus {
    fn from(error: JobError) -> Self {
        Self::Failed { error }
    }
}
