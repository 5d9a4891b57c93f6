//! An upper bound on the encoding of the cluster state, for checking at compile time that it fits a journal.
//!
//! `cluster-proto/tests/limits` compares it with guests and volumes that are as long as they can be.

use super::announcers::Announcement;
use super::backups::{BackupRecord, Verification};
use super::cluster_shutdown::ClusterShutdown;
use super::groups::Group;
use super::lives::GuestAdditions;
use super::machine_options::MachineOptions;
use super::page::{ITEM_HEAD, RUN};
use super::records::{Board, CompletedRequest, Digest};
use super::services::Service;
use super::shutdown::Shutdown;
use super::timestamps::LogTimestamp;
use crate::limits::{
    ANSWERS, BOARDS, CHECK_PATH_BYTES, DEPENDENCIES, DISCARDED_VOLUMES, DNS_SERVERS, EVENTS,
    GROUPS, IMAGES, MAX_DEVICE_SPEC, SERVICES, SITE_PLACEMENTS,
};
use crate::values::devices::{MAX_DISKS, MAX_GUEST_DISKS, MAX_NICS};
use crate::values::{CommandLine, Name};

/// The items that a state has once.
const HEAD_BYTES: usize =
    256 + size_of::<Digest>() + item_bytes::<ClusterShutdown>() + item_bytes::<Verification>();
/// A guest's slot: its name and command line, the rest of its spec, and its epoch, owner and migration.
const GUEST_BYTES: usize = 2 + Name::MAX_BYTES + 2 + CommandLine::MAX_BYTES + 87 + 59;
/// What a guest's extensions add to [`MAX_DEVICE_SPEC`].
const EXTENSION_BYTES: usize = 163;
/// An event: its index, kind, reason, board, guest, name, epoch, service, size and cap.
const EVENT_BYTES: usize = 8 + 1 + 1 + 2 + 3 + 2 + Name::MAX_BYTES + 8 + 3 + 2 + 2;
/// The addresses of a guest's NICs, each with its prefix, gateway and name servers.
const ADDRESSES_BYTES: usize = 2 + MAX_NICS * (1 + 4 + 1 + 5 + 2 + 4 * DNS_SERVERS);
/// The options of a guest's volumes, and the names of their templates.
const VOLUME_OPTIONS_BYTES: usize =
    2 + MAX_GUEST_DISKS * (1 + 1 + 4) + MAX_DISKS * (2 + Name::MAX_BYTES);
/// A volume: its name, guest, kind, board, size and image.
const VOLUME_BYTES: usize = 2 + Name::MAX_BYTES + 2 + 1 + 1 + 4 + size_of::<Digest>();
/// An image: its digest, size and holders.
const IMAGE_BYTES: usize = size_of::<Digest>() + 8 + 8;
/// A site placement: its key, generation, revision and stage.
const PLACEMENT_BYTES: usize = 8 + 4 + 4 + 1;
/// A guest's options.
const OPTIONS_BYTES: usize = ADDRESSES_BYTES
    + 2
    + VOLUME_OPTIONS_BYTES
    + size_of::<MachineOptions>()
    + size_of::<Shutdown>()
    + size_of::<BackupRecord>()
    + 2
    + DEPENDENCIES;
/// A guest's policy: its failover delay, and a check with its probe, port, path and timing.
const POLICY_BYTES: usize = 4 + 1 + 1 + 2 + 2 + CHECK_PATH_BYTES + 2 + 2 + 1;
/// The state of its check: revision, verdict with an HTTP status, whether it has passed, and restarts.
const CHECK_BYTES: usize = 1 + 4 + 1 + 1;

/// Lengths and options can take more bytes in the encoding than in memory, but not an eighth of any record.
const fn item_bytes<T>() -> usize {
    ITEM_HEAD + size_of::<T>() + size_of::<T>() / 8
}

/// `count` records of `bytes` each, of which `run` share an item.
const fn table_bytes(count: usize, run: usize, bytes: usize) -> usize {
    count.div_ceil(run) * ITEM_HEAD + count * bytes
}

/// The most bytes that the pages of a state with so many guests and volumes can have.
#[must_use]
pub const fn max_encoded_bytes(guests: usize, volumes: usize) -> usize {
    let guest = 6 * ITEM_HEAD
        + GUEST_BYTES
        + MAX_DEVICE_SPEC
        + EXTENSION_BYTES
        + OPTIONS_BYTES
        + POLICY_BYTES
        + CHECK_BYTES
        + GuestAdditions::MAX_BYTES;
    HEAD_BYTES
        + guests * guest
        + volumes * (ITEM_HEAD + VOLUME_BYTES)
        + BOARDS * item_bytes::<Board>()
        + table_bytes(IMAGES, 1, IMAGE_BYTES)
        + EVENTS * (ITEM_HEAD + EVENT_BYTES + item_bytes::<LogTimestamp>())
        + ANSWERS * item_bytes::<CompletedRequest>()
        + SERVICES * (item_bytes::<Service>() + item_bytes::<Announcement>())
        + GROUPS * item_bytes::<Group>()
        + table_bytes(DISCARDED_VOLUMES, RUN, size_of::<u64>())
        + table_bytes(SITE_PLACEMENTS, RUN, PLACEMENT_BYTES)
        + table_bytes(SITE_PLACEMENTS, RUN, size_of::<u32>())
}
